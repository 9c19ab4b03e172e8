//! Summaries of kept traces that are not in the index yet: search reads them from memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::summary::TraceSummary;

/// A summary with its sequence number in its block.
type Numbered = (u64, Arc<TraceSummary>);

/// The summaries of one bucket, by sequence number.
///
/// Invariant: `oldest_decision` is the earliest decision of `summaries`.
#[derive(Debug)]
struct Unindexed {
    summaries: Vec<Numbered>,
    oldest_decision: UnixNanos,
}

impl Default for Unindexed {
    fn default() -> Self {
        Self {
            summaries: Vec::new(),
            oldest_decision: UnixNanos(u64::MAX),
        }
    }
}

impl Unindexed {
    fn add(&mut self, summaries: Vec<Numbered>) {
        self.oldest_decision = self.oldest_decision.min(oldest_decision(&summaries));
        self.summaries.extend(summaries);
    }

    fn indexed(&mut self, sequence: u64) {
        self.summaries.retain(|(number, _)| *number > sequence);
        self.oldest_decision = oldest_decision(&self.summaries);
    }
}

fn oldest_decision(summaries: &[Numbered]) -> UnixNanos {
    let decisions = summaries
        .iter()
        .map(|(_, summary)| summary.decision.decided_at);
    decisions.min().unwrap_or(UnixNanos(u64::MAX))
}

/// Summaries by bucket.
///
/// Invariant: after replay it holds every summary that a block has and its index does not.
#[derive(Debug, Default)]
pub struct RecentSummaries {
    buckets: RwLock<BTreeMap<Bucket, Unindexed>>,
}

impl RecentSummaries {
    /// Adds summaries that a block has just made durable.
    pub fn add(&self, bucket: Bucket, summaries: Vec<Numbered>) {
        let mut buckets = self.buckets.write();
        buckets.entry(bucket).or_default().add(summaries);
    }

    /// The oldest `limit` summaries of a bucket.
    pub fn oldest(&self, bucket: Bucket, limit: usize) -> Vec<Numbered> {
        let buckets = self.buckets.read();
        let summaries = buckets.get(&bucket).map(|waiting| &*waiting.summaries);
        let summaries = summaries.unwrap_or_default().iter();
        summaries.take(limit).cloned().collect()
    }

    /// The sequence number of the oldest summary of a bucket.
    pub fn first_sequence(&self, bucket: Bucket) -> Option<u64> {
        let buckets = self.buckets.read();
        let (sequence, _) = buckets.get(&bucket)?.summaries.first()?;
        Some(*sequence)
    }

    /// The earliest decision of all summaries; `None` if there are none.
    pub fn oldest_decision(&self) -> Option<UnixNanos> {
        let buckets = self.buckets.read();
        buckets
            .values()
            .map(|waiting| waiting.oldest_decision)
            .min()
    }

    /// The number of summaries by bucket.
    pub fn waiting(&self) -> Vec<(Bucket, usize)> {
        let buckets = self.buckets.read();
        buckets
            .iter()
            .map(|(bucket, waiting)| (*bucket, waiting.summaries.len()))
            .collect()
    }

    /// Removes the summaries of a bucket up to `sequence`: the index has them.
    pub fn indexed(&self, bucket: Bucket, sequence: u64) {
        let mut buckets = self.buckets.write();
        if let Some(waiting) = buckets.get_mut(&bucket) {
            waiting.indexed(sequence);
            if waiting.summaries.is_empty() {
                buckets.remove(&bucket);
            }
        }
    }

    /// Removes the buckets that `is_gone` accepts.
    pub fn remove(&self, is_gone: &dyn Fn(Bucket) -> bool) {
        self.buckets.write().retain(|bucket, _| !is_gone(*bucket));
    }

    /// The buckets that have had summaries.
    pub(super) fn buckets(&self) -> Vec<Bucket> {
        self.buckets.read().keys().copied().collect()
    }

    /// Visits every summary with its sequence number.
    pub fn visit(&self, mut visit: impl FnMut(u64, &Arc<TraceSummary>)) {
        let buckets = self.buckets.read();
        buckets
            .values()
            .flat_map(|waiting| &waiting.summaries)
            .for_each(|(sequence, summary)| visit(*sequence, summary));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use spandrel_model::added_keys::AddedKeys;
    use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId};
    use spandrel_model::summary::SummaryDecision;

    fn summary(sequence: u64, decided_at: u64) -> Numbered {
        let summary = TraceSummary {
            tenant: TenantId::default(),
            shard: ShardId(0),
            trace_id: TraceId([1; 16]),
            fragment: Lsn(sequence),
            bucket: Bucket(1),
            start: UnixNanos(0),
            end: UnixNanos(0),
            root: None,
            span_count: 1,
            error_count: 0,
            classes: Vec::new(),
            attributes: Vec::new(),
            added_keys: AddedKeys::default(),
            omits_nested: false,
            truncated: false,
            decision: SummaryDecision {
                decided_at: UnixNanos(decided_at),
                ..SummaryDecision::default()
            },
        };
        (sequence, Arc::new(summary))
    }

    #[test]
    fn the_oldest_decision_is_that_of_an_unindexed_summary() {
        let recent = RecentSummaries::default();
        assert_eq!(recent.oldest_decision(), None);
        recent.add(Bucket(1), vec![summary(1, 50), summary(2, 30)]);
        recent.add(Bucket(1), vec![summary(3, 40)]);
        recent.add(Bucket(2), vec![summary(1, 35)]);
        assert_eq!(recent.oldest_decision(), Some(UnixNanos(30)));
        assert_eq!(recent.first_sequence(Bucket(1)), Some(1));
        recent.indexed(Bucket(1), 2);
        assert_eq!(recent.first_sequence(Bucket(1)), Some(3));
        assert_eq!(recent.oldest_decision(), Some(UnixNanos(35)));
        recent.indexed(Bucket(2), 1);
        assert_eq!(recent.oldest_decision(), Some(UnixNanos(40)));
        recent.remove(&|bucket| bucket < Bucket(2));
        assert_eq!(recent.oldest_decision(), None);
    }
}
