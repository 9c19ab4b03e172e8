//! Deletes a tenant's objects that no manifest in force names: those of replaced archives and of interrupted uploads. Any of
//! them may have erased traces. [`ColdSweeps`] keeps a running upload, whose objects look the same, from coming into force.

use std::collections::BTreeSet;
use std::time::Duration;

use spandrel_model::ids::TenantId;
use spandrel_model::settings::{ClusterSetting, ColdSweeps, ColdTier, Update};
use spandrel_runtime::Store;
use spandrel_storage::archive::names;

use crate::cold::ColdNode;
use crate::cold::coverage::all_objects;
use crate::cold::error::ColdError;
use crate::cold::expiry::delete_all;
use crate::limits::{COLD_CHANGE_ATTEMPTS, COLD_SILENCE_MS, STRAYS_AT_ONCE};

impl ColdNode {
    /// It fails unless the catalogue knows every archive of the tenant.
    pub(in crate::cold) async fn delete_strays(&self, tenant: &TenantId) -> Result<(), ColdError> {
        let (own, mut with_strays) = (self.store_of_leader().await?, Vec::new());
        let folder = names::tenant_folder(tenant);
        own.store.delete_unfinished(&folder).await?;
        for day in own.store.folders(&folder).await? {
            if !self.strays(&own.store, tenant, &day).await?.is_empty() {
                with_strays.push(day);
            }
        }
        if with_strays.is_empty() {
            return Ok(());
        }
        if own.sweeps.is_under_way() {
            return Err(ColdError::Later("an earlier sweep has not ended"));
        }
        let sweep = self.advance_sweeps(own.sweeps).await?;
        let deleted = self.sweep_days(tenant, &with_strays, sweep).await;
        deleted.and(self.advance_sweeps(sweep).await.map(drop))
    }

    async fn sweep_days(
        &self,
        tenant: &TenantId,
        days: &[String],
        sweep: ColdSweeps,
    ) -> Result<(), ColdError> {
        for day in days {
            let strays = self.strays(&self.store()?, tenant, day).await?;
            for strays in strays.chunks(STRAYS_AT_ONCE) {
                let store = self.store_of_leader().await?.store;
                if ColdSweeps::of(&*self.newest_state().await?) != sweep {
                    return Err(ColdError::Later("another node has ended the sweep"));
                }
                delete_all(&store, strays).await?;
            }
        }
        Ok(())
    }

    /// The names of the strays in the folder of a day, in the order of their deletion. A cluster that starts from the store
    /// believes every manifest and every head, so the replaced manifests of their hours come first, and then the heads.
    async fn strays(
        &self,
        store: &Store,
        tenant: &TenantId,
        day: &str,
    ) -> Result<Vec<String>, ColdError> {
        let listed = store.list(day).await?.into_iter();
        let mut objects = Vec::from_iter(
            listed.filter_map(|one| Some((names::bucket_and_hash(&one.name)?.0, one.name))),
        );
        let manifests = format!("{}/{}", names::MANIFESTS, names::file_name(day));
        let manifests = store.list(&manifests).await?;
        self.newest_state().await?;
        let mut named = BTreeSet::new();
        for bucket in BTreeSet::from_iter(objects.iter().map(|(bucket, _)| *bucket)) {
            let (number, manifest) = self.manifest(bucket).await?;
            named.extend(number.map(|number| names::manifest(bucket, number)));
            for entry in manifest.of(tenant) {
                named.extend(all_objects(&*self.head(store, entry).await?).map(|one| one.name));
            }
        }
        objects.retain(|(_, name)| !named.contains(name));
        objects.sort_by_key(|(_, name)| names::archive_of_head(name).is_none());
        let hours = BTreeSet::from_iter(objects.iter().map(|(bucket, _)| *bucket));
        let replaced = manifests.into_iter().map(|one| one.name).filter(|name| {
            !named.contains(name)
                && names::bucket_of_manifest(name).is_some_and(|of| hours.contains(&of))
        });
        Ok(replaced
            .chain(objects.into_iter().map(|(_, name)| name))
            .collect())
    }

    /// Begins or ends a sweep, unless another node has done that. The revision of the tier rises with it, so that a change of
    /// a manifest which has not seen it fails.
    async fn advance_sweeps(&self, from: ColdSweeps) -> Result<ColdSweeps, ColdError> {
        let (next, mut outcome) = (ColdSweeps(from.0 + 1), Ok(()));
        for _ in 0..COLD_CHANGE_ATTEMPTS {
            let state = self.newest_state().await?;
            if ColdSweeps::of(&*state) != from {
                return Err(ColdError::Later("another node is sweeping the store"));
            }
            let mut tier = ColdTier::in_force(&*state).ok_or(ColdError::Off)?;
            tier.revision += 1;
            let updates = [Update::new(&*state, &next)?, Update::new(&*state, &tier)?];
            outcome = self.store_unrecorded(&updates).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome.map(|()| next)
    }

    /// Lets uploads go on if a sweep was interrupted. It first waits for the last deletions of an earlier leader.
    pub(crate) async fn end_inherited_sweep(&self) {
        let sweep = ColdSweeps::of(&*self.state());
        if sweep.is_under_way() && self.is_leader().await {
            tokio::time::sleep(Duration::from_millis(COLD_SILENCE_MS)).await;
            if let Err(error) = self.advance_sweeps(sweep).await {
                tracing::warn!(%error, "an interrupted sweep of the store still holds up uploads");
            }
        }
    }
}
