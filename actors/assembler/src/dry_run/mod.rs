//! A dry run: decides the records of the journal again under another policy, and compares the result with the
//! recorded verdicts.
//!
//! Each shard gets a scratch [`ShardState`](crate::ShardState), so the real code handles duplicates, late spans and
//! decision times. The times at which the records were received are the clock. A verdict takes effect at once, and a
//! kept trace leaves without a page.
//!
//! Invariant: unless the tenants share rate limits, the result depends on the records of one tenant alone. Only these
//! move the clock, and only their memory and their spans can end the run early.

mod operations;
mod shard;
mod sums;
#[cfg(test)]
mod tests;
mod traces;

use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::{Lsn, ShardId, TenantId, Term, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::policy::{Limiters, PolicySet};
use spandrel_model::routing::ShardRouter;
use spandrel_model::tenancy::TenantLimits;
use spandrel_model::verdict::VerdictRecord;

use crate::settings::CompiledSettings;
use crate::state::ShardOptions;
use operations::Operations;
use shard::ScratchShard;

pub use sums::{Comparison, OperationCounts};

pub struct DryRunOptions {
    /// The tenant whose traces are compared.
    pub tenant: TenantId,
    /// The traces of other tenants may take their parts of the rate limits.
    pub may_read_all: bool,
    pub tried: Arc<PolicySet>,
    pub in_force: Arc<PolicySet>,
    pub limits: Arc<TenantLimits>,
    pub router: ShardRouter,
    pub bucket_nanos: u64,
    /// The shards to replay.
    pub shards: Vec<ShardId>,
    /// Earlier records are ignored.
    pub start: UnixNanos,
    /// Traces that began to arrive before this instant only warm the limiters.
    pub from: UnixNanos,
    /// Nanoseconds between two ticks of a shard, and the groups of shards that tick at different times.
    pub ticks: (u64, u8),
    /// The run ends early when it has this much memory.
    pub most_bytes: u64,
    /// The run ends early when it has replayed this many spans.
    pub most_spans: u64,
}

/// The inputs of the steps of all shards.
struct Rules {
    options: DryRunOptions,
    settings: CompiledSettings,
    limiters: Mutex<Limiters>,
}

pub struct DryRun {
    rules: Rules,
    /// By number; `None` for shards that are not replayed.
    shards: Vec<Option<ScratchShard>>,
    operations: Operations,
    /// The number of the next turn of ticks, counted from the epoch.
    turn: u64,
    now: UnixNanos,
    spans: u64,
    is_cut: bool,
}

impl DryRun {
    #[must_use]
    pub fn new(options: DryRunOptions) -> Self {
        let (router, bucket_nanos) = (options.router, options.bucket_nanos);
        let mut shards: Vec<Option<ScratchShard>> = (0..router.shards()).map(|_| None).collect();
        for &shard in &options.shards {
            let state = ShardOptions {
                shard,
                term: Term(0),
                router,
                bucket_nanos,
            };
            if let Some(place) = shards.get_mut(usize::from(shard.0)) {
                *place = Some(ScratchShard::new(state, &options.tenant));
            }
        }
        let led = u16::try_from(shards.iter().flatten().count()).unwrap_or(u16::MAX);
        let mut limiters = Limiters::new(&options.tried);
        limiters.set_led_shards(led, router.shards());
        Self {
            shards,
            operations: Operations::new(router.tenant_seed(&options.tenant)),
            turn: options.start.0 / options.turn_nanos(),
            now: options.start,
            spans: 0,
            is_cut: false,
            rules: Rules {
                settings: CompiledSettings::for_deciding(&options.tried),
                limiters: Mutex::new(limiters),
                options,
            },
        }
    }

    /// The attribute keys for which spans must be scanned.
    #[must_use]
    pub fn interests(&self) -> &Interests {
        self.rules.settings.rules().interests()
    }

    #[must_use]
    pub fn replays(&self, shard: ShardId) -> bool {
        matches!(self.shards.get(usize::from(shard.0)), Some(Some(_)))
    }

    /// Whether the spans of a tenant can affect the result.
    #[must_use]
    pub fn reads(&self, tenant: &TenantId) -> bool {
        let options = &self.rules.options;
        *tenant == options.tenant || (options.may_read_all && options.tried.has_rate_limits())
    }

    /// The time that the run has reached.
    #[must_use]
    pub fn now(&self) -> UnixNanos {
        self.now
    }

    /// Whether the run has reached a limit. It then ignores all further records.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// Memory in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let shards = self.shards.iter().flatten();
        shards.map(ScratchShard::memory_bytes).sum::<u64>() + self.operations.memory_bytes()
    }

    /// Moves the clock towards `to`, by one turn of ticks at most. Returns the number of entries that were visited, as a
    /// measure of the work; `None` if the clock has arrived.
    pub fn advance(&mut self, to: UnixNanos) -> Option<usize> {
        let (length, turns) = (self.rules.options.turn_nanos(), self.rules.options.turns());
        let due = UnixNanos(self.turn.saturating_mul(length));
        if self.is_cut {
            return None;
        }
        if due >= to {
            self.now = self.now.max(to);
            return None;
        }
        self.now = self.now.max(due);
        let group = usize::try_from(self.turn % u64::from(turns)).unwrap_or(0);
        let mut visited = 0;
        let ticking = self.shards.iter_mut().skip(group).step_by(turns.into());
        for shard in ticking.flatten() {
            visited += shard.tick(&self.rules, &mut self.operations, self.now);
        }
        self.turn += 1;
        let options = &self.rules.options;
        self.is_cut = self.spans > options.most_spans || self.memory_bytes() > options.most_bytes;
        if !self.is_cut && self.shards.iter().flatten().all(ScratchShard::is_empty) {
            self.turn = self.turn.max(to.0.div_ceil(length));
        }
        Some(visited)
    }

    /// Applies the spans `rows` of `batch`, which form a record. `is_repeated`: a resync has written it.
    pub fn apply_spans(
        &mut self,
        (shard, lsn): (ShardId, Lsn),
        is_repeated: bool,
        batch: &SpanBatch,
        rows: &[u32],
    ) {
        while self.advance(batch.received_at).is_some() {}
        let Some(Some(shard)) = self.shards.get_mut(usize::from(shard.0)) else {
            return;
        };
        let is_early = batch.received_at < self.rules.options.start;
        if self.is_cut || !shard.accepts(lsn, is_early) {
            return;
        }
        self.spans += rows.len() as u64;
        let record = shard::Spans {
            lsn,
            is_repeated,
            batch,
            rows,
        };
        shard.apply(&record, &self.rules, &mut self.operations, self.now);
    }

    /// Notes verdicts of the journal, new or repeated.
    pub fn note_recorded(&mut self, shard: ShardId, records: &[VerdictRecord]) {
        let options = &self.rules.options;
        let shard = self.shards.get_mut(usize::from(shard.0));
        if let (Some(Some(shard)), false) = (shard, self.is_cut) {
            let own = records.iter().filter(|it| it.tenant == options.tenant);
            own.for_each(|record| shard.note_recorded(record, options.in_force.version()));
        }
    }

    /// Ends the replay at the time that it has reached.
    #[must_use]
    pub fn finish(mut self) -> Comparison {
        let shards = self.shards.into_iter().flatten();
        let traces = shards.map(|shard| shard.finish(&self.rules, &mut self.operations));
        let traces = traces.collect();
        let options = &self.rules.options;
        let longest = options.in_force.decision_max_age_ms() * UnixNanos::PER_MILLI;
        let decided_before = self.now.minus(longest + 2 * options.ticks.0);
        Comparison::new(
            traces,
            self.operations,
            decided_before,
            options.tried.flows().is_some(),
        )
    }
}

impl DryRunOptions {
    fn turns(&self) -> u8 {
        self.ticks.1.max(1)
    }

    fn turn_nanos(&self) -> u64 {
        (self.ticks.0 / u64::from(self.turns())).max(1)
    }
}
