//! The duty of a cluster that only reads its store: it forgets the archives that the owner has deleted, and those that
//! have expired by its own settings. Queries would otherwise name them as missing for ever.

use std::collections::BTreeMap;

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_runtime::Store;
use spandrel_storage::archive::names;

use super::ColdNode;
use super::error::ColdError;
use super::inventory::Day;

impl ColdNode {
    /// One look. The owner deletes the oldest hours of a tenant first, so it ends at the first hour that is left.
    pub(super) async fn forget_deleted_archives(&self) -> Result<(), ColdError> {
        let own = self.own_store().await?;
        loop {
            let mut firsts: BTreeMap<Bucket, Vec<TenantId>> = BTreeMap::new();
            for (tenant, first) in self.with_catalogue(|catalogue| catalogue.tenants()).await? {
                firsts.entry(first).or_default().push(tenant);
            }
            let mut has_forgotten = false;
            for (bucket, tenants) in firsts {
                let gone = self.gone(&own.store, bucket, tenants).await?;
                if gone.is_empty() {
                    continue;
                }
                has_forgotten = true;
                self.change_manifest(&own, bucket, &|manifest| {
                    manifest.tenants.retain(|tenant, _| !gone.contains(tenant));
                })
                .await?;
                let (bucket, tenants) = (bucket.0, gone.len());
                tracing::info!(bucket, tenants, "forgot expired or deleted archives");
            }
            if !has_forgotten {
                return Ok(());
            }
        }
    }

    /// The tenants whose archives of an hour are gone. One that the owner's manifest still names is damaged, not gone.
    async fn gone(
        &self,
        store: &Store,
        bucket: Bucket,
        tenants: Vec<TenantId>,
    ) -> Result<Vec<TenantId>, ColdError> {
        let (now, name) = (self.shared.env.expiry_time(), names::day(bucket));
        let is_expired = |tenant: &TenantId| bucket < self.first_kept(tenant, now);
        let (mut gone, mut others): (Vec<_>, Vec<_>) = tenants.into_iter().partition(is_expired);
        let day = Day::list(store, &name, &[]).await?;
        let (manifests, damaged) = day.read_manifests(bucket).await?;
        let is_named = |tenant: &TenantId| manifests.iter().any(|one| !one.of(tenant).is_empty());
        others.retain(|tenant| damaged.is_empty() && !is_named(tenant));
        if !others.is_empty() {
            let day = Day::list(store, &name, &others).await?;
            gone.extend(others.into_iter().filter(|one| !day.has_head(one, bucket)));
        }
        Ok(gone)
    }
}
