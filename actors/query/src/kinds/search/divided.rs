//! Judges a result by all its spans if its trace is divided between holders.
//!
//! If a shard or an hour moves while a trace still gets spans, one holder has only some of them. That part can match where
//! the trace does not, and has other figures and another place in the order. So each holder is asked which results of the
//! others it has too, and the traces on which they disagree are fetched.
//!
//! Invariant: such a trace is listed at the place of one version that matches on its holder, and every page chooses the
//! same version. Any other place might fall on a page for which no holder nominates the trace.

use std::collections::BTreeMap;
use std::time::Duration;

use spandrel_model::ids::TraceId;
use spandrel_model::search::{Cursor, FoundTrace, SearchOrder, TraceState};
use tokio::time::Instant;

use super::comparing::Comparing;
use super::details::DetailBudget;
use super::fetched::judge_all;
use super::page::FoundPage;
use crate::coordinator::Reply;
use crate::limits::COLD_BESIDE_HOT_MS;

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
        let divided = BTreeMap::from_iter(
            round
                .divided(replies)
                .await
                .into_iter()
                .map(|trace| (trace.trace_id, trace)),
        );
        let order = round.request.order;
        // One that cannot be fetched is listed only if its fullest version matches.
        let mut places = BTreeMap::from_iter(divided.iter().map(|(id, trace)| {
            let fullest = trace
                .matching
                .iter()
                .find(|one| one.span_count == trace.spans);
            (*id, fullest.map(|one| order.place_of(one)))
        }));
        let take = |id, whole: Option<FoundTrace>| {
            places.insert(
                id,
                whole
                    .as_ref()
                    .and_then(|whole| listed_place(order, &divided[&id].matching, whole)),
            );
            self.0.extend(
                whole
                    .filter(|whole| details.admits(whole))
                    .map(|whole| (id, whole)),
            );
        };
        let wanted = divided
            .values()
            .map(|trace| (trace.trace_id, trace.spans))
            .collect();
        judge_all(
            (&round.holders.coordinator, round.request),
            wanted,
            round.receipt,
            round.deadline,
            take,
        )
        .await;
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
