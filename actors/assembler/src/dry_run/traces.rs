//! The traces of one tenant in a shard of a dry run. They outlive their entries, because a late span, a repeated request
//! or a promotion may come at any time. So they are small: about 100 bytes, and 4 for each span.

use std::hash::BuildHasher;
use std::ops::Range;

use foldhash::fast::FixedState;
use hashbrown::{HashSet, HashTable};
use smallvec::SmallVec;
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::{
    CERTAIN, CONTINUED_POLICY, LINKED_POLICY, LimiterReading, NO_POLICY, PROMOTED_POLICY, Trigger,
    Verdict, VerdictRecord,
};

use super::operations::OperationSet;
use crate::state::{EarlierVerdict, PriorVerdict, VerdictHistory};

/// A full list grows by its length divided by this. Doubling would leave a quarter of the memory unused on average.
const GROWTH_SHARE: usize = 8;

/// The real fate of a trace. A later verdict can only move it to a later variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Recorded {
    Nothing,
    Dropped,
    Kept,
    Linked,
    Promoted,
    /// Some of its spans came before the replayed records, so it cannot be decided again.
    BeganEarlier,
}

impl Recorded {
    pub(super) fn of(record: &VerdictRecord) -> Self {
        match (record.verdict, record.policy) {
            (Verdict::Drop, _) => Self::Dropped,
            (Verdict::Keep, LINKED_POLICY) => Self::Linked,
            (Verdict::Keep, PROMOTED_POLICY) => Self::Promoted,
            (Verdict::Keep, CONTINUED_POLICY) => Self::BeganEarlier,
            (Verdict::Keep, _) => Self::Kept,
        }
    }
}

pub(super) struct Trace {
    pub(super) id: TraceId,
    /// When its first span was received.
    pub(super) arrival: UnixNanos,
    pub(super) recorded: Recorded,
    pub(super) is_of_earlier_policy: bool,
    /// The verdict of the tried file.
    pub(super) tried: Option<Verdict>,
    pub(super) policy: u16,
    pub(super) is_over_budget: bool,
    /// Its first entry has left. The next five fields are filled in from then on.
    pub(super) has_left: bool,
    pub(super) spans: u32,
    pub(super) bytes: u64,
    pub(super) has_error: bool,
    pub(super) operations: OperationSet,
    pub(super) has_unlisted_operations: bool,
    /// The spans of its first entry, in [`Traces::hashes`].
    hashes: Range<u32>,
    /// The inputs of the tried verdict, which late spans are added to.
    votes: u128,
    start: UnixNanos,
    end: UnixNanos,
    span_count: u32,
    readings: Range<u32>,
}

pub(super) struct Traces {
    tenant: TenantId,
    /// The version of the tried file.
    version: u32,
    pub(super) list: Vec<Trace>,
    table: HashTable<u32>,
    seed: FixedState,
    /// Short hashes of spans, sorted within each trace.
    hashes: Vec<u32>,
    /// The same for spans that came after the first entry, each with the place of its trace.
    late_hashes: HashSet<(u32, u32), FixedState>,
    readings: Vec<LimiterReading>,
}

impl Traces {
    pub(super) fn new(tenant: &TenantId, seed: u64) -> Self {
        let seed = FixedState::with_seed(seed);
        Self {
            tenant: tenant.clone(),
            version: 0,
            list: Vec::new(),
            table: HashTable::new(),
            late_hashes: HashSet::with_hasher(seed.clone()),
            seed,
            hashes: Vec::new(),
            readings: Vec::new(),
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let lists = self.list.capacity() * size_of::<Trace>()
            + self.hashes.capacity() * size_of::<u32>()
            + self.readings.capacity() * size_of::<LimiterReading>();
        (lists + self.table.allocation_size() + self.late_hashes.allocation_size()) as u64
    }

    /// The place of a trace in the list.
    pub(super) fn find(&self, id: TraceId) -> Option<usize> {
        let is_same = |place: &u32| self.list[*place as usize].id == id;
        let found = self.table.find(self.seed.hash_one(id), is_same);
        found.map(|place| *place as usize)
    }

    pub(super) fn insert(&mut self, id: TraceId, arrival: UnixNanos) -> usize {
        let trace = Trace {
            id,
            arrival,
            recorded: Recorded::Nothing,
            is_of_earlier_policy: false,
            tried: None,
            policy: NO_POLICY,
            is_over_budget: false,
            has_left: false,
            spans: 0,
            bytes: 0,
            has_error: false,
            operations: OperationSet::default(),
            has_unlisted_operations: false,
            hashes: 0..0,
            votes: 0,
            start: UnixNanos(0),
            end: UnixNanos(0),
            span_count: 0,
            readings: 0..0,
        };
        let place = append(&mut self.list, [trace].into_iter()).start;
        let (list, seed) = (&self.list, &self.seed);
        let rehash = |other: &u32| seed.hash_one(list[*other as usize].id);
        self.table.insert_unique(seed.hash_one(id), place, rehash);
        place as usize
    }

    /// Notes a verdict of the tried file.
    pub(super) fn decide(&mut self, place: usize, record: &VerdictRecord) {
        let trace = &mut self.list[place];
        self.version = record.policy_version;
        (trace.tried, trace.policy) = (Some(record.verdict), record.policy);
        (trace.votes, trace.span_count) = (record.votes, record.span_count);
        (trace.start, trace.end) = (record.start, record.end.max(record.start));
        trace.is_over_budget = record.is_over_budget();
        if part(&self.readings, &trace.readings) != record.limiters.as_slice() {
            trace.readings = append(&mut self.readings, record.limiters.iter().copied());
        }
    }

    /// Remembers the spans of a trace's first entry by their hashes.
    pub(super) fn keep_spans(&mut self, place: usize, hashes: impl ExactSizeIterator<Item = u64>) {
        let range = append(&mut self.hashes, hashes.map(short));
        if let Some(hashes) = self.hashes.get_mut(range.start as usize..) {
            hashes.sort_unstable();
        }
        let trace = &mut self.list[place];
        trace.spans = range.end - range.start;
        trace.hashes = range;
    }

    /// Counts a span that came after the trace's first entry had left, unless it is a duplicate. Returns whether it is
    /// new.
    pub(super) fn add_late_span(&mut self, place: usize, hash: u64, bytes: u32) -> bool {
        let trace = &mut self.list[place];
        let (first, hash) = (part(&self.hashes, &trace.hashes), short(hash));
        let key = (u32::try_from(place).unwrap_or(u32::MAX), hash);
        let is_new = first.binary_search(&hash).is_err() && self.late_hashes.insert(key);
        if is_new {
            trace.spans = trace.spans.saturating_add(1);
            trace.bytes += u64::from(bytes);
        }
        is_new
    }
}

impl VerdictHistory for Traces {
    fn prior(&self, _: ShardId, tenant: &TenantId, trace_id: TraceId, lsn: Lsn) -> PriorVerdict {
        let place = (*tenant == self.tenant).then(|| self.find(trace_id));
        let trace = place.flatten().map(|place| &self.list[place]);
        let Some((trace, verdict)) = trace.and_then(|trace| Some((trace, trace.tried?))) else {
            return PriorVerdict::None;
        };
        // Late spans are decided by the votes, the times, the span count and the readings alone.
        let record = VerdictRecord {
            tenant: tenant.clone(),
            trace_id,
            verdict,
            trigger: Trigger::Idle,
            pressure: 0,
            policy_version: self.version,
            policy: trace.policy,
            votes: trace.votes,
            probability: CERTAIN,
            limiters: SmallVec::from_slice(part(&self.readings, &trace.readings)),
            decided_at: trace.arrival,
            bucket: Bucket(0),
            input_lsn: lsn,
            start: trace.start,
            end: trace.end,
            span_count: trace.span_count,
            references: SmallVec::new(),
        };
        PriorVerdict::Decided(Box::new(EarlierVerdict {
            record,
            is_fading: false,
        }))
    }
}

/// Half of a hash is enough to tell the spans of one trace apart.
fn short(hash: u64) -> u32 {
    u32::try_from(hash >> 32).unwrap_or(u32::MAX)
}

fn part<'a, T>(list: &'a [T], range: &Range<u32>) -> &'a [T] {
    let range = range.start as usize..range.end as usize;
    list.get(range).unwrap_or_default()
}

/// Appends items and returns their places. The limits of a run keep these below 2^32.
fn append<T>(list: &mut Vec<T>, items: impl ExactSizeIterator<Item = T>) -> Range<u32> {
    let place = |list: &Vec<T>| u32::try_from(list.len()).unwrap_or(u32::MAX);
    let start = place(list);
    if list.capacity() - list.len() < items.len() {
        list.reserve_exact(items.len() + list.len() / GROWTH_SHARE);
    }
    list.extend(items);
    start..place(list)
}
