//! Counts what a block holds, so that two nodes can compare it without reading each other's pages, and exports the
//! traces that differ.
//!
//! All nodes must count alike. A trace counts its distinct spans: XXH3-64 of each span message, then the sum modulo
//! 2^64 of XXH3-64 of these hashes (8 bytes, little-endian), seeded with XXH3-64 of the trace id. The traces of a
//! tenant and shard are divided into 16 slices, by the lowest byte of XXH3-64 of the trace id.
//!
//! The sum covers spans, not fragments, because nodes cut traces into different fragments. It is not kept up to date
//! with each commit: that would need the other spans of every trace, and would not find rot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use redb::ReadableTable;
use spandrel_model::ids::{Bucket, Lsn, NodeId, ShardId, TenantId, TraceId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::damaged::fragments_on;
use super::export::{BlockExport, ExportBuilder, PagePlace, tenant_name};
use crate::block::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use crate::block::file::View;
use crate::block::limits::{EXPORT_PAGES, INVENTORY_SLICES, MAX_COUNTED_HASHES};
use crate::block::locators;
use crate::block::read::stored_page;
use crate::block::read::stored_page::{page_error, read_resource};
use crate::block::schema::{PAGES, RESOURCES, locator_key};
use crate::block::store::BlockStore;
use crate::page::{CorruptPage, FragmentHead, PageBytes, PageError, PageReader, PlacedFragment};

/// Identifies a set of distinct spans, whatever their order and pages: their number, and the sum of their hashes
/// over trace id and span.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Number of spans.
    pub spans: u64,
    /// Sum of their hashes, modulo 2^64.
    pub hashes: u64,
}

impl Tally {
    /// The sum of both, which must not have common spans.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            spans: self.spans + other.spans,
            hashes: self.hashes.wrapping_add(other.hashes),
        }
    }
}

/// A part of a tenant's traces in one shard, divided into [`INVENTORY_SLICES`] by a hash of their ids. Nodes first
/// find the slices that differ.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slice {
    /// The tenant.
    pub tenant: TenantId,
    /// The shard.
    pub shard: ShardId,
    /// Less than [`INVENTORY_SLICES`].
    pub number: u8,
}

impl Slice {
    /// The slice number of a trace.
    #[must_use]
    pub fn number_of(trace: TraceId) -> u8 {
        // Ids need not be random, so their hash is used.
        xxh3_64(&trace.0).to_le_bytes()[0] % INVENTORY_SLICES
    }
}

/// The content of a block for some shards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory {
    /// By slice, without empty ones.
    pub tallies: BTreeMap<Slice, Tally>,
    /// Pages that cannot be read completely, or that the list of pages lacks.
    pub damaged: BTreeSet<PagePlace>,
    /// Number of spans read.
    pub spans_read: u64,
}

impl Inventory {
    fn add(&mut self, tenant: &TenantId, shard: ShardId, trace: TraceId, tally: Tally) {
        self.spans_read += tally.spans;
        let slice = Slice {
            tenant: tenant.clone(),
            shard,
            number: Slice::number_of(trace),
        };
        let known = self.tallies.entry(slice).or_default();
        *known = known.plus(tally);
    }

    /// The numbers of the pages that cannot be read completely; page numbers are unique within a block.
    #[must_use]
    pub fn damaged_pages(&self) -> BTreeSet<u64> {
        self.damaged.iter().map(|place| place.page).collect()
    }
}

impl BlockStore {
    /// Adds the next pages after `after` to the inventory: at most [`EXPORT_PAGES`], whose bytes are all read and
    /// verified. Returns the position to continue from, `None` after the last page.
    ///
    /// # Errors
    /// When the block cannot be read. Damaged pages are no error: they are listed, and their readable spans are
    /// counted at the end.
    pub fn count_spans(
        &self,
        bucket: Bucket,
        after: PagePlace,
        inventory: &mut Inventory,
    ) -> Result<Option<PagePlace>, BlockError> {
        panic_as_damage(|| {
            let view = match self.view(bucket) {
                Err(BlockError::NoBlock { .. }) => return Ok(None),
                other => other?,
            };
            count_pages(&view, bucket, after, inventory)
        })
    }

    /// The traces of a slice after trace `after`, ascending, with the readable spans of each; at most `most`. Fewer
    /// than that means that there are no more.
    ///
    /// # Errors
    /// When the block cannot be read. Damaged pages are no error; their spans are not counted.
    pub fn traces_of(
        &self,
        bucket: Bucket,
        slice: &Slice,
        after: Option<TraceId>,
        most: usize,
    ) -> Result<Vec<(TraceId, Tally)>, BlockError> {
        panic_as_damage(|| {
            let view = match self.view(bucket) {
                Err(BlockError::NoBlock { .. }) => return Ok(Vec::new()),
                other => other?,
            };
            let Some(tenant) = view.tenant(&slice.tenant)? else {
                return Ok(Vec::new());
            };
            let (trace, fragment) = match after {
                Some(trace) => (trace, Lsn(u64::MAX)),
                None => (TraceId([0; 16]), Lsn(0)),
            };
            let first = locator_key(tenant, slice.shard, trace, fragment);
            let end = TraceId([u8::MAX; 16]);
            let last = locator_key(tenant, slice.shard, end, Lsn(u64::MAX));
            let mut traces: Vec<TraceId> = Vec::new();
            view.locators()?.visit(&(first..=last), &mut |key, _| {
                let (_, _, trace, _) = locators::split(key)?;
                let is_known = traces.last() == Some(&trace) || after == Some(trace);
                if !is_known && Slice::number_of(trace) == slice.number {
                    if traces.len() == most {
                        return Ok(ControlFlow::Break(()));
                    }
                    traces.push(trace);
                }
                Ok(ControlFlow::Continue(()))
            })?;
            let keys: Vec<_> = traces.iter().map(|trace| (slice.shard, *trace)).collect();
            let tallies = count_traces(&view, bucket, tenant, &keys, None)?;
            Ok(traces.into_iter().zip(tallies).collect())
        })
    }

    /// The readable spans of some traces of a shard, in the order of `traces`.
    ///
    /// # Errors
    /// As [`Self::traces_of`].
    pub fn tallies_of(
        &self,
        bucket: Bucket,
        key: (&TenantId, ShardId),
        traces: &[TraceId],
    ) -> Result<Vec<Tally>, BlockError> {
        panic_as_damage(|| {
            let (tenant, shard) = key;
            let none = || Ok(vec![Tally::default(); traces.len()]);
            let view = match self.view(bucket) {
                Err(BlockError::NoBlock { .. }) => return none(),
                other => other?,
            };
            let Some(tenant) = view.tenant(tenant)? else {
                return none();
            };
            let keys: Vec<_> = traces.iter().map(|trace| (shard, *trace)).collect();
            count_traces(&view, bucket, tenant, &keys, None)
        })
    }

    /// Like [`BlockStore::export`], for selected traces, from pages after `after`. Exports all readable data.
    ///
    /// # Errors
    /// When the block cannot be read. Damaged pages and summaries are no error.
    pub fn export_traces(
        &self,
        bucket: Bucket,
        key: (&TenantId, ShardId),
        traces: &BTreeSet<TraceId>,
        from: NodeId,
        after: PagePlace,
    ) -> Result<BlockExport, BlockError> {
        panic_as_damage(|| {
            let (tenant_id, shard) = key;
            let view = match self.view(bucket) {
                Err(BlockError::NoBlock { .. }) => return Ok(BlockExport::default()),
                other => other?,
            };
            let Some(tenant) = view.tenant(tenant_id)? else {
                return Ok(BlockExport::default());
            };
            let mut pages = BTreeSet::new();
            for &trace in traces {
                let located = view.locators()?.of_trace((tenant, shard, trace))?;
                pages.extend(located.into_iter().map(|(_, located)| located.page));
            }
            let wanted =
                |head: &FragmentHead| head.shard == shard && traces.contains(&head.trace_id);
            let mut export = ExportBuilder::new(from);
            let mut last = after;
            let mut next = None;
            let behind = pages.range(after.page.saturating_add(1)..);
            for &page in behind {
                if export.is_full() {
                    next = Some(last);
                    break;
                }
                let place = (tenant, page);
                match self.add_page(&view, &mut export, bucket, place, &wanted, is_damaged) {
                    Err(error) if error.is_damage() => {}
                    added => added?,
                }
                last = PagePlace { tenant, page };
            }
            export.finish(&view, bucket, next)
        })
    }
}

/// True when stored bytes are damaged. A read that failed for another reason may succeed next time.
pub(super) fn is_damaged(error: &BlockError) -> bool {
    matches!(
        error,
        BlockError::Corrupt { .. }
            | BlockError::Page {
                source: PageError::Corrupt(_),
                ..
            }
    )
}

/// [`BlockStore::count_spans`] on a view.
pub(super) fn count_pages(
    view: &View,
    bucket: Bucket,
    after: PagePlace,
    inventory: &mut Inventory,
) -> Result<Option<PagePlace>, BlockError> {
    let first = (after.tenant, after.page.saturating_add(1));
    let mut name = None;
    let (mut last, mut order) = (after, KeyOrder::of_table("list of pages"));
    for (row, read) in view.table(PAGES)?.range(first..)?.zip(0..) {
        let (tenant, page) = row?.0.value();
        order.check((tenant, page), (tenant, page) >= first)?;
        if read >= EXPORT_PAGES {
            return Ok(Some(last));
        }
        let tenant_id = match name.take() {
            Some((number, id)) if number == tenant => id,
            _ => tenant_name(view, tenant)?,
        };
        last = PagePlace { tenant, page };
        match count_page(view, bucket, last) {
            Ok(counted) => {
                for (shard, trace, tally) in counted {
                    inventory.add(&tenant_id, shard, trace, tally);
                }
            }
            Err(error) if is_damaged(&error) => {
                inventory.damaged.insert(last);
            }
            Err(error) => return Err(error),
        }
        name = Some((tenant, tenant_id));
    }
    if !inventory.damaged.is_empty() {
        count_traces_of_damaged_pages(view, bucket, inventory)?;
    }
    Ok(None)
}

/// A page that the list of pages lacks counts as damaged, because no copy or archive would have its spans.
fn listed_page(view: &View, place: PagePlace) -> Result<impl PageBytes + use<>, BlockError> {
    let row = view.table(PAGES)?.get_owned((place.tenant, place.page))?;
    row.ok_or_else(|| corrupt("list of pages"))?;
    stored_page(view, place.tenant, place.page)
}

/// The traces whose first fragment is on a page, with all of their spans.
pub(super) fn count_page(
    view: &View,
    bucket: Bucket,
    place: PagePlace,
) -> Result<Vec<(ShardId, TraceId, Tally)>, BlockError> {
    let failed = page_error(bucket, place.page);
    let source = listed_page(view, place)?;
    let mut reader = PageReader::open(&source).map_err(&failed)?;
    let resources = view.table(RESOURCES)?;
    for &hash in reader.contexts().map_err(&failed)? {
        read_resource(&resources, place.tenant, hash)?;
    }
    // All fragments are read to verify them.
    let fragments = reader.fragments().map_err(&failed)?;
    let hashes = hashes_of(&mut reader, &fragments.iter().collect::<Vec<_>>()).map_err(&failed)?;
    let (mut counted, mut fragmented) = (Vec::new(), Vec::new());
    for (fragment, hashes) in fragments.iter().zip(hashes) {
        let (shard, trace, number) = fragment.head.key();
        let located = view.locators()?.of_trace((place.tenant, shard, trace))?;
        if located.first().is_none_or(|(first, _)| *first != number) {
            continue;
        }
        match located.len() {
            1 => counted.push((shard, trace, tally_of(trace, hashes))),
            _ => fragmented.push((shard, trace)),
        }
    }
    let tallies = count_traces(view, bucket, place.tenant, &fragmented, None)?;
    let fragmented = fragmented.into_iter().zip(tallies);
    counted.extend(fragmented.map(|((shard, trace), tally)| (shard, trace, tally)));
    Ok(counted)
}

/// Adds the readable spans of traces whose first fragment is on a damaged page, because they were not counted with
/// any other page.
fn count_traces_of_damaged_pages(
    view: &View,
    bucket: Bucket,
    inventory: &mut Inventory,
) -> Result<(), BlockError> {
    let mut name: Option<(u16, TenantId)> = None;
    let mut last = None;
    for (tenant, shard, trace, fragment) in fragments_on(view, &mut inventory.damaged)?.into_keys()
    {
        let key = (tenant, shard, trace);
        let first = view
            .locators()?
            .of_trace(key)?
            .first()
            .map(|(first, _)| *first);
        if last.replace(key) == Some(key) || first != Some(fragment) {
            continue;
        }
        let tallies = count_traces(view, bucket, tenant, &[(shard, trace)], None)?;
        let tally = tallies.first().copied().unwrap_or_default();
        if tally.spans == 0 {
            continue;
        }
        let (number, tenant_id) = match name.take() {
            Some((number, id)) if number == tenant => (number, id),
            _ => (tenant, tenant_name(view, tenant)?),
        };
        inventory.add(&tenant_id, shard, trace, tally);
        name = Some((number, tenant_id));
    }
    Ok(())
}

/// The spans of each trace in all readable fragments, except those on the page `except`. Each page is decompressed
/// once for each [`MAX_COUNTED_HASHES`] spans.
pub(super) fn count_traces(
    view: &View,
    bucket: Bucket,
    tenant: u16,
    traces: &[(ShardId, TraceId)],
    except: Option<u64>,
) -> Result<Vec<Tally>, BlockError> {
    let (mut pages, mut spans) = (WantedPages::new(), 0);
    for (at, &(shard, trace)) in traces.iter().enumerate() {
        for (number, located) in view.locators()?.of_trace((tenant, shard, trace))? {
            if Some(located.page) != except {
                let on_page = pages.entry(located.page).or_default();
                on_page.insert((shard, trace, number), at);
                spans += u64::from(located.rows);
            }
        }
    }
    let passes = spans.div_ceil(MAX_COUNTED_HASHES);
    let mut tallies = vec![Tally::default(); traces.len()];
    for pass in 0..passes {
        let mut hashes = vec![Vec::new(); traces.len()];
        visit_hashes(view, (bucket, tenant), pages.clone(), &mut |at, read| {
            if let Some(hashes) = hashes.get_mut(at) {
                hashes.extend(read.into_iter().filter(|hash| hash % passes == pass));
            }
        })?;
        for ((tally, (_, trace)), hashes) in tallies.iter_mut().zip(traces).zip(hashes) {
            *tally = tally.plus(tally_of(*trace, hashes));
        }
    }
    Ok(tallies)
}

/// Calls `visit` with the number that `pages` has for each readable fragment, and with the hashes of its spans.
fn visit_hashes(
    view: &View,
    (bucket, tenant): (Bucket, u16),
    pages: WantedPages,
    visit: &mut dyn FnMut(usize, Vec<u64>),
) -> Result<(), BlockError> {
    let mut left = Vec::from_iter(pages);
    while let Some((page, wanted)) = left.pop() {
        match read_hashes(view, bucket, PagePlace { tenant, page }, &wanted) {
            Ok(read) => read.into_iter().for_each(|(at, read)| visit(at, read)),
            // Some of them may still be readable.
            Err(error) if is_damaged(&error) && wanted.len() > 1 => {
                left.extend(wanted.into_iter().map(|one| (page, BTreeMap::from([one]))));
            }
            Err(error) if is_damaged(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

type FragmentKey = (ShardId, TraceId, Lsn);
/// By page, fragments with the indexes of their traces.
type WantedPages = BTreeMap<u64, BTreeMap<FragmentKey, usize>>;

/// The hashes of the spans of some fragments on a page, each with the value that `wanted` has for its key.
fn read_hashes(
    view: &View,
    bucket: Bucket,
    place: PagePlace,
    wanted: &BTreeMap<FragmentKey, usize>,
) -> Result<Vec<(usize, Vec<u64>)>, BlockError> {
    let failed = page_error(bucket, place.page);
    let source = listed_page(view, place)?;
    let mut reader = PageReader::open(&source).map_err(&failed)?;
    let mut fragments = reader.fragments().map_err(&failed)?;
    fragments.retain(|fragment| wanted.contains_key(&fragment.head.key()));
    if fragments.len() < wanted.len() {
        let missing = CorruptPage { part: "fragments" };
        return Err(failed(missing.into()));
    }
    let resources = view.table(RESOURCES)?;
    let mut contexts = BTreeSet::new();
    for fragment in &fragments {
        contexts.append(&mut reader.contexts_of(fragment).map_err(&failed)?);
    }
    for hash in contexts {
        read_resource(&resources, place.tenant, hash)?;
    }
    let hashes = hashes_of(&mut reader, &fragments.iter().collect::<Vec<_>>()).map_err(&failed)?;
    let keys = fragments.iter().map(|fragment| fragment.head.key());
    let places = keys.map(|key| wanted.get(&key).copied().unwrap_or(usize::MAX));
    Ok(places.zip(hashes).collect())
}

fn hashes_of(
    reader: &mut PageReader<'_>,
    fragments: &[&PlacedFragment],
) -> Result<Vec<Vec<u64>>, PageError> {
    let mut hashes = vec![Vec::new(); fragments.len()];
    reader.visit_all(fragments, &mut |at, span| {
        if let Some(hashes) = hashes.get_mut(at) {
            hashes.push(xxh3_64(span.span));
        }
    })?;
    Ok(hashes)
}

fn tally_of(trace: TraceId, mut hashes: Vec<u64>) -> Tally {
    hashes.sort_unstable();
    hashes.dedup();
    let seed = xxh3_64(&trace.0);
    let mixed = hashes
        .iter()
        .map(|hash| xxh3_64_with_seed(&hash.to_le_bytes(), seed));
    Tally {
        spans: hashes.len() as u64,
        hashes: mixed.fold(0, u64::wrapping_add),
    }
}
