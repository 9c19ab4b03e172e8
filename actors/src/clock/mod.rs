//! Notices a leap of the machine's clock, and keeps it from deleting data.
//!
//! A node records the time that it trusts. While the machine's clock is more than a day from that time, the trusted time
//! advances only as the process runs, and [`Clock::expiry_time`] returns it. The node cannot tell a wrong year from a long
//! stop, so [`Clock::now`] follows the machine's clock unless the other nodes may know better.
//!
//! Invariant: the time for expiry passes a leap only by a majority that did not leap, by a command, or after a day of
//! running in which no majority contradicts it.

mod history;
mod record;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use spandrel_model::ids::UnixNanos;
use spandrel_runtime::{Clock, wire};
use tokio::time::Instant;

pub(crate) use history::{History, known_hours};
use record::TimeRecord;
pub(crate) use watch::{ClockWatch, record_time};

/// The clock of a node.
pub(crate) struct GuardedClock {
    machine: Arc<dyn Clock>,
    /// The record, and the instant of its last update.
    record: Mutex<(TimeRecord, Instant)>,
    /// The trusted time of that record, so that a clock near it is read without a lock.
    trusted: AtomicU64,
    /// After a leap the node uses the trusted time for everything, not only for expiry.
    ignores_leap: AtomicBool,
}

impl GuardedClock {
    /// A clock that trusts the machine until [`ClockWatch::open`] has read the record.
    pub(crate) fn new(machine: Arc<dyn Clock>) -> Self {
        let now = machine.now();
        Self {
            machine,
            record: Mutex::new((TimeRecord::trusting(now), Instant::now())),
            trusted: AtomicU64::new(now.0),
            ignores_leap: AtomicBool::new(false),
        }
    }

    /// Tells another node the time, after taking over what an operator has confirmed there.
    pub(crate) fn answer(&self, request: wire::ClockRequest) -> wire::ClockReading {
        let record = self.update(|record| {
            if let Some(confirmed) = request.confirmed {
                record.confirm(UnixNanos(confirmed));
            }
        });
        wire::ClockReading {
            now: record.shown.0,
            has_leapt: record.has_leapt(),
            trusted: record.trusted.0,
        }
    }

    /// The record as of now.
    fn read(&self) -> TimeRecord {
        self.update(|_| ())
    }

    /// Brings the record up to date, and changes it.
    fn update(&self, change: impl FnOnce(&mut TimeRecord)) -> TimeRecord {
        let (record, updated_at) = &mut *self.record.lock();
        let before = std::mem::replace(updated_at, Instant::now());
        let ran_nanos = u64::try_from(updated_at.duration_since(before).as_nanos());
        record.advance(self.machine.now(), ran_nanos.unwrap_or(0));
        change(record);
        self.trusted.store(record.trusted.0, Ordering::Relaxed);
        *record
    }
}

impl Clock for GuardedClock {
    fn now(&self) -> UnixNanos {
        if self.ignores_leap.load(Ordering::Relaxed) {
            self.expiry_time()
        } else {
            self.machine.now()
        }
    }

    fn expiry_time(&self) -> UnixNanos {
        let shown = self.machine.now();
        if shown.leaps_from(UnixNanos(self.trusted.load(Ordering::Relaxed))) {
            self.read().trusted.min(shown)
        } else {
            shown
        }
    }

    fn thread_cpu_nanos(&self) -> u64 {
        self.machine.thread_cpu_nanos()
    }
}
