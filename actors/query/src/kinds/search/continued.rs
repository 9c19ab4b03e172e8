//! Judges the traces whose later spans lie in a block, and whose earlier ones in moved hours or on other nodes. No holder may
//! find such a trace by its own part, so the nodes name them all, and each is fetched.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::search::{FoundTrace, Receipt, SearchRequest};
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{ContinuedAnswer, ContinuedQuestion};
use tokio::time::Instant;

use super::fetched::{NOT_FETCHED, judge_all};
use super::merge::least_reached;
use super::page::{FoundPage, Reached};
use crate::coordinator::{
    ClusterQuery, Coordinator, Holders, Peer, PeerError, Reply, WRONG_ANSWER,
};
use crate::coverage::{ALL_TIMES, Gap, Part, Times, missing_part};
use crate::kinds::trace::earlier_parts::{decode_ids, encode_ids};
use crate::limits::COLD_BESIDE_HOT_MS;
use crate::message::encode_part;
use crate::store::{LatestStarts, Reading, Store};

/// The question for those that may start from a time on.
pub(crate) struct Continuing<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) from: UnixNanos,
    /// It asks for those whose earlier spans may be on other nodes, instead of in moved hours.
    pub(crate) among_nodes: bool,
}

#[async_trait]
impl Reading for Continuing<'_> {
    type Value = LatestStarts;

    fn tenant(&self) -> &TenantId {
        self.tenant
    }

    fn range(&self) -> Times {
        (self.from, ALL_TIMES.1)
    }

    async fn read(&self, store: &Arc<Store>) -> Result<Self::Value, PortError> {
        let named = match (store.is_local(), self.among_nodes) {
            (false, _) => Ok(LatestStarts::new()),
            (true, false) => store.continuing_moved().await,
            (true, true) => store.divided_in_blocks().await,
        };
        Ok(store.tolerate(named, &store.starts)?.unwrap_or_default())
    }
}

#[async_trait]
impl ClusterQuery for Continuing<'_> {
    async fn ask(&self, peer: &Peer<'_>) -> Result<Part<Self::Value>, PeerError> {
        let question = ContinuedQuestion {
            part: Some(encode_part(&peer.share.part)),
            from: self.from.0,
            among_nodes: self.among_nodes,
        };
        match peer
            .call(LinkClass::Bulk, Question::Continued(question))
            .await
        {
            Ok(Answer::Continued(answer)) => Ok(Part {
                damage: answer
                    .is_cut
                    .then(|| missing_part(peer.node, self.range(), Gap::Damaged)),
                ..Part::of(
                    decode_ids(&answer.ids)?
                        .into_iter()
                        .zip(answer.starts.into_iter().map(UnixNanos))
                        .collect(),
                    Receipt::default(),
                )
            }),
            Err(PeerError::TooOld { .. }) => Ok(Part::of(LatestStarts::new(), Receipt::default())),
            other => other.and(Err(WRONG_ANSWER)),
        }
    }
}

pub(crate) fn encode_continued(found: &Part<LatestStarts>) -> ContinuedAnswer {
    ContinuedAnswer {
        ids: encode_ids(&Vec::from_iter(found.value.keys().copied())),
        starts: found.value.values().map(|start| start.0).collect(),
        is_cut: found.damage.is_some() || !found.receipt.is_complete(),
    }
}

/// The continued traces of one query.
#[derive(Default)]
pub(crate) struct ContinuedTraces {
    unjudged: LatestStarts,
    /// Those that were fetched. The parts that holders have of them do not count.
    pub(crate) judged: BTreeSet<TraceId>,
    /// Those of them that match.
    pub(crate) matching: Vec<FoundTrace>,
    /// Some holder has not named all.
    is_cut: bool,
    has_asked_among_nodes: bool,
}

impl ContinuedTraces {
    /// It asks nothing unless the range reaches moved hours.
    pub(crate) async fn ask(
        coordinator: &Coordinator,
        request: &SearchRequest,
        deadline: Instant,
    ) -> Self {
        let (local, mut traces) = (coordinator.local(), Self::default());
        let from = local.first_arrival(&request.filter);
        if local.has_moved(crate::plan::first_bucket(from, local.bucket_nanos())) {
            traces
                .add_named((coordinator, request), false, deadline)
                .await;
        }
        traces
    }

    async fn add_named(
        &mut self,
        (coordinator, request): (&Coordinator, &SearchRequest),
        among_nodes: bool,
        deadline: Instant,
    ) {
        let question = Continuing {
            tenant: &request.tenant,
            from: if request.filter.overlaps {
                UnixNanos(0)
            } else {
                coordinator.local().first_arrival(&request.filter)
            },
            among_nodes,
        };
        // A silent node must leave time for the query itself.
        let deadline = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 3;
        let deadline = deadline.max(
            Instant::now() + Duration::from_millis(u64::from(among_nodes) * COLD_BESIDE_HOT_MS),
        );
        let Ok(asked) = Holders::new(coordinator, None, question.range())
            .ask(&question, deadline)
            .await
        else {
            self.is_cut = true;
            return;
        };
        self.is_cut |= !asked.missing.is_empty();
        for reply in asked
            .replies
            .into_iter()
            .filter(|reply| reply.part.is_some())
        {
            self.is_cut |= !reply.receipt.is_complete();
            self.unjudged.extend(
                reply
                    .value
                    .into_iter()
                    .filter(|(id, _)| !self.judged.contains(id)),
            );
        }
    }

    /// Whether a part that starts in the range may belong to a trace with earlier spans on another node.
    pub(crate) async fn starts_among_nodes(
        &mut self,
        (coordinator, request): (&Coordinator, &SearchRequest),
        deadline: Instant,
    ) -> bool {
        if coordinator.has_no_peers() {
            return false;
        }
        // The counts name the nodes that are silent.
        let is_cut = self.is_cut;
        self.add_named((coordinator, request), true, deadline).await;
        self.is_cut = is_cut;
        self.unjudged
            .values()
            .any(|start| (request.filter.from..request.filter.to).contains(start))
    }

    /// Fetches those that `is_due` selects by their id and their latest start.
    pub(crate) async fn judge(
        &mut self,
        (coordinator, request): (&Coordinator, &SearchRequest),
        is_due: impl Fn(TraceId, UnixNanos) -> bool,
        receipt: &mut Receipt,
        deadline: Instant,
    ) {
        let due = Vec::from_iter(
            self.unjudged
                .extract_if(.., |id, start| is_due(*id, *start))
                .map(|(id, _)| (id, u32::MAX)),
        );
        let take = |id, found: Option<FoundTrace>| {
            self.judged.insert(id);
            self.matching.extend(found);
            // With details, only those of one page may stay in memory.
            if request.spans_per_set > 0 && self.matching.len() > request.limit + 1 {
                self.matching.sort_by_key(|found| {
                    (
                        !request.order.place_of(found).is_after(request.cursor),
                        request.order.place_of(found),
                    )
                });
                self.matching.pop();
            }
        };
        judge_all((coordinator, request), due, receipt, deadline, take).await;
    }

    /// Fetches those that can be results of a round, and removes their parts from its replies. Returns them as a further one.
    pub(crate) async fn replace_in(
        &mut self,
        replies: &mut [Reply<FoundPage>],
        (coordinator, request): (&Coordinator, &SearchRequest),
        receipt: &mut Receipt,
        deadline: Instant,
    ) -> Option<Reply<FoundPage>> {
        if shares_a_shard(replies) && !std::mem::replace(&mut self.has_asked_among_nodes, true) {
            self.add_named((coordinator, request), true, deadline).await;
        }
        if self.unjudged.is_empty() && self.judged.is_empty() {
            return None;
        }
        let reached = least_reached(
            replies.iter().map(|reply| reply.value.reached),
            request.cursor,
        );
        let listed = BTreeSet::from_iter(
            replies
                .iter()
                .flat_map(|reply| &reply.value.traces)
                .map(|found| found.trace_id),
        );
        let is_due =
            |id, start| listed.contains(&id) || reached.covers(request.order.before(start));
        self.judge((coordinator, request), is_due, receipt, deadline)
            .await;
        for reply in replies {
            reply
                .value
                .traces
                .retain(|found| !self.judged.contains(&found.trace_id));
        }
        let value = FoundPage {
            traces: self.matching.clone(),
            reached: Reached::End,
        };
        Some(Reply {
            node: coordinator.parts.node,
            part: None,
            value,
            receipt: Receipt::default(),
        })
    }

    /// Says that some may be missing, unless the query has met the cause too.
    pub(crate) fn conclude(&self, coordinator: &Coordinator, receipt: &mut Receipt) {
        if self.is_cut && receipt.is_complete() {
            receipt.add_reasons(coordinator.parts.node, [NOT_FETCHED.to_owned()]);
        }
    }
}

/// Whether two nodes have answered for one shard, because neither has all its hours.
fn shares_a_shard(replies: &[Reply<FoundPage>]) -> bool {
    let mut shards = BTreeSet::new();
    let parts = replies.iter().filter_map(|reply| reply.part.as_ref());
    parts
        .flat_map(|part| part.stored.iter())
        .any(|shard| !shards.insert(shard))
}
