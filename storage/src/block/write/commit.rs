//! Writes to a block in one durable transaction.

use std::collections::{BTreeMap, BTreeSet};

use redb::{Durability, ReadableTable, WriteTransaction};
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::summary::TraceSummary;

use super::marks::Marks;
use crate::block::continued::note_listed;
use crate::block::digests::put_digest;
use crate::block::digests::sums::remove_sums;
use crate::block::error::{BlockError, corrupt};
use crate::block::limits::{CHUNK_BYTES, MAX_BLOCK_TENANTS, SUMMARY_BATCH};
use crate::block::locators::{Changes, Locators};
use crate::block::migrate::misfiled::note_checked;
use crate::block::open_files::Opened;
use crate::block::schema::{
    CHUNKS, FILTER, LOCATOR, Located, META, META_KEY, Meta, PAGES, RESOURCES, SUMMARIES, TENANTS,
    locator_key, resource_key,
};
use crate::block::summaries;
use crate::guard::GuardedWrites;
use crate::page::{EncodedPage, PlacedFragment};

/// The data that one transaction adds to a block.
#[derive(Debug, Clone)]
pub struct BlockWrite {
    /// The bucket of the block; its file is created if necessary.
    pub bucket: Bucket,
    /// The tenant that owns the traces.
    pub tenant: TenantId,
    /// The spans of the traces.
    pub pages: Vec<EncodedPage>,
    /// The summaries of the traces, for search.
    pub summaries: Vec<TraceSummary>,
}

pub(crate) type Key = (ShardId, TraceId, Lsn);

/// Creates all tables and stores the counters.
pub(crate) fn initialise(database: &redb::Database, meta: &Meta) -> Result<(), BlockError> {
    let transaction = durable(database.begin_write()?)?;
    {
        transaction.open_table(TENANTS)?;
        transaction.open_table(CHUNKS)?;
        transaction.open_table(PAGES)?;
        transaction.open_table(RESOURCES)?;
        transaction.open_table(LOCATOR)?;
        transaction.open_table(SUMMARIES)?;
        transaction.open_table(FILTER)?;
    }
    put_meta(&transaction, meta)?;
    note_listed(&transaction)?;
    Ok(transaction.commit()?)
}

/// Begins a transaction that is durable when committed, and after which the file opens quickly even after a crash:
/// repairing a 1.4 GB file takes 1.3 s without `quick_repair` and 3 ms with it (measured).
pub(crate) fn begin(database: &Opened) -> Result<WriteTransaction, BlockError> {
    durable(database.begin_write()?)
}

pub(crate) fn durable(mut transaction: WriteTransaction) -> Result<WriteTransaction, BlockError> {
    transaction.set_durability(Durability::Immediate)?;
    transaction.set_quick_repair(true);
    Ok(transaction)
}

pub(crate) fn get_meta(transaction: &WriteTransaction) -> Result<Meta, BlockError> {
    let table = transaction.open_table(META)?;
    let row = table.get(META_KEY)?;
    row.and_then(|row| Meta::decode(row.value()))
        .ok_or_else(|| corrupt("counters"))
}

pub(crate) fn put_meta(transaction: &WriteTransaction, meta: &Meta) -> Result<(), BlockError> {
    transaction
        .open_table(META)?
        .put(META_KEY, meta.encode().as_slice())?;
    note_checked(transaction, meta)
}

fn tenant_number(transaction: &WriteTransaction, tenant: &TenantId) -> Result<u16, BlockError> {
    let mut tenants = transaction.open_table(TENANTS)?;
    if let Some(number) = tenants.get(tenant.as_str())? {
        return Ok(number.value());
    }
    let (mut known, mut largest) = (0usize, None);
    for row in tenants.iter()? {
        largest = largest.max(Some(row?.1.value()));
        known += 1;
    }
    // If the list of tenants is damaged, a number must still not be assigned twice.
    let pages = transaction.open_table(PAGES)?;
    let last_page_tenant = pages.last()?.map(|row| row.0.value().0);
    if largest
        .max(last_page_tenant)
        .map_or(0, |largest| usize::from(largest) + 1)
        != known
    {
        return Err(corrupt("tenants"));
    }
    let next = u16::try_from(known).ok();
    let Some(next) = next.filter(|next| usize::from(*next) < MAX_BLOCK_TENANTS) else {
        return Err(BlockError::TooManyTenants {
            limit: MAX_BLOCK_TENANTS,
        });
    };
    tenants.put(tenant.as_str(), next)?;
    Ok(next)
}

/// The fragments of a write that the block may already have.
pub(crate) struct Present<'a> {
    pub(crate) locators: &'a Locators,
    /// The locators of the pages that the write has added so far.
    pub(crate) added: Changes,
    /// The traces that may already have fragments in the block.
    pub(crate) traces: &'a BTreeSet<TraceId>,
    /// Unreadable pages: their fragments count as missing.
    pub(crate) unreadable: &'a BTreeSet<u64>,
}

impl Present<'_> {
    /// A fragment whose locator is damaged counts as missing too: storing it twice is better than losing it.
    fn has(&self, tenant: u16, (shard, trace, fragment): Key) -> Result<bool, BlockError> {
        if !self.traces.contains(&trace) {
            return Ok(false);
        }
        let key = locator_key(tenant, shard, trace, fragment);
        if self.added.contains_key(&key) {
            return Ok(true);
        }
        match self.locators.get(key) {
            Err(error) if error.is_damage() => Ok(false),
            located => Ok(located?.is_some_and(|it| !self.unreadable.contains(&it.page))),
        }
    }
}

/// Writes everything that is not `present` in an open transaction, except the locators. Returns the new counters and the
/// traces of the new fragments; `None` when there was nothing new. Without `marks`, the pages keep those that they have.
pub(crate) fn apply(
    transaction: &WriteTransaction,
    write: &BlockWrite,
    present: &mut Present<'_>,
    marks: Option<&Marks>,
) -> Result<Option<(Meta, Vec<TraceId>)>, BlockError> {
    let mut meta = get_meta(transaction)?;
    let tenant = tenant_number(transaction, &write.tenant)?;
    let new_summaries = new_summaries(tenant, &write.summaries, present)?;
    let sequences: BTreeMap<Key, u64> = new_summaries
        .iter()
        .zip(meta.last_sequence + 1..)
        .map(|(summary, sequence)| {
            (
                (summary.shard, summary.trace_id, summary.fragment),
                sequence,
            )
        })
        .collect();
    let mut traces = Vec::new();
    for page in &write.pages {
        let new_fragments = new_fragments(tenant, page, present)?;
        let stripped;
        let page = match new_fragments.len() {
            0 => continue,
            all if all == page.fragments.len() => page,
            _ => {
                let invalid = |_| BlockError::Invalid { part: "page" };
                stripped = page.part(&new_fragments).map_err(invalid)?;
                &stripped
            }
        };
        meta.last_page += 1;
        meta.spans += u64::from(page.span_count);
        let latest_start = latest_start(page, &new_summaries);
        meta.cover(page.min_start, latest_start);
        let marked = marks.map(|marks| marks.add_to(page)).transpose()?;
        let stored = marked.as_ref().unwrap_or(page);
        put_page(transaction, tenant, meta.last_page, stored, latest_start)?;
        let sequence_of = |key: &Key| sequences.get(key).copied().unwrap_or(0);
        let place = (tenant, meta.last_page);
        add_locators(&mut present.added, place, &page.fragments, &sequence_of);
        traces.extend(page.fragments.iter().map(|fragment| fragment.head.trace_id));
    }
    if traces.is_empty() && new_summaries.is_empty() {
        return Ok(None);
    }
    for page in present.unreadable {
        remove_sums(transaction, (tenant, *page))?;
    }
    for summary in &new_summaries {
        // Search uses the start in the summary, which is that of the trace: all of its late spans may start later, or
        // earlier.
        meta.cover(summary.start, summary.start);
    }
    put_summaries(transaction, &write.tenant, &new_summaries, &mut meta)?;
    if meta.sealed {
        // The stored filter lacks the new traces.
        transaction.open_table(FILTER)?.retain(|_, _| false)?;
        (meta.sealed, meta.filter_rows) = (false, 0);
    }
    put_meta(transaction, &meta)?;
    Ok(Some((meta, traces)))
}

/// Stores new summaries for fragments that the block already has. Returns the new counters, and the locators that must
/// change with them.
pub(crate) fn replace_summaries(
    transaction: &WriteTransaction,
    locators: &Locators,
    tenant: &TenantId,
    restated: &[TraceSummary],
) -> Result<(Meta, Changes), BlockError> {
    let mut meta = get_meta(transaction)?;
    let number = tenant_number(transaction, tenant)?;
    let mut changes = Changes::new();
    for (summary, sequence) in restated.iter().zip(meta.last_sequence + 1..) {
        let key = locator_key(number, summary.shard, summary.trace_id, summary.fragment);
        let located = locators.get(key)?.ok_or_else(|| corrupt("locator"))?;
        let moved = Located {
            sequence,
            ..located
        };
        changes.insert(key, Some(moved));
        meta.cover(summary.start, summary.start);
    }
    let summaries: Vec<&TraceSummary> = restated.iter().collect();
    put_summaries(transaction, tenant, &summaries, &mut meta)?;
    put_meta(transaction, &meta)?;
    Ok((meta, changes))
}

fn put_summaries(
    transaction: &WriteTransaction,
    tenant: &TenantId,
    summaries: &[&TraceSummary],
    meta: &mut Meta,
) -> Result<(), BlockError> {
    let mut batches = transaction.open_table(SUMMARIES)?;
    for batch in summaries.chunks(SUMMARY_BATCH) {
        let stored = summaries::encode(tenant, batch)?;
        batches.put(meta.last_sequence + 1, stored.as_slice())?;
        meta.last_sequence += batch.len() as u64;
    }
    Ok(())
}

/// The latest start among the spans of the page and their traces. A late span may start before its trace, but the
/// trace keeps its place in the order of results, and a scan stops by this value.
fn latest_start(page: &EncodedPage, summaries: &[&TraceSummary]) -> UnixNanos {
    let fragments: BTreeSet<Key> = page
        .fragments
        .iter()
        .map(|fragment| fragment.head.key())
        .collect();
    let page_summaries = summaries
        .iter()
        .filter(|summary| fragments.contains(&(summary.shard, summary.trace_id, summary.fragment)));
    let starts = page_summaries.map(|summary| summary.start);
    starts.fold(page.max_start, UnixNanos::max)
}

/// The summaries of fragments that the block does not have yet.
fn new_summaries<'a>(
    tenant: u16,
    summaries: &'a [TraceSummary],
    present: &Present<'_>,
) -> Result<Vec<&'a TraceSummary>, BlockError> {
    let mut new = Vec::with_capacity(summaries.len());
    for summary in summaries {
        let key = (summary.shard, summary.trace_id, summary.fragment);
        if !present.has(tenant, key)? {
            new.push(summary);
        }
    }
    Ok(new)
}

fn new_fragments(
    tenant: u16,
    page: &EncodedPage,
    present: &Present<'_>,
) -> Result<Vec<PlacedFragment>, BlockError> {
    let mut new_fragments = Vec::with_capacity(page.fragments.len());
    for fragment in &page.fragments {
        if !present.has(tenant, fragment.head.key())? {
            new_fragments.push(*fragment);
        }
    }
    Ok(new_fragments)
}

/// Writes the chunks, the directory row, the digest and the resources of a page.
pub(crate) fn put_page(
    transaction: &WriteTransaction,
    tenant: u16,
    page_id: u64,
    page: &EncodedPage,
    latest_start: UnixNanos,
) -> Result<(), BlockError> {
    let mut chunks = transaction.open_table(CHUNKS)?;
    for (chunk, number) in page.bytes.chunks(CHUNK_BYTES).zip(0u32..) {
        chunks.put((tenant, page_id, number), chunk)?;
    }
    let bytes = u32::try_from(page.bytes.len()).unwrap_or(u32::MAX);
    let row = (page.span_count, bytes, page.min_start.0, latest_start.0);
    transaction.open_table(PAGES)?.put((tenant, page_id), row)?;
    put_digest(transaction, (tenant, page_id), page)?;
    let mut resources = transaction.open_table(RESOURCES)?;
    for context in &page.contexts {
        let key = resource_key(tenant, context.hash);
        let known = resources.get(&key)?;
        // A damaged one is replaced.
        if known.is_none_or(|known| known.value() != context.bytes) {
            resources.put(&key, context.bytes.as_ref())?;
        }
    }
    Ok(())
}

/// Notes the locators of fragments that are stored in a page.
pub(crate) fn add_locators(
    changes: &mut Changes,
    (tenant, page): (u16, u64),
    fragments: &[PlacedFragment],
    sequence_of: &dyn Fn(&Key) -> u64,
) {
    for fragment in fragments {
        let (shard, trace, lsn) = fragment.head.key();
        let located = Located {
            page,
            first_row: fragment.first_row,
            rows: fragment.rows,
            sequence: sequence_of(&(shard, trace, lsn)),
        };
        changes.insert(locator_key(tenant, shard, trace, lsn), Some(located));
    }
}
