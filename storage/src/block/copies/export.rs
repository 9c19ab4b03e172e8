//! Exports fragments for the block of another node.

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use redb::{ReadableTable, ReadableTableMetadata};
use spandrel_model::ids::{Bucket, NodeId, TenantId};
use spandrel_model::summary::TraceSummary;

use super::packed::page_of;
use crate::block::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use crate::block::file::View;
use crate::block::limits::{EXPORT_BYTES, EXPORT_PAGES};
use crate::block::read::stored_page;
use crate::block::read::stored_page::{contexts_in, page_error, read_resource};
use crate::block::schema::{PAGES, RESOURCES, TENANTS, locator_key};
use crate::block::store::BlockStore;
use crate::block::write::commit::{BlockWrite, Key};
use crate::page::{EncodedPage, FragmentHead, PageBytes, PageMerger, PageReader, PlacedFragment};

/// The position after the pages that were already read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct PagePlace {
    /// Number of the tenant in the block.
    pub tenant: u16,
    /// The page.
    pub page: u64,
}

/// A part of a block's fragments.
#[derive(Debug, Clone, Default)]
pub struct BlockExport {
    /// The data to write into the other block; `None` when the pages read had no wanted fragments.
    pub write: Option<BlockWrite>,
    /// The position for the next part; `None` after the last page.
    pub next: Option<PagePlace>,
    /// The block that it is from; 0 if there is none.
    pub block_id: u64,
    /// Number of the pages that were read for it.
    pub pages_read: u64,
    /// Number of all pages of the block.
    pub block_pages: u64,
}

/// Selects the fragments to export.
pub type Wanted<'a> = &'a dyn Fn(&FragmentHead) -> bool;

/// Collects fragments of one tenant: whole pages, and pages that are built from the fragments of others.
pub(crate) struct ExportBuilder {
    from: NodeId,
    tenant: Option<u16>,
    pages: Vec<EncodedPage>,
    merger: PageMerger,
    /// The keys of the fragments so far. A fragment whose id is taken gets another one, and the receiver compares their spans.
    fragments: HashSet<Key, FixedState>,
    summaries: Vec<TraceSummary>,
    pages_read: u64,
}

impl ExportBuilder {
    pub(crate) fn new(from: NodeId) -> Self {
        Self {
            from,
            tenant: None,
            pages: Vec::new(),
            merger: PageMerger::default(),
            fragments: HashSet::default(),
            summaries: Vec::new(),
            pages_read: 0,
        }
    }

    /// Whether the next page belongs to the next part.
    pub(crate) fn is_full(&self) -> bool {
        let bytes: usize = self.pages.iter().map(|page| page.bytes.len()).sum();
        bytes >= EXPORT_BYTES || self.pages_read >= EXPORT_PAGES as u64
    }

    fn finish_page(&mut self) -> Result<(), BlockError> {
        self.pages
            .extend(std::mem::take(&mut self.merger).finish()?);
        Ok(())
    }

    pub(crate) fn finish(
        mut self,
        view: &View,
        bucket: Bucket,
        next: Option<PagePlace>,
    ) -> Result<BlockExport, BlockError> {
        self.finish_page()?;
        let name = self.tenant.map(|tenant| tenant_name(view, tenant));
        let write = name.transpose()?.map(|tenant| BlockWrite {
            bucket,
            tenant,
            pages: self.pages,
            summaries: self.summaries,
        });
        Ok(BlockExport {
            write,
            next,
            block_id: view.meta()?.block_id,
            pages_read: self.pages_read,
            block_pages: view.table(PAGES)?.len()?,
        })
    }
}

impl BlockStore {
    /// Reads the next part after position `after`: fragments of one tenant, up to about
    /// [`EXPORT_BYTES`], but at least one page and at most [`EXPORT_PAGES`]. Fragments get the ids of copies from
    /// node `from`. A seal may move fragments to later pages; they are then exported again, and the other node
    /// recognises them.
    ///
    /// # Errors
    /// When a page or a summary cannot be read, or when the block was deleted meanwhile: an incomplete copy must not
    /// be mistaken for a complete one.
    pub fn export(
        &self,
        bucket: Bucket,
        wanted: Wanted<'_>,
        from: NodeId,
        after: PagePlace,
    ) -> Result<BlockExport, BlockError> {
        panic_as_damage(|| {
            let view = match self.view(bucket) {
                Err(BlockError::NoBlock { .. }) if after == PagePlace::default() => {
                    return Ok(BlockExport::default());
                }
                other => other?,
            };
            let mut export = ExportBuilder::new(from);
            let (mut last, mut order) = (after, KeyOrder::of_table("list of pages"));
            let mut next = None;
            let first = (after.tenant, after.page.saturating_add(1));
            for row in view.table(PAGES)?.range(first..)? {
                let (tenant, page) = row?.0.value();
                order.check((tenant, page), (tenant, page) >= first)?;
                if export.is_full() || export.tenant.is_some_and(|current| current != tenant) {
                    next = Some(last);
                    break;
                }
                self.add_page(&view, &mut export, bucket, (tenant, page), wanted, |_| {
                    false
                })?;
                last = PagePlace { tenant, page };
            }
            export.finish(&view, bucket, next)
        })
    }

    /// Adds the wanted fragments of a page. After an error, none was added. A fragment is left out if its summary fails with
    /// an error for which `skipped` returns true.
    pub(crate) fn add_page(
        &self,
        view: &View,
        export: &mut ExportBuilder,
        bucket: Bucket,
        (tenant, page): (u16, u64),
        wanted: Wanted<'_>,
        skipped: fn(&BlockError) -> bool,
    ) -> Result<(), BlockError> {
        export.pages_read += 1;
        let (source, failed) = (stored_page(view, tenant, page)?, page_error(bucket, page));
        let mut reader = PageReader::open(&source).map_err(&failed)?;
        let stored = reader.fragments().map_err(&failed)?;
        let (mut copies, mut summaries) = (Vec::new(), Vec::new());
        let mut ids = HashSet::<Key, FixedState>::default();
        for fragment in stored.iter().filter(|fragment| wanted(&fragment.head)) {
            let ((shard, trace, own), mut copy) = (fragment.head.key(), *fragment);
            let is_taken = |key| export.fragments.contains(&key) || ids.contains(&key);
            let id = own.copied_from(export.from);
            let id = id.and_then(|id| id.ids_of_copies().find(|id| !is_taken((shard, trace, *id))));
            let id = id.ok_or_else(|| corrupt("number of a fragment, too large for a copy"))?;
            copy.head.fragment = id;
            // Without its summary, search would not find the fragment.
            let summary = match self.summary_of_fragment(view, bucket, tenant, fragment) {
                Err(error) if skipped(&error) => continue,
                summary => summary?,
            };
            summaries.extend(summary.map(|summary| TraceSummary {
                fragment: id,
                ..summary
            }));
            ids.insert(copy.head.key());
            copies.push(copy);
        }
        if copies.is_empty() {
            return Ok(());
        }
        // A page whose marks are damaged fails here, and is then read column by column.
        let whole =
            (copies.len() == stored.len()).then(|| whole_page(view, bucket, (tenant, page)));
        if let Some(whole) = whole.and_then(|whole| whole.ok()?.renumbered(&copies)) {
            export.pages.push(whole);
        } else {
            let spans: usize = copies.iter().map(|copy| copy.rows as usize).sum();
            let fits = export.merger.span_count() + spans <= self.options.full_page_spans as usize;
            if !fits || !export.merger.has_room_for(&reader) {
                export.finish_page()?;
            }
            let resources = view.table(RESOURCES)?;
            let contexts = contexts_in(&resources, tenant);
            let added = export.merger.add(&mut reader, &copies, &contexts);
            added.map_err(&failed)?;
        }
        export.tenant = Some(tenant);
        export.fragments.extend(ids);
        export.summaries.append(&mut summaries);
        Ok(())
    }

    pub(crate) fn summary_of_fragment(
        &self,
        view: &View,
        bucket: Bucket,
        tenant: u16,
        fragment: &PlacedFragment,
    ) -> Result<Option<TraceSummary>, BlockError> {
        let (shard, trace, lsn) = fragment.head.key();
        let key = locator_key(tenant, shard, trace, lsn);
        let located = view.locators()?.get(key)?;
        let located = located.ok_or_else(|| corrupt("locator"))?;
        if located.sequence == 0 {
            return Ok(None);
        }
        self.summary_at(bucket, located.sequence).map(Some)
    }
}

/// A verified page, with its resources and scopes.
pub(crate) fn whole_page(
    view: &View,
    bucket: Bucket,
    (tenant, page): (u16, u64),
) -> Result<EncodedPage, BlockError> {
    let (source, failed) = (stored_page(view, tenant, page)?, page_error(bucket, page));
    let length = PageReader::open(&source)
        .map_err(&failed)?
        .head
        .disk_bytes();
    let bytes = source.read(0, length).map_err(&failed)?;
    let mut reader = PageReader::open(&bytes).map_err(&failed)?;
    reader.verify().map_err(&failed)?;
    let (resources, mut contexts) = (view.table(RESOURCES)?, Vec::new());
    for hash in reader.context_hashes().map_err(&failed)? {
        contexts.push(read_resource(&resources, tenant, hash)?.into());
    }
    drop(reader);
    page_of(bytes, contexts)
}

pub(crate) fn tenant_name(view: &View, number: u16) -> Result<TenantId, BlockError> {
    for row in view.table(TENANTS)?.iter()? {
        let (name, found) = row?;
        if found.value() == number {
            return name.value().parse().map_err(|_| corrupt("tenant"));
        }
    }
    Err(corrupt("tenant"))
}
