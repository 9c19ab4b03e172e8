//! The housekeeper. Once a second it checks memory pressure, disk space and the limits of tenants, prepares journal slices
//! and trims the journal.

mod backlogs;
mod index_lag;
mod pruning;
mod shortages;
pub(crate) mod sweeper;

use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, gauge};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_cluster::copies::lacking_buckets;
use spandrel_cluster::placement::has_enough_without;
use spandrel_model::amount::SECONDS_PER_DAY;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::settings::Thinning;
use spandrel_raft::ClusterState;
use spandrel_runtime::{AssemblerMessage, DiskRoom, Gauges, Shared, Shortage, Site};
use tokio::sync::watch;

use crate::limits::{
    FOLLOWER_RELIEF_PERCENT, HOUSEKEEPING_TICK_MS, OVERLOADED_FILTER_BYTES, PRESSURE_EARLY_PERCENT,
    PRESSURE_RELEASE_PERCENT, PRESSURE_TIGHTEN_PERCENT,
};
use crate::membership::under_replicated_shards;
use crate::options::NodeOptions;
use crate::tenants::{Shares, StorageLimits, Thinner, TokenExpiries};
use backlogs::Backlogs;
use shortages::{CreditNeed, journal_for_window, watch_block_filters};

/// Rounds between two trims: a trim checks every slice.
const TRIM_EVERY_ROUNDS: u64 = 5;

pub(crate) struct Housekeeper;

pub(crate) struct HousekeeperArguments {
    pub(crate) shared: Arc<Shared>,
    pub(crate) shards: Vec<ActorRef<AssemblerMessage>>,
    pub(crate) cluster: watch::Receiver<Arc<ClusterState>>,
    pub(crate) options: Arc<NodeOptions>,
    pub(crate) shares: Arc<Shares>,
    pub(crate) storage: Arc<StorageLimits>,
    pub(crate) thinner: Arc<Thinner>,
}

pub(crate) struct HousekeeperState {
    arguments: HousekeeperArguments,
    round: u64,
    /// The level of free disk space at the last check.
    room: DiskRoom,
    tokens: TokenExpiries,
    backlogs: Backlogs,
    credit_need: CreditNeed,
}

pub(crate) struct Round;

impl ractor::Message for Round {}

impl Actor for Housekeeper {
    type Msg = Round;
    type State = HousekeeperState;
    type Arguments = HousekeeperArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Round>,
        arguments: HousekeeperArguments,
    ) -> Result<HousekeeperState, ActorProcessingErr> {
        myself.send_after(Duration::ZERO, || Round);
        Ok(HousekeeperState {
            arguments,
            round: 0,
            room: DiskRoom::default(),
            tokens: TokenExpiries::default(),
            backlogs: Backlogs::default(),
            credit_need: CreditNeed::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Round>,
        _: Round,
        state: &mut HousekeeperState,
    ) -> Result<(), ActorProcessingErr> {
        state.round += 1;
        state.watch_disk();
        state.update_pressure();
        state.credit_need.watch(&state.arguments.shared);
        state.arguments.shared.bounds.report();
        state.backlogs.report(&state.arguments.shared);
        state.renew_shares();
        state.divide_budgets();
        state.forecast_disks();
        state.clean().await;
        myself.send_after(Duration::from_millis(HOUSEKEEPING_TICK_MS), || Round);
        Ok(())
    }
}

impl HousekeeperState {
    /// Reads the use of the credit pool, and starts or ends the measures against memory pressure.
    fn update_pressure(&mut self) {
        let shared = &self.arguments.shared;
        let (used, capacity) = (shared.reads.pressing_bytes(), shared.pool.capacity().max(1));
        let percent = used.saturating_mul(100) / capacity;
        let before = shared.pressure.own();
        let own = match percent {
            PRESSURE_TIGHTEN_PERCENT.. => 3,
            // Between two thresholds a measure continues until the use is below the lower one.
            PRESSURE_EARLY_PERCENT.. => before.clamp(2, 3),
            PRESSURE_RELEASE_PERCENT.. => before.clamp(1, 3),
            _ => 0,
        };
        let own = if shared.env.buggify.triggers(Site::PressureFelt) {
            own.max(2)
        } else {
            own
        };
        if own != before {
            tracing::info!(level = own, percent, "pressure changed");
            counter!("spandrel_pressure_changes_total").increment(1);
        }
        let followers = shared.pressure.followers.highest();
        let level = own.max(followers).min(3);
        shared.pressure.set(own, level);
        let for_memory = if level == 3 { 0.25 } else { 1.0 };
        let for_disks = self
            .arguments
            .thinner
            .applied()
            .map_or(1.0, Thinning::share);
        let tightening = for_memory * for_disks;
        shared.settings.limiters.lock().set_tightening(tightening);
        if (2..=3).contains(&level) {
            let target = capacity * PRESSURE_RELEASE_PERCENT / 100;
            let own_excess = used.saturating_sub(target);
            let for_followers = if followers >= 2 {
                used * FOLLOWER_RELIEF_PERCENT / 100
            } else {
                0
            };
            let shards = self.arguments.shards.len().max(1) as u64;
            let share = own_excess.max(for_followers) / shards + 1;
            for shard in &self.arguments.shards {
                let _ = shard.cast(AssemblerMessage::DecideEarly(share));
            }
        }
        // The buffers of waiting exports and the churn of late spans take memory for which no credit pays.
        let filter_bytes = if shared.fair_shares.held_back().is_empty() {
            usize::MAX
        } else {
            OVERLOADED_FILTER_BYTES
        };
        shared.storage.journal.limit_filters(filter_bytes);
        self.report_gauges();
    }

    /// Compares the tenants, renews this node's shares of their limits, and enforces those on their storage.
    fn renew_shares(&self) {
        let shares = Arc::clone(&self.arguments.shares);
        let renewal = async move { shares.renew().await };
        self.arguments.shared.spawn_job("shares", renewal);
        let storage = Arc::clone(&self.arguments.storage);
        let enforcement = async move { storage.enforce().await };
        self.arguments.shared.spawn_job("storage", enforcement);
    }

    fn forecast_disks(&self) {
        let thinner = Arc::clone(&self.arguments.thinner);
        if thinner.begins_round() {
            let round = async move { thinner.steer().await };
            self.arguments.shared.spawn_job("thinning", round);
        }
    }

    /// Gives the node the part of each tenant's daily budget that it has of the shards.
    fn divide_budgets(&self) {
        let (shared, state) = (
            &self.arguments.shared,
            self.arguments.cluster.borrow().clone(),
        );
        let led = state
            .shard_map
            .iter()
            .filter(|record| record.primary == shared.node);
        let (led, all) = (u16::try_from(led.count()).unwrap_or(u16::MAX), state.shards);
        shared.settings.limiters.lock().set_led_shards(led, all);
    }

    /// Checks the free disk space, and logs the consequences when its level changes.
    #[allow(clippy::cast_precision_loss)] // gauges for people
    fn watch_disk(&mut self) {
        let options = &self.arguments.options;
        let shared = &self.arguments.shared;
        let Ok(space) = shared.env.disk.space(&options.data_dir) else {
            return;
        };
        let reserve = options.reserve_bytes(space.total);
        let (free, dir) = (space.free, options.data_dir.display());
        let room = DiskRoom::of(free, space.total, reserve, self.room);
        let before = std::mem::replace(&mut self.room, room);
        gauge!("spandrel_disk_free_bytes").set(free as f64);
        gauge!("spandrel_disk_size_bytes").set(space.total as f64);
        let state = self.arguments.cluster.borrow();
        gauge!("spandrel_shards_lacking_copies")
            .set(under_replicated_shards(&state).count() as f64);
        // The oldest hour is not copied, because it is about to expire.
        let oldest = Bucket(shared.expired_before(&state).0.saturating_add(1));
        gauge!("spandrel_hours_lacking_copies").set(lacking_buckets(&state, oldest) as f64);
        let others_can = has_enough_without(&state, &[shared.node]);
        shared.pressure.disk.set(room, others_can);
        shared.pressure.disk.set_fill(free, space.total, reserve);
        match room {
            _ if room == before => {}
            DiskRoom::Enough => {
                tracing::info!(free, reserve, %dir, "the disk has room again");
            }
            DiskRoom::Short => tracing::warn!(
                free,
                reserve,
                %dir,
                "the disk is nearly full: other nodes take over the shards of this one, if there are enough"
            ),
            DiskRoom::Reserve | DiskRoom::HalfReserve => tracing::warn!(
                free,
                reserve,
                %dir,
                refuses = room.refuses(others_can),
                "disk reserve reached: spans are refused until there is more free space, unless others take the shards"
            ),
        }
    }

    #[allow(clippy::cast_precision_loss)] // gauges for people
    fn report_gauges(&self) {
        let shared = &self.arguments.shared;
        gauge!("spandrel_pressure_level").set(f64::from(shared.pressure.shown()));
        gauge!("spandrel_credit_capacity_bytes").set(shared.pool.capacity() as f64);
        gauge!("spandrel_credit_used_bytes").set(shared.pool.used() as f64);
        gauge!("spandrel_credit_peak_bytes").set(shared.pool.peak() as f64);
        let entries = Gauges::total(&shared.gauges.entry_credit);
        gauge!("spandrel_credit_entries_bytes").set(entries as f64);
        let age = shared
            .env
            .now()
            .since(shared.storage.journal.covered_since());
        gauge!("spandrel_journal_age_seconds").set(spandrel_runtime::seconds(age));
        let window = self.arguments.options.recovery_window_seconds;
        gauge!("spandrel_journal_recovery_window_seconds").set(window as f64);
        gauge!("spandrel_disk_bytes", "kind" => "journal")
            .set(shared.storage.journal.bytes_on_disk() as f64);
        let blocks = shared.storage.blocks.buckets().unwrap_or_default();
        let bytes: u64 = blocks.iter().map(|block| block.bytes).sum();
        gauge!("spandrel_disk_bytes", "kind" => "blocks").set(bytes as f64);
        let tomorrow = shared
            .env
            .now()
            .plus(SECONDS_PER_DAY * UnixNanos::PER_SECOND);
        let state = self.arguments.cluster.borrow().clone();
        let expiry = self.tokens.next_seconds(&state, shared.env.now());
        gauge!("spandrel_token_expiry_seconds").set(expiry);
        let retentions = shared.quotas.limits(&state).retentions();
        let longest = retentions.last().copied().unwrap_or(u64::MAX);
        let before = shared.storage.expired_before(tomorrow, longest);
        let expiring = blocks.iter().filter(|block| block.bucket < before);
        let expiring: u64 = expiring.map(|block| block.bytes).sum();
        gauge!("spandrel_expiring_bytes_per_day").set(expiring as f64);
        gauge!("spandrel_disk_bytes", "kind" => "index").set(shared.storage.index_bytes() as f64);
    }

    async fn clean(&mut self) {
        let shared = Arc::clone(&self.arguments.shared);
        let options = Arc::clone(&self.arguments.options);
        let trims = self.round.is_multiple_of(TRIM_EVERY_ROUNDS)
            || shared.env.buggify.triggers(Site::TrimmedNow);
        let work = move || clean(&shared, &options, trims);
        self.arguments.shared.env.block(work).await;
    }
}

fn clean(shared: &Shared, options: &NodeOptions, trims: bool) {
    let now = shared.env.now();
    if let Err(error) = shared.storage.journal.maintain(now) {
        tracing::error!(%error, "journal maintenance failed");
    }
    if let Err(error) = shared.storage.checkpoints.write(&shared.storage.journal) {
        // Nothing is lost, but no checkpoint would be written any more, and no replica could start here.
        (shared.env.halt)(&format!("checkpoints cannot be written: {error}"));
    }
    if !trims {
        return;
    }
    let window = shared.storage.recovery_window_nanos;
    let (journal, most) = (&shared.storage.journal, options.journal_max_bytes);
    let (bytes, since) = (journal.bytes_on_disk(), journal.covered_since());
    let trimmed = shared
        .storage
        .checkpoints
        .trim_with(|needed| journal.trim(needed, window, most, shared.env.expiry_time()));
    match trimmed {
        Ok(trimmed) => {
            counter!("spandrel_journal_slices_trimmed_total").increment(trimmed.len() as u64);
            let mut last_commits = trimmed.iter().filter_map(|slice| slice.last_commit);
            if bytes > most && last_commits.any(|last| last > shared.window_start()) {
                let enough = journal_for_window(bytes, now.since(since), window);
                shared.bounds.note(Shortage::Journal, enough);
            }
        }
        Err(error) => tracing::error!(%error, "journal not trimmed"),
    }
    watch_block_filters(shared);
}
