//! Removes results that a holder has found in an outdated version of a trace.
//!
//! If a shard or an hour moves while a trace still gets spans, one holder has only some of them. That part can match where
//! the trace does not, and has another place in the order. The merge cannot tell, because the holder of all spans has not
//! returned the trace in this round. So that one is asked for its version.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_model::ids::{ShardId, TraceId, UnixNanos};
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Spansets, Value};
use spandrel_model::search::{FoundTrace, Receipt, SearchOrder, SearchRequest, TraceState};
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::shard_set::ShardSet;
use tokio::time::Instant;

use super::SearchRound;
use super::page::{FoundPage, Reached};
use crate::coordinator::{Holders, PeerError, Reply};
use crate::coverage::Part;
use crate::limits::{COLD_BESIDE_HOT_MS, COMPARED_TRACES};
use crate::plan::NodePart;

const NOT_COMPARED: &str = "its traces were not compared with those of other nodes, so a result may be only a part of its trace";

/// The question for the versions of a round's results.
struct VersionLookup<'a> {
    holders: &'a Holders,
    request: &'a SearchRequest,
    plan: SearchPlan,
    /// The shard of each decided result.
    results: BTreeMap<TraceId, ShardId>,
    deadline: Instant,
}

/// Asks nothing unless several holders have answered for one shard.
pub(crate) async fn remove_outdated(
    (holders, request): (&Holders, &SearchRequest),
    (replies, receipt): (&mut [Reply<FoundPage>], &mut Receipt),
    deadline: Instant,
) {
    if replies.len() < 2 {
        return;
    }
    let results = replies
        .iter()
        .flat_map(|reply| &reply.value.traces)
        .filter(|found| found.state != TraceState::Open);
    let results = results
        .map(|found| {
            (
                found.trace_id,
                holders
                    .coordinator
                    .local()
                    .shard(&request.tenant, found.trace_id),
            )
        })
        .collect();
    let lookup = VersionLookup {
        holders,
        request,
        plan: SearchPlan::new(&request.filter),
        results,
        deadline: deadline.max(Instant::now() + Duration::from_millis(COLD_BESIDE_HOT_MS)),
    };
    let mut questions = Vec::new();
    for reply in &*replies {
        questions.push(lookup.versions_on(reply));
    }
    let mut newest = BTreeMap::new();
    for (reply, answers) in replies.iter().zip(join_all(questions).await) {
        receipt.add_reasons(
            reply.node,
            answers.is_none().then(|| NOT_COMPARED.to_owned()),
        );
        for (answer, ruled_out) in answers.into_iter().flatten() {
            receipt.cold = receipt
                .cold
                .map(|reads| reads.plus(answer.receipt.cold.unwrap_or_default()));
            for version in answer
                .value
                .traces
                .iter()
                .filter(|one| one.state == TraceState::Kept)
            {
                let known = newest.entry(version.trace_id).or_default();
                *known = (lookup.rank(version), ruled_out.contains(&version.trace_id)).max(*known);
            }
        }
    }
    for reply in replies {
        reply
            .value
            .traces
            .retain(|found| newest.get(&found.trace_id) <= Some(&(lookup.rank(found), false)));
    }
}

impl VersionLookup<'_> {
    /// The higher version stands for the trace. An earlier start decides only if such a version is certain to match.
    fn rank(&self, version: &FoundTrace) -> (bool, Option<Reverse<UnixNanos>>, u32) {
        let plan = &self.plan;
        let by_start = plan.is_whole && plan.min_duration.or(plan.max_duration).is_none();
        (
            version.state != TraceState::Dropped,
            by_start.then_some(Reverse(version.start)),
            version.span_count,
        )
    }

    /// A holder's versions of the traces that only others have returned from its shards; `None` if it fails to give them.
    /// They come with those among them that are known not to match.
    async fn versions_on(
        &self,
        reply: &Reply<FoundPage>,
    ) -> Option<Vec<(Part<FoundPage>, BTreeSet<TraceId>)>> {
        let own = BTreeSet::from_iter(reply.value.traces.iter().map(|found| found.trace_id));
        let mut others = Vec::from_iter(self.results.clone());
        others.retain(|(id, shard)| {
            reply
                .part
                .as_ref()
                .is_none_or(|part| part.stored.contains(*shard))
                && !own.contains(id)
        });
        let mut versions = Vec::new();
        for traces in others.chunks(COMPARED_TRACES) {
            let stored: ShardSet = traces.iter().map(|(_, shard)| *shard).collect();
            let part = reply.part.as_ref().map(|part| NodePart {
                live: stored.without(&stored.without(&part.live)),
                stored,
            });
            let round = SearchRound::new(self.search_for(traces.iter().map(|(id, _)| *id)), 0);
            match self
                .holders
                .ask_again(&round, (reply.node, part), self.deadline)
                .await
            {
                // A node of version 0.1 cannot search by id.
                Err(PeerError::TooOld { .. }) | Ok(None) => break,
                Ok(Some(found)) if found.value.reached == Reached::End => {
                    let ruled_out = self.ruled_out(reply, &found.value.traces).await?;
                    versions.push((found, ruled_out));
                }
                _ => return None,
            }
        }
        Some(versions)
    }

    /// The archived versions that do not match. A node may have a summary of all their spans, and only the late spans.
    async fn ruled_out(
        &self,
        reply: &Reply<FoundPage>,
        versions: &[FoundTrace],
    ) -> Option<BTreeSet<TraceId>> {
        let mut ids = BTreeSet::from_iter(versions.iter().map(|one| one.trace_id));
        if reply.part.is_some() || self.plan.is_whole || ids.is_empty() {
            return Some(BTreeSet::new());
        }
        let mut request = self.search_for(ids.iter().copied());
        request.filter.query = self
            .request
            .filter
            .query
            .clone()
            .in_traces_with([with_ids(ids.iter().copied())]);
        let found = self
            .holders
            .ask_again(
                &SearchRound::new(request, 0),
                (reply.node, None),
                self.deadline,
            )
            .await
            .ok()??;
        for matching in &found.value.traces {
            ids.remove(&matching.trace_id);
        }
        found.receipt.is_complete().then_some(ids)
    }

    /// The search for these traces. A version that lacks the spans which the query needs is another part, not a later
    /// one, so it is left out.
    fn search_for(&self, traces: impl Iterator<Item = TraceId>) -> SearchRequest {
        let services = self
            .plan
            .services
            .iter()
            .map(|name| Test::service(name).into());
        let needed = self
            .plan
            .spans
            .iter()
            .cloned()
            .map(Spansets::from)
            .chain(services);
        let mut request = SearchRequest {
            limit: COMPARED_TRACES + 1,
            order: SearchOrder::Newest,
            cursor: None,
            include_dropped: false,
            spans_per_set: 0,

            ..self.request.clone()
        };
        request.filter.overlaps = true;
        request.filter.query = with_ids(traces).in_traces_with(needed);
        request
    }
}

fn with_ids(traces: impl Iterator<Item = TraceId>) -> Spansets {
    let has_id = |id: TraceId| {
        Test::Field(
            Field::TraceId,
            Check::Compare(Comparison::Equal, Value::Text(id.to_string())),
        )
        .into()
    };
    Predicate::Any(traces.map(has_id).collect()).into()
}
