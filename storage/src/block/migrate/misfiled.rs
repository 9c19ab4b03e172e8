//! Finds and removes misfiled fragments: those that have no summary in their block.
//!
//! A pager of 0.3 or earlier that failed left fragments behind, and stored them with its next page, whichever tenant that was
//! for. Their summaries were not stored, and every other fragment has one. The owner's traces stayed in the journal, so a
//! misfiled fragment is deleted, never moved.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use redb::WriteTransaction;
use spandrel_model::ids::{Bucket, TenantId};

use crate::block::copies::export::tenant_name;
use crate::block::error::{BlockError, panic_as_damage};
use crate::block::file::BlockFile;
use crate::block::losses::Unopenable;
use crate::block::schema::{Located, META, Meta};
use crate::block::store::BlockStore;
use crate::block::write::commit::{BlockWrite, Key, get_meta};
use crate::block::write::rewrite::BlockRewrite;
use crate::guard::GuardedWrites;

/// The row of [`META`] with the last page up to which no fragment is misfiled.
const CHECKED_KEY: &str = "checked";

impl BlockWrite {
    /// Checks that the pages have exactly the fragments that the summaries name, and that these are of the write's tenant.
    ///
    /// # Errors
    /// When they differ.
    pub fn check(&self) -> Result<(), BlockError> {
        let fragments = self.pages.iter().flat_map(|page| &page.fragments);
        let fragments = BTreeSet::from_iter(fragments.map(|fragment| fragment.head.key()));
        let is_own = self
            .summaries
            .iter()
            .all(|summary| summary.tenant == self.tenant);
        if is_own && fragments == self.summarised() {
            return Ok(());
        }
        Err(BlockError::Invalid {
            part: "page with other traces than its summaries",
        })
    }

    /// The fragments that the summaries name.
    pub(in crate::block) fn summarised(&self) -> BTreeSet<Key> {
        let summaries = self.summaries.iter();
        summaries
            .map(|summary| (summary.shard, summary.trace_id, summary.fragment))
            .collect()
    }
}

/// Notes that no page so far has a misfiled fragment.
pub(in crate::block) fn note_checked(
    transaction: &WriteTransaction,
    meta: &Meta,
) -> Result<(), BlockError> {
    let last_page = meta.last_page.to_le_bytes();
    transaction
        .open_table(META)?
        .put(CHECKED_KEY, last_page.as_slice())?;
    Ok(())
}

impl BlockStore {
    /// Checks each block once, and writes those with misfiled fragments again. It must run before anything else uses the store.
    /// `drafts` is a directory for new files, and `forget` removes what was derived from a block. A block that keeps such
    /// fragments counts as unopenable until the next start.
    pub fn remove_misfiled(&self, drafts: &Path, forget: &dyn Fn(Bucket) -> std::io::Result<()>) {
        for file in self.newest_first(Bucket(0)) {
            let (bucket, path) = (file.bucket, file.path.clone());
            let Err(error) = self.heal(file, drafts, forget) else {
                continue;
            };
            tracing::error!(bucket = bucket.0, %error, "a block is not read, because it may have misfiled spans of another tenant");
            let unopenable = Unopenable {
                reason: format!("misfiled spans were not removed from it: {error}"),
                is_damaged: error.is_damage(),
                serial: 0,
            };
            let mut blocks = self.blocks.write();
            blocks.files.remove(&bucket);
            blocks.unopenable.insert((bucket, path), unopenable);
            self.open.retire(bucket);
        }
    }

    fn heal(
        &self,
        file: Arc<BlockFile>,
        drafts: &Path,
        forget: &dyn Fn(Bucket) -> std::io::Result<()>,
    ) -> Result<(), BlockError> {
        let bucket = file.bucket;
        let misfiled = match panic_as_damage(|| self.misfiled_spans(&file)) {
            Ok(Some(misfiled)) => misfiled,
            // Damage is no sign of misfiling, and queries name it themselves.
            Err(error) if !error.is_damage() => return Err(error),
            Ok(None) | Err(_) => return Ok(()),
        };
        if misfiled.is_empty() {
            // The note only saves the next start some time, so a full disk may refuse it.
            let note =
                |transaction: &WriteTransaction| note_checked(transaction, &get_meta(transaction)?);
            if let Err(error) = self.change(bucket, note) {
                tracing::warn!(bucket = bucket.0, %error, "a block is checked again at the next start");
            }
            self.open.close(bucket);
            return Ok(());
        }
        forget(bucket)?;
        self.disk.remove_dir_all(drafts)?;
        let rewritten = self.rewrite_whole(bucket, &drafts.join("blocks"));
        rewritten.and(Ok(self.disk.remove_dir_all(drafts)?))?;
        for (tenant, spans) in misfiled {
            tracing::error!(bucket = bucket.0, %tenant, spans, "removed misfiled spans, which this tenant could read");
        }
        Ok(())
    }

    fn rewrite_whole(&self, bucket: Bucket, dir: &Path) -> Result<(), BlockError> {
        BlockRewrite::new(self, (bucket, dir), Arc::default())?.finish(self, &|| {})
    }

    /// The number of misfiled spans under each tenant that has some; `None` if the block was checked before.
    fn misfiled_spans(
        &self,
        file: &BlockFile,
    ) -> Result<Option<BTreeMap<TenantId, u64>>, BlockError> {
        let view = file.view(&self.open)?;
        let checked = view.table(META)?.get_owned(CHECKED_KEY)?;
        if checked.is_some_and(|row| row.value() == file.meta().last_page.to_le_bytes()) {
            return Ok(None);
        }
        let mut spans = BTreeMap::<u16, u64>::new();
        view.locators()?.visit_all(|(tenant, ..), _, located| {
            if let Some(Located {
                sequence: 0, rows, ..
            }) = Located::decode(located)
            {
                *spans.entry(tenant).or_default() += u64::from(rows);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let named = spans
            .into_iter()
            .map(|(tenant, spans)| Ok((tenant_name(&view, tenant)?, spans)));
        named.collect::<Result<_, _>>().map(Some)
    }
}

#[cfg(test)]
#[path = "misfiled_test.rs"]
mod misfiled_test;
