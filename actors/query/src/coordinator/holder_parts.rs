//! The answers of nodes and archives about one trace, and what follows from them.

use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, ShardId, TenantId, UnixNanos};
use spandrel_model::ports::{DecisionView, TraceAbsence, TraceExtent, TraceReader};
use spandrel_model::search::{MissingPart, TraceState};
use spandrel_model::verdict::CERTAIN;

use super::holders_unreachable;
use super::trace::ALL_TIMES;
use crate::cold::fetch::{ArchivedTrace, ColdLookup};
use crate::limits::HOLDERS_RETRY_MS;
use crate::plan::NodeStatus;
use crate::stored_decision;

/// One node's response.
pub(super) enum HolderAnswer {
    Found(HolderPart),
    Absent(TraceAbsence),
}

/// One node's part of a trace.
pub(super) struct HolderPart {
    pub(super) state: TraceState,
    pub(super) missing: Vec<MissingPart>,
    pub(super) decision: Option<DecisionView>,
    /// It is kept by a verdict that may never have been committed.
    pub(super) is_in_doubt: bool,
    pub(super) span_count: u32,
    pub(super) extent: Option<TraceExtent>,
    /// In units of 2^-32.
    pub(super) probability: u64,
    /// It comes from the replica that was queried for live traces, which has the latest state.
    pub(super) is_live: bool,
    /// False if the node only remembers the trace: its blocks have moved.
    pub(super) has_spans: bool,
    /// It comes from the archives.
    pub(super) is_cold: bool,
    /// Returns spans without the sampling mark.
    pub(super) reader: Box<dyn TraceReader>,
}

impl From<ArchivedTrace> for HolderPart {
    fn from(found: ArchivedTrace) -> Self {
        let decision = found.decision.as_ref();
        Self {
            state: TraceState::Kept,
            missing: Vec::new(),
            decision: decision.map(stored_decision),
            is_in_doubt: false,
            span_count: found.span_count,
            extent: found.extent,
            probability: decision.map_or(CERTAIN, |decision| decision.probability),
            is_live: false,
            has_spans: true,
            is_cold: true,
            reader: Box::new(found),
        }
    }
}

/// The responses of all nodes.
#[derive(Default)]
pub(super) struct NodeAnswers {
    pub(super) parts: Vec<(NodeId, HolderPart)>,
    pub(super) absences: Vec<TraceAbsence>,
    pub(super) missing: Vec<MissingPart>,
    /// Set if the primary did not answer. A follower may get the last acknowledged spans some moments after it, so only
    /// the primary can rule the trace out.
    pub(super) silent_primary: Option<MissingPart>,
    /// The error of a node that holds everything.
    failure: Option<PortError>,
}

impl NodeAnswers {
    pub(super) fn add(&mut self, node: NodeId, answer: HolderAnswer) {
        match answer {
            HolderAnswer::Found(part) => self.parts.push((node, part)),
            HolderAnswer::Absent(absence) => self.absences.push(absence),
        }
    }

    /// Notes the error of a node that holds everything. The archives may have the trace all the same.
    pub(super) fn fail(&mut self, node: NodeId, shard: ShardId, error: PortError) {
        self.missing.push(MissingPart {
            node,
            shards: vec![shard],
            from: ALL_TIMES.0,
            to: ALL_TIMES.1,
            reason: error.to_string(),
        });
        self.failure = Some(error);
    }

    /// The error for data that is missing on nodes.
    pub(super) fn unreachable(self, me: NodeId, tenant: &TenantId) -> PortError {
        let of_holders = || holders_unreachable(me, tenant, &self.missing);
        self.failure.unwrap_or_else(of_holders)
    }

    /// Whether unreadable archives leave nothing to show, or only the state that late spans of a kept trace have got.
    pub(super) fn is_misleading_without(&self, cold: &ColdLookup) -> bool {
        let counts = |(_, part): &(NodeId, HolderPart)| {
            part.has_spans && (part.state == TraceState::Kept || !cold.is_listed)
        };
        cold.found.is_none() && !cold.missing.is_empty() && !self.parts.iter().any(counts)
    }
}

/// The error if nothing was found and archives that may have the trace cannot be read.
pub(super) fn cold_unreachable(tenant: &TenantId, missing: &[MissingPart]) -> PortError {
    let reason = missing.last().map_or("", |part| part.reason.as_str());
    let message = format!("the trace may be in the cold tier: {reason}");
    PortError::unavailable("cold_unreachable", message, HOLDERS_RETRY_MS).with_tenant(tenant)
}

/// The missing part for a primary that did not answer.
pub(super) fn missing_primary(primary: NodeId, shard: ShardId, status: &NodeStatus) -> MissingPart {
    let reason = status.failed.get(&primary).cloned();
    MissingPart {
        node: primary,
        shards: vec![shard],
        from: ALL_TIMES.0,
        to: ALL_TIMES.1,
        reason: reason.unwrap_or_else(|| "the shard's primary did not answer".to_owned()),
    }
}

/// Merges the responses of nodes without the trace: the newest drop, or else the latest of the times since which they
/// would know it.
pub(super) fn merge_absences(absences: Vec<TraceAbsence>) -> TraceAbsence {
    let mut since = UnixNanos(0);
    let mut dropped: Option<DecisionView> = None;
    for absence in absences {
        match absence {
            TraceAbsence::Unknown { retained_since, .. } => since = since.max(retained_since),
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
            store_unchecked: false,
        },
        TraceAbsence::Dropped,
    )
}

/// The live replica, if every keep of the trace may never have been committed.
pub(super) fn doubting_replica(parts: &[(NodeId, HolderPart)]) -> Option<NodeId> {
    let kept = || {
        parts
            .iter()
            .filter(|(_, part)| part.state == TraceState::Kept)
    };
    let live = kept().find(|(_, part)| part.is_live).map(|(node, _)| *node);
    live.filter(|_| kept().all(|(_, part)| part.is_in_doubt))
}

/// Gives dropped parts the newest drop that any node knows, with or without its spans.
///
/// A former primary may have replayed a keep that was never committed. That is so if its successor has dropped the trace
/// since, or has not decided it yet: then the part gets that state.
pub(super) fn overrule_outdated_decisions(
    parts: &mut [(NodeId, HolderPart)],
    mut absences: Vec<TraceAbsence>,
) {
    let in_state = |state| parts.iter().filter(move |(_, part)| part.state == state);
    let is_open = in_state(TraceState::Open).any(|(_, part)| part.is_live);
    let drops = in_state(TraceState::Dropped).filter_map(|(_, part)| part.decision.clone());
    absences.extend(drops.map(TraceAbsence::Dropped));
    let newest = merge_absences(absences);
    // A former replica has the spans, but may not know that the last drop was committed.
    for (_, part) in parts.iter_mut() {
        if let (TraceState::Dropped, TraceAbsence::Dropped(drop)) = (part.state, &newest) {
            part.decision = Some(drop.clone());
        }
    }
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

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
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
            has_spans: true,
            is_cold: false,
            reader: Box::new(NoSpans),
        }
    }

    /// A new primary knew the last drop without its spans, and the fetch showed the drop of a former replica.
    #[test]
    fn the_newest_drop_is_shown_although_its_node_has_no_spans() {
        let newest = part(Dropped, 9).decision;
        let mut parts = [(NodeId(1), part(Dropped, 5))];
        overrule_outdated_decisions(
            &mut parts,
            Vec::from_iter(newest.clone().map(TraceAbsence::Dropped)),
        );
        assert_eq!(parts[0].1.decision, newest);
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
            overrule_outdated_decisions(&mut parts, Vec::new());
            assert_eq!(parts[0].1.state, expected);
        }
    }
}
