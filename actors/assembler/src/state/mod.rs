//! State of a shard's assembler: open traces, and kept ones that wait for a page. It is pure: the time, the settings
//! and the verdicts in the journal are arguments, and work outside the state is returned as [`Effects`].

mod step;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use hashbrown::HashTable;
use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, Term, TraceId, UnixNanos};
use spandrel_model::routing::ShardRouter;
use spandrel_model::summary::{AttributeText, SpanClass};
use spandrel_model::verdict::Verdict;

use super::collect::older_traces;
use super::counting::{Arrival, Counting, Ending};
use super::entry::{Entry, EntrySize, Phase};
use super::flows::FlowNews;
use super::paging::{PagingMarks, ReceiptTime};
use super::reopened::Reopened;
use super::repeated_late_spans::RepeatedLateSpans;
use super::symbols::Symbols;
use crate::limits::SLOT_SURPLUS;

pub(crate) use step::Waited;
pub use step::{Applied, EarlierVerdict, Effects, PriorVerdict, Step, VerdictHistory};

#[derive(Debug, Clone, Copy)]
pub struct ShardOptions {
    pub shard: ShardId,
    pub term: Term,
    /// The router of the cluster, for its keyed hash.
    pub router: ShardRouter,
    /// Length of a time bucket in nanoseconds.
    pub bucket_nanos: u64,
}

/// The assembler of one shard.
///
/// Invariants: `table` contains each used slot once, under the hash of its tenant and trace id; `entry_bytes` is the
/// sum of the memory of the entries; `live` and `kept` count the entries.
pub struct ShardState {
    pub(crate) options: ShardOptions,
    /// Lsn of the last record that was applied.
    pub(crate) applied: Lsn,
    /// Lsn of the last record known to be committed. Keeps after it are not written to pages.
    pub(crate) committed: Lsn,
    /// Dropped traces whose late spans a resync is repeating for joining replicas.
    pub(crate) repeated_late_spans: RepeatedLateSpans,
    pub(crate) slots: Vec<Option<Entry>>,
    pub(crate) paging_marks: PagingMarks,
    /// The lowest free slot is used first, so that the highest ones fall empty after a burst.
    free: BinaryHeap<Reverse<u32>>,
    table: HashTable<u32>,
    pub(crate) classes: Symbols<SpanClass>,
    pub(crate) attributes: Symbols<AttributeText>,
    pub(crate) counting: Counting,
    pub(crate) reopened: Reopened,
    /// The traces to look for in blocks and archives.
    pub(crate) unchecked: Vec<(TenantId, TraceId)>,
    /// At the last tick, the journal of this replica covered the time since then.
    pub(crate) covered_since: UnixNanos,
    pub(crate) flow_news: FlowNews,
    /// At the last tick, this node was the primary and its policy kept linked traces.
    pub(crate) offers_seeds: bool,
    pub(crate) tenants: Vec<TenantId>,
    /// The numbers of the tenants whose exports wait unread.
    pub(crate) held_back: Vec<u32>,
    pub(crate) entry_bytes: u64,
    pub(crate) live: usize,
    pub(crate) kept: usize,
    pub(crate) kept_span_bytes: u64,
    pub(crate) kept_spans: u64,
}

impl ShardState {
    /// A shard without traces. `applied` is the lsn of the last applied record.
    #[must_use]
    pub fn new(options: ShardOptions, applied: Lsn) -> Self {
        let seed = options.router.tenant_seed(&TenantId::default()) ^ u64::from(options.shard.0);
        Self {
            options,
            applied,
            committed: Lsn(u64::MAX),
            repeated_late_spans: RepeatedLateSpans::default(),
            slots: Vec::new(),
            paging_marks: PagingMarks::default(),
            free: BinaryHeap::new(),
            table: HashTable::new(),
            classes: Symbols::new(seed),
            attributes: Symbols::new(seed.rotate_left(17)),
            counting: Counting::new(seed.rotate_left(34)),
            reopened: Reopened::new(seed.rotate_left(51)),
            unchecked: Vec::new(),
            covered_since: UnixNanos(u64::MAX),
            flow_news: FlowNews::default(),
            offers_seeds: false,
            tenants: Vec::new(),
            held_back: Vec::new(),
            entry_bytes: 0,
            live: 0,
            kept: 0,
            kept_span_bytes: 0,
            kept_spans: 0,
        }
    }

    /// Lsn of the last record that was applied.
    #[must_use]
    pub fn applied(&self) -> Lsn {
        self.applied
    }

    /// Notes that the records up to `lsn` are applied, also those without spans.
    pub fn advance(&mut self, lsn: Lsn) {
        self.applied = self.applied.max(lsn);
    }

    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.options.shard
    }

    /// Number of entries.
    #[must_use]
    pub fn traces(&self) -> usize {
        self.live
    }

    /// Number of spans in all entries.
    #[must_use]
    pub fn spans_held(&self) -> u64 {
        self.entries()
            .map(|entry| u64::from(entry.span_count()))
            .sum()
    }

    /// Tenants and ids of the kept traces, each with the first bucket that it is written to.
    #[must_use]
    pub fn kept_keys(&self) -> Vec<(TenantId, TraceId, Bucket)> {
        let kept = self.entries().filter_map(|entry| {
            let Phase::Kept(kept) = &entry.phase else {
                return None;
            };
            let tenant = self.tenants[entry.tenant as usize].clone();
            Some((tenant, entry.trace_id, entry.bucket.min(kept.record.bucket)))
        });
        kept.collect()
    }

    /// After a replay, leaves only the verdicts that the journal does not contain: their entries still wait for them.
    pub fn retain_unjournaled(&self, effects: &mut Effects) {
        effects.verdicts.retain(|record| {
            let entry = self.entry(&record.tenant, record.trace_id);
            matches!(entry.map(|entry| &entry.phase), Some(Phase::Deciding(own)) if own.record == *record)
        });
    }

    /// Memory of the entries, symbols and histories in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let symbols = self.classes.bytes() + self.attributes.bytes() + self.counting.memory_bytes();
        self.entry_bytes + symbols + self.reopened.memory_bytes()
    }

    /// Number of entries that are not kept.
    #[must_use]
    pub fn open_traces(&self) -> usize {
        self.live - self.kept
    }

    /// Number of kept traces that wait for a page, the number of their spans, and the bytes of the spans.
    #[must_use]
    pub fn unpaged(&self) -> (usize, u64, u64) {
        (self.kept, self.kept_spans, self.kept_span_bytes)
    }

    /// Lsn of the first record that a replay needs; the next one if it needs none.
    #[must_use]
    pub fn low_water(&self) -> Lsn {
        let first = self.first_reference().into_iter();
        let first = first.chain(self.repeated_late_spans.low_water());
        first.min().unwrap_or(self.applied.next())
    }

    /// Lsn of the first record that an entry refers to.
    pub(super) fn first_reference(&self) -> Option<Lsn> {
        let entries = self.entries();
        let first = entries.filter_map(|entry| entry.references.first().copied());
        first.min()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.slots.iter().flatten()
    }

    pub(crate) fn tenant_number(&mut self, tenant: &TenantId) -> u32 {
        let known = self.tenants.iter().position(|other| other == tenant);
        let number = known.unwrap_or_else(|| {
            self.tenants.push(tenant.clone());
            self.tenants.len() - 1
        });
        u32::try_from(number).unwrap_or(u32::MAX)
    }

    fn hash(&self, tenant: &TenantId, trace_id: TraceId) -> u64 {
        let router = self.options.router;
        router.hash(router.tenant_seed(tenant), trace_id)
    }

    /// The size of a trace; `None` if it has no entry.
    #[must_use]
    pub fn size_of(&self, tenant: &TenantId, trace_id: TraceId) -> Option<EntrySize> {
        self.entry(tenant, trace_id).map(Entry::size)
    }

    pub(crate) fn entry(&self, tenant: &TenantId, trace_id: TraceId) -> Option<&Entry> {
        self.slots[self.find(tenant, trace_id)? as usize].as_ref()
    }

    pub(crate) fn find(&self, tenant: &TenantId, trace_id: TraceId) -> Option<u32> {
        let hash = self.hash(tenant, trace_id);
        self.find_hashed(hash, tenant, trace_id)
    }

    fn find_hashed(&self, hash: u64, tenant: &TenantId, trace_id: TraceId) -> Option<u32> {
        let found = self.table.find(hash, |&slot| {
            self.slots[slot as usize].as_ref().is_some_and(|entry| {
                entry.trace_id == trace_id && self.tenants[entry.tenant as usize] == *tenant
            })
        });
        found.copied()
    }

    pub(crate) fn insert(&mut self, tenant: &TenantId, entry: Entry) -> u32 {
        let hash = self.hash(tenant, entry.trace_id);
        self.entry_bytes += entry.memory_bytes();
        self.live += 1;
        let slot = match self.free.pop() {
            Some(Reverse(slot)) => {
                self.slots[slot as usize] = Some(entry);
                slot
            }
            None => {
                self.slots.push(Some(entry));
                u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX)
            }
        };
        self.paging_marks
            .set(slot, self.slots[slot as usize].as_ref());
        let (slots, tenants, router) = (&self.slots, &self.tenants, self.options.router);
        self.table.insert_unique(hash, slot, |&other| {
            slots[other as usize].as_ref().map_or(0, |entry| {
                let seed = router.tenant_seed(&tenants[entry.tenant as usize]);
                router.hash(seed, entry.trace_id)
            })
        });
        slot
    }

    /// Removes an entry, counts its last edges and releases its symbols.
    pub(crate) fn remove(&mut self, slot: u32) {
        self.settle(slot, Ending::Open);
        let Some(entry) = self.slots[slot as usize].take() else {
            return;
        };
        if entry.calls.is_continued {
            self.reopened
                .note_entry((entry.tenant, entry.trace_id), false);
        }
        let hash = self.hash(&self.tenants[entry.tenant as usize], entry.trace_id);
        if let Ok(found) = self.table.find_entry(hash, |&other| other == slot) {
            found.remove();
        }
        entry
            .classes()
            .iter()
            .chain(&entry.unlisted_root)
            .for_each(|&class| self.classes.release(class));
        entry
            .attributes()
            .iter()
            .for_each(|&attribute| self.attributes.release(attribute));
        self.entry_bytes -= entry.memory_bytes();
        self.live -= 1;
        if matches!(entry.phase, Phase::Kept(_)) {
            self.kept -= 1;
            self.kept_spans -= u64::from(entry.span_count());
            self.kept_span_bytes -= entry.bytes;
        }
        self.paging_marks.set(slot, None);
        self.free.push(Reverse(slot));
    }

    /// Frees the slots that a burst has left behind, because each tick and each search walks all slots.
    pub(crate) fn release_slots(&mut self) {
        if self.live >= self.slots.len() / SLOT_SURPLUS {
            return;
        }
        let used = self
            .slots
            .iter()
            .rposition(Option::is_some)
            .map_or(0, |last| last + 1);
        if used < self.slots.len() / SLOT_SURPLUS {
            self.slots.truncate(used);
            self.slots.shrink_to_fit();
            self.free.retain(|Reverse(slot)| (*slot as usize) < used);
            self.paging_marks.truncate(used);
        }
    }

    /// Changes the phase of an entry and updates the counts of kept traces.
    pub(crate) fn set_phase(&mut self, slot: u32, phase: Phase) {
        let Some(entry) = self.slots[slot as usize].as_mut() else {
            return;
        };
        let before = entry.memory_bytes();
        let was_kept = matches!(entry.phase, Phase::Kept(_));
        let is_kept = matches!(phase, Phase::Kept(_));
        entry.phase = phase;
        self.paging_marks.set(slot, Some(entry));
        self.entry_bytes = self.entry_bytes + entry.memory_bytes() - before;
        if is_kept && !was_kept {
            self.kept += 1;
            self.kept_spans += u64::from(entry.span_count());
            self.kept_span_bytes += entry.bytes;
        } else if was_kept && !is_kept {
            self.kept -= 1;
            self.kept_spans -= u64::from(entry.span_count());
            self.kept_span_bytes -= entry.bytes;
        }
    }

    /// Applies the spans `rows` of `batch` from the durable record `lsn`.
    pub fn apply(
        &mut self,
        lsn: Lsn,
        batch: &SpanBatch,
        rows: &[u32],
        step: &Step<'_>,
        effects: &mut Effects,
    ) -> Applied {
        self.apply_as(Arrival::Other, lsn, batch, rows, step, effects)
    }

    /// Applies spans that record `lsn` repeats for joining replicas. An existing entry gets a reference to the record.
    /// No entry is opened for a dropped trace, except for its late spans.
    pub fn apply_repeated(
        &mut self,
        lsn: Lsn,
        batch: &SpanBatch,
        rows: &[u32],
        step: &Step<'_>,
        effects: &mut Effects,
    ) -> Applied {
        self.apply_as(Arrival::Repeated, lsn, batch, rows, step, effects)
    }

    pub(super) fn apply_as(
        &mut self,
        arrival: Arrival,
        lsn: Lsn,
        batch: &SpanBatch,
        rows: &[u32],
        step: &Step<'_>,
        effects: &mut Effects,
    ) -> Applied {
        let (mut applied, repeated) = (Applied::default(), arrival == Arrival::Repeated);
        // A decision that these spans cause covers this record.
        self.advance(lsn);
        if repeated {
            self.repeated_late_spans.add_spans(lsn);
        }
        let tenant_number = self.tenant_number(&batch.tenant);
        let seed = self.options.router.tenant_seed(&batch.tenant);
        let older = (arrival == Arrival::Own).then(|| older_traces(batch, rows, step));
        let hour_nanos = self.options.bucket_nanos;
        let receipt = (!repeated).then(|| ReceiptTime::at(batch.received_at, hour_nanos));
        let mut rest = rows;
        while let Some(&first) = rest.first() {
            let Some(trace_id) = batch.spans.get(first as usize).map(|span| span.trace_id) else {
                break;
            };
            let same = |row: &&u32| {
                batch
                    .spans
                    .get(**row as usize)
                    .is_some_and(|span| span.trace_id == trace_id)
            };
            let run = rest.iter().take_while(same).count();
            let (mine, others) = rest.split_at(run);
            rest = others;
            let hash = self.options.router.hash(seed, trace_id);
            let slot = match self.find_hashed(hash, &batch.tenant, trace_id) {
                Some(slot) => slot,
                None => {
                    let shard = self.options.shard;
                    let prior = step.decided.prior(shard, &batch.tenant, trace_id, lsn);
                    let is_late =
                        repeated && self.repeated_late_spans.contains(&batch.tenant, trace_id);
                    let repeated_only = repeated && !is_late;
                    if repeated_only && is_dropped(&prior) {
                        continue;
                    }
                    let slot = self.open(tenant_number, trace_id, batch, prior, step, effects);
                    if let Some(entry) = self.slots[slot as usize].as_mut() {
                        entry.repeated_only = repeated_only;
                    }
                    slot
                }
            };
            self.note_record(slot, lsn, receipt);
            let may_be_older = older
                .as_ref()
                .is_some_and(|older| older.contains(&trace_id));
            let outcome = self.add(slot, (lsn, arrival), batch, mine, may_be_older, step);
            applied.spans += outcome.spans;
            applied.duplicates += outcome.duplicates;
            applied.conflicts += outcome.conflicts;
            applied.late += outcome.late;
            self.decide_at_once(slot, step, effects);
        }
        applied
    }

    /// A record without a receipt repeats spans. It becomes a reference, so that verdicts name records that every replica has.
    fn note_record(&mut self, slot: u32, lsn: Lsn, receipt: Option<ReceiptTime>) {
        if let Some(entry) = self.slots[slot as usize].as_mut() {
            let before = entry.memory_bytes();
            entry.note_receipt(lsn, receipt);
            match receipt {
                Some(_) => entry.repeated_only = false,
                None => entry.add_reference(lsn),
            }
            self.entry_bytes = self.entry_bytes + entry.memory_bytes() - before;
        }
    }

    /// Collects spans without deciding about their traces.
    pub fn collect(
        &mut self,
        batch: &SpanBatch,
        rows: &[u32],
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        let tenant = self.tenant_number(&batch.tenant);
        let mut sorted = rows.to_vec();
        sorted.sort_by_key(|row| batch.spans.get(*row as usize).map(|span| span.trace_id));
        for row in sorted {
            let Some(span) = batch.spans.get(row as usize) else {
                continue;
            };
            let slot = self.find(&batch.tenant, span.trace_id).unwrap_or_else(|| {
                self.open(
                    tenant,
                    span.trace_id,
                    batch,
                    PriorVerdict::None,
                    step,
                    effects,
                )
            });
            let record = (self.applied.next(), Arrival::Other);
            self.add(slot, record, batch, &[row], false, step);
        }
    }

    fn open(
        &mut self,
        tenant_number: u32,
        trace_id: TraceId,
        batch: &SpanBatch,
        prior: PriorVerdict,
        step: &Step<'_>,
        effects: &mut Effects,
    ) -> u32 {
        let bucket = Bucket::containing(batch.received_at, self.options.bucket_nanos);
        let version = step.settings.current().set().version();
        let phase = match prior {
            PriorVerdict::None => Phase::Open,
            PriorVerdict::Ask => {
                effects.confirm.push((batch.tenant.clone(), trace_id));
                Phase::Unconfirmed(None)
            }
            PriorVerdict::Decided(earlier) => Self::late_phase(*earlier),
        };
        let partial = matches!(phase, Phase::Kept(_) | Phase::LateDropped(_));
        let kept = matches!(phase, Phase::Kept(_));
        let mut entry = Entry::new(trace_id, tenant_number, version, phase, step.now, bucket);
        entry.received_at = batch.received_at;
        entry.known_since = step.decided.known_since();
        entry.partial = partial;
        entry.calls.is_continued =
            self.reopened.note_entry((tenant_number, trace_id), true) || entry.phase != Phase::Open;
        self.kept += usize::from(kept);
        self.insert(&batch.tenant, entry)
    }

    /// Asserts the invariants. The simulation of single shards calls it after each step, and debug builds of a node now
    /// and then: for a small state after each message.
    ///
    /// If an invariant does not hold.
    pub fn check(&self) {
        let entry_bytes: u64 = self.entries().map(Entry::memory_bytes).sum();
        assert_eq!(entry_bytes, self.entry_bytes, "entry bytes");
        assert_eq!(self.entries().count(), self.live, "live entries");
        assert_eq!(self.table.len(), self.live, "table entries");
        self.paging_marks.check(&self.slots);
        let kept = self
            .entries()
            .filter(|entry| matches!(entry.phase, Phase::Kept(_)));
        let (count, spans, bytes) = kept.fold((0, 0, 0), |(count, spans, bytes), entry| {
            (
                count + 1,
                spans + u64::from(entry.span_count()),
                bytes + entry.bytes,
            )
        });
        assert_eq!((count, spans, bytes), self.unpaged(), "kept entries");
        for entry in self.entries() {
            assert!(
                entry.rows.is_empty() || entry.start <= entry.end,
                "start after end"
            );
            assert!(entry.references.is_sorted(), "references out of order");
            let tenant = &self.tenants[entry.tenant as usize];
            let found = self.entry(tenant, entry.trace_id);
            assert!(
                found.is_some_and(|found| std::ptr::eq(found, entry)),
                "lost entry"
            );
        }
    }
}

fn is_dropped(prior: &PriorVerdict) -> bool {
    matches!(prior, PriorVerdict::Decided(earlier) if earlier.record.verdict == Verdict::Drop)
}

#[cfg(test)]
mod tests {
    use crate::test_shard::{ERRORS_ONLY, TestShard, span};

    #[test]
    fn the_slots_of_a_burst_are_freed_while_traces_go_on_arriving() {
        let mut shard = TestShard::new(ERRORS_ONLY);
        for trace in 1..=200 {
            shard.send(trace, &[span(1, 0)]);
        }
        shard.wait(10);
        shard.commit();
        shard.send(201, &[span(1, 0)]);
        shard.wait(1);
        shard.send(202, &[span(1, 0)]);
        assert_eq!((shard.state.traces(), shard.state.slots.len()), (2, 2));
    }
}
