//! Copies the objects of restored archives to this node's disk, where queries read them instead of the store, and removes
//! the copies when their restore has ended. Copies are only a cache: a disk that gets short loses them first.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::amount::format_rounded_size;
use spandrel_model::ids::Bucket;
use spandrel_model::settings::{ClusterSetting, Restore};
use spandrel_model::tenancy::Erasure;
use spandrel_runtime::Stage;
use spandrel_storage::archive::{BodyObject, names, shards_to_read};

use super::ColdNode;
use super::error::ColdError;
use super::work::Progress;

/// The state for which the copies were last found complete: the Raft index, the hour, the number of restores, and the
/// bytes of the copies.
#[derive(Debug, Default)]
pub(super) struct Restored(Option<(u64, Bucket, usize, u64)>);

impl ColdNode {
    /// The restores that have not ended.
    pub(super) fn restores(&self) -> Vec<Restore> {
        let (restores, now) = (
            Restore::all::<String>(&*self.state()),
            self.shared.env.expiry_time(),
        );
        restores
            .into_values()
            .filter(|restore| now < restore.until)
            .collect()
    }

    /// Makes the copies match the restores. An operator who waits passes `progress`.
    pub(super) async fn restore(&self, progress: Option<&Progress>) -> Result<(), ColdError> {
        let mut done = self.restoring.lock().await;
        let (restores, cold) = (self.restores(), &self.shared.cold);
        let (applied, hour) = (self.state().applied_index, self.current_bucket());
        let basis = || Some((applied, hour, restores.len(), cold.restored.bytes()));
        let is_erasing = Erasure::is_under_way(&*self.state());
        if restores.is_empty() || is_erasing || self.shared.pressure.disk.is_short() {
            self.keep_copies(BTreeSet::new()).await?;
            let is_full = "the disk is nearly full, so this node keeps no restored archives";
            return match restores.first() {
                None => Ok(()),
                Some(_) if is_erasing => Err(ColdError::Later(
                    "archives are restored once the erasure of traces has ended",
                )),
                Some(_) => Err(ColdError::Node(is_full.to_owned())),
            };
        }
        if done.0 == basis() {
            return Ok(());
        }
        if !cold.lagging(&self.settings()).is_empty() {
            self.download_readable().await?;
        }
        let mut objects = self.restored_objects(restores.clone()).await?;
        let wanted = objects
            .iter()
            .map(|object| names::file_name(&object.name).to_owned());
        self.keep_copies(wanted.collect()).await?;
        objects.retain(|object| !cold.restored.contains(&object.name));
        self.copy(objects, progress).await?;
        done.0 = basis();
        Ok(())
    }

    pub(super) async fn keep_copies(&self, wanted: BTreeSet<String>) -> Result<(), ColdError> {
        if self.shared.cold.restored.bytes() == 0 {
            return Ok(());
        }
        let shared = Arc::clone(&self.shared);
        let retain = move || shared.cold.restored.retain(&|name| wanted.contains(name));
        Ok(self.shared.block(Stage::Archive, retain).await?)
    }

    /// The objects of the moved archives that some restores name.
    pub(super) async fn restored_objects(
        &self,
        restores: Vec<Restore>,
    ) -> Result<Vec<BodyObject>, ColdError> {
        let (shared, moved_before) = (Arc::clone(&self.shared), self.settings().moved_before());
        self.with_catalogue(move |catalogue| {
            let (mut ids, mut objects) = (Vec::new(), Vec::new());
            for (tenant, _) in catalogue.tenants()? {
                let own = restores
                    .iter()
                    .filter(|one| one.tenant.as_ref().is_none_or(|named| *named == tenant));
                let buckets = shared.hidden_before(&tenant)..moved_before;
                catalogue.visit_archives(&tenant, buckets, &mut |archives| {
                    for (entry, shards) in archives.iter().zip(shards_to_read(&archives)) {
                        let is_named = own.clone().any(|one| entry.may_start_in(one.from, one.to));
                        ids.extend((is_named && !shards.is_empty()).then(|| entry.id.clone()));
                    }
                    own.clone().next().is_some()
                })?;
            }
            for id in ids {
                objects.extend(catalogue.head(&id)?.iter().flat_map(|head| head.objects()));
            }
            Ok(objects)
        })
        .await
    }

    async fn copy(
        &self,
        objects: Vec<BodyObject>,
        progress: Option<&Progress>,
    ) -> Result<(), ColdError> {
        let bytes: u64 = objects.iter().map(|object| object.bytes).sum();
        if bytes == 0 {
            return Ok(());
        }
        // A node with less than two reserves may give its shards away.
        let (free, reserve) = self.free_and_reserve();
        let room = free.saturating_sub(2 * reserve);
        if bytes > room {
            let (bytes, room) = (format_rounded_size(bytes), format_rounded_size(room));
            return Err(ColdError::Node(format!(
                "the restored archives need {bytes} more, and the disk has room for {room}, so this node reads them from the store. Restore fewer hours, or one tenant"
            )));
        }
        progress.inspect(|progress| progress.begin(bytes));
        let store = self.store()?;
        for BodyObject { name, bytes } in objects {
            let _credit = self.credit(bytes).await?;
            let (shared, content) = (
                Arc::clone(&self.shared),
                store.get_verified(&name, bytes).await?,
            );
            let add = move || shared.cold.restored.add(&name, &content);
            self.shared.block(Stage::Archive, add).await?;
            progress.inspect(|progress| progress.advance(bytes));
        }
        Ok(())
    }
}
