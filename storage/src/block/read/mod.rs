//! Reads traces, summaries and attribute names from blocks.
//!
//! The other files read pages and fragments, and search them.

pub(crate) mod attribute_hashes;
#[cfg(test)]
mod attribute_hashes_test;
pub(crate) mod batches;
pub(crate) mod distinct;
pub(crate) mod fragments;
mod locations;
pub(crate) mod matching;
pub(crate) mod scan;
pub(crate) mod snapshot;
pub(crate) mod stored_page;
pub(crate) mod usage;

use redb::ReadableTable;
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId};
use spandrel_model::otlp::{RawValue, visit_context_scopes};
use spandrel_model::query::Scope;
use stored_page::StoredPage;

use super::digests::visit_listed_keys;
use super::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use super::file::View;
use super::schema::{CHUNKS, Located, PAGES, RESOURCES, locator_key, resource_key};
use super::store::BlockStore;
use crate::page::{ContextHash, FragmentHead, PageReader, PlacedFragment, read_context};

/// The location of a fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FragmentLocation {
    /// The bucket of its block.
    pub bucket: Bucket,
    /// The tenant that owns the trace.
    pub tenant: TenantId,
    /// Its shard.
    pub shard: ShardId,
    /// The trace.
    pub trace_id: TraceId,
    /// The fragment's id: the lsn of its verdict or late record.
    pub fragment: Lsn,
    /// Its page in the block.
    pub page: u64,
    /// Its first row in the page.
    pub first_row: u32,
    /// Number of its spans.
    pub rows: u32,
    /// The sequence number of its summary in the block; 0 when it has none.
    pub sequence: u64,
}

impl FragmentLocation {
    pub(crate) fn new(
        (bucket, tenant): (Bucket, &TenantId),
        (shard, trace_id): (ShardId, TraceId),
        (fragment, located): (Lsn, Located),
    ) -> Self {
        Self {
            bucket,
            tenant: tenant.clone(),
            shard,
            trace_id,
            fragment,
            page: located.page,
            first_row: located.first_row,
            rows: located.rows,
            sequence: located.sequence,
        }
    }

    pub(crate) fn placed(&self) -> PlacedFragment {
        PlacedFragment {
            head: FragmentHead {
                shard: self.shard,
                trace_id: self.trace_id,
                fragment: self.fragment,
                received_at: spandrel_model::ids::UnixNanos(0),
            },
            first_row: self.first_row,
            rows: self.rows,
        }
    }
}

impl BlockStore {
    /// The fragments of a trace in all readable blocks, newest bucket first, in order within each bucket. Filters
    /// rule out most blocks before their locators are read.
    ///
    /// # Errors
    /// When a block cannot be read.
    pub fn fragments(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        trace: TraceId,
    ) -> Result<Vec<FragmentLocation>, BlockError> {
        self.fragments_since(Bucket(0), tenant, shard, trace)
    }

    /// [`Self::fragments`] for the blocks from bucket `oldest` on.
    ///
    /// # Errors
    /// When a block cannot be read.
    pub fn fragments_since(
        &self,
        oldest: Bucket,
        tenant: &TenantId,
        shard: ShardId,
        trace: TraceId,
    ) -> Result<Vec<FragmentLocation>, BlockError> {
        let found = self.locate(oldest, tenant, &[(shard, trace)], &|_| vec![0])?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Visits the attribute keys of a tenant in a block, with their scopes, in any order and possibly repeated. Only pages
    /// without a digest are read.
    ///
    /// # Errors
    /// When the block or such a page cannot be read. The other pages were visited then.
    pub fn attribute_keys(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        wanted: Scope,
        visit: &mut dyn FnMut(Scope, &str),
    ) -> Result<(), BlockError> {
        panic_as_damage(|| {
            let view = self.view(bucket)?;
            let Some(number) = view.tenant(tenant)? else {
                return Ok(());
            };
            let mut add = |scope, key: &str| {
                if wanted.includes(scope) {
                    visit(scope, key);
                }
            };
            let mut unlisted = page_numbers(&view, number)?;
            visit_listed_keys(&view, number, &mut unlisted, &mut add)?;
            if unlisted.is_empty() {
                return Ok(());
            }
            let mut result = self.visit_resources(bucket, tenant, &mut |scope, key, value| {
                value.visit_leaves(key, &mut |key, _| add(scope, key));
            });
            for page in unlisted {
                let source = stored_page(&view, number, page)?;
                let read =
                    PageReader::open(&source).and_then(|mut page| page.attribute_keys(&mut add));
                result = result.and(read.map_err(stored_page::page_error(bucket, page)));
            }
            result
        })
    }

    /// Visits the attributes of a tenant's resources and scopes in a block.
    ///
    /// # Errors
    /// When the block cannot be read.
    pub fn visit_resources(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        visit: &mut dyn FnMut(Scope, &str, RawValue<'_>),
    ) -> Result<(), BlockError> {
        panic_as_damage(|| {
            let view = self.view(bucket)?;
            let Some(tenant) = view.tenant(tenant)? else {
                return Ok(());
            };
            let first = resource_key(tenant, ContextHash([0; 16]));
            let last = resource_key(tenant, ContextHash([u8::MAX; 16]));
            let mut order = KeyOrder::of_table("resource");
            for row in view.table(RESOURCES)?.range(&first..=&last)? {
                let (key, stored) = row?;
                let key = *key.value();
                order.check(key, (first..=last).contains(&key))?;
                let Some(context) = read_context(stored.value()) else {
                    continue;
                };
                visit_context_scopes(&context, visit);
            }
            Ok(())
        })
    }
}

pub(crate) fn tenant_of(view: &View, tenant: &TenantId) -> Result<u16, BlockError> {
    view.tenant(tenant)?
        .ok_or_else(|| corrupt("tenant of a fragment"))
}

/// The current location of a fragment: a seal may have moved it to another page since it was located.
pub(crate) fn current_location(
    view: &View,
    tenant: u16,
    location: &FragmentLocation,
) -> Result<FragmentLocation, BlockError> {
    let mut current_location = location.clone();
    if view.table(PAGES)?.get((tenant, location.page))?.is_none() {
        let key = locator_key(tenant, location.shard, location.trace_id, location.fragment);
        let located = view.locators()?.get(key)?;
        let located = located.ok_or_else(|| corrupt("locator"))?;
        current_location.page = located.page;
        current_location.first_row = located.first_row;
    }
    Ok(current_location)
}

type Chunks = redb::ReadOnlyTable<(u16, u64, u32), &'static [u8]>;

/// The pages of a tenant, ascending.
pub(super) fn page_numbers(view: &View, tenant: u16) -> Result<Vec<u64>, BlockError> {
    let (mut pages, mut order) = (Vec::new(), KeyOrder::of_table("list of pages"));
    for row in view.table(PAGES)?.range((tenant, 0)..=(tenant, u64::MAX))? {
        let (owner, page) = row?.0.value();
        order.check(page, owner == tenant)?;
        pages.push(page);
    }
    Ok(pages)
}

pub(crate) fn stored_page(
    view: &View,
    tenant: u16,
    page: u64,
) -> Result<StoredPage<'static, Chunks>, BlockError> {
    Ok(StoredPage {
        chunks: view.table(CHUNKS)?,
        tenant,
        page,
        cache: None,
        last: None.into(),
    })
}
