//! Enforces the limits of tenants on stored bytes: the leader of the settings sums up what the nodes store and the
//! moved archives, and hides the oldest hours of tenants that have too much. These are deleted later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::{Bucket, NodeId, TenantId};
use spandrel_model::settings::{ClusterSetting, Kind, StoredSettings, Update};
use spandrel_model::tenancy::{DeletedTenant, KeptFrom, Limit, TenantLimits};
use spandrel_raft::ClusterState;
use spandrel_runtime::quotas::{ArchivedBytes, HourBytes, copies};
use spandrel_runtime::{Quotas, Shared, Stage, wire};
use tokio::time::Instant;
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::peers::Peers;
use crate::limits::{MAX_REPORTED_HOURS, STORAGE_CHECK_MS};
use crate::membership::{Changes, command_groups};

pub(crate) struct StorageLimits {
    pub(crate) shared: Arc<Shared>,
    pub(crate) peers: Peers,
    pub(crate) changes: Changes,
    pub(crate) last: Mutex<Option<Instant>>,
}

impl StorageLimits {
    /// Compares what is stored with the limits, if this node leads and the last time is long enough ago.
    pub(crate) async fn enforce(&self) {
        let state = self.peers.member.settings.state();
        let limits = self.shared.quotas.limits(&state);
        let leads = self.peers.member.settings.leader() == Some(self.peers.member.node());
        let has_work =
            limits.has_any(&[Limit::StoredBytes]) || !state.texts(Kind::KEPT_FROM).is_empty();
        if !leads || !has_work || !self.is_due() {
            return;
        }
        let mut hours = BTreeMap::new();
        for node in state.nodes.keys() {
            self.add_hours_of(*node, &state, &mut hours).await;
        }
        let Some(hours) = self.with_archives(&state, &limits, hours).await else {
            return;
        };
        let updates = self.updates(&state, &limits, hours);
        for some in command_groups(&updates) {
            if let Err(error) = self.changes.store_unrecorded(some).await {
                tracing::warn!(%error, "the limits on stored bytes are not enforced: the next attempt is soon");
            }
        }
    }

    /// Adds the moved hours of the tenants whose first hour may change. Months of hours are read only for these. `None`
    /// if the catalogue cannot be read.
    async fn with_archives(
        &self,
        state: &ClusterState,
        limits: &TenantLimits,
        mut hours: BTreeMap<TenantId, HourBytes>,
    ) -> Option<BTreeMap<TenantId, HourBytes>> {
        let (now, none) = (self.shared.env.expiry_time(), HourBytes::new());
        let mut tenants = self.shared.quotas.archived.sums();
        tenants.retain(|tenant, archived| {
            let most = limits.of(tenant).value(Limit::StoredBytes);
            let in_blocks: u64 = hours.get(tenant).unwrap_or(&none).values().sum();
            let kept = KeptFrom::named(state, tenant.as_str());
            let was_raised = kept.is_some_and(|kept| kept.next(&none, most, now).is_some());
            was_raised || most.is_some_and(|most| in_blocks.saturating_add(*archived) > most)
        });
        if tenants.is_empty() {
            return Some(hours);
        }
        let shared = Arc::clone(&self.shared);
        let moved_before = shared.cold.settings(state).moved_before();
        let add = move || {
            for tenant in tenants.into_keys() {
                let hours = hours.entry(tenant.clone()).or_default();
                ArchivedBytes::add_hours(&shared.cold.catalogue, (&tenant, moved_before), hours)
                    .ok()?;
            }
            Some(hours)
        };
        self.shared.block(Stage::Archive, add).await
    }

    /// Adds a node's part of what is stored. Without its answer, tenants seem smaller and keep more.
    async fn add_hours_of(
        &self,
        node: NodeId,
        state: &ClusterState,
        hours: &mut BTreeMap<TenantId, HourBytes>,
    ) {
        let mut after = String::new();
        loop {
            let request = Request::Stored(wire::StoredRequest {
                after: after.clone(),
            });
            let stored = if node == self.shared.node {
                describe(&self.shared, state, &after)
            } else if let Some(Answer::Stored(stored)) = self.peers.ask(node, request).await {
                stored
            } else {
                return;
            };
            match stored.tenants.last() {
                Some(last) if last.tenant > after => after.clone_from(&last.tenant),
                _ => return,
            }
            add(hours, stored);
        }
    }

    fn is_due(&self) -> bool {
        let (now, pause) = (Instant::now(), Duration::from_millis(STORAGE_CHECK_MS));
        let mut last = self.last.lock();
        let is_due = last.is_none_or(|last| now.duration_since(last) >= pause);
        if is_due {
            *last = Some(now);
        }
        is_due
    }

    /// The first hours that change.
    fn updates(
        &self,
        state: &ClusterState,
        limits: &TenantLimits,
        mut hours: BTreeMap<TenantId, HourBytes>,
    ) -> Vec<Update> {
        for tenant in KeptFrom::all(state).into_keys() {
            hours.entry(tenant).or_default();
        }
        // A deleted tenant needs no first hour of its own.
        hours.retain(|tenant, _| DeletedTenant::of(state, tenant).is_none());
        let now = self.shared.env.expiry_time();
        let updates = hours.into_iter().filter_map(|(tenant, mut hours)| {
            // An hour of a wrong year must not become the first one, which would hide all new traces.
            hours.retain(|hour, _| !hour.start(self.shared.storage.bucket_nanos).leaps_from(now));
            let kept = KeptFrom::named(state, tenant.as_str()).unwrap_or_default();
            let most = limits.of(&tenant).value(Limit::StoredBytes);
            let next = kept.next(&hours, most, now)?;
            let first = next.visible().start(self.shared.storage.bucket_nanos);
            tracing::info!(%tenant, first = first.0, "the limit on stored bytes has changed the first hour");
            Update::named(state, tenant.as_str(), Some(&next)).ok()
        });
        updates.collect()
    }
}

/// The hours of tenants that are near their limit, as far as this node can tell from its part of their traces. They are
/// sorted by name, and begin behind `after`.
fn large_tenants(
    quotas: &Quotas,
    limits: &TenantLimits,
    state: &ClusterState,
    after: &str,
) -> impl Iterator<Item = (TenantId, HourBytes)> {
    let nodes = u64::try_from(state.nodes.len()).unwrap_or(1);
    let is_large = |(tenant, bytes): &(TenantId, u64)| {
        let most = limits.of(tenant).value(Limit::StoredBytes);
        let in_blocks = bytes.saturating_mul(nodes) / copies(state);
        most.is_some_and(|most| in_blocks.saturating_add(quotas.archived.sum(tenant)) > most / 2)
    };
    let stored = &quotas.stored;
    let mut large = stored.sums();
    large.retain(|one| one.0.as_str() > after && is_large(one));
    large.sort_unstable();
    large.into_iter().map(|(tenant, _)| {
        let hours = stored.hours(&tenant);
        (tenant, hours)
    })
}

/// Answers the leader.
pub(super) fn describe(shared: &Shared, state: &ClusterState, after: &str) -> wire::Stored {
    let limits = shared.quotas.limits(state);
    let mut room = MAX_REPORTED_HOURS;
    let tenants = large_tenants(&shared.quotas, &limits, state, after);
    let mut parts = BTreeMap::new();
    let mut part = |(hour, bytes): (&Bucket, &u64)| {
        let new = || shared.quotas.stored.own_part(state, shared.node, *hour);
        parts.entry(*hour).or_insert_with(new).of(*bytes)
    };
    let tenants = tenants.map(|(tenant, hours)| wire::StoredHours {
        tenant: tenant.into(),
        parts: hours.iter().map(&mut part).collect(),
        hours: hours.keys().map(|bucket| bucket.0).collect(),
    });
    let tenants = tenants.take_while(|one| {
        let fits = room > 0;
        room = room.saturating_sub(one.hours.len() + one.tenant.len());
        fits
    });
    wire::Stored {
        tenants: tenants.collect(),
    }
}

fn add(hours: &mut BTreeMap<TenantId, HourBytes>, stored: wire::Stored) {
    for one in stored.tenants {
        let Ok(tenant) = one.tenant.parse() else {
            continue;
        };
        let sums = hours.entry(tenant).or_default();
        for (hour, part) in one.hours.into_iter().map(Bucket).zip(one.parts) {
            let sum = sums.entry(hour).or_default();
            *sum = sum.saturating_add(part);
        }
    }
}
