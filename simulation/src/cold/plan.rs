//! The part of a plan that `--cold` adds.

use std::collections::BTreeMap;
use std::ops::Range;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::ColdEvent;
use crate::plan::{Fault, LONG_RETENTION_SECONDS, Plan, ProcessPlan};
use crate::random::{Stream, stream};

/// Share of the store's faults that a run has.
const FAULTS_SHARE: f64 = 0.35;
/// Rates of a fault per 1,000 requests. A move takes dozens of requests, and some moves must succeed.
const FAULT_RATES: [u32; 3] = [10, 40, 120];
/// The same for the beginning of an outage.
const OUTAGE_RATES: [u32; 2] = [5, 20];
/// Seconds of a bucket. The turns of holders last half a bucket each, and no skip of the clocks shortens them.
const BUCKET_SECONDS: Range<u64> = 20..40;
/// Seconds after which hours move: an hour is the least that the settings allow.
const AFTER_SECONDS: Range<u64> = 3_600..3_700;
/// Retentions that end well after the last hour has moved.
const RETENTION_SECONDS: Range<u64> = 7_200..7_300;
/// Share of the runs that last until all archives have expired.
const EXPIRY_SHARE: f64 = 0.4;

/// The cold tier of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ColdPlan {
    /// The time from which the operator tries to turn it on, in milliseconds.
    pub(crate) on_at_ms: u64,
    pub(crate) after_seconds: u64,
    /// The longest pause between two commands in milliseconds; `None` if hours move by their age alone.
    pub(crate) command_pause_ms: Option<u64>,
    /// Hours are archived in the background well before they move.
    pub(crate) archives_first: bool,
    /// Milliseconds that each way of a request takes at most while faults strike.
    pub(crate) latency_ms: u64,
    /// The faults of the store, with their rates per 1,000 requests.
    pub(crate) faults: BTreeMap<ColdEvent, u32>,
    /// The most crashes in each period of faults.
    pub(crate) crashes: u32,
}

impl Plan {
    /// Adds the cold tier.
    #[must_use]
    pub fn with_cold_tier(mut self) -> Self {
        let mut random = stream(self.seed, Stream::ColdPlan);
        let faults = ColdEvent::FAULTS.into_iter().filter_map(|fault| {
            let rates: &[u32] = if fault.is_outage() {
                &OUTAGE_RATES
            } else {
                &FAULT_RATES
            };
            let rate = rates.choose(&mut random).copied().unwrap_or_default();
            random.random_bool(FAULTS_SHARE).then_some((fault, rate))
        });
        let faults = faults.collect();
        let cold = ColdPlan {
            on_at_ms: random.random_range(1_000..8_000),
            after_seconds: random.random_range(AFTER_SECONDS),
            command_pause_ms: Some(random.random_range(2_000..12_000))
                .filter(|_| random.random_bool(0.75)),
            archives_first: random.random_bool(0.5),
            latency_ms: random.random_range(1..40),
            faults,
            crashes: random.random_range(0..5),
        };
        self.bucket_seconds = random.random_range(BUCKET_SECONDS);
        self.retention_seconds = Some(random.random_range(RETENTION_SECONDS))
            .filter(|_| random.random_bool(EXPIRY_SHARE))
            .unwrap_or(LONG_RETENTION_SECONDS);
        // The clocks skip instead.
        self.idle_seconds = 5;
        if !self.processes.is_empty() {
            // A crash ends the process of a single node early.
            let more = (0..cold.crashes).map(|_| ProcessPlan {
                length_ms: random.random_range(5_000..15_000),
                fault: Fault::Kill,
                pause_ms: random.random_range(1..2_000),
            });
            self.processes.extend(more);
        }
        self.cold = Some(cold);
        self
    }
}
