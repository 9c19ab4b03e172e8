//! The entry of a trace: everything that search, policies and the pager need, without the bytes of its spans.

use hashbrown::HashTable;
use smallvec::SmallVec;
use spandrel_model::added_keys::AddedKeys;
use spandrel_model::ids::{Bucket, Lsn, SpanId, TraceId, UnixNanos};
use spandrel_model::limits::MAX_SUMMARY_CLASSES;
use spandrel_model::policy::{Contexts, LeafBits, Upstream, ValueKeys};
use spandrel_model::verdict::{Verdict, VerdictRecord};

use super::continued::Check;
use super::counting::Calls;
use super::flows::FlowFacts;
use super::paging::ReceiptTimes;

/// Number of rows up to which duplicates are found by comparing all rows; a larger entry has a hash table.
const LINEAR_ROWS: usize = 24;
/// Rows that are allocated at once while an entry is small.
const ROWS_STEP: usize = 2;
/// Classes and attributes that are allocated at once while an entry is small: most traces have about 18 of both
/// (measured).
const SYMBOLS_STEP: usize = 4;
/// Number of symbols from which the allocation doubles instead.
const MANY_SYMBOLS: usize = 32;
/// Class position of a row when the entry has no room for its class.
pub(crate) const NO_CLASS: u8 = u8::MAX;
const _: () = assert!(MAX_SUMMARY_CLASSES < NO_CLASS as usize);
/// Bytes of an entry without its heap allocations, but with its slot in the table and the headers of the allocator.
const ENTRY_BASE_BYTES: u64 = size_of::<Entry>() as u64 + 56;

/// A span of an entry: the key that identifies duplicates, and its class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) span_id: [u8; 8],
    pub(crate) hash: [u8; 8],
    /// Position in [`Entry::classes`], or [`NO_CLASS`].
    pub(crate) class: u8,
}

impl Row {
    pub(crate) fn new(span_id: SpanId, hash: u64, class: u8) -> Self {
        Self {
            span_id: span_id.0,
            hash: hash.to_le_bytes(),
            class,
        }
    }

    pub(crate) fn hash(self) -> u64 {
        u64::from_le_bytes(self.hash)
    }

    fn key(self) -> u64 {
        // Clients choose span ids. Mixing in the hash of the bytes makes collisions in the table of an entry unlikely.
        u64::from_le_bytes(self.span_id) ^ self.hash()
    }
}

/// Result of [`Entry::insert_row`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowInsertion {
    /// The entry has a span with the same id and the same bytes.
    Duplicate,
    New,
    /// A new span with the id of another span, but with different bytes.
    Conflict,
}

/// State of a trace in its assembler.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Phase {
    Open,
    /// A filter says that the trace may have been decided before, and the journal is being searched. Holds a drop that
    /// a resync has repeated meanwhile: the journal may contain a newer verdict.
    Unconfirmed(Option<Box<VerdictRecord>>),
    /// The verdict is being written to the journal.
    Deciding(Box<Deciding>),
    /// The keep is durable, and the spans wait for their page.
    Kept(Box<Kept>),
    /// The drop is durable; the entry holds spans that arrived later.
    LateDropped(Box<VerdictRecord>),
}

/// A verdict that is not durable yet.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Deciding {
    pub(crate) record: VerdictRecord,
    /// The durable drop that it replaces, which is valid until then.
    pub(crate) earlier: Option<VerdictRecord>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Kept {
    /// The durable verdict, with the policy and the probability that later spans have led to.
    pub(crate) record: VerdictRecord,
    /// Lsn of the record that contains the verdict, or a lower bound if the verdict was looked up in the journal.
    pub(crate) at: Lsn,
    /// No more spans are expected soon, so the trace can be written to a page.
    pub(crate) ready: bool,
    /// The trace is being written to a page.
    pub(crate) paging: bool,
    /// This node builds the page even as a follower, because the page of the primary did not match.
    pub(crate) build_locally: bool,
    /// Earlier spans of the trace are in a block; the entry holds only later ones.
    pub(crate) stored: bool,
    /// Other replicas may have trimmed the verdict.
    pub(crate) is_fading: bool,
}

/// What an entry has got of its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntrySize {
    pub trace_id: TraceId,
    /// When the entry was opened. A trace may get another one after its spans were stored.
    pub opened_at: UnixNanos,
    pub spans: u64,
    pub bytes: u64,
}

/// An open or kept trace of a shard.
///
/// Invariants: `references` are sorted and distinct; the keys of `rows` are distinct; `start <= end` if there is a row;
/// each number in `classes()` and `attributes()` holds one reference to a symbol of the shard.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) trace_id: TraceId,
    /// Index into the shard's tenants.
    pub(crate) tenant: u32,
    /// Version of the policy set that was in force when the first span arrived. It decides the trace.
    pub(crate) policy_version: u32,
    pub(crate) phase: Phase,
    /// When a primary received the first span. Unlike `opened_at`, it is the same on every replica.
    pub(crate) received_at: UnixNanos,
    pub(crate) opened_at: UnixNanos,
    pub(crate) last_at: UnixNanos,
    pub(crate) bucket: Bucket,
    /// Set if not all records came within `bucket` after its first minute, or if some repeat spans.
    pub(crate) receipts: Option<Box<ReceiptTimes>>,
    pub(crate) start: UnixNanos,
    pub(crate) end: UnixNanos,
    pub(crate) bits: LeafBits,
    /// The values that `dynamic` policies read.
    pub(crate) value_keys: ValueKeys,
    /// Threshold and randomness of earlier samplers, from the trace's `tracestate`.
    pub(crate) upstream: Option<Upstream>,
    /// The bytes of its spans, and `context_bytes`.
    pub(crate) bytes: u64,
    /// The bytes of its resources and scopes beyond the free ones.
    pub(crate) context_bytes: u64,
    /// The resources and scopes that the tenant's budget may not have paid for, if it has one.
    pub(crate) contexts: Option<Box<Contexts>>,
    pub(crate) error_count: u32,
    /// Row of the root: the earliest span without a parent, else the earliest span.
    pub(crate) root_row: u32,
    pub(crate) root_start: UnixNanos,
    /// The class of the root if its row has none, as when it comes last in a large trace. It holds a reference to the symbol.
    pub(crate) unlisted_root: Option<u32>,
    pub(crate) has_root: bool,
    /// Its calls of services, less its spans that answer a call.
    pub(crate) unanswered_calls: i16,
    /// The facts cover only some of the spans: earlier ones were part of a previous decision.
    pub(crate) partial: bool,
    /// When it was opened, this replica knew all verdicts from this time on.
    pub(crate) known_since: UnixNanos,
    /// The search for an earlier part that the journal has forgotten.
    pub(crate) check: Check,
    /// A resync has repeated all of its spans for a joining replica; none arrived otherwise.
    pub(crate) repeated_only: bool,
    /// Some classes or values of standard keys did not fit.
    pub(crate) truncated: bool,
    pub(crate) flow: FlowFacts,
    /// The added keys of which `attributes()` has all values: each span was scanned for them, and all values did fit.
    pub(crate) added_keys: AddedKeys,
    /// Number of `attributes()` whose keys are not standard ones.
    pub(crate) added_values: u8,
    pub(crate) rows: Vec<Row>,
    /// The spans that this process has counted, and whose edges are not settled.
    pub(crate) calls: Calls,
    /// Hash table over `rows`, if there are more than [`LINEAR_ROWS`].
    row_table: Option<Box<HashTable<u32>>>,
    /// Numbers of the classes, followed by those of the attributes. One allocation has less unused room than two.
    symbols: Vec<u32>,
    /// Number of classes in `symbols`.
    class_count: u8,
    /// Lsns of the records that contain its spans.
    pub(crate) references: SmallVec<[Lsn; 3]>,
}

impl Entry {
    pub(crate) fn new(
        trace_id: TraceId,
        tenant: u32,
        policy_version: u32,
        phase: Phase,
        now: UnixNanos,
        bucket: Bucket,
    ) -> Self {
        Self {
            trace_id,
            tenant,
            policy_version,
            phase,
            received_at: now,
            opened_at: now,
            last_at: now,
            bucket,
            receipts: None,
            start: UnixNanos(u64::MAX),
            end: UnixNanos(0),
            bits: 0,
            value_keys: ValueKeys::new(),
            upstream: None,
            bytes: 0,
            context_bytes: 0,
            contexts: None,
            error_count: 0,
            root_row: 0,
            root_start: UnixNanos(u64::MAX),
            unlisted_root: None,
            has_root: false,
            unanswered_calls: 0,
            partial: false,
            known_since: UnixNanos(0),
            check: Check::Unasked,
            repeated_only: false,
            truncated: false,
            flow: FlowFacts::default(),
            added_keys: AddedKeys::default(),
            added_values: 0,
            rows: Vec::new(),
            calls: Calls::default(),
            row_table: None,
            symbols: Vec::new(),
            class_count: 0,
            references: SmallVec::new(),
        }
    }

    /// The durable drop that applies to the entry.
    pub(crate) fn dropped_by(&self) -> Option<&VerdictRecord> {
        match &self.phase {
            Phase::LateDropped(record) => Some(record),
            Phase::Deciding(deciding) => deciding.earlier.as_ref(),
            _ => None,
        }
    }

    /// The durable verdict on the trace.
    pub(crate) fn verdict(&self) -> Option<&VerdictRecord> {
        match &self.phase {
            Phase::Kept(kept) => Some(&kept.record),
            _ => self.dropped_by(),
        }
    }

    /// Whether the newest verdict is a keep, durable or not.
    pub(crate) fn is_kept_or_about_to(&self) -> bool {
        match &self.phase {
            Phase::Kept(_) => true,
            Phase::Deciding(deciding) => deciding.record.verdict == Verdict::Keep,
            _ => false,
        }
    }

    /// Whether none of its spans has a time. Then `start` and `end` are a time of receipt, to which any other time is preferred.
    pub(crate) fn is_untimed(&self) -> bool {
        self.root_start == UnixNanos(u64::MAX)
    }

    /// The latest end of its spans. If they are all untimed, it is the end that the verdict knows.
    pub(crate) fn latest(&self) -> UnixNanos {
        let record = self
            .verdict()
            .filter(|_| self.is_untimed() && !self.rows.is_empty());
        record.map_or(self.end, |record| record.end.max(record.start))
    }

    /// The earliest known start. If the entry holds only late spans, the verdict knows the start of the earlier ones.
    pub(crate) fn earliest(&self) -> UnixNanos {
        // Without spans, `start` is the maximum and `end` is 0.
        let own = if self.rows.is_empty() {
            self.start
        } else {
            self.start.min(self.end)
        };
        match (&self.phase, self.dropped_by()) {
            (Phase::Kept(kept), _) => own.min(kept.record.start),
            (_, Some(record)) if self.partial => own.min(record.start),
            _ => own,
        }
    }

    /// Makes room for the first spans in one step. [`Self::release_spare`] follows when they are added.
    pub(crate) fn reserve(&mut self, spans: usize) {
        self.rows.reserve_exact(spans.next_multiple_of(ROWS_STEP));
        self.symbols
            .reserve_exact((spans * SYMBOLS_STEP).min(2 * MANY_SYMBOLS));
    }

    /// Frees the room that the first spans did not need.
    pub(crate) fn release_spare(&mut self) {
        self.rows
            .shrink_to(self.rows.len().next_multiple_of(ROWS_STEP));
        self.symbols
            .shrink_to(self.symbols.len().next_multiple_of(SYMBOLS_STEP));
    }

    /// Adds a row unless the entry has it.
    pub(crate) fn insert_row(&mut self, row: Row) -> RowInsertion {
        let (known, conflict) = match &self.row_table {
            None => self
                .rows
                .iter()
                .fold((false, false), |(known, conflict), other| {
                    let same_id = other.span_id == row.span_id;
                    (
                        known || (same_id && other.hash == row.hash),
                        conflict || same_id,
                    )
                }),
            Some(table) => {
                let rows = &self.rows;
                let known = table.find(row.key(), |&at| {
                    rows[at as usize].span_id == row.span_id && rows[at as usize].hash == row.hash
                });
                // The table is keyed by id and bytes, so conflicts are only detected while an entry is small.
                (known.is_some(), false)
            }
        };
        if known {
            return RowInsertion::Duplicate;
        }
        self.push_row(row);
        if conflict {
            RowInsertion::Conflict
        } else {
            RowInsertion::New
        }
    }

    fn push_row(&mut self, row: Row) {
        // A trace is decided when it has 100,000 spans; later spans go to new entries.
        #[allow(clippy::cast_possible_truncation)]
        let at = self.rows.len() as u32;
        if self.rows.len() == self.rows.capacity() && self.rows.len() < LINEAR_ROWS {
            // Most traces have about a dozen spans: doubling the allocation would waste a tenth of an entry (measured).
            self.rows.reserve_exact(ROWS_STEP);
        }
        self.rows.push(row);
        let rows = &self.rows;
        let rehash = |&other: &u32| rows[other as usize].key();
        match &mut self.row_table {
            Some(table) => {
                table.insert_unique(row.key(), at, rehash);
            }
            None if rows.len() > LINEAR_ROWS => {
                let mut table = HashTable::with_capacity(rows.len() * 2);
                for (number, row) in (0u32..).zip(rows) {
                    table.insert_unique(row.key(), number, rehash);
                }
                self.row_table = Some(Box::new(table));
            }
            None => {}
        }
    }

    /// The number of the root's class.
    pub(crate) fn root_class(&self) -> Option<u32> {
        let row = self.rows.get(self.root_row as usize)?;
        self.classes()
            .get(usize::from(row.class))
            .copied()
            .or(self.unlisted_root)
    }

    /// Numbers of the distinct classes of its spans, at most `MAX_SUMMARY_CLASSES`.
    pub(crate) fn classes(&self) -> &[u32] {
        &self.symbols[..usize::from(self.class_count)]
    }

    /// Numbers of its distinct attributes with standard or added keys.
    pub(crate) fn attributes(&self) -> &[u32] {
        &self.symbols[usize::from(self.class_count)..]
    }

    /// Adds a class that the entry does not have, and returns its position. The entry must have fewer than
    /// `MAX_SUMMARY_CLASSES`.
    pub(crate) fn push_class(&mut self, number: u32) -> u8 {
        let position = self.class_count;
        self.reserve_symbols();
        self.symbols.insert(usize::from(position), number);
        self.class_count += 1;
        position
    }

    /// Adds an attribute that the entry does not have.
    pub(crate) fn push_attribute(&mut self, number: u32) {
        self.reserve_symbols();
        self.symbols.push(number);
    }

    fn reserve_symbols(&mut self) {
        if self.symbols.len() == self.symbols.capacity() && self.symbols.len() < MANY_SYMBOLS {
            self.symbols.reserve_exact(SYMBOLS_STEP);
        }
    }

    /// Adds the record `lsn`, which contains spans of the trace.
    pub(crate) fn add_reference(&mut self, lsn: Lsn) {
        match self.references.last() {
            Some(&last) if last == lsn => {}
            Some(&last) if last > lsn => {
                if let Err(at) = self.references.binary_search(&lsn) {
                    self.references.insert(at, lsn);
                }
            }
            _ => self.references.push(lsn),
        }
    }

    /// Number of spans without duplicates.
    pub(crate) fn span_count(&self) -> u32 {
        u32::try_from(self.rows.len()).unwrap_or(u32::MAX)
    }

    /// Bytes of its spans without duplicates.
    pub(crate) fn span_bytes(&self) -> u64 {
        self.bytes - self.context_bytes
    }

    pub(crate) fn size(&self) -> EntrySize {
        EntrySize {
            trace_id: self.trace_id,
            opened_at: self.opened_at,
            spans: self.span_count().into(),
            bytes: self.bytes,
        }
    }

    /// Memory of the entry in bytes, without its symbols.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let rows = self.rows.capacity() * size_of::<Row>();
        let table = self
            .row_table
            .as_ref()
            .map_or(0, |table| table.capacity() * 5 + 32);
        let symbols = self.symbols.capacity() * 4;
        let references = if self.references.spilled() {
            self.references.capacity() * 8
        } else {
            0
        };
        let phase = match &self.phase {
            Phase::Open | Phase::Unconfirmed(None) => 0,
            Phase::Deciding(deciding) => {
                let records = [Some(&deciding.record), deciding.earlier.as_ref()];
                let references = records.into_iter().flatten();
                let references: usize = references.map(|record| record.references.len()).sum();
                size_of::<Deciding>() + references * 8
            }
            Phase::Unconfirmed(Some(record)) | Phase::LateDropped(record) => {
                size_of::<VerdictRecord>() + record.references.len() * 8
            }
            Phase::Kept(kept) => size_of::<Kept>() + kept.record.references.len() * 8,
        };
        let keys = if self.value_keys.spilled() {
            self.value_keys.capacity() * 4
        } else {
            0
        };
        let contexts = self.contexts.as_ref().map_or(0, |it| it.memory_bytes());
        let receipts = self.receipts.as_ref().map_or(0, |it| it.memory_bytes());
        let parts = rows + table + symbols + keys + contexts + receipts + references + phase;
        ENTRY_BASE_BYTES + parts as u64 + self.calls.memory_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry() -> Entry {
        Entry::new(TraceId([1; 16]), 0, 1, Phase::Open, UnixNanos(5), Bucket(0))
    }

    #[test]
    fn duplicates_are_found_in_small_and_large_entries() {
        let mut entry = entry();
        for round in 0..2 {
            for number in 0..5_000u64 {
                let row = Row::new(SpanId(number.to_be_bytes()), number * 31, 0);
                let expected = if round == 0 {
                    RowInsertion::New
                } else {
                    RowInsertion::Duplicate
                };
                assert_eq!(entry.insert_row(row), expected, "{round} {number}");
            }
        }
        assert_eq!(entry.span_count(), 5_000);
    }

    #[test]
    fn a_span_with_a_known_id_and_other_bytes_is_kept() {
        let mut entry = entry();
        assert_eq!(
            entry.insert_row(Row::new(SpanId([1; 8]), 1, 0)),
            RowInsertion::New
        );
        assert_eq!(
            entry.insert_row(Row::new(SpanId([1; 8]), 2, 0)),
            RowInsertion::Conflict
        );
        assert_eq!(
            entry.insert_row(Row::new(SpanId([1; 8]), 2, 0)),
            RowInsertion::Duplicate
        );
        assert_eq!(entry.span_count(), 2);
    }

    #[test]
    fn references_are_sorted_and_distinct() {
        let mut entry = entry();
        for lsn in [5, 5, 9, 7, 5, 9] {
            entry.add_reference(Lsn(lsn));
        }
        assert_eq!(entry.references.as_slice(), [Lsn(5), Lsn(7), Lsn(9)]);
    }
}
