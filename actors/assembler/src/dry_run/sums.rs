//! Sums up the traces of a dry run that has ended.

use std::ops::Range;

use spandrel_model::ids::UnixNanos;
use spandrel_model::limits::MAX_POLICIES;
use spandrel_model::policy::dry_run::{DryRunSums, Volume};
use spandrel_model::verdict::{NO_POLICY, Verdict};

use super::operations::Operations;
use super::traces::{Recorded, Trace, Traces};

/// The kept traces that have an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OperationCounts {
    pub current: u64,
    pub tried: u64,
}

/// Both verdicts of each trace. The window is chosen afterwards, because it must be the same on all nodes.
pub struct Comparison {
    shards: Vec<Traces>,
    operations: Operations,
    /// The policy in force has decided every trace that arrived before this instant.
    decided_before: UnixNanos,
    /// The tried file keeps linked traces.
    has_flows: bool,
    /// For the last window, by the place of the operation.
    counts: Vec<OperationCounts>,
}

impl Comparison {
    pub(super) fn new(
        shards: Vec<Traces>,
        operations: Operations,
        decided_before: UnixNanos,
        has_flows: bool,
    ) -> Self {
        Self {
            shards,
            operations,
            decided_before,
            has_flows,
            counts: Vec::new(),
        }
    }

    /// Memory in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.shards.iter().map(Traces::memory_bytes).sum::<u64>() + self.operations.memory_bytes()
    }

    /// Sums up the traces whose first span arrived in the window, and counts their operations.
    pub fn sums(&mut self, window: &Range<UnixNanos>) -> DryRunSums {
        let mut sums = DryRunSums::default();
        let mut of_sets = vec![OperationCounts::default(); self.operations.sets.len()];
        let traces = self.shards.iter().flat_map(|shard| &shard.list);
        for trace in traces.filter(|trace| window.contains(&trace.arrival)) {
            match (trace.recorded, trace.tried) {
                (Recorded::BeganEarlier, _) => {}
                // Late spans of a kept trace get no verdict of their own.
                (Recorded::Nothing, _) if trace.arrival < self.decided_before => {}
                (Recorded::Promoted, _) => sums.promoted += 1,
                (Recorded::Nothing, _) | (_, None) => sums.undecided += 1,
                (recorded, Some(tried)) => {
                    let is_linked = recorded == Recorded::Linked;
                    // A drop that names a policy is a veto.
                    let stays_linked = is_linked && self.has_flows && trace.policy == NO_POLICY;
                    let kept = (
                        is_linked || recorded == Recorded::Kept,
                        stays_linked || tried == Verdict::Keep,
                    );
                    count(&mut sums, trace, kept);
                    if let Some(counts) = of_sets.get_mut(trace.operations.0 as usize) {
                        counts.current += u64::from(kept.0);
                        counts.tried += u64::from(kept.1);
                    }
                }
            }
        }
        self.counts = vec![OperationCounts::default(); self.operations.list.len()];
        for (members, of_set) in self.operations.sets.iter().zip(of_sets) {
            for member in members.iter() {
                let counts = &mut self.counts[*member as usize];
                counts.current += of_set.current;
                counts.tried += of_set.tried;
            }
        }
        sums
    }

    /// The keys of at most so many operations that would lose all their kept traces in these shards, the rarest first.
    #[must_use]
    pub fn lost_operations(&self, most: usize) -> Vec<u64> {
        let all = self.counts.iter().zip(&self.operations.list);
        let lost = all.filter(|(counts, _)| counts.current > 0 && counts.tried == 0);
        let mut lost: Vec<(u64, u64)> = lost.map(|(it, of)| (it.current, of.key)).collect();
        lost.sort_unstable();
        lost.into_iter().take(most).map(|(_, key)| key).collect()
    }

    /// The counts, the service and the name of the operation with this key, if these shards have it.
    #[must_use]
    pub fn operation(&self, key: u64) -> Option<(OperationCounts, &str, &str)> {
        let place = self.operations.find(key)?;
        let operation = self.operations.list.get(place)?;
        Some((
            *self.counts.get(place)?,
            &operation.service,
            &operation.name,
        ))
    }
}

/// Counts a trace that is kept now or not, and would be kept or not.
fn count(sums: &mut DryRunSums, trace: &Trace, (is_kept, would_be_kept): (bool, bool)) {
    let volume = Volume {
        traces: 1,
        spans: trace.spans.into(),
        bytes: trace.bytes,
    };
    sums.traces += 1;
    sums.linked += u64::from(trace.recorded == Recorded::Linked);
    sums.over_budget += u64::from(trace.is_over_budget);
    sums.of_earlier_policy += u64::from(trace.is_of_earlier_policy);
    sums.with_unlisted_operations +=
        u64::from(trace.has_unlisted_operations && (is_kept || would_be_kept));
    if is_kept {
        sums.current.add(volume);
    }
    if would_be_kept {
        sums.tried.add(volume);
    }
    if usize::from(trace.policy) < MAX_POLICIES {
        let policy = sums.policy(trace.policy.into());
        if would_be_kept {
            policy.kept.add(volume);
        } else {
            policy.dropped += 1;
        }
    }
    match (is_kept, would_be_kept) {
        (false, true) => sums.gained.count(trace.arrival, trace.id),
        (true, false) => {
            sums.lost.count(trace.arrival, trace.id);
            if trace.has_error {
                sums.lost_errors.count(trace.arrival, trace.id);
            }
        }
        _ => {}
    }
}
