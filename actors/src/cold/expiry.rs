//! Deletes the archives that no retention needs any more. The objects go first and the manifest changes afterwards, so a
//! crash forgets nothing.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::settings::{ClusterSetting, Update};
use spandrel_model::tenancy::DeletedTenant;
use spandrel_runtime::Store;
use spandrel_storage::archive::names;

use super::error::ColdError;
use super::{ColdNode, OwnStore};
use crate::limits::{DOWNLOADS_AT_ONCE, SECOND_LOOK_SECONDS};

/// Deletes the objects in a folder whose buckets `is_gone` accepts, including those of interrupted or replaced archives. It
/// gets `None` for an object that belongs to no archive.
async fn delete_in(
    store: &Store,
    folder: &str,
    is_gone: &(dyn Fn(Option<Bucket>) -> bool + Sync),
) -> Result<(), ColdError> {
    let mut objects = store.list(folder).await?;
    objects
        .retain(|object| is_gone(names::bucket_and_hash(&object.name).map(|(bucket, _)| bucket)));
    // Heads go first: a cluster that starts from the store takes each head for a whole archive.
    objects.sort_by_key(|object| names::archive_of_head(&object.name).is_none());
    delete_all(
        store,
        &Vec::from_iter(objects.into_iter().map(|object| object.name)),
    )
    .await
}

/// Deletes objects. Neighbours go at once only if all are manifests, heads or bodies.
pub(super) async fn delete_all(store: &Store, objects: &[String]) -> Result<(), ColdError> {
    let kind = |name: &str| {
        (
            name.starts_with(names::MANIFESTS),
            names::archive_of_head(name).is_some(),
        )
    };
    for objects in objects.chunk_by(|a, b| kind(a) == kind(b)) {
        for objects in objects.chunks(DOWNLOADS_AT_ONCE) {
            try_join_all(Vec::from_iter(
                objects.iter().map(|name| store.delete(name)),
            ))
            .await?;
        }
    }
    Ok(())
}

impl ColdNode {
    pub(super) async fn expire(&self) -> Result<(), ColdError> {
        if self
            .expired(self.shared.env.expiry_time())
            .await?
            .is_empty()
        {
            return Ok(());
        }
        let (now, mut outcome) = (self.agreed_time().await?, Ok(()));
        for (bucket, tenants) in self.expired(now).await? {
            let own = self.store_of_leader().await?;
            // A full store takes no new manifest, and the later hours are what makes room for it.
            outcome = outcome.and(self.expire_hour(&own, bucket, tenants, now).await);
        }
        outcome
    }

    /// The store for the next deletions. Deleting months takes a while, in which a retention may become longer or the store
    /// be taken over.
    pub(super) async fn store_of_leader(&self) -> Result<OwnStore, ColdError> {
        let own = self.own_store().await?;
        if !self.is_leader().await {
            return Err(ColdError::Later("this node is no longer the leader"));
        }
        Ok(own)
    }

    /// Deletes expired objects in days of which no manifest names an archive of their tenant: an upload was interrupted
    /// there, or a write has landed late. Unless `is_thorough`, it saves the lists of tenants that have archives.
    pub(super) async fn sweep(&self, is_thorough: bool) -> Result<(), ColdError> {
        let archived = self.with_catalogue(|catalogue| catalogue.tenants()).await?;
        let archived: BTreeMap<TenantId, Bucket> = archived.into_iter().collect();
        let folders = self.own_store().await?.store.folders("").await?;
        let mut tenants = Vec::from_iter(
            folders
                .iter()
                .filter_map(|folder| names::tenant_of_folder(folder)),
        );
        tenants.retain(|tenant| is_thorough || !archived.contains_key(tenant));
        if tenants.is_empty() {
            return Ok(());
        }
        let (now, store) = (self.agreed_time().await?, self.store()?);
        for tenant in tenants {
            let last = names::day_folder(&tenant, self.first_kept(&tenant, now));
            let days = store.folders(&names::tenant_folder(&tenant)).await?;
            for day in days.iter().filter(|day| **day <= last) {
                let store = self.store_of_leader().await?.store;
                let first = self.first_kept(&tenant, now);
                delete_in(&store, day, &|of| of.is_some_and(|of| of < first)).await?;
            }
        }
        Ok(())
    }

    /// Empties the folders of deleted tenants, also of objects that no manifest names. It looks again a day later, because
    /// a node may have been writing an archive.
    pub(super) async fn empty_deleted_tenants(&self) -> Result<(), ColdError> {
        let state = self.state();
        for (tenant, mut deleted) in DeletedTenant::all::<TenantId>(&*state) {
            let now = self.shared.env.now();
            let again = deleted.at.plus(SECOND_LOOK_SECONDS * UnixNanos::PER_SECOND);
            if deleted
                .emptied_at
                .is_some_and(|at| at >= again || now < again)
            {
                continue;
            }
            self.empty_folder(&tenant, deleted.before).await?;
            deleted.emptied_at = Some(now);
            let update = Update::named(&*state, tenant.as_str(), Some(&deleted))?;
            self.store_unrecorded(&[update]).await?;
            tracing::info!(%tenant, "the store has no object of the deleted tenant");
        }
        Ok(())
    }

    /// Deletes the objects of a tenant, except for the archives from a bucket on: those are of a new tenant of this name.
    async fn empty_folder(&self, tenant: &TenantId, before: Bucket) -> Result<(), ColdError> {
        let whole = names::tenant_folder(tenant);
        let store = self.own_store().await?.store;
        store.delete_unfinished(&whole).await?;
        let days = store.folders(&whole).await?;
        // Day by day, which bounds each list. The last one shows what lies between the days.
        for folder in days.iter().chain([&whole]) {
            let store = self.own_store().await?.store;
            delete_in(&store, folder, &|of| of.is_none_or(|of| of < before)).await?;
        }
        Ok(())
    }

    /// The first bucket that a tenant must keep at a time.
    pub(super) fn first_kept(&self, tenant: &TenantId, now: UnixNanos) -> Bucket {
        let retentions = self.shared.quotas.retentions(&self.state(), now);
        retentions.first_kept(tenant, now, self.shared.storage.bucket_nanos)
    }

    /// The tenants with expired archives, by hour.
    async fn expired(&self, now: UnixNanos) -> Result<BTreeMap<Bucket, Vec<TenantId>>, ColdError> {
        let tenants = self.with_catalogue(|catalogue| catalogue.tenants()).await?;
        let expired = tenants
            .into_iter()
            .map(|(tenant, first)| (first..self.first_kept(&tenant, now), tenant));
        let expired: Vec<_> = expired.filter(|(buckets, _)| !buckets.is_empty()).collect();
        if expired.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.with_catalogue(move |catalogue| {
            let mut hours: BTreeMap<Bucket, Vec<TenantId>> = BTreeMap::new();
            for (buckets, tenant) in expired {
                catalogue.visit_archives(&tenant, buckets, &mut |archives| {
                    if let Some(entry) = archives.first() {
                        hours
                            .entry(entry.id.bucket)
                            .or_default()
                            .push(tenant.clone());
                    }
                    true
                })?;
            }
            Ok(hours)
        })
        .await
    }

    async fn expire_hour(
        &self,
        own: &OwnStore,
        bucket: Bucket,
        mut tenants: Vec<TenantId>,
        now: UnixNanos,
    ) -> Result<(), ColdError> {
        tenants.retain(|tenant| bucket < self.first_kept(tenant, now));
        for tenant in &tenants {
            let folder = names::day_folder(tenant, bucket);
            delete_in(&own.store, &folder, &|of| of.is_some_and(|of| of <= bucket)).await?;
        }
        self.change_manifest(own, bucket, &|manifest| {
            for tenant in &tenants {
                manifest.tenants.remove(tenant);
            }
        })
        .await?;
        tracing::info!(
            bucket = bucket.0,
            tenants = tenants.len(),
            "archives expired"
        );
        Ok(())
    }
}
