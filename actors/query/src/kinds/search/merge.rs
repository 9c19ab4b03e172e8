//! Merges the responses of several nodes. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::search::{Cursor, FoundTrace, SearchOrder, TraceState};

use super::page::{FoundPage, Reached};

/// A trace as one node knows it.
#[derive(Debug)]
pub(crate) struct Version {
    pub(crate) found: FoundTrace,
    /// From the replica that was queried for live traces.
    pub(crate) is_live: bool,
}

/// The traces of one node, and how far they are complete.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) versions: Vec<Version>,
    pub(crate) reached: Reached,
}

/// The position up to which all responses to a request with this cursor are complete.
pub(crate) fn least_reached(
    reached: impl Iterator<Item = Reached>,
    cursor: Option<Cursor>,
) -> Reached {
    let bounds = reached.filter_map(|reached| match reached {
        Reached::End => None,
        // Such a node has reached no further than the cursor.
        Reached::Until(reached) => Some(reached.or(cursor)),
    });
    bounds.min().map_or(Reached::End, Reached::Until)
}

/// Merges responses into one page of at most `limit` traces after the cursor, without duplicates.
///
/// Each response is complete up to the position that its node has reached. Traces after the first of these positions
/// wait for the next page, because that node may have others before them.
pub(crate) fn merge_page(
    answers: Vec<Found>,
    (order, cursor): (SearchOrder, Option<Cursor>),
    limit: usize,
    seen: &BTreeSet<TraceId>,
) -> FoundPage {
    let bound = least_reached(answers.iter().map(|answer| answer.reached), cursor);
    let place = |found: &FoundTrace| order.place_of(found);

    let mut versions: BTreeMap<TraceId, Version> = BTreeMap::new();
    for version in answers.into_iter().flat_map(|answer| answer.versions) {
        let known = versions.remove(&version.found.trace_id);
        let best = known.filter(|known| newness(known) >= newness(&version));
        let best = best.unwrap_or(version);
        versions.insert(best.found.trace_id, best);
    }
    let mut traces: Vec<FoundTrace> = versions
        .into_values()
        .map(|version| version.found)
        .filter(|found| bound.covers(place(found)) && place(found).is_after(cursor))
        .filter(|found| !seen.contains(&found.trace_id))
        .collect();
    traces.sort_unstable_by_key(place);
    let is_cut = traces.len() > limit;
    traces.truncate(limit);
    let last = traces.last().map(place);
    let reached = if is_cut { Reached::Until(last) } else { bound };
    FoundPage::new(traces, reached)
}

/// Summaries are cumulative, so the version with more spans is newer; among equals it is that of the replica that gets
/// new spans. A trace that one node has kept was not dropped.
fn newness(version: &Version) -> (bool, u32, bool, Reverse<UnixNanos>) {
    let found = &version.found;
    let is_dropped = found.state == TraceState::Dropped;
    (
        !is_dropped,
        found.span_count,
        version.is_live,
        Reverse(found.start),
    )
}
