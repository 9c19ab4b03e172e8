//! The answers of all holders about one trace, and what follows from them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, ShardId, UnixNanos};
use spandrel_model::ports::{DecisionView, TraceAbsence};
use spandrel_model::search::{DROPS_HAVE_EXPIRED, MissingPart, TraceState, add_missing};
use spandrel_model::verdict::CERTAIN;

use super::Marks;
use crate::coordinator::{Coordinator, Holders, Reply, Scattered};
use crate::coverage::missing_in;
use crate::limits::HOLDERS_RETRY_MS;
use crate::store::{FirstKeep, FoundPart, TraceHead, TracePart};

/// One holder's part of a trace.
pub(crate) struct HolderPart {
    pub(crate) node: NodeId,
    pub(crate) found: FoundPart,
    /// It comes from the replica that was asked for live traces, which has the latest state.
    is_live: bool,
    /// It comes from the data that all nodes share.
    pub(crate) is_shared: bool,
}

/// The responses of all holders.
pub(crate) struct Answers {
    shard: ShardId,
    pub(crate) parts: Vec<HolderPart>,
    pub(crate) absences: Vec<TraceAbsence>,
    pub(crate) missing: Vec<MissingPart>,
    /// A follower may get the last acknowledged spans some moments after the primary, so only that can rule the trace out.
    silent_primary: Option<NodeId>,
    /// Why some of the shared data was not read.
    shared_gap: Option<String>,
    is_unreached: bool,
    failure: Option<PortError>,
}

impl Answers {
    pub(crate) fn new(
        coordinator: &Coordinator,
        shard: ShardId,
        stale_map: Option<MissingPart>,
    ) -> Self {
        let primary = coordinator
            .state()
            .shard(shard)
            .map(|record| record.primary);
        Self {
            shard,
            parts: Vec::new(),
            absences: Vec::new(),
            is_unreached: stale_map.is_some(),
            missing: Vec::from_iter(stale_map),
            silent_primary: primary.filter(|_| !coordinator.has_no_peers()),
            shared_gap: None,
            failure: None,
        }
    }

    pub(crate) fn add(&mut self, scattered: Scattered<TracePart>) {
        add_missing(&mut self.missing, scattered.missing);
        (self.is_unreached, self.failure) = (
            self.is_unreached || scattered.is_unreached,
            scattered.failure,
        );
        for Reply {
            node,
            part,
            value,
            receipt,
        } in scattered.replies
        {
            let (is_shared, is_live) = (
                part.is_none(),
                part.is_some_and(|part| part.live.contains(self.shard)),
            );
            self.silent_primary
                .take_if(|primary| *primary == node && is_live);
            if is_shared {
                self.shared_gap = receipt.missing.first().map(|part| part.reason.clone());
            }
            add_missing(&mut self.missing, receipt.missing);
            match value {
                Ok(found) => self.parts.push(HolderPart {
                    node,
                    found,
                    is_live,
                    is_shared,
                }),
                Err(absence) => self.absences.push(absence),
            }
        }
    }

    /// Fails if what is missing leaves nothing to show, or only the state that late spans of a kept trace have got.
    pub(crate) fn check(&mut self, holders: &Holders, marks: Marks) -> Result<(), PortError> {
        let is_listed = self.parts.iter().any(|part| part.is_shared);
        let tells = |part: &HolderPart| {
            part.found.has_spans && (part.found.head.state == TraceState::Kept || !is_listed)
        };
        if let Some(reason) = self
            .shared_gap
            .as_ref()
            .filter(|_| !self.parts.iter().any(tells))
        {
            return Err(PortError::unavailable(
                "cold_unreachable",
                format!("the trace may be in the cold tier: {reason}"),
                HOLDERS_RETRY_MS,
            ));
        }
        if self.parts.is_empty() {
            let reason = |node| {
                holders
                    .status
                    .failed
                    .get(&node)
                    .map_or("the shard's primary did not answer", String::as_str)
            };
            self.missing.extend(
                self.silent_primary
                    .map(|node| missing_in(self.shard, node, reason(node))),
            );
        }
        let is_needed = self.parts.is_empty() || (marks == Marks::None && self.is_unreached);
        let Some(MissingPart { reason, .. }) = self.missing.first().filter(|_| is_needed) else {
            return Ok(());
        };
        let others = BTreeSet::from_iter(
            self.missing
                .iter()
                .map(|part| part.node)
                .filter(|node| *node != holders.coordinator.parts.node),
        );
        let message = match Vec::from_iter(others.iter().map(|node| node.0.to_string()))
            .join(", ")
            .as_str()
        {
            "" => reason.clone(),
            others => format!("could not read the trace on node {others}: {reason}"),
        };
        Err(self.failure.take().unwrap_or_else(|| {
            PortError::unavailable("holders_unreachable", message, HOLDERS_RETRY_MS)
        }))
    }
}

/// The missing part for the dropped spans of a trace that began before the recovery window. Their journal may have been the
/// only one with a record of them.
pub(crate) fn expired_spans(
    coordinator: &Coordinator,
    shard: ShardId,
    head: &TraceHead,
) -> Option<MissingPart> {
    let is_recent = coordinator.local().is_within_window(head.extent?.start);
    (!is_recent).then(|| missing_in(shard, coordinator.parts.node, DROPS_HAVE_EXPIRED))
}

/// Merges the responses of nodes without the trace: the newest drop, or else the latest of the times since which they
/// would know it.
pub(crate) fn merge_absences(absences: Vec<TraceAbsence>, store_unchecked: bool) -> TraceAbsence {
    let mut since = UnixNanos(0);
    let mut dropped: Option<DecisionView> = None;
    for absence in absences {
        match absence {
            TraceAbsence::Unknown { retained_since, .. } => since = since.max(retained_since),
            TraceAbsence::Erased => return TraceAbsence::Erased,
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
            store_unchecked,
        },
        TraceAbsence::Dropped,
    )
}

/// The missing part for a keep that only a restarted replica shows. If another one leads the shard next, it may decide
/// differently.
pub(crate) fn missing_commit(parts: &[HolderPart], shard: ShardId) -> Option<MissingPart> {
    let kept = || {
        parts
            .iter()
            .filter(|part| part.found.head.state == TraceState::Kept)
    };
    let live = kept()
        .find(|part| part.is_live)
        .filter(|_| kept().all(|part| part.found.head.is_in_doubt))?;
    Some(missing_in(
        shard,
        live.node,
        "the other replicas have not confirmed the decision since this node started",
    ))
}

/// Sorts some parts, the best first, and merges what they know. A keep is final. Otherwise the live version has the latest
/// state, then the one with the newest decision.
pub(crate) fn merged_head(parts: &mut [HolderPart]) -> TraceHead {
    parts.sort_by_key(
        |HolderPart {
             node,
             found,
             is_live,
             is_shared,
         }| {
            let decided_at = found
                .head
                .decision
                .as_ref()
                .map(|decision| decision.decided_at);
            (
                Reverse((found.head.state == TraceState::Kept, *is_live, decided_at)),
                *node,
                *is_shared,
            )
        },
    );
    let heads = || parts.iter().map(|part| &part.found.head);
    let state = heads().next().map_or(TraceState::Open, |head| head.state);
    let keeps = heads()
        .filter(|head| head.state == TraceState::Kept && !head.is_in_doubt)
        .flat_map(|head| &head.decision);
    let first = FirstKeep::among(keeps.map(|keep| (&*keep.policy, keep.decided_at)));
    let newest = heads()
        .rev()
        .filter(|head| head.state == state)
        .max_by_key(|head| {
            head.decision
                .as_ref()
                .map(|one| (!first.outranks(&one.policy, one.decided_at), one.decided_at))
        });
    let mut decision = newest.and_then(|head| head.decision.clone());
    let mut probability = newest.map_or(CERTAIN, |head| head.probability);
    // A holder with later spans may know of a greater probability.
    for head in heads().filter(|head| head.state == TraceState::Kept && !head.is_in_doubt) {
        if let Some((decision, other)) = decision.as_mut().zip(head.decision.as_ref()) {
            decision.raise_to(other);
            probability = probability.max(head.probability);
        }
    }
    TraceHead {
        state,
        decision,
        is_in_doubt: false,
        span_count: heads()
            .map(|head| head.span_count)
            .max()
            .unwrap_or_default(),
        extent: heads()
            .map(|head| head.extent)
            .reduce(|all, one| Some(all?.joined(one?)))
            .flatten(),
        probability,
    }
}

/// A former primary may have replayed a keep that was never committed. That is so if its successor has dropped the trace
/// since, or has not decided it yet: then the part gets that state.
pub(crate) fn overrule_outdated_decisions(
    parts: &mut [HolderPart],
    mut absences: Vec<TraceAbsence>,
) {
    let in_state = |state| {
        parts
            .iter()
            .filter(move |part| part.found.head.state == state)
    };
    let is_open = in_state(TraceState::Open).any(|part| part.is_live);
    let drops = in_state(TraceState::Dropped).filter_map(|part| part.found.head.decision.clone());
    absences.extend(drops.map(TraceAbsence::Dropped));
    let newest = merge_absences(absences, false);
    for part in parts
        .iter_mut()
        .filter(|part| part.found.head.is_in_doubt && !part.is_live)
    {
        let kept_at = part
            .found
            .head
            .decision
            .as_ref()
            .map(|keep| keep.decided_at);
        (part.found.head.state, part.found.head.decision) = match &newest {
            TraceAbsence::Dropped(drop) if Some(drop.decided_at) > kept_at => {
                (TraceState::Dropped, Some(drop.clone()))
            }
            _ if is_open => (TraceState::Open, None),
            _ => continue,
        };
        part.found.head.probability = CERTAIN;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use spandrel_model::future::PortFuture;
    use spandrel_model::ports::TraceReader;
    use spandrel_model::search::TraceState::{Dropped, Kept, Open};
    use spandrel_model::verdict::{Trigger, Verdict};

    use super::*;

    struct NoSpans;

    impl TraceReader for NoSpans {
        fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
            Box::pin(async move { Ok(None) })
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
        let head = TraceHead {
            state,
            decision: (state != Open).then_some(decision),
            is_in_doubt: false,
            span_count: 1,
            extent: None,
            probability: CERTAIN,
        };
        HolderPart {
            node: NodeId(1),
            found: FoundPart {
                head,
                has_spans: true,
                reader: Box::new(NoSpans),
            },
            is_live: true,
            is_shared: false,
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
            let mut parts = [part(Kept, 5), live];
            (parts[0].found.head.is_in_doubt, parts[0].is_live) = (is_in_doubt, false);
            overrule_outdated_decisions(&mut parts, Vec::new());
            assert_eq!(parts[0].found.head.state, expected);
        }
    }
}
