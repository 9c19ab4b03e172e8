//! Judges a result by all its spans if its trace is divided between holders.
//!
//! If a shard or an hour moves while a trace still gets spans, one holder has only some of them. That part can match where
//! the trace does not, and has other figures and another place in the order. So each holder is asked which results of the
//! others it has too, and the traces on which they disagree are fetched.
//!
//! Invariant: such a trace is listed at the place of one version that matches on its holder, and every page chooses the
//! same version. Any other place might fall on a page for which no holder nominates the trace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use spandrel_model::ids::TraceId;
use spandrel_model::search::{ColdReads, Cursor, FoundTrace, SearchOrder, TraceState};
use tokio::time::{Instant, timeout_at};

use super::comparing::Comparing;
use super::details::DetailBudget;
use super::fetched::judge_fetched;
use super::page::FoundPage;
use crate::coordinator::Reply;
use crate::coverage::Gap;
use crate::limits::{COLD_BESIDE_HOT_MS, DIVIDED_FETCHES_AT_ONCE};
use crate::store::PlannedSearch;

const NOT_FETCHED: &str = "some traces have spans in several places that were not read together, so they may be missing or have the figures of one part";

/// The results of a search that were judged by all their spans.
#[derive(Default)]
pub(crate) struct WholeResults(BTreeMap<TraceId, FoundTrace>);

impl WholeResults {
    /// Removes the divided traces that do not match from the replies, and leaves one version of the others. It asks nothing
    /// unless several holders have answered for one shard.
    pub(crate) async fn judge(
        &mut self,
        mut round: Comparing<'_>,
        replies: &mut [Reply<FoundPage>],
        details: &mut DetailBudget,
    ) {
        if replies.len() < 2 {
            return;
        }
        let least = Instant::now() + Duration::from_millis(COLD_BESIDE_HOT_MS);
        round.deadline = round.deadline.max(least);
        let divided = round.divided(replies).await;
        if divided.is_empty() {
            return;
        }
        let (coordinator, deadline) = (&round.holders.coordinator, round.deadline);
        let search = Arc::new(PlannedSearch::new(round.request.clone()));
        let fetches = divided.iter().map(|trace| {
            let (search, mut reads) = (&search, ColdReads::default());
            async move {
                let judged =
                    judge_fetched(coordinator, search, trace.trace_id, trace.spans, &mut reads);
                let judged = timeout_at(deadline, judged).await;
                (trace, judged.unwrap_or(Err(Gap::Time.into())), reads)
            }
        });
        let mut fetches = stream::iter(Vec::from_iter(fetches)).buffered(DIVIDED_FETCHES_AT_ONCE);
        let (order, mut places) = (search.order, BTreeMap::new());
        while let Some((trace, judged, reads)) = fetches.next().await {
            if reads.requests > 0 {
                // The search has counted these archives.
                let reads = ColdReads {
                    archives: 0,
                    ..reads
                };
                round.receipt.cold = Some(round.receipt.cold.unwrap_or_default().plus(reads));
            }
            let place = match judged {
                Ok(None) => None,
                Ok(Some(whole)) => {
                    let place = listed_place(order, &trace.matching, &whole);
                    self.0
                        .extend(details.admits(&whole).then_some((trace.trace_id, whole)));
                    place
                }
                Err(error) => {
                    tracing::debug!(trace = %trace.trace_id, %error, "a divided trace was not fetched");
                    round
                        .receipt
                        .add_reasons(coordinator.parts.node, [NOT_FETCHED.to_owned()]);
                    let fullest = trace
                        .matching
                        .iter()
                        .find(|one| one.span_count == trace.spans);
                    fullest.map(|one| order.place_of(one))
                }
            };
            places.insert(trace.trace_id, place);
        }
        for reply in replies {
            reply.value.traces.retain(|found| {
                let place = places.get(&found.trace_id);
                place.is_none_or(|place| *place == Some(order.place_of(found)))
            });
        }
    }

    /// Gives the results of a page between two cursors the figures of their whole traces, unless these belong on another page.
    pub(crate) fn replace_parts(
        mut self,
        page: &mut [FoundTrace],
        order: SearchOrder,
        (cursor, next): (Option<Cursor>, Option<Cursor>),
    ) {
        if self.0.is_empty() {
            return;
        }
        let is_on_page = |whole: &FoundTrace| {
            let place = order.place_of(whole);
            place.is_after(cursor) && next.is_none_or(|next| place <= next)
        };
        for found in &mut *page {
            if let Some(whole) = self.0.remove(&found.trace_id).filter(is_on_page) {
                *found = whole;
            }
        }
        page.sort_by_key(|found| order.place_of(found));
    }
}

/// The true place of a trace if a version matches there, and else that of the fullest version that matches.
fn listed_place(order: SearchOrder, matching: &[FoundTrace], whole: &FoundTrace) -> Option<Cursor> {
    let rank = |one: &FoundTrace| {
        let place = order.place_of(one);
        let is_kept = one.state != TraceState::Dropped;
        (
            place == order.place_of(whole),
            is_kept,
            one.span_count,
            place,
        )
    };
    matching.iter().map(rank).max().map(|(.., place)| place)
}
