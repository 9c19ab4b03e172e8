//! Counts a block, and writes its archives to the store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::{TryStreamExt, stream};
use parking_lot::Mutex;
use spandrel_model::ids::TenantId;
use spandrel_runtime::{ListedObject, Stage, Store, StoreError};
use spandrel_storage::archive::{
    ArchiveEntry, ArchiveError, ArchiveId, ArchiveSource, ArchiveWriter, Object, names,
};
use spandrel_storage::block::{
    BlockError, BlockInfo, Census, CensusTaker, FrozenBlock, ShardTallies,
};
use xxhash_rust::xxh3::xxh3_64;

use super::coverage::Spans;
use super::error::ColdError;
use super::{ColdNode, OwnStore};
use crate::limits::{ARCHIVE_COMMIT_BYTES, COUNT_CREDIT_BYTES};

impl ColdNode {
    pub(super) async fn freeze(&self, block: &BlockInfo) -> Result<Arc<ArchiveSource>, ColdError> {
        let (shared, bucket, block_id) = (Arc::clone(&self.shared), block.bucket, block.block_id);
        // Block ids are unique on one node only.
        let names = [self.state().cluster_id, shared.node.0, block_id];
        let id = xxh3_64(names.map(u64::to_le_bytes).as_flattened());
        let freeze = move || {
            let writer = shared.storage.lock_blocks();
            shared
                .cold
                .begun_before
                .fetch_max(bucket.0 + 1, Ordering::Relaxed);
            drop(writer);
            let runs = shared.storage.values.hold(bucket, block_id);
            let block = FrozenBlock::new(Arc::clone(&shared.storage.blocks), bucket)?;
            if block.version().block_id != block_id {
                return Err(BlockError::NoBlock { bucket });
            }
            Ok(Arc::new(ArchiveSource { runs, block, id }))
        };
        Ok(self.shared.block(Stage::Archive, freeze).await?)
    }

    /// Counts and verifies all spans of a block.
    pub(super) async fn take_census(
        &self,
        source: &Arc<ArchiveSource>,
    ) -> Result<Census, ColdError> {
        let mut taker = CensusTaker::default();
        loop {
            let (source, _credit) = (Arc::clone(source), self.credit(COUNT_CREDIT_BYTES).await?);
            let step = move || (source.block.count(&mut taker), taker);
            match self.paced(step).await {
                (Ok(Some(census)), _) => return Ok(census),
                (Ok(None), rest) => taker = rest,
                (Err(error), _) => return Err(error.into()),
            }
        }
    }

    /// Takes the census of one of the node's blocks, and keeps it in the catalogue.
    pub(super) async fn count(&self, source: &Arc<ArchiveSource>) -> Result<Census, ColdError> {
        let census = self.take_census(source).await?;
        let (blocks, bucket) = (
            Arc::clone(&self.shared.storage.blocks),
            source.block.bucket(),
        );
        let saved = census.clone();
        let save = self.with_catalogue(move |catalogue| {
            catalogue.set_census((bucket, &saved), &|bucket| blocks.has_file(bucket))
        });
        // It only saves counting again, and must not keep a full disk from being freed.
        if let Err(error) = save.await {
            tracing::warn!(bucket = bucket.0, %error, "the count of a block was not saved");
        }
        Ok(census)
    }

    /// Writes an archive for each tenant, and adds them to the manifest. A tenant whose pages cannot be read does not
    /// hold up the others. `intact` gains the new archives, which were read back.
    pub(super) async fn archive(
        &self,
        store: &OwnStore,
        source: &Arc<ArchiveSource>,
        spans: Spans,
        intact: &mut BTreeSet<ArchiveId>,
    ) -> Result<(), ColdError> {
        let (mut written, mut bytes, mut fault) = (Vec::new(), 0, None);
        let mut tenants = spans.into_iter().peekable();
        while let Some(tenant) = tenants.next() {
            match self.write_archive(&store.store, source, tenant).await {
                Ok(entry) => {
                    bytes += entry.bytes;
                    intact.insert(entry.id.clone());
                    written.push(entry);
                }
                Err(error @ ColdError::Archive(ArchiveError::Block(_))) => fault = Some(error),
                Err(error) => return Err(error),
            }
            if !written.is_empty() && (bytes >= ARCHIVE_COMMIT_BYTES || tenants.peek().is_none()) {
                let (bucket, archives) = (source.block.bucket(), written.len());
                self.change_manifest(store, bucket, &|manifest| {
                    written.iter().for_each(|entry| manifest.add(entry.clone()));
                })
                .await?;
                tracing::info!(bucket = bucket.0, archives, bytes, "archived");
                (written, bytes) = (Vec::new(), 0);
            }
        }
        fault.map_or(Ok(()), Err)
    }

    pub(super) async fn write_archive(
        &self,
        store: &Store,
        source: &Arc<ArchiveSource>,
        (tenant, tallies): (TenantId, ShardTallies),
    ) -> Result<ArchiveEntry, ColdError> {
        let listed = store
            .list(&names::day_folder(&tenant, source.block.bucket()))
            .await?;
        let object_bytes = self.shared.env.archive_object_bytes();
        let bytes = source.block.bytes_of(&tenant);
        let each = bytes.min(object_bytes as u64);
        // Each object has a copy that is read back. Besides there are a page, and four bytes for the id of a trace of eight spans.
        let ids = tallies.values().map(|tally| tally.spans / 2).sum::<u64>();
        let objects = bytes.div_ceil(object_bytes as u64);
        let (at_once, _credit) = self
            .credit_for_objects(objects, 2 * each, each + ids)
            .await?;
        let writer = ArchiveWriter::new(Arc::clone(source), (tenant, tallies), object_bytes)?;

        let (listed, head) = (&listed, &Mutex::new(None));
        let body = stream::try_unfold(writer, |mut writer| async move {
            let (object, writer) = self.paced(move || (writer.next_object(), writer)).await;
            let object = object?;
            let Some(written) = writer.head() else {
                return Ok(object.map(|object| (object, writer)));
            };
            *head.lock() = object.map(|object| (object, written.entry.clone()));
            Ok::<_, ColdError>(None)
        });
        let write = |object| async move { Ok(write_object(store, listed, object).await?) };
        body.try_for_each_concurrent(at_once, write).await?;
        // The head comes last, because a cluster that starts from the store takes every archive with one.
        let head = head.lock().take();
        let (object, entry) = head.ok_or(ArchiveError::Damaged("head of an archive"))?;
        write_object(store, listed, object).await?;
        Ok(entry)
    }
}

/// Writes an object unless the store has it intact. An archive in force may have the same object, which a write that
/// arrives damaged must not replace.
async fn write_object(
    store: &Store,
    listed: &[ListedObject],
    object: Object,
) -> Result<(), StoreError> {
    let Object { name, bytes } = object;
    if listed
        .binary_search_by(|listed| listed.name.cmp(&name))
        .is_ok()
    {
        match store.get_verified(&name, bytes.len() as u64).await {
            Err(StoreError::NotFound(_) | StoreError::WrongBytes(_)) => {}
            read => return read.map(drop),
        }
    }
    store.put_verified(&name, bytes).await
}
