//! Looks up a trace by id, on the primary of its shard and on the holders of the shard's older data.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join;
use spandrel_assembler::EarlierPart;
use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{TraceAnswer, TraceLookup};
use spandrel_model::search::{MissingPart, TraceState, add_missing};
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::StoredTraces;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::{OpenTrace, query_request};
use tokio::time::Instant;

use super::super::message::{encode_part, malformed};
use super::super::part::NodePart;
use super::super::plan::{NodeStatus, QueryScope};
use super::super::reader::PartsReader;
use super::super::trace::{FoundPart, TracePart};
use super::earlier_parts::EarlierParts;
use super::holder_parts::{
    HolderAnswer, HolderPart, NodeAnswers, cold_unreachable, doubting_replica, merge_absences,
    missing_primary, overrule_outdated_decisions,
};
use super::merged_reader::{MergedReader, Source};
use super::peer::{PeerError, invalid_answer};
use super::remote_reader::RemoteReader;
use super::scatter::{Question, Scattered, scatter};
use super::{Coordinator, lookup_deadline};
use crate::first_keep::FirstKeep;
use crate::limits::COLD_BESIDE_HOT_MS;
use crate::message::{OpenedPart, OpenedTrace, decode_trace};

/// A query for a trace has its id, but no time range.
pub(super) const ALL_TIMES: (UnixNanos, UnixNanos) = (UnixNanos(0), UnixNanos(u64::MAX));

pub(super) struct TraceQuery<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) tenant: &'a TenantId,
    pub(super) trace_id: TraceId,
    pub(super) shard: ShardId,
    pub(super) marks: Marks,
}

/// Whether the spans show the probability with which they were sampled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marks {
    Shown,
    None,
}

impl Coordinator {
    pub(super) async fn fetch(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<TraceLookup, PortError> {
        self.fetch_with_marks(tenant, trace_id, Marks::Shown).await
    }

    async fn fetch_with_marks(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
        marks: Marks,
    ) -> Result<TraceLookup, PortError> {
        let deadline = lookup_deadline();
        // This comes first because it may update the shard map.
        let contact = self.stale_map(ALL_TIMES).await;
        let state = self.state();
        let shard = self.local().shared.storage.shard(tenant, trace_id);
        let scope = QueryScope {
            every_holder: marks == Marks::None,
            ..self.scope(&state, tenant, Some(shard), ALL_TIMES)
        };
        let mut status = self.status(&state);
        let alone = self.local_part(&scope)?.filter(|_| contact.is_none());
        if let Some(part) = alone.as_ref().filter(|_| !self.cold.has_store()) {
            let depth = part.depth(shard);
            let found = self.local().look_up(tenant, trace_id, depth).await?;
            if !self.cold.has_store() {
                return Ok(self.answer_alone(found, marks));
            }
        }
        let question = TraceQuery {
            coordinator: self,
            tenant,
            trace_id,
            shard,
            marks,
        };
        let trace = (tenant, shard, trace_id);
        let ask = question.ask_nodes(&scope, alone, &mut status);
        let (mut hot, early) = join(ask, self.cold.locate_early(trace)).await;
        hot.missing.extend(contact);
        if marks == Marks::None && !hot.missing.is_empty() {
            return Err(hot.unreachable(self.parts.node, tenant));
        }
        let soon = Instant::now() + Duration::from_millis(COLD_BESIDE_HOT_MS);
        let has_spans = hot.parts.iter().any(|(_, part)| part.has_spans);
        let deadline = deadline.max(soon);
        let caught_up = if has_spans { soon } else { deadline };
        let cold = self.cold.fetch(trace, early, (caught_up, deadline)).await;
        if hot.is_misleading_without(&cold) {
            return Err(cold_unreachable(tenant, &cold.missing));
        }
        hot.parts
            .extend(cold.found.map(|found| (self.parts.node, found.into())));
        if hot.parts.is_empty() {
            hot.missing.extend(hot.silent_primary.take());
            if !hot.missing.is_empty() {
                return Err(hot.unreachable(self.parts.node, tenant));
            }
            return Ok(TraceLookup::Absent(merge_absences(hot.absences)));
        }
        let NodeAnswers {
            mut parts,
            absences,
            mut missing,
            ..
        } = hot;
        missing.extend(cold.missing);
        overrule_outdated_decisions(&mut parts, absences);
        if marks == Marks::Shown {
            missing.extend(doubting_replica(&parts).map(|node| missing_commit(node, shard)));
        }
        let answer = question.merge(parts, missing, status).await;
        answer.map(TraceLookup::Found)
    }

    fn answer_alone(&self, found: TracePart, marks: Marks) -> TraceLookup {
        match found {
            TracePart::Absent(absence) => TraceLookup::Absent(absence),
            TracePart::Found(mut found) => {
                if marks == Marks::Shown && found.is_in_doubt {
                    found
                        .missing
                        .push(missing_commit(self.parts.node, found.parts.shard));
                }
                let shared = Arc::clone(&self.local().shared);
                let parts = match marks {
                    Marks::Shown => found.parts,
                    Marks::None => found.parts.unmarked(),
                };
                TraceLookup::Found(TraceAnswer {
                    state: found.state,
                    missing: found.missing,
                    decision: found.decision,
                    span_count: found.span_count,
                    extent: found.extent,
                    reader: Box::new(PartsReader::new(shared, parts, found.located_at)),
                    is_cold: false,
                })
            }
        }
    }
}

/// The missing part for a keep that only a restarted replica shows. If another one leads the shard next, it may decide
/// differently.
fn missing_commit(node: NodeId, shard: ShardId) -> MissingPart {
    MissingPart {
        node,
        shards: vec![shard],
        from: ALL_TIMES.0,
        to: ALL_TIMES.1,
        reason: "the other replicas have not confirmed the decision since this node started"
            .to_owned(),
    }
}

impl TraceQuery<'_> {
    pub(super) async fn ask_holders(
        &self,
        scope: &QueryScope<'_>,
        status: &mut NodeStatus,
    ) -> Scattered<HolderAnswer> {
        scatter(scope, status, lookup_deadline(), self).await
    }

    /// Queries this node if it holds everything, which is then the part `alone`, and else the holders.
    async fn ask_nodes(
        &self,
        scope: &QueryScope<'_>,
        alone: Option<NodePart>,
        status: &mut NodeStatus,
    ) -> NodeAnswers {
        let mut answers = NodeAnswers::default();
        if let Some(part) = alone {
            match self.ask_local(&part).await {
                Ok(answer) => answers.add(scope.me, answer),
                Err(error) => answers.fail(scope.me, self.shard, error),
            }
            return answers;
        }
        let scattered = self.ask_holders(scope, status).await;
        answers.missing = scattered.missing;
        let mut primary = scope.state.shard(self.shard).map(|record| record.primary);
        for reply in scattered.replies {
            primary.take_if(|node| *node == reply.node && reply.part.live.contains(self.shard));
            answers.add(reply.node, reply.answer);
        }
        answers.silent_primary = primary.map(|node| missing_primary(node, self.shard, status));
        answers
    }

    async fn ask_local(&self, part: &NodePart) -> Result<HolderAnswer, PortError> {
        let (local, depth) = (self.coordinator.local(), part.depth(self.shard));
        Ok(
            match local.look_up(self.tenant, self.trace_id, depth).await? {
                TracePart::Absent(absence) => HolderAnswer::Absent(absence),
                TracePart::Found(found) => HolderAnswer::Found(self.local(part, found)),
            },
        )
    }

    pub(super) fn scope<'a>(&self, state: &'a spandrel_raft::ClusterState) -> QueryScope<'a> {
        self.coordinator
            .scope(state, self.tenant, Some(self.shard), ALL_TIMES)
    }

    async fn merge(
        &self,
        mut parts: Vec<(NodeId, HolderPart)>,
        mut missing: Vec<MissingPart>,
        status: NodeStatus,
    ) -> Result<TraceAnswer, PortError> {
        // A keep is final. Otherwise the live version has the latest state, then the one with the newest decision.
        parts.sort_by_key(|(node, part)| {
            let decided_at = part.decision.as_ref().map(|decision| decision.decided_at);
            let rank = (part.state == TraceState::Kept, part.is_live, decided_at);
            (std::cmp::Reverse(rank), *node)
        });
        let state = parts
            .first()
            .map_or(TraceState::Open, |(_, part)| part.state);
        let of_state = parts.iter().filter(|(_, part)| part.state == state);
        let kept = parts
            .iter()
            .filter(|(_, part)| part.state == TraceState::Kept && !part.is_in_doubt);
        let keeps = kept.filter_map(|(_, part)| part.decision.as_ref());
        let first = FirstKeep::among(keeps.map(|keep| (&*keep.policy, keep.decided_at)));
        let newest = of_state.max_by_key(|(node, part)| {
            let rank = part
                .decision
                .as_ref()
                .map(|one| (!first.outranks(&one.policy, one.decided_at), one.decided_at));
            (rank, part.is_live, std::cmp::Reverse(*node))
        });
        let decision = newest.and_then(|(_, part)| part.decision.clone());
        let probability = match self.marks {
            Marks::Shown => newest.map(|(_, part)| part.probability).unwrap_or_default(),
            Marks::None => CERTAIN,
        };
        let span_count = parts.iter().map(|(_, part)| part.span_count).max();
        let is_cold = parts.iter().any(|(_, part)| part.is_cold);
        let with_spans = parts.iter().filter(|(_, part)| part.has_spans);
        let is_in_both_tiers = is_cold && with_spans.count() > 1;
        let extents = parts.iter().map(|(_, part)| part.extent);
        let extent = extents.reduce(|all, one| Some(all?.joined(one?))).flatten();
        let mut sources = Vec::with_capacity(parts.len());
        for (node, part) in parts {
            add_missing(&mut missing, part.missing);
            sources.push(Source {
                node,
                reader: part.reader,
            });
        }
        let mut reader = MergedReader::new(self, sources, probability, status);
        let mut span_count = span_count.unwrap_or_default();
        if is_in_both_tiers {
            // A node does not count the spans that had moved before its own arrived.
            span_count = span_count.max(reader.read_ahead().await?);
        }
        Ok(TraceAnswer {
            state,
            missing,
            decision,
            span_count,
            extent,
            reader: Box::new(reader),
            is_cold,
        })
    }

    async fn ask_peer(
        &self,
        node: NodeId,
        part: &NodePart,
        left: Duration,
    ) -> Result<HolderAnswer, PeerError> {
        let question = query_request::Question::Open(OpenTrace {
            part: Some(encode_part(part)),
            trace_id: self.trace_id.0.to_vec().into(),
        });
        let answer = self
            .coordinator
            .call(node, LinkClass::Bulk, self.tenant, question, left)
            .await?;
        let Answer::Trace(answer) = answer else {
            return Err(invalid_answer(node)(malformed("answer")()));
        };
        match decode_trace(answer).map_err(invalid_answer(node))? {
            OpenedTrace::Absent(absence) => Ok(HolderAnswer::Absent(absence)),
            OpenedTrace::Found(found) => Ok(HolderAnswer::Found(self.remote(node, part, found))),
        }
    }

    fn remote(&self, node: NodeId, part: &NodePart, found: OpenedPart) -> HolderPart {
        HolderPart {
            state: found.state,
            missing: found.missing,
            decision: found.decision,
            span_count: found.span_count,
            extent: found.extent,
            probability: found.probability,
            is_in_doubt: found.is_in_doubt,
            is_live: part.live.contains(self.shard),
            has_spans: !found.first.bytes.is_empty() || !found.first.last,
            is_cold: false,
            reader: Box::new(RemoteReader {
                coordinator: self.coordinator.clone(),
                node,
                tenant: self.tenant.clone(),
                trace_id: self.trace_id,
                reader: found.reader,
                pulls: 0,
                first: Some(found.first),
                is_done: false,
            }),
        }
    }

    fn local(&self, part: &NodePart, found: FoundPart) -> HolderPart {
        let shared = Arc::clone(&self.coordinator.local().shared);
        HolderPart {
            state: found.state,
            missing: found.missing,
            decision: found.decision,
            span_count: found.span_count,
            extent: found.extent,
            probability: found.parts.probability,
            is_in_doubt: found.is_in_doubt,
            is_live: part.live.contains(self.shard),
            has_spans: !found.parts.references.is_empty() || !found.parts.fragments.is_empty(),
            is_cold: false,
            reader: Box::new(PartsReader::new(
                shared,
                found.parts.unmarked(),
                found.located_at,
            )),
        }
    }
}

#[async_trait]
impl Question for TraceQuery<'_> {
    type Answer = HolderAnswer;

    fn damage(&self, answer: &mut HolderAnswer) -> Option<MissingPart> {
        let HolderAnswer::Found(part) = answer else {
            return None;
        };
        // If all holders are queried anyway, data that one of them cannot read stays missing.
        if self.marks == Marks::None {
            return None;
        }
        std::mem::take(&mut part.missing)
            .into_iter()
            .reduce(|mut all, other| {
                all.from = all.from.min(other.from);
                all.to = all.to.max(other.to);
                all.reason = format!("{}; {}", all.reason, other.reason);
                all
            })
    }

    async fn ask(
        &self,
        node: NodeId,
        part: &NodePart,
        left: Duration,
    ) -> Result<HolderAnswer, String> {
        if node != self.coordinator.parts.node {
            let answer = self.ask_peer(node, part, left).await;
            return answer.map_err(|error| error.to_string());
        }
        self.ask_local(part)
            .await
            .map_err(|error| error.to_string())
    }
}

#[async_trait]
impl StoredTraces for Coordinator {
    fn is_alone(&self) -> bool {
        self.has_no_peers()
    }

    async fn fetch_stored(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<TraceLookup, PortError> {
        self.fetch_with_marks(tenant, trace_id, Marks::None).await
    }

    async fn earlier_parts(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        traces: &[TraceId],
    ) -> Vec<EarlierPart> {
        let search = EarlierParts {
            coordinator: self,
            tenant,
            shard,
            traces,
        };
        search.find().await
    }
}
