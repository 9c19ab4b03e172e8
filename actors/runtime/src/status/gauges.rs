//! Gauges of the shards for the status page and the metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use spandrel_model::ids::{ShardId, UnixNanos};

use super::top_attributes::TopAttributes;

#[derive(Debug, Default)]
pub struct Gauges {
    pub open_traces: Vec<AtomicU64>,
    pub unpaged_traces: Vec<AtomicU64>,
    /// Kept traces that are ready for a page, in shards that this node leads or has left.
    pub led: Waiting,
    /// Kept traces that are ready for a page, in shards that this node follows: their primary ships the pages.
    pub followed: Waiting,
    /// Credit in bytes that each shard holds for its entries, and the memory that they take.
    pub entry_credit: Vec<AtomicU64>,
    pub entry_bytes: Vec<AtomicU64>,
    /// Traces with late spans that wait for their history or a lookup.
    pub late_traces: Vec<AtomicU64>,
    /// The time since which each shard may owe a verdict, in Unix nanoseconds.
    pub undecided_since: Vec<AtomicU64>,
    /// Raw bytes of the records that wait for the next write of the journal.
    pub writer_bytes: AtomicU64,
    /// Since the last round of the housekeeper: the memory of traces that were decided early, times the seconds that they
    /// had left; and the bytes of exports that were refused for lack of credit.
    pub saved_byte_seconds: AtomicU64,
    pub refused_bytes: AtomicU64,
    pub top_attributes: TopAttributes,
    /// Set from a failed write of pages until all its traces are written.
    pub paging_failure: Mutex<Option<PagingFailure>>,
}

/// Kept traces that could not be written to a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PagingFailure {
    pub traces: usize,
    /// The last error.
    pub reason: String,
}

/// Kept traces that wait for a page, by shard.
#[derive(Debug, Default)]
pub struct Waiting {
    /// Bytes of their spans.
    bytes: Vec<AtomicU64>,
    /// Records that a restart must read only because of them.
    records: Vec<AtomicU64>,
    /// When the oldest of them was kept, in Unix nanoseconds; `u64::MAX` if none waits.
    oldest: Vec<AtomicU64>,
}

impl Waiting {
    fn new(shards: u16) -> Self {
        let all = |value| (0..shards).map(|_| AtomicU64::new(value)).collect();
        Self {
            bytes: all(0),
            records: all(0),
            oldest: all(u64::MAX),
        }
    }

    pub fn set(&self, shard: ShardId, bytes: u64, records: u64, oldest: u64) {
        let shard = usize::from(shard.0);
        self.bytes[shard].store(bytes, Ordering::Relaxed);
        self.records[shard].store(records, Ordering::Relaxed);
        self.oldest[shard].store(oldest, Ordering::Relaxed);
    }

    /// Total of all shards.
    pub fn bytes(&self) -> u64 {
        Gauges::total(&self.bytes)
    }

    /// The highest value of any shard.
    pub fn most_records(&self) -> u64 {
        let records = self.records.iter();
        let records = records.map(|records| records.load(Ordering::Relaxed));
        records.max().unwrap_or(0)
    }

    /// The earliest time of any shard.
    pub fn oldest(&self) -> UnixNanos {
        let oldest = self.oldest.iter();
        let oldest = oldest.map(|value| value.load(Ordering::Relaxed));
        UnixNanos(oldest.min().unwrap_or(u64::MAX))
    }
}

impl Gauges {
    pub(crate) fn new(shards: u16) -> Self {
        let zeros = || (0..shards).map(|_| AtomicU64::new(0)).collect();
        Self {
            open_traces: zeros(),
            unpaged_traces: zeros(),
            led: Waiting::new(shards),
            followed: Waiting::new(shards),
            entry_credit: zeros(),
            entry_bytes: zeros(),
            late_traces: zeros(),
            undecided_since: (0..shards).map(|_| AtomicU64::new(u64::MAX)).collect(),
            writer_bytes: AtomicU64::new(0),
            saved_byte_seconds: AtomicU64::new(0),
            refused_bytes: AtomicU64::new(0),
            paging_failure: Mutex::default(),
            top_attributes: TopAttributes::default(),
        }
    }

    pub fn total(values: &[AtomicU64]) -> u64 {
        values
            .iter()
            .map(|value| value.load(Ordering::Relaxed))
            .sum()
    }

    /// The earliest time since which a shard may owe a verdict.
    pub fn undecided_since(&self) -> UnixNanos {
        let times = self.undecided_since.iter();
        let times = times.map(|time| time.load(Ordering::Relaxed));
        UnixNanos(times.min().unwrap_or(u64::MAX))
    }

    pub fn oldest(&self) -> UnixNanos {
        self.led.oldest().min(self.followed.oldest())
    }
}
