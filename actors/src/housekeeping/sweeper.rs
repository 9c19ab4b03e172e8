//! The sweeper seals the blocks of past hours and removes expired data. It reads and writes whole files, so it is an actor
//! of its own: the housekeeper must watch the memory meanwhile.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use metrics::counter;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_raft::{ClusterState, Settings};
use spandrel_runtime::{Shared, Stage};
use spandrel_runtime::{Site, limits::PAGE_MAX_AGE_MS};

use super::Round;
use super::pruning::Pruned;
use crate::cold::ColdNode;
use crate::limits::SWEEP_MS;
use crate::membership::Contact;

pub(crate) struct Sweeper {
    shared: Arc<Shared>,
    settings: Settings,
    contact: Contact,
    pruned: Arc<Pruned>,
    cold: Arc<ColdNode>,
    data_dir: Arc<Path>,
}

impl Sweeper {
    pub(crate) fn new(
        shared: Arc<Shared>,
        settings: Settings,
        cold: Arc<ColdNode>,
        data_dir: &Path,
    ) -> Self {
        Self {
            shared,
            contact: Contact::new(settings.clone()),
            settings,
            pruned: Arc::default(),
            cold,
            data_dir: data_dir.into(),
        }
    }

    /// While expiry is paused, a node that is short of disk gives up its oldest block if that is due by the clock. With a
    /// cold tier the hour moves, so nothing is lost.
    async fn make_room(&self, state: &ClusterState) {
        let (shared, storage) = (Arc::clone(&self.shared), &self.shared.storage);
        let (now, trusted) = (shared.env.now(), shared.env.expiry_time());
        let is_needed = now.leaps_from(trusted) && shared.pressure.disk.is_short();
        let Some(oldest) = storage.blocks.first_bucket().filter(|_| is_needed) else {
            return;
        };
        let before = Bucket(oldest.0.saturating_add(1));
        let is_over = |seconds| before <= storage.expired_before(now, seconds);
        let longest = shared.quotas.retentions(state, trusted).longest();
        let cold = shared.cold.settings(state);
        match cold
            .tier
            .as_ref()
            .filter(|tier| tier.is_enabled && !cold.is_read_only)
        {
            Some(tier) if is_over(tier.after_seconds.min(longest)) => {
                self.cold.move_for_room(before).await
            }
            None if is_over(longest) => {
                self.shared.env.block(move || expire(&shared, before)).await
            }
            _ => {}
        }
    }
}

impl Actor for Sweeper {
    type Msg = Round;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<Round>, (): ()) -> Result<(), ActorProcessingErr> {
        myself.send_after(Duration::from_millis(SWEEP_MS), || Round);
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<Round>,
        _: Round,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if self.shared.env.buggify.triggers(Site::RunsEarly) {
            self.shared.storage.blocks.use_runs_from(0);
        }
        // A node that is cut off may not know that a retention is longer again: it deletes nothing.
        let state = self.contact.is_fresh().await.then(|| self.settings.state());
        let state = state.filter(|state| self.shared.cold.allows_expiry(state));
        if let Some(state) = &state {
            self.make_room(state).await;
        }
        let (shared, pruned) = (Arc::clone(&self.shared), Arc::clone(&self.pruned));
        let (cold, data_dir) = (Arc::clone(&self.cold), Arc::clone(&self.data_dir));
        let sweep = move || {
            if let Some(state) = state {
                expire(&shared, shared.expired_before(&state));
                let space = shared.env.disk.space(&data_dir);
                let (free, total) = space.map_or((0, u64::MAX), |it| (it.free, it.total));
                crate::counts::expire(&shared, &state, total);
                if let Err(error) = pruned.prune_one(&shared, &state, free) {
                    tracing::error!(%error, "expired tenants not removed from a block");
                }
            }
            seal_one(&shared, shared.env.now());
            shared
                .quotas
                .stored
                .update(&shared.storage, shared.env.now());
            cold.count_archived();
            cold.report();
        };
        self.shared.env.block(sweep).await;
        myself.send_after(Duration::from_millis(SWEEP_MS), || Round);
        Ok(())
    }
}

/// Seals a bucket that will get no more pages: merges its small pages into full ones and stores its filter. One per
/// call, because all its pages are read and written again.
fn seal_one(shared: &Shared, now: UnixNanos) {
    let waited = PAGE_MAX_AGE_MS * UnixNanos::PER_MILLI;
    let due = shared
        .storage
        .blocks
        .buckets()
        .unwrap_or_default()
        .into_iter()
        .find(|block| {
            let end = block.bucket.end(shared.storage.bucket_nanos);
            let is_busy = shared.copy_progress.is_busy(block.bucket);
            let is_open = !block.sealed && block.unopenable.is_none();
            // The hour of a wrong year is over too, and only a sealed block loses its deleted tenants.
            let is_ahead = block
                .bucket
                .start(shared.storage.bucket_nanos)
                .leaps_from(now);
            is_open && !is_busy && (now.since(end) > waited || is_ahead)
        });
    if let Some(block) = due
        && let Err(error) =
            shared.measured(Stage::Seal, || shared.storage.blocks.seal(block.bucket))
    {
        tracing::error!(bucket = block.bucket.0, %error, "bucket not sealed");
    }
}

/// Removes buckets whose last possible trace is older than every retention: never early, at most one bucket late.
fn expire(shared: &Shared, before: Bucket) {
    match shared.storage.expire_blocks(before) {
        Ok(expired) if expired.is_empty() => {}
        Ok(expired) => {
            counter!("spandrel_blocks_expired_total").increment(expired.len() as u64);
            tracing::info!(buckets = expired.len(), before = before.0, "expired");
        }
        Err(error) => tracing::error!(%error, "expired blocks not removed"),
    }
}
