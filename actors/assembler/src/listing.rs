//! Lists the entries of a shard for queries that read all their spans.

use smallvec::SmallVec;
use spandrel_model::ids::{Bucket, Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::{CERTAIN, Trigger, UNCHECKED_POLICY};

use super::continued::Check;
use super::entry::{Entry, Phase};
use super::state::ShardState;
use super::view::{Depth, is_whole};

/// An open trace, or a kept one that waits for its page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveTrace {
    pub trace_id: TraceId,
    /// The bucket of the block that gets these spans if the trace is kept.
    pub bucket: Bucket,
    /// False while it is open.
    pub is_kept: bool,
    /// The probability with which it was kept, in 2^-32; certain while it is open.
    pub probability: u64,
    /// No span in the records starts before the first time or after the second.
    pub starts: (UnixNanos, UnixNanos),
    /// The records have at least so many distinct spans of it; 0 if that is unknown.
    pub span_count: u32,
    /// Lsns of the records that contain its spans.
    pub references: SmallVec<[Lsn; 3]>,
}

/// A trace whose entry lacks earlier spans, or has those of several hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartialTrace {
    pub trace_id: TraceId,
    /// The earliest start that the shard knows.
    pub start: UnixNanos,
    /// The bucket of the block that gets its next spans.
    pub bucket: Bucket,
    /// The bucket of its first spans, if a late span has brought the dropped trace back and no block has any of them yet.
    pub revived_in: Option<Bucket>,
}

impl ShardState {
    /// Lists the partial entries that are not dropped, and the kept ones with spans of a later hour. Another replica may
    /// have archived the first hour of such a kept trace, before this one has written it. Also lists all entries of hours
    /// `before` a bucket.
    #[must_use]
    pub fn partial_traces(
        &self,
        tenant: &TenantId,
        before: Bucket,
        depth: Depth,
    ) -> Vec<PartialTrace> {
        let number = self.tenants.iter().position(|known| known == tenant);
        let own = |entry: &&Entry| Some(entry.tenant as usize) == number && depth.includes(entry);
        let entries = self.entries().filter(own).filter(|entry| {
            let is_unchecked = entry.check == Check::Failed && self.may_continue(entry);
            let is_split = matches!(&entry.phase, Phase::Kept(it) if !entry.is_paged_whole(it));
            let is_old = bucket_and_probability(entry).0 < before;
            (is_unchecked || is_split || is_old || !is_whole(entry)) && entry.dropped_by().is_none()
        });
        let partial = |entry: &Entry| PartialTrace {
            trace_id: entry.trace_id,
            start: entry.earliest(),
            bucket: bucket_and_probability(entry).0,
            revived_in: revived_in(entry),
        };
        entries.map(partial).collect()
    }

    /// The traces of a tenant that are not dropped and may have spans that start in the range; both ends are inclusive.
    #[must_use]
    pub fn live_traces(
        &self,
        tenant: &TenantId,
        (from, to): (UnixNanos, UnixNanos),
        depth: Depth,
    ) -> Vec<LiveTrace> {
        let number = self.tenants.iter().position(|known| known == tenant);
        let entries = self.entries().filter(|entry| {
            Some(entry.tenant as usize) == number
                && depth.includes(entry)
                && entry.dropped_by().is_none()
        });
        let traces = entries.map(live_trace);
        traces
            .filter(|trace| trace.starts.0 <= to && from <= trace.starts.1)
            .collect()
    }
}

/// The bucket of the block that gets the next spans of an entry, and the probability with which it was kept.
pub(crate) fn bucket_and_probability(entry: &Entry) -> (Bucket, u64) {
    match &entry.phase {
        Phase::Kept(kept) => (entry.next_part(kept).hour, kept.record.probability),
        _ => (entry.bucket, CERTAIN),
    }
}

fn revived_in(entry: &Entry) -> Option<Bucket> {
    let Phase::Kept(kept) = &entry.phase else {
        return None;
    };
    let may_have_blocks = kept.stored
        || kept.record.policy == UNCHECKED_POLICY
        || matches!(entry.check, Check::Found | Check::Failed);
    (kept.record.trigger == Trigger::LateSpan && !may_have_blocks).then_some(kept.record.bucket)
}

fn live_trace(entry: &Entry) -> LiveTrace {
    let (bucket, probability) = bucket_and_probability(entry);
    let (starts, span_count) = if is_whole(entry) {
        ((entry.start, entry.end), entry.span_count())
    } else {
        ((UnixNanos(0), UnixNanos(u64::MAX)), 0)
    };
    LiveTrace {
        trace_id: entry.trace_id,
        bucket,
        is_kept: matches!(entry.phase, Phase::Kept(_)),
        probability,
        starts,
        span_count,
        references: entry.references.clone(),
    }
}
