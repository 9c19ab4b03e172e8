//! Exports through a node: searches page by page, and fetches each trace.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context, anyhow, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use spandrel_api::client::{Client, TraceReply};
use spandrel_api::dto::{FoundTrace, MAY_LACK_DROPS};
use spandrel_api::time::format_second;
use spandrel_model::amount::counted;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::search::DROPS_HAVE_EXPIRED;

use super::{ExportArgs, Output};
use crate::commands::transfer::limits::{FETCHES_AT_ONCE, FIRST_PAUSE, LEAST_TRIES};
use crate::commands::transfer::search::{Search, reasons};
use crate::output::remark;
use crate::waterfall::escape;

pub(super) async fn export(
    client: &Client,
    args: &ExportArgs,
    range: Range<UnixNanos>,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut source = Search::new((client, &args.client), &args.conditions, range);
    source.parameters.include_dropped = args.include_dropped;
    // A trace that gains an earlier span moves to a later page.
    let (mut seen, mut open, mut may_lack_drops) = (BTreeSet::new(), 0_u64, false);
    loop {
        let page = source.page().await?;
        may_lack_drops |= page.receipt.may_lack_drops;
        let mut new = Vec::new();
        for found in &page.traces {
            new.extend(
                seen.insert(found.trace_id.parse::<TraceId>()?)
                    .then_some(found),
            );
        }
        let fetches = stream::iter(new).map(|found| source.fetch(found));
        let mut fetches = fetches.buffered(FETCHES_AT_ONCE);
        while let Some((start, reply)) = fetches.try_next().await? {
            open += u64::from(reply.head.state == "open");
            output.totals.traces += 1;
            output.add(start, reply.traces_data).await?;
            output.show(&format!("back to {}", format_second(start)));
        }
        drop(fetches);
        if let Some(rest) = page.rest_before {
            output.show(&format!("back to {}", format_second(rest.0)));
        }
        if page.next_cursor.is_none() {
            if args.include_dropped {
                output.line.clear();
                remark("note", &page.hints);
            }
            break;
        }
        source.parameters.cursor = page.next_cursor;
    }
    if may_lack_drops {
        output.line.clear();
        let warning = format!("the search may have missed traces: {MAY_LACK_DROPS}");
        remark("warning", &[warning]);
    }
    if open > 0 {
        output.line.clear();
        let open = counted(open, "trace was", "traces were");
        let note = format!("{open} still open, and may gain spans or be dropped");
        remark("note", &[note]);
    }
    Ok(())
}

impl Search<'_> {
    /// The start of a trace, and all its spans.
    async fn fetch(&self, found: &FoundTrace) -> anyhow::Result<(UnixNanos, TraceReply)> {
        let (id, mut missing) = (&found.trace_id, Vec::new());
        for tried in 0..LEAST_TRIES {
            if tried > 0 {
                tokio::time::sleep(FIRST_PAUSE * tried).await;
            }
            let reply = self
                .retries
                .call(async || self.client.trace(id).await)
                .await;
            let reply = reply.map_err(|error| anyhow!(escape(&error.to_string())));
            let reply = reply.with_context(|| format!("the trace {id} cannot be fetched"))?;
            // Spans that had expired when the trace was kept are no part of it.
            let mut parts = reply.head.missing.iter();
            if parts.all(|part| part.reason == DROPS_HAVE_EXPIRED) {
                return Ok((found.start_time.0, reply));
            }
            missing = reply.head.missing;
        }
        bail!("the trace {id} is incomplete: {}", reasons(&missing))
    }
}
