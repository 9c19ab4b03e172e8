//! Takes the retentions from the settings in a store that the cluster adopts. Where the two differ, the value that keeps
//! more holds, so nothing expires because of an adoption. The same goes for the limit on stored bytes.

use std::collections::BTreeMap;

use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::settings::{ClusterSetting, ColdTier, Kind, Retention, Update};
use spandrel_model::tenancy::{
    Author, DEFAULT_TIER, EffectiveLimits, KeptFrom, OwnLimits, Shortening, Tier,
};
use spandrel_raft::ClusterState;
use spandrel_storage::archive::SavedSettings;

use crate::cold::ColdNode;
use crate::cold::error::ColdError;
use crate::cold::saved::settings_to_save;

/// The limits of a cluster, with those of the tier `default` and of every tenant even if they are empty.
struct Limits {
    retention_seconds: u64,
    tiers: BTreeMap<String, OwnLimits>,
    tenants: BTreeMap<TenantId, OwnLimits>,
}

/// The saved values of a setting by their names.
fn saved_values<S: ClusterSetting>(saved: &SavedSettings, kind: Kind) -> BTreeMap<String, S> {
    let documents = saved
        .documents
        .iter()
        .filter(|one| one.kind == kind.stored_as);
    documents
        .filter_map(|one| Some((one.name.clone(), S::read(Some(&one.text))?)))
        .collect()
}

impl Limits {
    fn of(saved: &SavedSettings) -> Self {
        let mut tiers = saved_values(saved, Kind::TIER);
        tiers.entry(DEFAULT_TIER.to_owned()).or_default();
        let mut own = saved_values(saved, Kind::TENANT);
        let tenants = saved.tenants.iter();
        let tenants = tenants.map(|tenant| {
            (
                tenant.clone(),
                own.remove(tenant.as_str()).unwrap_or_default(),
            )
        });
        Self {
            retention_seconds: saved.retention_seconds,
            tiers,
            tenants: tenants.collect(),
        }
    }

    fn effective(&self, own: &OwnLimits) -> EffectiveLimits {
        EffectiveLimits::of(own, |name| self.tiers.get(name), self.retention_seconds)
    }

    /// The limits that keep all that either side keeps.
    fn merged(sides: [&Self; 2]) -> Self {
        let mut merged = Self {
            retention_seconds: sides[0].retention_seconds.max(sides[1].retention_seconds),
            tiers: BTreeMap::new(),
            tenants: BTreeMap::new(),
        };
        // The other tiers inherit from `default`, and tenants from tiers.
        let mut tiers = Vec::from_iter(sides.iter().flat_map(|side| side.tiers.keys()));
        tiers.sort_by_key(|name| *name != DEFAULT_TIER);
        for name in tiers {
            merged.tiers.remove(name);
            let own = merged.raised(sides.map(|side| Some((side, side.tiers.get(name)?))));
            merged.tiers.insert(name.clone(), own);
        }
        for tenant in sides.iter().flat_map(|side| side.tenants.keys()) {
            let own = merged.raised(sides.map(|side| Some((side, side.tenants.get(tenant)?))));
            merged.tenants.insert(tenant.clone(), own);
        }
        merged
    }

    /// The limits of a tier or a tenant on the first side that knows it, raised where a side keeps more.
    fn raised(&self, sides: [Option<(&Self, &OwnLimits)>; 2]) -> OwnLimits {
        let sides = sides.into_iter().flatten();
        let mut own = sides
            .clone()
            .next()
            .map(|(_, own)| own.clone())
            .unwrap_or_default();
        for (side, its) in sides {
            for limit in Shortening::LIMITS {
                let wanted = side.effective(its).get(limit).0;
                if self.effective(&own).get(limit).0 < wanted {
                    own.limits.insert(limit, wanted);
                }
            }
        }
        own
    }

    /// The updates that put these limits in force.
    fn updates(self, state: &ClusterState) -> Result<Vec<Update>, ColdError> {
        let mut updates = Vec::new();
        for (tenant, own) in self
            .tenants
            .iter()
            .filter(|(tenant, _)| state.tenants.contains_key(tenant))
        {
            updates.push(Update::named(state, tenant.as_str(), Some(own))?);
        }
        for (name, own) in self.tiers {
            if name != DEFAULT_TIER || !own.is_empty() {
                updates.push(Update::named(state, &name, Some(&Tier(own)))?);
            }
        }
        if self.retention_seconds > state.retention_seconds {
            updates.push(Update::new(state, &Retention(self.retention_seconds))?);
        }
        updates.retain(|update| !update.is_in_force);
        Ok(updates)
    }
}

impl ColdNode {
    /// It can be repeated.
    pub(super) async fn take_retentions(&self, saved: &SavedSettings) -> Result<(), ColdError> {
        let (state, author) = (self.newest_state().await?, Author::default());
        let mut tier = ColdTier::in_force(&*state).ok_or(ColdError::Off)?;
        let merged = Limits::merged([
            &Limits::of(&settings_to_save(&state, &tier)),
            &Limits::of(saved),
        ]);
        if saved.is_enabled && !tier.is_enabled {
            // Only the cold tier allows long retentions.
            tier.is_enabled = true;
            self.changes
                .store(&author, Update::new(&*state, &tier)?)
                .await?;
        }
        for tenant in &saved.tenants {
            if !state.tenants.contains_key(tenant) {
                match self.changes.create_tenant(&author, tenant).await {
                    // The adoption reports a tenant that has archives and cannot be created.
                    Err(error) if error.class == ErrorClass::Invalid => {}
                    created => created?,
                }
            }
        }
        let (state, kept_there) = (
            self.state(),
            saved_values::<KeptFrom>(saved, Kind::KEPT_FROM),
        );
        let mut updates = merged.updates(&state)?;
        for (name, own) in KeptFrom::all::<String>(&*state) {
            let there = kept_there.get(&name);
            if there.map_or(Bucket(0), KeptFrom::visible) < own.visible() {
                updates.push(Update::named(&*state, &name, there)?);
            }
        }
        for update in updates {
            self.changes.store(&author, update).await?;
        }
        Ok(())
    }
}
