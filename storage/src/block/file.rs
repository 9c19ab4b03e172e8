//! One block file: its database, and its counters and filter in memory.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use redb::{
    AccessGuard, ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata, StorageError,
};
use spandrel_model::ids::{Bucket, TenantId, TraceId};

use super::error::{BlockError, KeyOrder, check_place, corrupt, panic_as_damage};
use super::filter::{Filter, decode_row, stored_holds, stored_place, tenant_seed, trace_hash};
use super::limits::{FILTER_ROW_BYTES, LEAF_TENANTS};
use super::locators::{Locators, RunFilters};
use super::open_files::{OpenFiles, Opened, Purpose};
use super::schema::{FILTER, META, META_KEY, Meta, TENANTS};

/// A block file.
#[derive(Debug)]
pub(crate) struct BlockFile {
    pub(crate) bucket: Bucket,
    pub(crate) path: PathBuf,
    meta: RwLock<Meta>,
    filter: Mutex<Option<Filter>>,
    run_filters: RunFilters,
    /// Whether its list of continued traces may have a divided one; `None` until that is needed.
    pub(super) may_have_divided: Mutex<Option<bool>>,
    /// Held while writing: there is one writer at a time.
    pub(crate) writer: Mutex<()>,
    /// Its path may belong to a new block of the bucket by now.
    is_removed: AtomicBool,
}

/// A consistent view of a block file.
pub(crate) struct View {
    locators: OnceLock<Locators>,
    run_filters: RunFilters,
    pub(super) transaction: ReadTransaction,
    // Dropped last: otherwise the file could be opened a second time while it is still being read.
    pub(super) database: Arc<Opened>,
}

impl View {
    pub(crate) fn table<K: redb::Key, V: redb::Value>(
        &self,
        definition: redb::TableDefinition<'_, K, V>,
    ) -> Result<ReadOnlyTable<K, V>, BlockError> {
        Ok(self.transaction.open_table(definition)?)
    }

    pub(crate) fn locators(&self) -> Result<&Locators, BlockError> {
        if let Some(locators) = self.locators.get() {
            return Ok(locators);
        }
        let locators = Locators::open(&self.transaction, &self.run_filters)?;
        Ok(self.locators.get_or_init(|| locators))
    }

    /// The number of a tenant; `None` when the block has no data of it.
    pub(crate) fn tenant(&self, tenant: &TenantId) -> Result<Option<u16>, BlockError> {
        let tenants = self.table(TENANTS)?;
        let name = tenant.as_str();
        if let Some(number) = tenants.get(name)? {
            return Ok(Some(number.value()));
        }
        let name_of = |row: Result<(AccessGuard<'_, &str>, _), StorageError>| {
            row.map(|(name, _): (_, AccessGuard<'_, u16>)| name.value().to_owned())
        };
        let before = tenants.range(..name)?.rev().map(name_of);
        let behind = tenants.range(name..)?.map(name_of);
        let rows = (LEAF_TENANTS, tenants.len()?);
        check_place("tenants", &name.to_owned(), (before, behind), rows)?;
        Ok(None)
    }

    pub(crate) fn meta(&self) -> Result<Meta, BlockError> {
        let row = self.table(META)?.get_owned(META_KEY)?;
        row.and_then(|row| Meta::decode(row.value()))
            .ok_or_else(|| corrupt("counters"))
    }
}

/// How to look up a trace in the filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Residency {
    /// Load the filter into memory and keep it.
    Keep,
    /// Read one row of the stored filter, and release a loaded one.
    ReadRow,
}

impl BlockFile {
    /// A file whose counters are known.
    pub(crate) fn new(bucket: Bucket, path: PathBuf, meta: Meta) -> Self {
        Self {
            bucket,
            path,
            meta: RwLock::new(meta),
            filter: Mutex::new(None),
            run_filters: RunFilters::default(),
            may_have_divided: Mutex::new(None),
            writer: Mutex::new(()),
            is_removed: AtomicBool::new(false),
        }
    }

    /// Opens the file and reads its counters.
    pub(crate) fn open(
        files: &OpenFiles,
        bucket: Bucket,
        path: PathBuf,
    ) -> Result<Self, BlockError> {
        let opened = panic_as_damage(|| {
            let file = Self::new(bucket, path, Meta::new(0));
            let meta = file.view(files)?.meta()?;
            file.set_meta(meta);
            Ok(file)
        });
        // Another file may take its place.
        opened.inspect_err(|_| files.abandon(bucket))
    }

    /// A view for use within one call of the store.
    pub(crate) fn view(&self, files: &OpenFiles) -> Result<View, BlockError> {
        self.view_for(files, Purpose::Read)
    }

    pub(crate) fn view_for(&self, files: &OpenFiles, purpose: Purpose) -> Result<View, BlockError> {
        let database = files.get(self.bucket, &self.path, purpose);
        self.check_exists()?;
        let database = database?;
        Ok(View {
            locators: OnceLock::new(),
            run_filters: self.run_filters.clone(),
            transaction: database.begin_read()?,
            database,
        })
    }

    fn check_exists(&self) -> Result<(), BlockError> {
        let bucket = self.bucket;
        let is_removed = self.is_removed.load(Ordering::SeqCst);
        (!is_removed)
            .then_some(())
            .ok_or(BlockError::NoBlock { bucket })
    }

    /// Waits for the right to write. It fails if the file was removed meanwhile.
    pub(crate) fn lock(&self) -> Result<parking_lot::MutexGuard<'_, ()>, BlockError> {
        let writer = self.writer.lock();
        self.check_exists().map(|()| writer)
    }

    /// Removes the file. The caller holds `writer`.
    pub(crate) fn remove(&self, disk: &dyn crate::disk::Disk) -> std::io::Result<()> {
        self.is_removed.store(true, Ordering::SeqCst);
        let removed = disk.remove(&self.path);
        removed.inspect_err(|_| self.is_removed.store(false, Ordering::SeqCst))
    }

    /// Notes that somebody else has deleted the file. The caller holds `writer`.
    pub(crate) fn note_deleted(&self) {
        self.is_removed.store(true, Ordering::SeqCst);
    }

    pub(crate) fn meta(&self) -> Meta {
        *self.meta.read()
    }

    pub(crate) fn set_meta(&self, meta: Meta) {
        *self.meta.write() = meta;
    }

    /// Adds traces of committed fragments. If the filter is not in memory, it gets them when it is built.
    pub(crate) fn add_to_filter(&self, hashes: impl Iterator<Item = u64>) {
        if let Some(filter) = self.filter.lock().as_mut() {
            hashes.for_each(|hash| filter.add(hash));
        }
    }

    /// Replaces the filter in memory.
    pub(crate) fn set_filter(&self, filter: Option<Filter>) {
        *self.filter.lock() = filter;
    }

    /// Memory that the filter uses, or would use when loaded, in bytes.
    pub(crate) fn filter_bytes(&self) -> usize {
        match self.filter.lock().as_ref() {
            Some(filter) => filter.bytes() + self.run_filters.memory_bytes(),
            None => {
                let rows = usize::try_from(self.meta().filter_rows).unwrap_or(usize::MAX);
                rows.saturating_mul(FILTER_ROW_BYTES)
            }
        }
    }

    /// False when the block certainly has no data of the trace.
    pub(crate) fn may_hold(
        &self,
        files: &OpenFiles,
        tenant: &TenantId,
        trace: TraceId,
        residency: Residency,
    ) -> Result<bool, BlockError> {
        let hash = trace_hash(tenant_seed(tenant), trace);
        // Locked while the filter is built, so that a concurrent commit is either visible to it or adds its traces
        // afterwards.
        let mut filter = self.filter.lock();
        let meta = self.meta();
        if residency == Residency::ReadRow && meta.sealed {
            *filter = None;
            drop(filter);
            return self.stored_filter_holds(files, hash);
        }
        if filter.is_none() {
            let view = self.view(files)?;
            *filter = Some(build_filter(&view)?);
        }
        Ok(filter.as_ref().is_none_or(|filter| filter.holds(hash)))
    }

    fn stored_filter_holds(&self, files: &OpenFiles, hash: u64) -> Result<bool, BlockError> {
        let view = self.view(files)?;
        let meta = view.meta()?;
        if !meta.sealed {
            return Ok(true);
        }
        let rows = view.table(FILTER)?;
        let stored = |number: u32| -> Result<Option<Vec<u8>>, BlockError> {
            let row = rows.get(number)?;
            Ok(row
                .and_then(|row| decode_row(meta.block_id, number, row.value()).map(<[u8]>::to_vec)))
        };
        // An unreadable row cannot rule out the trace.
        let last = u32::try_from(meta.filter_rows.saturating_sub(1)).unwrap_or(u32::MAX);
        let Some(last_row) = stored(last)? else {
            return Ok(true);
        };
        let full = FILTER_ROW_BYTES / 64;
        let blocks = last as usize * full + last_row.len() / 64;
        let (row, offset) = stored_place(hash, blocks);
        let row = stored(row)?;
        Ok(row.is_none_or(|row| stored_holds(&row, offset, hash)))
    }
}

/// The filter of a block: the stored one if the block is sealed, otherwise built from the locator. When the locator
/// is damaged, a filter that rules out no trace.
fn build_filter(view: &View) -> Result<Filter, BlockError> {
    if let Some(filter) = stored_filter(view)? {
        return Ok(filter);
    }
    let mut filter = Filter::growing();
    match fill_filter(&mut filter, view) {
        Err(error) if error.is_damage() => {
            tracing::error!(%error, "cannot build the filter of a block, so every lookup of a trace reads it");
            Ok(Filter::matching_everything())
        }
        filled => filled.map(|()| filter),
    }
}

/// `None` when the block is not sealed or a row of the filter is damaged.
fn stored_filter(view: &View) -> Result<Option<Filter>, BlockError> {
    let meta = view.meta()?;
    if !meta.sealed {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    let rows = view.table(FILTER)?;
    for number in 0..u32::try_from(meta.filter_rows).unwrap_or(u32::MAX) {
        let row = rows.get(number)?;
        let Some(row) = row
            .as_ref()
            .and_then(|row| decode_row(meta.block_id, number, row.value()))
        else {
            return Ok(None);
        };
        bytes.extend_from_slice(row);
    }
    Ok(Filter::from_rows(bytes))
}

/// A filter with a single layer, built from all locators.
pub(crate) fn exact_filter(view: &View) -> Result<Filter, BlockError> {
    let traces = usize::try_from(view.locators()?.count()?).unwrap_or(usize::MAX);
    let mut filter = Filter::new(traces);
    fill_filter(&mut filter, view)?;
    Ok(filter)
}

fn fill_filter(filter: &mut Filter, view: &View) -> Result<(), BlockError> {
    let tenants = view.table(TENANTS)?;
    let mut seeds = BTreeMap::new();
    let mut order = KeyOrder::of_table("tenants");
    for row in tenants.iter()? {
        let (name, number) = row?;
        order.check(name.value().to_owned(), true)?;
        let tenant: TenantId = name.value().parse().map_err(|_| corrupt("tenant"))?;
        seeds.insert(number.value(), tenant_seed(&tenant));
    }
    if seeds.len() as u64 != tenants.len()? {
        return Err(corrupt("tenant"));
    }
    view.locators()?.visit_all(|(tenant, _, trace), _, _| {
        let seed = seeds.get(&tenant).ok_or_else(|| corrupt("tenant"))?;
        filter.add(trace_hash(*seed, trace));
        Ok(ControlFlow::Continue(()))
    })
}
