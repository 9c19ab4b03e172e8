//! Keeps the disks from filling. The leader of the settings asks all nodes how their retention fits, and stores the share
//! of healthy traces that the worst disk can take. Each node applies that share to the limiter of the default policy.

#![allow(clippy::cast_precision_loss)] // bytes and times in estimates

use std::sync::Arc;

use futures_util::future::join_all;
use parking_lot::Mutex;
use spandrel_model::cluster::DiskShortage;
use spandrel_model::disk_forecast::{BlockSize, DiskForecast, DiskUse};
use spandrel_model::ids::{Bucket, NodeId, UnixNanos};
use spandrel_model::settings::{ClusterSetting, Thinning, Update};
use spandrel_raft::ClusterState;
use spandrel_runtime::{Shared, wire};
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::Peers;
use crate::limits::{DISK_FORECAST_NANOS, OVERDUE_MOVE_SECONDS};
use crate::membership::Changes;
use crate::options::NodeOptions;

/// The shortage that the leader has stored, and whether the policy in force is thinned for it.
pub(crate) fn disk_shortage(shared: &Shared, state: &ClusterState) -> Option<DiskShortage> {
    Some(DiskShortage {
        thinning: Thinning::in_force(state)?,
        is_thinned: shared.settings.load().current().set().is_default(),
    })
}

pub(crate) struct Thinner {
    shared: Arc<Shared>,
    options: Arc<NodeOptions>,
    peers: Peers,
    forecast: Mutex<DiskForecast>,
    last_round: Mutex<UnixNanos>,
}

impl Thinner {
    pub(crate) fn new(shared: Arc<Shared>, options: Arc<NodeOptions>, peers: Peers) -> Self {
        Self {
            last_round: Mutex::new(shared.env.now()),
            forecast: Mutex::default(),
            shared,
            options,
            peers,
        }
    }

    /// The setting, if it thins the policy in force.
    pub(crate) fn applied(&self) -> Option<Thinning> {
        let shortage = disk_shortage(&self.shared, &self.peers.member.settings.state())?;
        shortage.is_thinned.then_some(shortage.thinning)
    }

    /// Whether this node leads and the next round is due. The round counts as begun.
    pub(crate) fn begins_round(&self) -> bool {
        let (now, mut last) = (self.shared.env.now(), self.last_round.lock());
        let leads = self.peers.member.settings.leader() == Some(self.shared.node);
        let is_due = leads && now.0.abs_diff(last.0) >= DISK_FORECAST_NANOS;
        if is_due {
            *last = now;
        }
        is_due
    }

    /// Asks all running nodes, and stores the next share.
    pub(crate) async fn steer(&self) {
        let (state, applied) = (self.peers.member.settings.state(), self.applied());
        let running = state.nodes.keys().filter(|node| !state.is_down(**node));
        let asked = running.map(|node| async move { Some((*node, self.fit_of(*node).await?)) });
        let answers = join_all(Vec::from_iter(asked)).await;
        let known = answers.iter().flatten().copied();
        let Some((node, fit)) = known.min_by(|one, other| one.1.total_cmp(&other.1)) else {
            return;
        };
        // The node that has not answered may have the fullest disk.
        if fit >= 1.0 && answers.contains(&None) {
            return;
        }
        let next = Thinning::next(applied, node, fit);
        if next == Thinning::in_force(&*state) {
            return;
        }
        let Ok(update) = Update::named(&*state, "", next.as_ref()) else {
            return;
        };
        let changes = Changes::new(&self.shared.env, &self.peers.member);
        match (changes.store_unrecorded(&[update]).await, next) {
            (Err(error), _) => tracing::warn!(%error, "the forecast of the disks is not stored"),
            (Ok(()), None) => tracing::info!("the retention fits all disks again"),
            (Ok(()), Some(next)) => tracing::warn!(
                node = node.0,
                share = next.share(),
                "the retention does not fit a disk: only the default policy keeps fewer healthy traces for that, see `spandrel node status`"
            ),
        }
    }

    async fn fit_of(&self, node: NodeId) -> Option<f64> {
        if node == self.shared.node {
            return self.own_fit();
        }
        let request = Request::DiskFit(wire::DiskFitRequest {});
        match self.peers.ask(node, request).await? {
            Answer::DiskFit(answer) => answer.fit.filter(|fit| *fit >= 0.0),
            _ => None,
        }
    }

    /// The [`DiskForecast::fit`] of this node's disk.
    pub(super) fn own_fit(&self) -> Option<f64> {
        let (env, storage) = (&self.shared.env, &self.shared.storage);
        let space = env.disk.space(&self.options.data_dir).ok()?;
        let blocks = storage.blocks.buckets().ok()?.into_iter().map(|block| {
            let (bytes, spans) = (block.bytes, block.spans);
            (block.bucket.0, BlockSize { bytes, spans })
        });
        let hours = |nanos: f64| nanos / storage.bucket_nanos as f64;
        let disk = DiskUse {
            now_hours: hours(env.now().0 as f64),
            total_bytes: space.total,
            free_bytes: space.free,
            reserve_bytes: self.options.reserve_bytes(space.total),
            index_bytes: storage.index_bytes(),
            blocks: blocks.collect(),
            lifetime_hours: hours(self.lifetime_seconds() * UnixNanos::PER_SECOND as f64),
        };
        let is_thinned = self.applied().is_some();
        self.forecast.lock().fit(&disk, is_thinned)
    }

    /// How long the bytes that arrive now stay on the disk, on average over their tenants.
    fn lifetime_seconds(&self) -> f64 {
        let (shared, state) = (&self.shared, self.peers.member.settings.state());
        let limits = shared.quotas.limits(&state);
        let until_moved = self.seconds_until_moved(&state).unwrap_or(u64::MAX);
        let hour = Bucket::containing(shared.env.now(), shared.storage.bucket_nanos);
        let recent = shared
            .quotas
            .stored
            .sums_from(Bucket(hour.0.saturating_sub(1)));
        let (mut bytes, mut byte_seconds) = (0.0, 0.0);
        for (tenant, stored) in recent {
            bytes += stored as f64;
            byte_seconds += stored as f64 * limits.retention(&tenant).min(until_moved) as f64;
        }
        if bytes > 0.0 {
            byte_seconds / bytes
        } else {
            state.retention_seconds.min(until_moved) as f64
        }
    }

    /// The age at which hours leave the disk for the cold tier; `None` if they do not, or the store is in the data directory.
    fn seconds_until_moved(&self, state: &ClusterState) -> Option<u64> {
        let (cold, storage) = (self.shared.cold.settings(state), &self.shared.storage);
        let tier = cold.tier.as_ref()?;
        let late = tier.after_seconds.saturating_add(OVERDUE_MOVE_SECONDS);
        let overdue = storage.expired_before(self.shared.env.now(), late);
        let is_stuck = storage
            .blocks
            .first_bucket()
            .is_some_and(|first| first < overdue);
        let moves = tier.is_enabled && tier.url.is_some() && !cold.is_read_only && !is_stuck;
        moves.then_some(tier.after_seconds)
    }
}
