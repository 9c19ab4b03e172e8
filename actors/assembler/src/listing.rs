//! Lists the entries of a shard for queries that read all their spans.

use smallvec::SmallVec;
use spandrel_model::ids::{Bucket, Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::CERTAIN;

use super::continued::{Check, MissedDrop, can_ask_again};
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
    pub is_dropped: bool,
    /// If it was dropped, even if only at first: the first record with its spans.
    pub dropped_from: Option<Lsn>,
    /// Only another node knows of a drop, and has its spans.
    pub has_missed_drop: bool,
}

/// The traces of a tenant that have further spans, or may have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartialTraces {
    pub traces: Vec<PartialTrace>,
    /// Until then, the shard has kept more of them than it can remember.
    pub overflowed_at: Option<UnixNanos>,
    /// Until then, it has kept traces whose dropped spans may be on a node that has not answered.
    pub doubted_at: Option<UnixNanos>,
    /// The last arrival of a span whose live trace may have such a drop, as the search for this query has found.
    pub unheard_at: Option<UnixNanos>,
}

impl ShardState {
    /// Lists the partial entries, the kept ones with spans of a later hour, and the traces whose dropped spans are being
    /// recalled. Another replica may have archived the first hour of such a kept trace, before this one has written it.
    #[must_use]
    pub fn partial_traces(&self, tenant: &TenantId, depth: Depth) -> PartialTraces {
        let number = self.tenants.iter().position(|known| known == tenant);
        let own = |entry: &&Entry| Some(entry.tenant as usize) == number && depth.includes(entry);
        let entries = self.entries().filter(own).filter(|entry| {
            let is_unchecked = entry.check == Check::Failed && self.may_continue(entry);
            let is_split = matches!(&entry.phase, Phase::Kept(it) if !entry.is_paged_whole(it));
            is_unchecked || is_split || !is_whole(entry) || entry.missed == MissedDrop::Elsewhere
        });
        let unheard_at = |asks_again| {
            let unheard = self
                .entries()
                .filter(own)
                .filter(|entry| self.is_unheard(entry) && can_ask_again(entry) == asks_again);
            unheard.map(|entry| entry.last_at).max()
        };
        let partial = |entry: &Entry| {
            let is_stored = matches!(&entry.phase, Phase::Kept(kept) if kept.stored);
            let drop = entry
                .verdict()
                .filter(|verdict| verdict.follows_drop() && !is_stored);
            PartialTrace {
                trace_id: entry.trace_id,
                start: entry.earliest(),
                is_dropped: entry.dropped_by().is_some(),
                dropped_from: drop.and_then(|drop| drop.references.first().copied()),
                has_missed_drop: entry.missed == MissedDrop::Elsewhere,
            }
        };
        // A page may be built before the dropped spans of a late keep are recalled.
        let recalled = self
            .late_keeps
            .recalled(tenant)
            .filter(|keep| keep.follows_drop());
        let recalled = recalled.map(|keep| PartialTrace {
            trace_id: keep.trace_id,
            start: keep.start,
            is_dropped: false,
            dropped_from: keep.references.first().copied(),
            has_missed_drop: false,
        });
        PartialTraces {
            traces: entries.map(partial).chain(recalled).collect(),
            overflowed_at: self.given_up().map(|keep| keep.decided_at),
            doubted_at: self
                .late_keeps
                .newest_pending(tenant)
                .max(unheard_at(false)),
            unheard_at: unheard_at(true),
        }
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
