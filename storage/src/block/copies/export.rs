//! Exports fragments for the block of another node.

use std::collections::BTreeSet;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use redb::{ReadableTable, ReadableTableMetadata};
use spandrel_model::ids::{Bucket, NodeId, TenantId};
use spandrel_model::summary::TraceSummary;
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use crate::block::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use crate::block::file::View;
use crate::block::limits::{EXPORT_BYTES, EXPORT_PAGES, SUMMARY_BATCH};
use crate::block::read::stored_page;
use crate::block::read::stored_page::{
    count_spans, page_error, page_spans, read_fragments, read_resource,
};
use crate::block::schema::{PAGES, RESOURCES, TENANTS, locator_key};
use crate::block::store::BlockStore;
use crate::block::summaries::{self, Batch};
use crate::block::write::commit::{BlockWrite, Key, only_fragments};
use crate::page::{
    ContextHash, Digest, EncodedPage, FragmentHead, KnownDigest, PageBuilder, PageBytes,
    PageReader, PageVersion, PlacedFragment, StoredContext,
};
use crate::wire::{Wire, put_bytes};

const VERSION: u8 = 1;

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

/// Collects fragments of one tenant: whole pages, and one that is built from the fragments of others.
pub(crate) struct ExportBuilder {
    from: NodeId,
    tenant: Option<u16>,
    builder: PageBuilder,
    /// The id of each fragment in it with the hashes of its spans. A fragment gets the same id as a copy of it that has come back
    /// to this node.
    spans: HashSet<(Key, u64), FixedState>,
    /// The pages that are exported as they are, except for the ids of their fragments.
    whole: Vec<EncodedPage>,
    /// The ids of the fragments so far, and whether each is on such a page.
    fragments: HashMap<Key, bool, FixedState>,
    summaries: Vec<TraceSummary>,
    pages_read: u64,
}

impl ExportBuilder {
    pub(crate) fn new(from: NodeId) -> Self {
        Self {
            from,
            tenant: None,
            builder: PageBuilder::new(),
            spans: HashSet::default(),
            whole: Vec::new(),
            fragments: HashMap::default(),
            summaries: Vec::new(),
            pages_read: 0,
        }
    }

    fn bytes(&self) -> usize {
        let whole = self.whole.iter().map(|page| page.bytes.len());
        self.builder.span_bytes() + whole.sum::<usize>()
    }

    pub(crate) fn finish(
        mut self,
        view: &View,
        bucket: Bucket,
        next: Option<PagePlace>,
    ) -> Result<BlockExport, BlockError> {
        let page = self.builder.finish()?;
        let name = self.tenant.map(|tenant| tenant_name(view, tenant));
        let write = name.transpose()?.map(|tenant| BlockWrite {
            bucket,
            tenant,
            pages: self.whole.into_iter().chain(page).collect(),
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
            for (row, read) in view.table(PAGES)?.range(first..)?.zip(0..) {
                let (key, row) = row?;
                let ((tenant, page), (_, length, ..)) = (key.value(), row.value());
                order.check((tenant, page), (tenant, page) >= first)?;
                let is_full =
                    export.tenant.is_some_and(|current| current != tenant) || read >= EXPORT_PAGES;
                let place = (tenant, page);
                let is_added = !is_full
                    && export.bytes() < EXPORT_BYTES
                    && (self.add_whole_page(
                        &view,
                        &mut export,
                        bucket,
                        (place, length),
                        wanted,
                    )? || self
                        .add_page(&view, &mut export, bucket, place, wanted, |_| false)?);
                if !is_added {
                    next = Some(last);
                    break;
                }
                last = PagePlace { tenant, page };
                export.pages_read += 1;
            }
            export.finish(&view, bucket, next)
        })
    }

    /// Adds a page without decoding its spans. Returns false unless all its fragments are wanted and new.
    fn add_whole_page(
        &self,
        view: &View,
        export: &mut ExportBuilder,
        bucket: Bucket,
        ((tenant, page), length): ((u16, u64), u32),
        wanted: Wanted<'_>,
    ) -> Result<bool, BlockError> {
        let source = stored_page(view, tenant, page)?;
        if count_spans(&source, &|fragment| !wanted(&fragment.head)) != Some(0) {
            return Ok(false);
        }
        let stored = whole_page(view, bucket, (tenant, page), length)?;
        let Some(copy) = stored.renumbered(|id| id.copied_from(export.from)) else {
            return Ok(false);
        };
        let mut keys = copy.fragments.iter().map(|fragment| fragment.head.key());
        if keys.any(|key| export.fragments.contains_key(&key)) {
            return Ok(false);
        }
        for (stored, copy) in stored.fragments.iter().zip(&copy.fragments) {
            let summary = self.summary_of_fragment(view, bucket, tenant, stored)?;
            export.summaries.extend(summary.map(|summary| TraceSummary {
                fragment: copy.head.fragment,
                ..summary
            }));
            export.fragments.insert(copy.head.key(), true);
        }
        export.tenant = Some(tenant);
        export.whole.push(copy);
        Ok(true)
    }

    /// Adds the wanted fragments of a page; returns false when they do not fit. Pages and summaries that fail with an
    /// error for which `skipped` returns true are left out.
    pub(crate) fn add_page(
        &self,
        view: &View,
        export: &mut ExportBuilder,
        bucket: Bucket,
        (tenant, page): (u16, u64),
        wanted: Wanted<'_>,
        skipped: fn(&BlockError) -> bool,
    ) -> Result<bool, BlockError> {
        let wanted = |fragment: &PlacedFragment| wanted(&fragment.head);
        let source = stored_page(view, tenant, page)?;
        let has = export.builder.span_count() as usize;
        let is_large = export.builder.span_bytes() >= EXPORT_BYTES;
        // Counted before the spans are decompressed, because they may belong to the next part.
        let spans = count_spans(&source, &wanted).unwrap_or(0);
        if has > 0 && (is_large || has + spans > self.options.full_page_spans as usize) {
            return Ok(false);
        }
        let read = read_fragments(&source, &view.table(RESOURCES)?, &wanted);
        let damage = corrupt("page that is to be copied");
        let read = match read {
            Some(read) => read,
            None if skipped(&damage) => return Ok(true),
            None => return Err(damage),
        };
        for (fragment, spans) in &read {
            let copy = fragment.head.fragment.copied_from(export.from);
            let copy = copy.ok_or_else(|| corrupt("number of a fragment, too large for a copy"))?;
            let head = FragmentHead {
                fragment: copy,
                ..fragment.head
            };
            if *export.fragments.entry(head.key()).or_insert(false) {
                continue;
            }
            // Read before adding the spans: without its summary, search would not find the fragment.
            let summary = match self.summary_of_fragment(view, bucket, tenant, fragment) {
                Err(error) if skipped(&error) => continue,
                summary => summary?,
            };
            let mut spans = page_spans(spans)?;
            spans.retain(|span| export.spans.insert((head.key(), xxh3_64(span.span))));
            export.builder.push(head, &spans)?;
            export.tenant = Some(tenant);
            export.summaries.extend(summary.map(|summary| TraceSummary {
                fragment: copy,
                ..summary
            }));
        }
        Ok(true)
    }

    pub(super) fn summary_of_fragment(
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

/// A verified page of this length, with its resources and scopes.
pub(super) fn whole_page(
    view: &View,
    bucket: Bucket,
    (tenant, page): (u16, u64),
    length: u32,
) -> Result<EncodedPage, BlockError> {
    let (source, failed) = (stored_page(view, tenant, page)?, page_error(bucket, page));
    let bytes = source.read(0, length as usize).map_err(&failed)?;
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

impl BlockWrite {
    /// The same spans for a node that reads no page version after `newest`. Newer pages are encoded again.
    ///
    /// # Errors
    /// When a page is malformed, or memory is short.
    pub fn up_to(mut self, newest: PageVersion) -> Result<Self, BlockError> {
        for page in self.pages.iter_mut().filter(|page| page.version() > newest) {
            *page = only_fragments(page, &page.fragments, newest)?;
        }
        Ok(self)
    }

    /// Derives now what a commit stores beside each page, so that other commits need not wait for that.
    pub fn prepare(&mut self) {
        for page in &mut self.pages {
            page.digest = Digest::of(page).map(Into::into).unwrap_or_default();
        }
    }

    /// The form in which it goes to another node: docs/internals/formats.md, Block.
    ///
    /// # Errors
    /// When zstd fails, which means that memory is short.
    pub fn pack(&self) -> std::io::Result<Bytes> {
        let mut out = vec![VERSION];
        put_varint(&mut out, u64::from(self.bucket.0));
        put_bytes(&mut out, self.tenant.as_str().as_bytes());
        put_varint(&mut out, self.pages.len() as u64);
        for page in &self.pages {
            put_bytes(&mut out, &page.bytes);
            put_varint(&mut out, page.contexts.len() as u64);
            for context in &page.contexts {
                put_bytes(&mut out, &context.bytes);
            }
        }
        let summaries: Vec<&TraceSummary> = self.summaries.iter().collect();
        put_varint(&mut out, summaries.len().div_ceil(SUMMARY_BATCH) as u64);
        for batch in summaries.chunks(SUMMARY_BATCH) {
            put_bytes(&mut out, &summaries::encode(&self.tenant, batch)?);
        }
        let checksum = xxh3_64(&out);
        out.extend_from_slice(&checksum.to_le_bytes());
        Ok(out.into())
    }

    /// Decodes the output of [`Self::pack`].
    ///
    /// # Errors
    /// When the bytes are malformed or inconsistent.
    pub fn unpack(packed: &Bytes) -> Result<Self, BlockError> {
        let (covered, checksum) = packed.split_last_chunk::<8>().ok_or_else(malformed)?;
        if xxh3_64(covered) != u64::from_le_bytes(*checksum) {
            return Err(malformed());
        }
        let mut wire = Wire::new(covered);
        let write = Self::read(&mut wire, packed)?;
        if wire.is_empty() {
            Ok(write)
        } else {
            Err(malformed())
        }
    }

    fn read(wire: &mut Wire<'_>, packed: &Bytes) -> Result<Self, BlockError> {
        if wire.byte() != Some(VERSION) {
            return Err(malformed());
        }
        let bucket = wire.minimal_varint().and_then(|it| u32::try_from(it).ok());
        let bucket = Bucket(bucket.ok_or_else(malformed)?);
        let name = std::str::from_utf8(piece(wire)?).map_err(|_| malformed())?;
        let tenant: TenantId = name.parse().map_err(|_| malformed())?;
        let mut pages = Vec::new();
        for _ in 0..wire.minimal_varint().ok_or_else(malformed)? {
            let bytes = packed.slice_ref(piece(wire)?);
            let mut contexts = Vec::new();
            for _ in 0..wire.minimal_varint().ok_or_else(malformed)? {
                contexts.push(packed.slice_ref(piece(wire)?));
            }
            pages.push(page_of(bytes, contexts)?);
        }
        let mut summaries = Vec::new();
        for _ in 0..wire.minimal_varint().ok_or_else(malformed)? {
            let batch = Batch::open(piece(wire)?, bucket).ok_or_else(malformed)?;
            for number in 0..batch.len() {
                let summary = batch.summary(number).ok_or_else(malformed)?;
                if summary.tenant != tenant {
                    return Err(malformed());
                }
                summaries.push(summary);
            }
        }
        Ok(Self {
            bucket,
            tenant,
            pages,
            summaries,
        })
    }
}

fn malformed() -> BlockError {
    corrupt("fragments of another node")
}

fn piece<'a>(wire: &mut Wire<'a>) -> Result<&'a [u8], BlockError> {
    wire.minimal_bytes().ok_or_else(malformed)
}

/// A page that another node built, with the resources and scopes that it refers to.
pub(crate) fn page_of(bytes: Bytes, contexts: Vec<Bytes>) -> Result<EncodedPage, BlockError> {
    let invalid = |_| malformed();
    let contexts = contexts.into_iter().map(|bytes| StoredContext {
        hash: ContextHash::of(&bytes),
        bytes,
    });
    let contexts: Vec<StoredContext> = contexts.collect();
    let known: BTreeSet<_> = contexts.iter().map(|context| context.hash).collect();
    let mut reader = PageReader::open(&bytes).map_err(invalid)?;
    let fragments = reader.fragments().map_err(invalid)?;
    let mut named = reader.contexts().map_err(invalid)?.iter();
    if !named.all(|hash| known.contains(hash)) {
        return Err(malformed());
    }
    let (min_start, max_start) = reader.starts();
    let span_count = reader.span_count();
    drop(reader);
    Ok(EncodedPage {
        bytes,
        fragments,
        contexts,
        min_start,
        max_start,
        span_count,
        digest: KnownDigest::default(),
    })
}
