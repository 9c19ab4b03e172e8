//! Enforces the limits of tenants on stored bytes: the leader of the settings sums up what the nodes store and the
//! moved archives, and hides the oldest hours of tenants that have too much. These are deleted later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::{Bucket, NodeId, TenantId};
use spandrel_model::settings::{ClusterSetting, Difference, Kind, StoredSettings, Update};
use spandrel_model::tenancy::{Author, DeletedTenant, KeptFrom, Limit, TenantLimits};
use spandrel_raft::ClusterState;
use spandrel_runtime::quotas::{ArchivedBytes, HourBytes};
use spandrel_runtime::{Quotas, Shared, Stage, wire};
use tokio::time::Instant;
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::Changes;
use super::peers::Peers;
use crate::limits::{LIMITS_PER_COMMAND, MAX_REPORTED_HOURS, STORAGE_CHECK_MS};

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
        let mut hours = large_tenants(&self.shared.quotas, &limits, &state, "").collect();
        for node in state
            .nodes
            .keys()
            .filter(|node| **node != self.peers.member.node())
        {
            self.add_hours_of(*node, &mut hours).await;
        }
        let mut copies = BTreeMap::new();
        for (bucket, bytes) in hours.values_mut().flatten() {
            let percent = copies
                .entry(*bucket)
                .or_insert_with(|| copies_percent(&state, *bucket));
            *bytes = bytes.saturating_mul(100) / *percent;
        }
        let author = Author {
            token: "stored_bytes".to_owned(),
            address: String::new(),
        };
        // Only logged: hourly changes would push those of operators out of the record.
        let unrecorded = Difference::default();
        let Some(hours) = self.with_archives(&state, &limits, hours).await else {
            return;
        };
        let updates = self.updates(&state, &limits, hours);
        for some in updates.chunks(LIMITS_PER_COMMAND) {
            if let Err(error) = self.changes.store_all(&author, some, &unrecorded).await {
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

    /// Adds what another node stores. Without its answer, tenants seem smaller and keep more.
    async fn add_hours_of(&self, node: NodeId, hours: &mut BTreeMap<TenantId, HourBytes>) {
        let mut after = String::new();
        loop {
            let request = Request::Stored(wire::StoredRequest {
                after: after.clone(),
            });
            let Some(Answer::Stored(stored)) = self.peers.ask(node, request).await else {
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

/// The copies of each trace in the cluster.
pub(super) fn copies(state: &ClusterState) -> u64 {
    let nodes = u64::try_from(state.nodes.len()).unwrap_or(u64::MAX);
    u64::from(state.replication).clamp(1, nodes.max(1))
}

/// The mean number of copies of a bucket, in percent. A node that was replaced and came back keeps its copy, and that must
/// not count against a tenant. A holder of any term counts for its whole shard: in doubt, the tenant keeps more.
fn copies_percent(state: &ClusterState, bucket: Bucket) -> u64 {
    let records = state
        .holders
        .get(&bucket)
        .into_iter()
        .flat_map(|records| records.iter());
    let held = records.flat_map(|(key, nodes)| nodes.iter().map(|node| (key.shard, node)));
    let held: BTreeSet<_> = held
        .filter(|(_, node)| state.nodes.contains_key(node))
        .collect();
    let mean = (held.len() as u64 * 100).div_ceil(state.shards.max(1).into());
    mean.max(copies(state) * 100)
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
    let tenants = tenants.map(|(tenant, hours)| wire::StoredHours {
        tenant: tenant.into(),
        hours: hours.keys().map(|bucket| bucket.0).collect(),
        bytes: hours.into_values().collect(),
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
        for (bucket, bytes) in one.hours.into_iter().zip(one.bytes) {
            let sum = sums.entry(Bucket(bucket)).or_default();
            *sum = sum.saturating_add(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::{ShardId, Term};
    use spandrel_raft::state::{HolderKey, NodeAddresses, NodeRecord, NodeState};

    use super::*;

    /// The sum over the nodes was divided by the replication: with a surplus copy, a tenant below its limit lost hours.
    #[test]
    fn surplus_copies_are_counted() {
        let node = |disk_id| NodeRecord {
            addresses: NodeAddresses::default(),
            zone: String::new(),
            incarnation: 1,
            disk_id,
            boot: 1,
            state: NodeState::Up,
        };
        // Node 9 was removed.
        let holders = [(0, [1, 2, 3]), (1, [1, 2, 9])].map(|(shard, nodes)| {
            (
                HolderKey {
                    shard: ShardId(shard),
                    term: Term(1),
                },
                nodes.map(NodeId).to_vec(),
            )
        });
        let state = ClusterState {
            shards: 2,
            replication: 2,
            nodes: (1..=3).map(|id| (NodeId(id), node(id))).collect(),
            holders: [(Bucket(5), Arc::new(holders.into()))].into(),
            ..ClusterState::default()
        };
        assert_eq!(
            [5, 6].map(|hour| copies_percent(&state, Bucket(hour))),
            [250, 200]
        );
    }
}
