//! Erases traces from the store. An archive with one becomes a block again, without it, and that is archived. The manifest
//! changes when the new objects have been read back, and the old ones then go as [`strays`].

pub(super) mod pass;
mod strays;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::settings::{ClusterSetting, Kind, Update};
use spandrel_model::tenancy::{ErasedList, ErasedTraces, Erasure, ErasureStep};
use spandrel_pages::index_values;
use spandrel_pages::limits::ERASED_LOOKUPS;
use spandrel_runtime::{Stage, Store};
use spandrel_storage::archive::{ArchiveError, ArchiveSource, Head, SavedSettings};
use spandrel_storage::block::{BlockError, BlockStore, BlockWrite, FrozenBlock};
use spandrel_storage::values::ValueIndex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::error::ColdError;
use super::{ColdNode, OwnStore};
use crate::limits::{COUNT_CREDIT_BYTES, DOWNLOAD_ID_BYTES};
use pass::Progress;

impl ColdNode {
    /// The leader's pass over the store, if there is one. A tenant that fails does not hold up the others.
    pub(crate) async fn erase(
        &self,
        erased: &Arc<ErasedTraces>,
        progress: &mut Progress<'_>,
    ) -> Result<(), String> {
        let state = self
            .newest_state()
            .await
            .map_err(|error| error.to_string())?;
        let settings = self.shared.cold.settings(&state);
        if settings.tier.is_none() || settings.is_read_only {
            return Ok(());
        }
        let _rewriting = self.rewriting.lock().await;
        // A cluster that is founded from the store from now on knows the ids, and finishes the work.
        let mut outcome = self.save_settings().await;
        for (done, tenant) in erased.tenants.keys().enumerate() {
            let place = (done, erased.tenants.len());
            progress.reach(ErasureStep::Archives, place).await;
            outcome = outcome.and(self.erase_tenant(tenant, erased).await);
        }
        outcome.map_err(|error| error.to_string())
    }

    /// Waits for an upload that may have begun with an old block, and removes the copies of objects.
    pub(crate) async fn forget_erased(&self) -> Result<(), ColdError> {
        self.mover.await_turn().await;
        let _restoring = self.restoring.lock().await;
        self.keep_copies(BTreeSet::new()).await
    }

    /// Takes the erased traces from the settings in a store that the cluster adopts. Its archives and the cluster's blocks may
    /// each have traces that only the other side has erased, so any list begins an erasure.
    pub(super) async fn take_erasures(&self, saved: &SavedSettings) -> Result<(), ColdError> {
        let lists = saved.documents.iter();
        for one in lists.filter(|one| one.kind == Kind::ERASED.stored_as) {
            let (state, list) = (self.newest_state().await?, ErasedList::parse(&one.text)?);
            let update = Update::named(&*state, &one.name, Some(&list))?;
            if !update.is_in_force {
                self.store_unrecorded(&[update, Erasure::begin(&*state)?])
                    .await?;
            }
        }
        let state = self.newest_state().await?;
        if Erasure::last(&*state) > Erasure(0) {
            self.store_unrecorded(&[Erasure::begin(&*state)?]).await?;
        }
        Ok(())
    }

    async fn erase_tenant(
        &self,
        tenant: &TenantId,
        erased: &Arc<ErasedTraces>,
    ) -> Result<(), ColdError> {
        let (mut seen, mut outcome) = (BTreeSet::new(), Ok(()));
        // An archive is not found while another one has all its spans.
        loop {
            self.newest_state().await?;
            self.download_readable().await?;
            let is_known = self.knows_archives(tenant).await;
            let mut suspects = self.suspects(tenant, erased).await?;
            suspects.retain(|hash, _| seen.insert(*hash));
            if suspects.is_empty() {
                outcome = outcome.and(is_known);
                break;
            }
            for (head, parts) in suspects.into_values() {
                match self.rewrite_archive((&head, parts), erased).await {
                    Err(error) if error.is_about_one_object() => outcome = outcome.and(Err(error)),
                    rewritten => rewritten?,
                }
            }
        }
        outcome.and(self.delete_strays(tenant).await)
    }

    /// Checks that the catalogue has the ids of all archives of a tenant.
    async fn knows_archives(&self, tenant: &TenantId) -> Result<(), ColdError> {
        let (owner, lagging) = (tenant.clone(), self.shared.cold.lagging(&self.settings()));
        let lacking = self.with_catalogue(move |catalogue| catalogue.lacking(Some(&owner)));
        if lagging.is_empty() && lacking.await?.is_empty() {
            return Ok(());
        }
        let reason =
            "a manifest or the head of an archive has not been read: see `spandrel cold status`";
        Err(ColdError::Node(reason.to_owned()))
    }

    /// The archives whose ids match those of erased traces, by their hashes, each with these parts.
    async fn suspects(
        &self,
        tenant: &TenantId,
        erased: &ErasedTraces,
    ) -> Result<BTreeMap<u128, (Arc<Head>, BTreeSet<usize>)>, ColdError> {
        let ids = erased.of_tenant(tenant).iter();
        let traces = Vec::from_iter(ids.map(|id| (self.shared.storage.shard(tenant, *id), *id)));
        let mut suspects = BTreeMap::new();
        for traces in traces.chunks(ERASED_LOOKUPS) {
            let (tenant, traces) = (tenant.clone(), traces.to_vec());
            let found = self.with_catalogue(move |catalogue| {
                catalogue.locate_all(&tenant, &traces, Bucket(0)..Bucket(u32::MAX))
            });
            for (head, parts) in found.await?.into_iter().flatten() {
                let known = suspects.entry(head.entry.id.hash);
                known.or_insert((head, BTreeSet::new())).1.extend(parts);
            }
        }
        Ok(suspects)
    }

    /// Replaces an archive if one of these parts has an erased trace. Ids are matched by 40 bits of their hashes.
    async fn rewrite_archive(
        &self,
        (head, parts): (&Arc<Head>, BTreeSet<usize>),
        erased: &Arc<ErasedTraces>,
    ) -> Result<(), ColdError> {
        let (own, old) = (self.store_of_leader().await?, &head.entry);
        let mut is_affected = false;
        for part in parts {
            is_affected = is_affected
                || self
                    .read_parts(&own.store, head, part..=part, erased)
                    .await?
                    .1;
        }
        if !is_affected {
            return Ok(());
        }
        let dir = self
            .draft_dir(2 * old.bytes)
            .await
            .map_err(ColdError::Node)?;
        self.replace_archive(&own, head, dir, erased).await?;
        tracing::info!(
            bucket = old.id.bucket.0,
            "an archive was written again without erased traces"
        );
        Ok(())
    }

    /// Replaces an archive by one without erased traces and misfiled fragments, which is built in an empty directory.
    pub(in crate::cold) async fn replace_archive(
        &self,
        own: &OwnStore,
        head: &Arc<Head>,
        dir: Arc<Path>,
        erased: &Arc<ErasedTraces>,
    ) -> Result<(), ColdError> {
        let old = &head.entry;
        let draft = self.block_of(&own.store, head, &dir, erased).await?;
        // Readers take an archive with fewer spans from the same source for an earlier one.
        let id = xxh3_64_with_seed(&old.source.to_le_bytes(), erased.erasure.0);
        let source = self
            .source_of_draft(draft, (old.id.bucket, id), dir)
            .await?;
        let mut census = self.take_census(&source).await?;
        if !census.damaged.is_empty() {
            return Err(ArchiveError::Damaged("page of an archive").into());
        }
        let new = match census.tenants.remove_entry(&old.id.tenant) {
            Some(spans) => Some(self.write_archive(&own.store, &source, spans).await?),
            None => None,
        };
        self.change_manifest(own, old.id.bucket, &|manifest| {
            manifest.replace(&old.id, new.clone())
        })
        .await
    }

    /// The first of these parts that one request gives, without erased traces and misfiled fragments. Also returns whether they had any, and
    /// their number.
    pub(in crate::cold) async fn read_parts(
        &self,
        store: &Store,
        head: &Arc<Head>,
        parts: std::ops::RangeInclusive<usize>,
        erased: &Arc<ErasedTraces>,
    ) -> Result<(BlockWrite, bool, usize), ColdError> {
        let (mut next, request) = (*parts.start(), head.page_request(parts, DOWNLOAD_ID_BYTES)?);
        let (end, pages) = (next + request.piece_count(), store.read(&request).await?);
        let mut summaries = Vec::new();
        while next < end {
            let request = head.summaries_request(next..=end - 1, DOWNLOAD_ID_BYTES)?;
            summaries.extend(store.read(&request).await?);
            next += request.piece_count();
        }
        let (head, erased) = (Arc::clone(head), Arc::clone(erased));
        let decode = move || {
            let id = &head.entry.id;
            let summaries = summaries.iter().map(|piece| head.decode_summaries(piece));
            let mut write = BlockWrite {
                bucket: id.bucket,
                tenant: id.tenant.clone(),
                pages: pages
                    .iter()
                    .map(|piece| head.decode_page(piece))
                    .collect::<Result<_, _>>()?,
                summaries: summaries.collect::<Result<Vec<_>, _>>()?.concat(),
            };
            let had_any = write.erase(erased.of_tenant(&id.tenant))?;
            Ok((write, had_any, pages.len()))
        };
        self.shared.block(Stage::Archive, decode).await
    }

    /// A store with one block, which has the other traces of an archive.
    async fn block_of(
        &self,
        store: &Store,
        head: &Arc<Head>,
        dir: &Path,
        erased: &Arc<ErasedTraces>,
    ) -> Result<Arc<BlockStore>, ColdError> {
        let _credit = self.credit(4 * COUNT_CREDIT_BYTES).await?;
        let (blocks, id, dir) = (
            Arc::clone(&self.shared.storage.blocks),
            head.entry.id.clone(),
            dir.join("blocks"),
        );
        let open = move || blocks.draft(&dir, id.bucket).map(Arc::new);
        let (draft, mut next) = (self.shared.block(Stage::Archive, open).await?, 0);
        while next < head.parts.len() {
            let (write, _, parts) = self
                .read_parts(store, head, next..=head.parts.len() - 1, erased)
                .await?;
            let draft = Arc::clone(&draft);
            self.shared
                .block(Stage::Archive, move || draft.commit_marked(&write))
                .await?;
            next += parts;
        }
        let mut continued = self.list_of(store, head).await?;
        continued.retain(|one| !erased.of_tenant(&id.tenant).contains(&one.trace_id));
        let list = move || {
            draft
                .add_continued(id.bucket, &id.tenant, &continued)
                .map(|()| draft)
        };
        Ok(self.shared.block(Stage::Archive, list).await?)
    }

    /// Indexes the values of a draft's block, and freezes it.
    async fn source_of_draft(
        &self,
        draft: Arc<BlockStore>,
        (bucket, id): (Bucket, u64),
        dir: Arc<Path>,
    ) -> Result<Arc<ArchiveSource>, ColdError> {
        let (disk, blocks) = (Arc::clone(&self.shared.env.disk), Arc::clone(&draft));
        let open = move || {
            let block = blocks
                .block(bucket)?
                .ok_or(BlockError::NoBlock { bucket })?;
            Ok::<_, BlockError>((
                Arc::new(ValueIndex::open(disk, &dir.join("values"))?),
                block,
            ))
        };
        let (values, block) = self.shared.block(Stage::Archive, open).await?;
        let indexed = index_values(&self.shared, &self.state(), (&draft, &values), &block).await;
        indexed.map_err(|error| ColdError::Node(error.to_string()))?;
        let freeze = move || {
            let runs = values.hold(bucket, block.block_id);
            FrozenBlock::new(draft, bucket).map(|block| Arc::new(ArchiveSource { runs, block, id }))
        };
        Ok(self.shared.block(Stage::Archive, freeze).await?)
    }
}
