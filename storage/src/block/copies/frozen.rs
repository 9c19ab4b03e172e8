//! A block as it was at one time, so that an archive has exactly the spans that were counted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redb::ReadableTable;
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::summary::TraceSummary;

use super::export::{PagePlace, whole_page};
use super::inventory::{Inventory, Tally, count_pages};
use crate::block::continued::{ContinuedTrace, continued_in};
use crate::block::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use crate::block::file::View;
use crate::block::open_files::Purpose;
use crate::block::read::stored_page;
use crate::block::read::stored_page::page_error;
use crate::block::schema::{Meta, PAGES, TENANTS};
use crate::block::store::{BlockInfo, BlockStore};
use crate::page::{EncodedPage, PageReader, PlacedFragment};

/// The state of a block. It differs after every change of the block's spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BlockVersion {
    /// The id of the block.
    pub block_id: u64,
    /// The number of its newest page.
    pub last_page: u64,
    /// The number of spans in its pages.
    pub spans: u64,
}

impl BlockVersion {
    pub(crate) fn of(meta: &Meta) -> Self {
        Self {
            block_id: meta.block_id,
            last_page: meta.last_page,
            spans: meta.spans,
        }
    }
}

impl BlockInfo {
    /// The state of the block.
    #[must_use]
    pub fn version(&self) -> BlockVersion {
        BlockVersion {
            block_id: self.block_id,
            last_page: self.last_page,
            spans: self.spans,
        }
    }
}

/// The distinct spans of a tenant, for each shard that has some.
pub type ShardTallies = BTreeMap<ShardId, Tally>;

/// The count of a block's spans.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Census {
    /// The state that was counted.
    pub version: BlockVersion,
    /// The readable spans of each tenant.
    pub tenants: BTreeMap<TenantId, ShardTallies>,
    /// The tenants with a page that cannot be read.
    pub damaged: BTreeSet<TenantId>,
}

/// A count under way.
#[derive(Debug, Default)]
pub struct CensusTaker {
    after: PagePlace,
    inventory: Inventory,
    tenants: BTreeMap<TenantId, ShardTallies>,
}

/// A block that later commits and seals do not change. It keeps a read transaction open.
pub struct FrozenBlock {
    store: Arc<BlockStore>,
    view: View,
    bucket: Bucket,
    version: BlockVersion,
    tenants: BTreeMap<TenantId, TenantPages>,
}

/// The pages of a tenant.
#[derive(Debug, Default)]
pub(crate) struct TenantPages {
    number: u16,
    /// The length of each page in bytes, by its number.
    pub(crate) pages: BTreeMap<u64, u32>,
    pub(crate) spans: u64,
}

impl std::fmt::Debug for FrozenBlock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FrozenBlock")
            .field("bucket", &self.bucket)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

impl FrozenBlock {
    /// Freezes the block of a bucket.
    ///
    /// # Errors
    /// When there is none, or its lists of tenants and pages cannot be read.
    pub fn new(store: Arc<BlockStore>, bucket: Bucket) -> Result<Self, BlockError> {
        panic_as_damage(|| {
            // A commit would wait for the end of a view that can only read.
            let view = store.file(bucket)?.view_for(&store.open, Purpose::Scan)?;
            let (meta, tenants) = (view.meta()?, pages_by_tenant(&view)?);
            // A page that is missing in a list would be left out silently.
            if tenants.values().map(|tenant| tenant.spans).sum::<u64>() != meta.spans {
                return Err(corrupt("list of pages"));
            }
            let version = BlockVersion::of(&meta);
            Ok(Self {
                store,
                view,
                bucket,
                version,
                tenants,
            })
        })
    }

    /// The bucket of the block.
    #[must_use]
    pub fn bucket(&self) -> Bucket {
        self.bucket
    }

    /// The state that was frozen.
    #[must_use]
    pub fn version(&self) -> BlockVersion {
        self.version
    }

    /// The size of a tenant's pages in bytes.
    #[must_use]
    pub fn bytes_of(&self, tenant: &TenantId) -> u64 {
        let pages = self.tenants.get(tenant).into_iter();
        let lengths = pages.flat_map(|tenant| tenant.pages.values());
        lengths.map(|length| u64::from(*length)).sum()
    }

    /// Counts and verifies the next pages. Returns the result after the last one.
    ///
    /// # Errors
    /// When the block cannot be read. A damaged page is no error: the result names its tenant.
    pub fn count(&self, taker: &mut CensusTaker) -> Result<Option<Census>, BlockError> {
        let count = || count_pages(&self.view, self.bucket, taker.after, &mut taker.inventory);
        let next = panic_as_damage(count)?;
        for (slice, tally) in std::mem::take(&mut taker.inventory.tallies) {
            let shards = taker.tenants.entry(slice.tenant).or_default();
            let known = shards.entry(slice.shard).or_default();
            *known = known.plus(tally);
        }
        if let Some(next) = next {
            taker.after = next;
            return Ok(None);
        }
        let damaged = taker.inventory.damaged.iter().map(|place| place.tenant);
        let damaged: BTreeSet<u16> = damaged.collect();
        let tenants = self.tenants.iter();
        let damaged = tenants.filter(|(_, pages)| damaged.contains(&pages.number));
        Ok(Some(Census {
            version: self.version,
            tenants: std::mem::take(&mut taker.tenants),
            damaged: damaged.map(|(tenant, _)| tenant.clone()).collect(),
        }))
    }

    /// The traces of some shards that an archive must list. A damaged list must not keep the spans from the store.
    pub(crate) fn continued(
        &self,
        tenant: &TenantId,
        shards: &ShardSet,
    ) -> Result<Vec<ContinuedTrace>, BlockError> {
        let is_wanted = |trace: &ContinuedTrace| {
            shards.contains(trace.shard) && (trace.is_divided || trace.is_reweighed)
        };
        match panic_as_damage(|| continued_in(&self.view, tenant, &is_wanted)) {
            Err(error) if error.is_damage() => {
                tracing::error!(bucket = self.bucket.0, %error, "an archive lacks its list of continued traces");
                Ok(Vec::new())
            }
            listed => listed,
        }
    }

    pub(crate) fn pages_of(&self, tenant: &TenantId) -> Result<&TenantPages, BlockError> {
        self.tenants.get(tenant).ok_or_else(|| corrupt("tenant"))
    }

    /// A verified page with the fragments of some shards; `None` if it has none. It is built again only if it has
    /// other fragments too.
    pub(crate) fn page(
        &self,
        (tenant, page): (&TenantId, u64),
        shards: &ShardSet,
    ) -> Result<Option<EncodedPage>, BlockError> {
        panic_as_damage(|| {
            let (tenant, failed) = (self.pages_of(tenant)?, page_error(self.bucket, page));
            let wanted = self.fragments((tenant.number, page), shards)?;
            if wanted.is_empty() {
                return Ok(None);
            }
            let whole = whole_page(&self.view, self.bucket, (tenant.number, page))?;
            whole.part(&wanted).map(Some).map_err(&failed)
        })
    }

    /// The traces of some shards on a page, and the summaries of their fragments.
    pub(crate) fn traces(
        &self,
        (tenant, page): (&TenantId, u64),
        shards: &ShardSet,
    ) -> Result<(Vec<TraceId>, Vec<TraceSummary>), BlockError> {
        panic_as_damage(|| {
            let tenant = self.pages_of(tenant)?.number;
            let (mut traces, mut summaries) = (Vec::new(), Vec::new());
            for fragment in self.fragments((tenant, page), shards)? {
                traces.push(fragment.head.trace_id);
                let (store, view) = (&self.store, &self.view);
                summaries.extend(store.summary_of_fragment(
                    view,
                    self.bucket,
                    tenant,
                    &fragment,
                )?);
            }
            Ok((traces, summaries))
        })
    }

    fn fragments(
        &self,
        (tenant, page): (u16, u64),
        shards: &ShardSet,
    ) -> Result<Vec<PlacedFragment>, BlockError> {
        let source = stored_page(&self.view, tenant, page)?;
        let read = PageReader::open(&source).and_then(|mut reader| reader.fragments());
        let mut fragments = read.map_err(page_error(self.bucket, page))?;
        fragments.retain(|fragment| shards.contains(fragment.head.shard));
        Ok(fragments)
    }
}

fn pages_by_tenant(view: &View) -> Result<BTreeMap<TenantId, TenantPages>, BlockError> {
    let mut by_number: BTreeMap<u16, TenantPages> = BTreeMap::new();
    let mut order = KeyOrder::of_table("list of pages");
    for row in view.table(PAGES)?.iter()? {
        let (key, row) = row?;
        let ((number, page), (spans, bytes, ..)) = (key.value(), row.value());
        order.check((number, page), true)?;
        let tenant = by_number.entry(number).or_default();
        tenant.number = number;
        tenant.pages.insert(page, bytes);
        tenant.spans += u64::from(spans);
    }
    let mut tenants = BTreeMap::new();
    for row in view.table(TENANTS)?.iter()? {
        let (name, number) = row?;
        let name = name.value().parse().map_err(|_| corrupt("tenant"))?;
        tenants.extend(by_number.remove(&number.value()).map(|pages| (name, pages)));
    }
    Ok(tenants)
}
