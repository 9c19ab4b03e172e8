//! Exports through a node: searches page by page, and fetches each trace.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context, anyhow, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use spandrel_api::client::{Client, ClientError, TraceReply};
use spandrel_api::dto::{FoundTrace, TraceHead};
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
    let (mut seen, mut open) = (BTreeSet::new(), 0_u64);
    loop {
        let page = source.page().await?;
        let mut new = Vec::new();
        for found in &page.traces {
            new.extend(
                seen.insert(found.trace_id.parse::<TraceId>()?)
                    .then_some(found),
            );
        }
        let fetches = stream::iter(new).map(|found| source.fetch(found));
        let mut fetches = fetches.buffered(FETCHES_AT_ONCE);
        let mut large = Vec::new();
        while let Some((found, reply)) = fetches.try_next().await? {
            let Some(reply) = reply else {
                large.push(found);
                continue;
            };
            let start = found.start_time.0;
            open += u64::from(reply.head.state == "open");
            output.totals.traces += 1;
            output.add(start, reply.traces_data).await?;
            output.show(&format!("back to {}", format_second(start)));
        }
        drop(fetches);
        for found in large {
            let streamed = source.stream(found, output).await;
            streamed.with_context(|| format!("the trace {} cannot be fetched", found.trace_id))?;
        }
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
    if open > 0 {
        output.line.clear();
        let open = counted(open, "trace was", "traces were");
        let note = format!("{open} still open, and may gain spans or be dropped");
        remark("note", &[note]);
    }
    Ok(())
}

impl Search<'_> {
    /// Writes a trace that is too large to hold, piece by piece.
    async fn stream(&self, found: &FoundTrace, output: &mut Output) -> anyhow::Result<()> {
        let escaped = |error: ClientError| anyhow!(escape(&error.to_string()));
        let opened = self
            .retries
            .call(async || self.client.open_trace(&found.trace_id).await);
        let mut trace = opened.await.map_err(escaped)?;
        ensure!(
            is_whole(&trace.head),
            "it is incomplete: {}",
            reasons(&trace.head.missing)
        );
        output.totals.traces += 1;
        while let Some(piece) = trace.next_piece().await.map_err(escaped)? {
            output.add(found.start_time.0, piece).await?;
        }
        Ok(())
    }

    /// All spans of a trace; `None` if it is too large to hold.
    async fn fetch<'a>(
        &self,
        found: &'a FoundTrace,
    ) -> anyhow::Result<(&'a FoundTrace, Option<TraceReply>)> {
        let (id, mut missing) = (&found.trace_id, Vec::new());
        for tried in 0..LEAST_TRIES {
            if tried > 0 {
                tokio::time::sleep(FIRST_PAUSE * tried).await;
            }
            let reply = self
                .retries
                .call(async || self.client.trace(id).await)
                .await;
            if reply.as_ref().is_err_and(ClientError::is_too_large) {
                return Ok((found, None));
            }
            let reply = reply.map_err(|error| anyhow!(escape(&error.to_string())));
            let reply = reply.with_context(|| format!("the trace {id} cannot be fetched"))?;
            if is_whole(&reply.head) {
                return Ok((found, Some(reply)));
            }
            missing = reply.head.missing;
        }
        bail!("the trace {id} is incomplete: {}", reasons(&missing))
    }
}

/// Spans that had expired when the trace was kept are no part of it.
fn is_whole(head: &TraceHead) -> bool {
    head.missing
        .iter()
        .all(|part| part.reason == DROPS_HAVE_EXPIRED)
}
