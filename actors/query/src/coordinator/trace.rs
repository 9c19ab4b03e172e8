//! Looks up a trace by id, on the primary of its shard and on the holders of the shard's older data.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{
    DecisionView, TraceAbsence, TraceAnswer, TraceExtent, TraceLookup, TraceReader,
};
use spandrel_model::search::{MissingPart, TraceState, add_missing};
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::StoredTraces;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::{OpenTrace, query_request};

use super::super::message::{encode_part, malformed};
use super::super::part::NodePart;
use super::super::plan::{NodeStatus, QueryScope};
use super::super::reader::PartsReader;
use super::super::trace::{FoundPart, TracePart};
use super::merged_reader::{MergedReader, Source};
use super::peer::{PeerError, invalid_answer};
use super::remote_reader::RemoteReader;
use super::scatter::{Question, Scattered, scatter};
use super::{Coordinator, holders_unreachable, lookup_deadline};
use crate::message::{OpenedPart, OpenedTrace, decode_trace};

/// A query for a trace has its id, but no time range.
const ALL_TIMES: (UnixNanos, UnixNanos) = (UnixNanos(0), UnixNanos(u64::MAX));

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

/// One node's response.
pub(super) enum HolderAnswer {
    Found(HolderPart),
    Absent(TraceAbsence),
}

/// One node's part of a trace.
pub(super) struct HolderPart {
    state: TraceState,
    missing: Vec<MissingPart>,
    decision: Option<DecisionView>,
    /// It is kept by a verdict that may never have been committed.
    is_in_doubt: bool,
    span_count: u32,
    extent: Option<TraceExtent>,
    /// In units of 2^-32.
    probability: u64,
    /// It comes from the replica that was queried for live traces, which has the latest state.
    is_live: bool,
    /// Returns spans without the sampling mark.
    pub(super) reader: Box<dyn TraceReader>,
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
        // This comes first because it may update the shard map.
        let contact = self.stale_map(ALL_TIMES).await;
        let state = self.state();
        let shard = self.local().shared.storage.shard(tenant, trace_id);
        let scope = QueryScope {
            every_holder: marks == Marks::None,
            ..self.scope(&state, tenant, Some(shard), ALL_TIMES)
        };
        let mut status = self.status(&state);
        if let (Some(part), None) = (self.local_part(&scope)?, &contact) {
            let depth = part.depth(shard);
            let found = self.local().look_up(tenant, trace_id, depth).await?;
            return Ok(self.answer_alone(found, marks));
        }
        let question = TraceQuery {
            coordinator: self,
            tenant,
            trace_id,
            shard,
            marks,
        };
        let scattered = question.ask_holders(&scope, &mut status).await;
        let mut missing = scattered.missing;
        missing.extend(contact);
        if marks == Marks::None && !missing.is_empty() {
            return Err(holders_unreachable(self.parts.node, tenant, &missing));
        }
        let mut parts = Vec::new();
        let mut absences = Vec::new();
        let primary = state.shard(shard).map(|record| record.primary);
        let mut primary_answered = false;
        for reply in scattered.replies {
            primary_answered |= Some(reply.node) == primary && reply.part.live.contains(shard);
            match reply.answer {
                HolderAnswer::Found(part) => parts.push((reply.node, part)),
                HolderAnswer::Absent(absence) => absences.push(absence),
            }
        }
        if parts.is_empty() {
            // A follower may get the last acknowledged spans some moments after its primary, so only the primary can
            // rule the trace out.
            if let Some(primary) = primary.filter(|_| !primary_answered) {
                missing.push(missing_primary(primary, shard, &status));
            }
            if !missing.is_empty() {
                return Err(holders_unreachable(self.parts.node, tenant, &missing));
            }
            return Ok(TraceLookup::Absent(merge_absences(absences)));
        }
        overrule_doubtful_keeps(&mut parts, absences);
        let mut kept = parts
            .iter()
            .filter(|(_, part)| part.state == TraceState::Kept);
        if marks == Marks::Shown && kept.clone().all(|(_, part)| part.is_in_doubt) {
            let live = kept.find(|(_, part)| part.is_live);
            missing.extend(live.map(|(node, _)| missing_commit(*node, shard)));
        }
        Ok(TraceLookup::Found(question.merge(parts, missing, status)))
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
                    complete: found.missing.is_empty(),
                    missing: found.missing,
                    decision: found.decision,
                    span_count: found.span_count,
                    extent: found.extent,
                    reader: Box::new(PartsReader::new(shared, parts)),
                    is_cold: false,
                })
            }
        }
    }
}

/// The missing part for a primary that did not answer.
fn missing_primary(primary: NodeId, shard: ShardId, status: &NodeStatus) -> MissingPart {
    let reason = status.failed.get(&primary).cloned();
    MissingPart {
        node: primary,
        shards: vec![shard],
        from: ALL_TIMES.0,
        to: ALL_TIMES.1,
        reason: reason.unwrap_or_else(|| "the shard's primary did not answer".to_owned()),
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

/// Merges the responses of nodes without the trace: the newest drop, or else the latest of the times since which they
/// would know it.
fn merge_absences(absences: Vec<TraceAbsence>) -> TraceAbsence {
    let mut since = UnixNanos(0);
    let mut dropped: Option<DecisionView> = None;
    for absence in absences {
        match absence {
            TraceAbsence::Unknown { retained_since } => since = since.max(retained_since),
            TraceAbsence::Dropped(decision) => {
                let is_newer = dropped
                    .as_ref()
                    .is_none_or(|known| known.decided_at < decision.decided_at);
                if is_newer {
                    dropped = Some(decision);
                }
            }
        }
    }
    dropped.map_or(
        TraceAbsence::Unknown {
            retained_since: since,
        },
        TraceAbsence::Dropped,
    )
}

/// A former primary may have replayed a keep that was never committed. That is so if its successor has dropped the trace
/// since, or has not decided it yet: then the part gets that state.
fn overrule_doubtful_keeps(parts: &mut [(NodeId, HolderPart)], mut absences: Vec<TraceAbsence>) {
    let in_state = |state| parts.iter().filter(move |(_, part)| part.state == state);
    let is_open = in_state(TraceState::Open).any(|(_, part)| part.is_live);
    let drops = in_state(TraceState::Dropped).filter_map(|(_, part)| part.decision.clone());
    absences.extend(drops.map(TraceAbsence::Dropped));
    let newest = merge_absences(absences);
    for (_, part) in parts
        .iter_mut()
        .filter(|(_, part)| part.is_in_doubt && !part.is_live)
    {
        let kept_at = part.decision.as_ref().map(|keep| keep.decided_at);
        (part.state, part.decision) = match &newest {
            TraceAbsence::Dropped(drop) if Some(drop.decided_at) > kept_at => {
                (TraceState::Dropped, Some(drop.clone()))
            }
            _ if is_open => (TraceState::Open, None),
            _ => continue,
        };
        part.probability = CERTAIN;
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

    pub(super) fn scope<'a>(&self, state: &'a spandrel_raft::ClusterState) -> QueryScope<'a> {
        self.coordinator
            .scope(state, self.tenant, Some(self.shard), ALL_TIMES)
    }

    fn merge(
        &self,
        mut parts: Vec<(NodeId, HolderPart)>,
        mut missing: Vec<MissingPart>,
        status: NodeStatus,
    ) -> TraceAnswer {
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
        let newest = of_state.max_by_key(|(node, part)| {
            let decided_at = part.decision.as_ref().map(|decision| decision.decided_at);
            (decided_at, part.is_live, std::cmp::Reverse(*node))
        });
        let decision = newest.and_then(|(_, part)| part.decision.clone());
        let probability = match self.marks {
            Marks::Shown => newest.map(|(_, part)| part.probability).unwrap_or_default(),
            Marks::None => CERTAIN,
        };
        let span_count = parts.iter().map(|(_, part)| part.span_count).max();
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
        let reader = MergedReader::new(self, sources, probability, status);
        TraceAnswer {
            state,
            complete: missing.is_empty(),
            missing,
            decision,
            span_count: span_count.unwrap_or_default(),
            extent,
            reader: Box::new(reader),
            is_cold: false,
        }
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
            reader: Box::new(PartsReader::new(shared, found.parts.unmarked())),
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
        let local = self.coordinator.local();
        let depth = part.depth(self.shard);
        let found = local.look_up(self.tenant, self.trace_id, depth).await;
        Ok(match found.map_err(|error| error.to_string())? {
            TracePart::Absent(absence) => HolderAnswer::Absent(absence),
            TracePart::Found(found) => HolderAnswer::Found(self.local(part, found)),
        })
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
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use spandrel_model::search::TraceState::{Dropped, Kept, Open};
    use spandrel_model::verdict::{Trigger, Verdict};

    use super::*;

    struct NoSpans;

    #[async_trait]
    impl TraceReader for NoSpans {
        async fn next(&mut self) -> Result<Option<Bytes>, PortError> {
            Ok(None)
        }
    }

    fn part(state: TraceState, decided_at: u64) -> HolderPart {
        let decision = DecisionView {
            verdict: if state == Kept {
                Verdict::Keep
            } else {
                Verdict::Drop
            },
            policy: String::new(),
            limited_by: String::new(),
            trigger: Trigger::Idle,
            policy_version: 1,
            probability: 1.0,
            decided_at: UnixNanos(decided_at),
            recoverable_until: None,
        };
        HolderPart {
            state,
            missing: Vec::new(),
            decision: (state != Open).then_some(decision),
            is_in_doubt: false,
            span_count: 1,
            extent: None,
            probability: CERTAIN,
            is_live: true,
            reader: Box::new(NoSpans),
        }
    }

    /// A primary journals a keep, loses its shard before the commit, and is restarted.
    #[test]
    fn a_keep_that_was_never_committed_is_not_shown() {
        for (is_in_doubt, live, expected) in [
            (true, part(Dropped, 9), Dropped),
            (true, part(Open, 0), Open),
            (true, part(Dropped, 1), Kept),
            (true, part(Kept, 5), Kept),
            (false, part(Dropped, 9), Kept),
        ] {
            let former = HolderPart {
                is_in_doubt,
                is_live: false,
                ..part(Kept, 5)
            };
            let mut parts = [(NodeId(1), former), (NodeId(2), live)];
            overrule_doubtful_keeps(&mut parts, Vec::new());
            assert_eq!(parts[0].1.state, expected);
        }
    }
}
