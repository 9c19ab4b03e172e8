//! The blocks of a tenant as they were at one time, for scans that must meet each span once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Deref, RangeInclusive};
use std::sync::Arc;

use redb::ReadableTable;
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::predicate::Predicate;

use super::locations::overlaps;
use super::matching::block_contexts;
use super::stored_page::page_error;
use super::{FragmentLocation, stored_page};
use crate::block::digests::retain_within_bounds;
use crate::block::digests::sums::{StoredSums, SumsTable};
use crate::block::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use crate::block::file::View;
use crate::block::limits::LEAF_LOCATORS;
use crate::block::open_files::Purpose;
use crate::block::schema::{Meta, PAGES, SUMS};
use crate::block::store::BlockStore;
use crate::page::{Contexts, PageError, PageReader, PageSums, PlacedFragment};
use crate::values::FoundPages;

/// Some blocks, each as it was when it was added: later commits and seals do not show. It keeps a read transaction open
/// for each, unless it is told to [release](Self::release) it.
pub struct BlockSnapshot<Store = Arc<BlockStore>> {
    pub(super) store: Store,
    tenant: TenantId,
    blocks: BTreeMap<Bucket, HeldBlock>,
}

struct HeldBlock {
    /// `None` once it is released.
    open: Option<Arc<OpenBlock>>,
    meta: Meta,
    /// The number of the tenant.
    tenant: u16,
}

struct OpenBlock {
    sums: Option<SumsTable>,
    view: View,
}

impl OpenBlock {
    fn new(view: View) -> Arc<Self> {
        let sums = panic_as_damage(|| view.table(SUMS)).ok();
        Arc::new(Self { sums, view })
    }
}

/// A page of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedPage {
    /// The bucket of its block.
    pub bucket: Bucket,
    /// Its number in the block.
    pub page: u64,
    /// Number of its spans.
    pub spans: u32,
    /// Bounds of their starts.
    pub starts: RangeInclusive<UnixNanos>,
}

/// Reads something of each of some fragments of a page, which are in the order of their rows.
type ReadFragments<'a, T> =
    &'a dyn Fn(&mut PageReader<'_>, &[PlacedFragment]) -> Result<Vec<T>, PageError>;

impl<Store> std::fmt::Debug for BlockSnapshot<Store> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlockSnapshot")
            .field("buckets", &self.blocks.keys())
            .finish_non_exhaustive()
    }
}

impl<Store: Deref<Target = BlockStore>> BlockSnapshot<Store> {
    /// A snapshot without blocks.
    #[must_use]
    pub fn new(store: Store, tenant: TenantId) -> Self {
        Self {
            store,
            tenant,
            blocks: BTreeMap::new(),
        }
    }

    /// Adds a block, and returns the tenant's pages among those `found` that may have spans with such starts which meet
    /// a condition.
    ///
    /// # Errors
    /// When the block cannot be read; it is not added.
    pub fn add(
        &mut self,
        bucket: Bucket,
        starts: &RangeInclusive<UnixNanos>,
        condition: &Predicate,
        found: Option<&FoundPages>,
    ) -> Result<Vec<ListedPage>, BlockError> {
        panic_as_damage(|| {
            let file = self.store.file(bucket)?;
            let view = file.view_for(&self.store.open, Purpose::Scan)?;
            let Some(tenant) = view.tenant(&self.tenant)? else {
                return Ok(Vec::new());
            };
            let mut pages = pages_of(&view, bucket, tenant)?;
            pages.retain(|page| {
                page.starts.start() <= starts.end()
                    && starts.start() <= page.starts.end()
                    && found.is_none_or(|found| found.contains(page.page))
            });
            retain_within_bounds(&view, tenant, condition, &mut pages)?;
            let (meta, open) = (view.meta()?, Some(OpenBlock::new(view)));
            self.blocks.insert(bucket, HeldBlock { open, meta, tenant });
            Ok(pages)
        })
    }

    /// Lets the file of a block be closed between reads. If the block changes, they fail with [`BlockError::NoBlock`].
    pub fn release(&mut self, bucket: Bucket) {
        if let Some(block) = self.blocks.get_mut(&bucket) {
            block.open = None;
        }
    }

    /// A block with the number of the tenant.
    fn block(&self, bucket: Bucket) -> Result<(Arc<OpenBlock>, u16), BlockError> {
        let held = self
            .blocks
            .get(&bucket)
            .ok_or(BlockError::NoBlock { bucket })?;
        if let Some(open) = &held.open {
            return Ok((Arc::clone(open), held.tenant));
        }
        panic_as_damage(|| {
            let view = self
                .store
                .file(bucket)?
                .view_for(&self.store.open, Purpose::Scan)?;
            let meta = view.meta()?;
            if (meta.block_id, meta.last_page) != (held.meta.block_id, held.meta.last_page) {
                return Err(BlockError::NoBlock { bucket });
            }
            Ok((OpenBlock::new(view), held.tenant))
        })
    }

    /// A cache for the resources and scopes of a block's pages.
    ///
    /// # Errors
    /// When the block cannot be read.
    pub fn contexts(&self, bucket: Bucket) -> Result<Contexts, BlockError> {
        let (block, tenant) = self.block(bucket)?;
        panic_as_damage(|| block_contexts(&block.view, tenant))
    }

    /// Opens a page for `read`.
    ///
    /// # Errors
    /// When the directory of the page or the block cannot be read.
    pub fn read<T>(
        &self,
        (bucket, page): (Bucket, u64),
        read: impl FnOnce(&mut PageReader<'_>) -> T,
    ) -> Result<T, BlockError> {
        panic_as_damage(|| {
            let (block, tenant) = self.block(bucket)?;
            let source = stored_page(&block.view, tenant, page)?;
            let mut reader = PageReader::open(&source).map_err(page_error(bucket, page))?;
            Ok(read(&mut reader))
        })
    }

    /// Opens the sums of a page for `read`; `None` unless it has intact ones.
    pub fn read_sums<T>(
        &self,
        page: &ListedPage,
        read: impl FnOnce(&PageSums<'_>) -> T,
    ) -> Option<T> {
        let (block, tenant) = self.block(page.bucket).ok()?;
        let source = StoredSums {
            table: block.sums.as_ref()?,
            place: (tenant, page.page),
            last: None.into(),
        };
        panic_as_damage(|| Ok(PageSums::open(&source).as_ref().map(read))).ok()?
    }

    /// The pages with fragments of some traces.
    ///
    /// # Errors
    /// When a locator cannot be read, or a block was removed meanwhile.
    pub fn pages_with(
        &self,
        traces: &BTreeMap<TraceId, ShardId>,
    ) -> Result<BTreeSet<(Bucket, u64)>, BlockError> {
        panic_as_damage(|| {
            let mut pages = BTreeSet::new();
            for (&bucket, block) in self.blocks.iter().filter(|_| !traces.is_empty()) {
                let possible = self.store.possible_in(
                    &[bucket],
                    &self.tenant,
                    traces.keys().copied().collect(),
                );
                // Filters are no part of the snapshot.
                if self.store.file(bucket)?.meta().block_id != block.meta.block_id {
                    return Err(BlockError::NoBlock { bucket });
                }
                for id in possible {
                    let (open, tenant) = self.block(bucket)?;
                    let located = open.view.locators()?.of_trace((tenant, traces[&id], id))?;
                    pages.extend(located.into_iter().map(|(_, one)| (bucket, one.page)));
                }
            }
            Ok(pages)
        })
    }

    /// The fragments of a trace in the blocks that have spans with such starts.
    ///
    /// # Errors
    /// When a locator cannot be read.
    pub fn locate(
        &self,
        trace: (ShardId, TraceId),
        starts: &RangeInclusive<UnixNanos>,
    ) -> Result<Vec<FragmentLocation>, BlockError> {
        panic_as_damage(|| {
            let mut found = Vec::new();
            for (bucket, block) in &self.blocks {
                if overlaps(&block.meta, starts) {
                    let (open, tenant) = self.block(*bucket)?;
                    let located = open.view.locators()?.of_trace((tenant, trace.0, trace.1))?;
                    let new = |one| FragmentLocation::new((*bucket, &self.tenant), trace, one);
                    found.extend(located.into_iter().map(new));
                }
            }
            Ok(found)
        })
    }

    /// The id of a block, which no other block of its bucket has had.
    #[must_use]
    pub fn block_id(&self, bucket: Bucket) -> Option<u64> {
        Some(self.blocks.get(&bucket)?.meta.block_id)
    }

    /// The traces with several fragments in a block, ascending, from one walk over its locators. `None` if they are more
    /// than `most`, or if so many `lookups` of single traces would be faster.
    ///
    /// # Errors
    /// When the locators cannot be read.
    pub fn scattered_traces(
        &self,
        bucket: Bucket,
        lookups: u64,
        most: usize,
    ) -> Result<Option<Vec<(ShardId, TraceId)>>, BlockError> {
        panic_as_damage(|| {
            let (block, tenant) = self.block(bucket)?;
            let locators = block.view.locators()?;
            // A lookup takes as long as a walk over two leaves.
            if lookups.saturating_mul(2 * LEAF_LOCATORS as u64) < locators.count()? {
                return Ok(None);
            }
            let (mut found, mut before) = (Vec::new(), None);
            locators.visit_all(|(owner, shard, trace), _, _| {
                let trace = (shard, trace);
                if owner == tenant
                    && before.replace(trace) == Some(trace)
                    && found.last() != Some(&trace)
                {
                    found.push(trace);
                }
                Ok(if found.len() > most {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                })
            })?;
            Ok((found.len() <= most).then_some(found))
        })
    }

    /// Reads something of each fragment, and opens each page once. The results are in the order of `locations`.
    pub(super) fn page_by_page<T: Clone>(
        &self,
        locations: &[FragmentLocation],
        read: ReadFragments<'_, T>,
    ) -> Result<Vec<T>, BlockError> {
        let mut pages: BTreeMap<(Bucket, u64), BTreeMap<u32, PlacedFragment>> = BTreeMap::new();
        for one in locations {
            let on_page = pages.entry((one.bucket, one.page)).or_default();
            on_page.insert(one.first_row, one.placed());
        }
        let mut results = BTreeMap::new();
        for (page, fragments) in pages {
            let placed = Vec::from_iter(fragments.values().copied());
            let found = self.read(page, |reader| read(reader, &placed))?;
            let places = fragments.into_keys().map(|row| (page, row));
            results.extend(places.zip(found.map_err(page_error(page.0, page.1))?));
        }
        let result = |one: &FragmentLocation| results.get(&((one.bucket, one.page), one.first_row));
        let results: Option<Vec<T>> = locations.iter().map(|one| result(one).cloned()).collect();
        results.ok_or_else(|| corrupt("locator"))
    }
}

/// The pages of a tenant, by their number in the block.
pub(super) fn pages_of(
    view: &View,
    bucket: Bucket,
    tenant: u16,
) -> Result<Vec<ListedPage>, BlockError> {
    let (mut pages, mut all_spans) = (Vec::new(), 0);
    let mut order = KeyOrder::of_table("list of pages");
    for row in view.table(PAGES)?.iter()? {
        let (key, row) = row?;
        let (owner, page) = key.value();
        order.check((owner, page), true)?;
        let (spans, _, min_start, max_start) = row.value();
        all_spans += u64::from(spans);
        if owner == tenant {
            pages.push(ListedPage {
                bucket,
                page,
                spans,
                starts: UnixNanos(min_start)..=UnixNanos(max_start),
            });
        }
    }
    // A page that is missing in the list would be skipped silently.
    if all_spans != view.meta()?.spans {
        return Err(corrupt("list of pages"));
    }
    Ok(pages)
}
