//! Counts a block, and writes its archives to the store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spandrel_model::ids::TenantId;
use spandrel_runtime::{ListedObject, Stage, Store, StoreError};
use spandrel_storage::archive::{
    ArchiveEntry, ArchiveError, ArchiveId, ArchiveSource, ArchiveWriter, Object, names,
};
use spandrel_storage::block::{
    BlockError, BlockInfo, Census, CensusTaker, FrozenBlock, ShardTallies,
};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::coverage::Spans;
use super::error::ColdError;
use super::{ColdNode, OwnStore};
use crate::limits::{ARCHIVE_BYTES_PER_SECOND, ARCHIVE_COMMIT_BYTES, COUNT_CREDIT_BYTES};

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

    /// Counts and verifies all spans of a block, and keeps the result in the catalogue.
    pub(super) async fn count(&self, source: &Arc<ArchiveSource>) -> Result<Census, ColdError> {
        let mut taker = CensusTaker::default();
        let census = loop {
            let (source, _credit) = (Arc::clone(source), self.credit(COUNT_CREDIT_BYTES).await?);
            let step = move || (source.block.count(&mut taker), taker);
            match self.paced(step).await {
                (Ok(Some(census)), _) => break census,
                (Ok(None), rest) => taker = rest,
                (Err(error), _) => return Err(error.into()),
            }
        };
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

    async fn write_archive(
        &self,
        store: &Store,
        source: &Arc<ArchiveSource>,
        (tenant, tallies): (TenantId, ShardTallies),
    ) -> Result<ArchiveEntry, ColdError> {
        let listed = store
            .list(&names::day_folder(&tenant, source.block.bucket()))
            .await?;
        let object_bytes = self.shared.env.archive_object_bytes();
        // An object, the copy that is read back, and a page; and four bytes for the id of a trace of eight spans.
        let objects = 3 * source.block.bytes_of(&tenant).min(object_bytes as u64);
        let ids = tallies.values().map(|tally| tally.spans / 2).sum::<u64>();
        let _credit = self.credit(objects + ids).await?;
        let mut writer = ArchiveWriter::new(Arc::clone(source), (tenant, tallies), object_bytes)?;
        loop {
            let began = Instant::now();
            let (object, rest) = self.paced(move || (writer.next_object(), writer)).await;
            writer = rest;
            let Some(object) = object? else {
                let head = writer.into_head();
                return Ok(head
                    .ok_or(ArchiveError::Damaged("head of an archive"))?
                    .entry);
            };
            let bytes = object.bytes.len() as u64;
            write_object(store, &listed, object).await?;
            self.limit_rate(began, bytes).await;
        }
    }

    /// Unless an operator waits, pauses until a transfer has taken as long as its bytes should.
    pub(super) async fn limit_rate(&self, began: Instant, bytes: u64) {
        if !self.mover.is_urgent() {
            let millis = bytes * 1_000 / ARCHIVE_BYTES_PER_SECOND;
            tokio::time::sleep_until(began + Duration::from_millis(millis)).await;
        }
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
