//! Exports through a node: searches page by page, and fetches each trace.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context, anyhow, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use spandrel_api::client::{
    Client, SearchOptions, SearchParameters, TraceReply, is_complete_up_to_cursor,
};
use spandrel_api::dto::{FoundTrace, MAY_LACK_DROPS, MissingPart, SearchResponse};
use spandrel_api::time::format_second;
use spandrel_model::amount::counted;
use spandrel_model::ids::{TraceId, UnixNanos};

use super::{ExportArgs, Output};
use crate::commands::query::{condition_options, condition_parameters, with_place};
use crate::commands::transfer::limits::{FETCHES_AT_ONCE, FIRST_PAUSE, LEAST_TRIES, PAGE_TRACES};
use crate::commands::transfer::retry::Retries;
use crate::output::remark;
use crate::waterfall::escape;

struct Source<'a> {
    client: &'a Client,
    retries: Retries,
    search: SearchParameters,
    options: SearchOptions,
}

pub(super) async fn export(
    client: &Client,
    args: &ExportArgs,
    range: Range<UnixNanos>,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut source = Source::new(client, args, range);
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
        source.search.cursor = page.next_cursor;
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

impl<'a> Source<'a> {
    fn new(client: &'a Client, args: &ExportArgs, range: Range<UnixNanos>) -> Self {
        let mut options = condition_options(&args.conditions);
        (options.spans_per_set, options.without_hints) = (Some(0), true);
        Self {
            client,
            retries: Retries::new(args.client.timeout),
            search: SearchParameters {
                from: Some(range.start),
                to: Some(range.end),
                limit: Some(PAGE_TRACES),
                include_dropped: args.include_dropped,
                ..condition_parameters(&args.conditions)
            },
            options,
        }
    }

    /// The page at the cursor. An incomplete one is asked for again, because a node may have been away for a moment.
    async fn page(&self) -> anyhow::Result<SearchResponse> {
        let mut missing = Vec::new();
        for tried in 0..LEAST_TRIES {
            tokio::time::sleep(FIRST_PAUSE * tried).await;
            let search = async || self.client.search_with(&self.search, &self.options).await;
            let page = self.retries.call(search).await;
            let page = page.map_err(|error| with_place(error, "", &self.options))?;
            let advances = page.next_cursor.is_none() || page.next_cursor != self.search.cursor;
            if advances && is_complete_up_to_cursor(&page) {
                return Ok(page);
            }
            missing = page.receipt.missing;
        }
        bail!("the search is incomplete: {}", reasons(&missing))
    }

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
            if reply.head.complete {
                return Ok((found.start_time.0, reply));
            }
            missing = reply.head.missing;
        }
        bail!("the trace {id} is incomplete: {}", reasons(&missing))
    }
}

fn reasons(missing: &[MissingPart]) -> String {
    if missing.is_empty() {
        return "the time was over; allow more with --timeout".to_owned();
    }
    let reasons = missing.iter().map(|part| {
        let (from, to) = (format_second(part.from.0), format_second(part.to.0));
        escape(&format!(
            "node {}, {from} to {to}: {}",
            part.node, part.reason
        ))
    });
    reasons.collect::<Vec<_>>().join("; ")
}
