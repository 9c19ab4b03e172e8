//! Removes results that a node has found in an outdated version of a trace.
//!
//! If a shard moves while a kept trace still gets spans, its former holder has only the first ones. That part can match
//! where the trace does not, and has another place among the slowest. The merge cannot tell, because the node with all
//! spans has not returned the trace in this round. So that node is asked for its version.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use spandrel_model::ids::{ShardId, TraceId};
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Spansets, Value};
use spandrel_model::search::{FoundTrace, MissingPart, SearchOrder, SearchRequest, TraceState};
use spandrel_model::search_plan::SearchPlan;
use tokio::time::Instant;

use super::Coordinator;
use super::peer::PeerError;
use super::scatter::{Reply, answer_ms};
use crate::found::{Reached, SearchPart, unread_part};
use crate::limits::COMPARED_TRACES;
use crate::part::NodePart;

const NOT_COMPARED: &str = "its traces were not compared with those of other nodes, so a result may be only a part of its trace";

/// The question for the versions of a round's results.
struct VersionLookup<'a> {
    coordinator: &'a Coordinator,
    request: &'a SearchRequest,
    plan: SearchPlan,
    /// The shard of each kept result.
    results: BTreeMap<TraceId, ShardId>,
    deadline: Instant,
}

impl Coordinator {
    /// Asks nothing unless several nodes have answered for one shard. Returns a part for each node that does not tell.
    pub(super) async fn remove_outdated(
        &self,
        request: &SearchRequest,
        replies: &mut [Reply<SearchPart>],
        deadline: Instant,
    ) -> Vec<MissingPart> {
        if replies.len() < 2 {
            return Vec::new();
        }
        let plan = SearchPlan::new(&request.filter);
        // Further spans change neither such a match nor its place.
        if plan.is_whole && plan.max_duration.is_none() && request.order == SearchOrder::Newest {
            return Vec::new();
        }
        let storage = &self.local().shared.storage;
        let results = replies
            .iter()
            .flat_map(|reply| &reply.answer.answer.traces)
            .filter(|found| found.state == TraceState::Kept);
        let results = results
            .map(|found| {
                (
                    found.trace_id,
                    storage.shard(&request.tenant, found.trace_id),
                )
            })
            .collect();
        let lookup = VersionLookup {
            coordinator: self,
            request,
            plan,
            results,
            deadline,
        };
        let answers = join_all(replies.iter().map(|reply| lookup.versions_on(reply))).await;

        let (mut most_spans, mut missing) = (BTreeMap::new(), Vec::new());
        for (reply, versions) in replies.iter().zip(answers) {
            if versions.is_none() {
                missing.push(unread_part(
                    reply.node,
                    request,
                    None,
                    NOT_COMPARED.to_owned(),
                ));
            }
            for version in versions.into_iter().flatten() {
                let most = most_spans.entry(version.trace_id).or_insert(0);
                *most = version.span_count.max(*most);
            }
        }
        for reply in replies {
            reply
                .answer
                .answer
                .traces
                .retain(|found| most_spans.get(&found.trace_id) <= Some(&found.span_count));
        }
        missing
    }
}

impl VersionLookup<'_> {
    /// A node's versions of the traces that only others have returned from its shards; `None` if it fails to give them.
    async fn versions_on(&self, reply: &Reply<SearchPart>) -> Option<Vec<FoundTrace>> {
        let own = BTreeSet::from_iter(
            reply
                .answer
                .answer
                .traces
                .iter()
                .map(|found| found.trace_id),
        );
        let others = self
            .results
            .iter()
            .filter(|(id, shard)| reply.part.stored.contains(**shard) && !own.contains(*id));
        let mut versions = Vec::new();
        for traces in Vec::from_iter(others).chunks(COMPARED_TRACES) {
            let shards = || traces.iter().map(|(_, shard)| **shard);
            let part = NodePart {
                live: shards()
                    .filter(|shard| reply.part.live.contains(*shard))
                    .collect(),
                stored: shards().collect(),
            };
            let left = self.deadline.saturating_duration_since(Instant::now());
            let request = self.search_for(traces.iter().map(|(id, _)| **id), answer_ms(left));
            let found = if reply.node == self.coordinator.parts.node {
                self.coordinator.local().find(request, &part).await.ok()?
            } else {
                match self
                    .coordinator
                    .search_peer(reply.node, &request, &part, left)
                    .await
                {
                    // A node of version 0.1 cannot search by id.
                    Err(PeerError::TooOld { .. }) => break,
                    found => found.ok()?,
                }
            };
            if found.reached != Reached::End {
                return None;
            }
            versions.extend(found.answer.traces);
        }
        Some(versions)
    }

    /// The search for these traces. A version that lacks the spans which the query needs is another part, not a later
    /// one, so it is left out.
    fn search_for(&self, traces: impl Iterator<Item = TraceId>, timeout_ms: u64) -> SearchRequest {
        let has_id = |id: TraceId| {
            Test::Field(
                Field::TraceId,
                Check::Compare(Comparison::Equal, Value::Text(id.to_string())),
            )
            .into()
        };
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
            timeout_ms,
            ..self.request.clone()
        };
        request.filter.query =
            Spansets::from(Predicate::Any(traces.map(has_id).collect())).in_traces_with(needed);
        request
    }
}
