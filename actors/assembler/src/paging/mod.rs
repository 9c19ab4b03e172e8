//! Hands kept traces to the pager, and removes them when their pages are durable.

mod hours;
mod marks;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use spandrel_model::ids::{Bucket, Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::limits::MAX_TRACE_BYTES;
use spandrel_model::summary::TraceSummary;
use spandrel_model::verdict::VerdictRecord;

use super::entry::{Entry, Kept, Phase};
use super::state::ShardState;
use crate::continued::Check;
use crate::limits::{ASSUMED_SPAN_BYTES, LEAST_PAGING_BYTES};

pub(crate) use hours::{ReceiptTime, ReceiptTimes};
pub(crate) use marks::PagingMarks;

/// A kept trace for the pager.
#[derive(Debug, Clone, PartialEq)]
pub struct KeptTrace {
    pub tenant: TenantId,
    pub trace_id: TraceId,
    /// The fragment contains the spans of the trace up to this record.
    pub fragment: Lsn,
    /// Lsns of the records that contain its spans.
    pub references: Vec<Lsn>,
    /// Bytes of its spans; an estimate if it was dropped first.
    pub bytes: u64,
    /// Time bucket of the block that the page goes to.
    pub bucket: Bucket,
    pub record: VerdictRecord,
    /// Summary for search. `None` if it must be computed from the spans, because the entry has seen only some of them.
    pub summary: Option<TraceSummary>,
    /// Earlier spans of the trace are in a block.
    pub stored: bool,
    /// The same, or a lookup has found spans of an earlier keep.
    pub has_earlier: bool,
    /// No lookup has told whether there are such spans: none was needed, the page could not wait for it, or a resync has
    /// repeated only the late spans.
    pub is_unchecked: bool,
    /// Later records of the trace wait for another fragment.
    pub has_rest: bool,
}

/// A trace with a durable fragment in a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PagedTrace {
    pub tenant: TenantId,
    pub trace_id: TraceId,
    /// The block contains the spans of the trace up to this record.
    pub fragment: Lsn,
}

impl KeptTrace {
    /// Identifies the trace and its fragment for [`ShardState::paged`].
    #[must_use]
    pub fn paged(&self) -> PagedTrace {
        PagedTrace {
            tenant: self.tenant.clone(),
            trace_id: self.trace_id,
            fragment: self.fragment,
        }
    }
}

/// Selects the kept traces for pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PagingScope {
    /// Include traces that still wait for more spans.
    pub all: bool,
    /// Include traces of shards that another node leads. Normally that node ships their pages.
    pub followed: bool,
    /// The oldest traces are selected until their load reaches these bytes.
    pub bytes: u64,
}

/// Kept traces that are ready for a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PagingBacklog {
    /// Bytes of their spans.
    pub bytes: u64,
    /// The time at which the first of them became ready.
    pub oldest: Option<UnixNanos>,
    /// Number of records that a restart must replay only because of them.
    pub records: u64,
}

impl PagingBacklog {
    /// Combines the backlogs of two shards.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            oldest: self.oldest.into_iter().chain(other.oldest).min(),
            records: self.records.max(other.records),
        }
    }
}

/// A kept trace that can be written to a page.
struct Pageable {
    slot: u32,
    last_at: UnixNanos,
    /// The bytes that it takes in a job.
    load: u64,
}

impl ShardState {
    /// Lists the kept traces of a scope, oldest first: the time at which the last span arrived, and the load on a job in bytes.
    /// The flag is true if there are more.
    #[must_use]
    pub fn kept_backlog(&self, scope: PagingScope) -> (Vec<(UnixNanos, u64)>, bool) {
        let (oldest, has_more) = self.oldest_kept(UnixNanos(u64::MAX), scope);
        (
            oldest
                .iter()
                .map(|kept| (kept.last_at, kept.load))
                .collect(),
            has_more,
        )
    }

    /// Hands over the kept traces of a scope whose last span arrived by `until`. They stay searchable until [`Self::paged`].
    pub fn collect_kept(
        &mut self,
        until: UnixNanos,
        scope: PagingScope,
        policy_name: &dyn Fn(&VerdictRecord) -> std::sync::Arc<str>,
    ) -> Vec<KeptTrace> {
        let (oldest, _) = self.oldest_kept(until, scope);
        let slots = oldest.iter().map(|kept| kept.slot);
        slots
            .filter_map(|slot| self.take_kept(slot, self.applied, policy_name))
            .collect()
    }

    /// The flag is true if the bytes of the scope leave some out.
    fn oldest_kept(&self, until: UnixNanos, scope: PagingScope) -> (Vec<Pageable>, bool) {
        let due = self
            .paging_marks
            .kept(!scope.all)
            .filter(|(last_at, _)| *last_at <= until);
        let mut waiting = BinaryHeap::from_iter(due.map(Reverse));
        let (mut oldest, mut listed) = (Vec::new(), 0);
        while let Some(Reverse((last_at, slot))) = waiting.pop() {
            let Some(entry) = self.pageable(slot, scope) else {
                continue;
            };
            if listed >= scope.bytes && !oldest.is_empty() {
                return (oldest, true);
            }
            // A job writes one fragment of a large trace.
            let load = paging_bytes(entry).clamp(LEAST_PAGING_BYTES, MAX_TRACE_BYTES);
            oldest.push(Pageable {
                slot,
                last_at,
                load,
            });
            listed += load;
        }
        (oldest, false)
    }

    /// Hands over a kept trace, as a fragment that contains the records up to `fragment`, or those of the first hour.
    pub(super) fn take_kept(
        &mut self,
        slot: u32,
        fragment: Lsn,
        policy_name: &dyn Fn(&VerdictRecord) -> std::sync::Arc<str>,
    ) -> Option<KeptTrace> {
        let entry = self.slots[slot as usize].as_ref()?;
        let Phase::Kept(kept) = &entry.phase else {
            return None;
        };
        let part = entry.next_part(kept);
        let fragment = part.until.unwrap_or(fragment);
        let references = entry.references.iter().copied();
        // A replica that has joined may learn of a keep only after its late spans.
        let stored = kept.stored || part.hour != kept.record.bucket;
        let summary = entry.is_all_in(part, kept).then(|| {
            let name = policy_name(&kept.record);
            self.summary(entry, fragment, &kept.record, name)
        });
        let taken = KeptTrace {
            tenant: self.tenants[entry.tenant as usize].clone(),
            trace_id: entry.trace_id,
            fragment,
            references: references.take_while(|lsn| *lsn <= fragment).collect(),
            bytes: paging_bytes(entry),
            bucket: part.hour,
            record: kept.record.clone(),
            summary,
            stored,
            has_rest: part.until.is_some(),
            has_earlier: stored || entry.check == Check::Found,
            is_unchecked: !entry.check.has_result(),
        };
        if let Some(Phase::Kept(kept)) = self.slots[slot as usize]
            .as_mut()
            .map(|entry| &mut entry.phase)
        {
            kept.paging = true;
        }
        self.offer_seed(slot);
        Some(taken)
    }

    /// The fragments are durable in a block: removes the traces without later spans.
    pub fn paged(&mut self, traces: &[PagedTrace]) {
        for paged in traces {
            let Some(slot) = self.find(&paged.tenant, paged.trace_id) else {
                continue;
            };
            let Some(entry) = self.slots[slot as usize].as_mut() else {
                continue;
            };
            if !entry.references.iter().any(|lsn| *lsn > paged.fragment) {
                self.remove(slot);
                continue;
            }
            let before = entry.memory_bytes();
            entry.references.retain(|lsn| *lsn > paged.fragment);
            entry.partial = true;
            if let Phase::Kept(kept) = &mut entry.phase {
                kept.paging = false;
                kept.stored = true;
            }
            self.paging_marks.set(slot, Some(entry));
            self.entry_bytes = self.entry_bytes + entry.memory_bytes() - before;
        }
    }

    /// The page was not written. The traces wait for another one, which this node builds itself.
    pub fn paging_failed(&mut self, traces: &[PagedTrace]) {
        for failed in traces {
            if let Some(slot) = self.find(&failed.tenant, failed.trace_id)
                && let Some(entry) = self.slots[slot as usize].as_mut()
                && let Phase::Kept(kept) = &mut entry.phase
            {
                (kept.paging, kept.build_locally) = (false, true);
            }
        }
    }

    /// The traces that wait for a page: first those whose page this node always builds, then those whose page only the
    /// primary builds.
    #[must_use]
    pub fn backlog(&self) -> (PagingBacklog, PagingBacklog) {
        let (mut own, mut shipped) = (PagingBacklog::default(), PagingBacklog::default());
        let next = self.applied.next();
        let (mut own_from, mut shipped_from, mut others_from) = (next, next, next);
        for entry in self.entries() {
            let first = entry.references.first().copied().unwrap_or(next);
            match &entry.phase {
                Phase::Kept(kept) if kept.ready && kept.at <= self.committed => {
                    let (backlog, from) = if is_built_locally(entry, kept) {
                        (&mut own, &mut own_from)
                    } else {
                        (&mut shipped, &mut shipped_from)
                    };
                    let at = kept.record.decided_at.max(entry.last_at);
                    backlog.oldest = Some(backlog.oldest.map_or(at, |known| known.min(at)));
                    backlog.bytes += paging_bytes(entry);
                    *from = first.min(*from);
                }
                _ => others_from = others_from.min(first),
            }
        }
        own.records = others_from.records_since(own_from);
        shipped.records = others_from.records_since(shipped_from);
        (own, shipped)
    }

    /// The entry of a slot, if it can be written to a page.
    fn pageable(&self, slot: u32, scope: PagingScope) -> Option<&Entry> {
        self.slots[slot as usize]
            .as_ref()
            .filter(|entry| self.is_pageable(entry, scope))
    }

    fn is_pageable(&self, entry: &Entry, scope: PagingScope) -> bool {
        let Phase::Kept(kept) = &entry.phase else {
            return false;
        };
        let is_built_locally = scope.followed || is_built_locally(entry, kept);
        is_built_locally && (kept.ready || scope.all) && !kept.paging && kept.at <= self.committed
    }
}

/// Whether this node builds the page even if another node leads the shard. Late spans are merged with the fragments
/// that each node has of the trace, so their pages are never shipped.
fn is_built_locally(entry: &Entry, kept: &Kept) -> bool {
    kept.build_locally || kept.stored || !entry.is_paged_whole(kept)
}

/// The bytes of the spans that a page takes. The entry of a trace that was dropped first has not seen the earlier ones.
fn paging_bytes(entry: &Entry) -> u64 {
    let unseen = match &entry.phase {
        Phase::Kept(kept) if !kept.stored => {
            kept.record.span_count.saturating_sub(entry.span_count())
        }
        _ => 0,
    };
    entry.bytes + u64::from(unseen) * ASSUMED_SPAN_BYTES
}
