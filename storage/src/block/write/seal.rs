//! Seals a block: merges small pages into full ones, stores the filter and closes the file.

use std::collections::BTreeMap;

use redb::{ReadableTable, WriteTransaction};
use spandrel_model::ids::{Bucket, UnixNanos};

use super::commit::{self, Key};
use super::marks::Marks;
use crate::block::digests::sums::remove_sums;
use crate::block::error::{BlockError, KeyOrder, panic_as_damage};
use crate::block::file::{BlockFile, View, exact_filter};
use crate::block::filter::encode_row;
use crate::block::limits::SEAL_STEP_PAGES;
use crate::block::locators::{Changes, Locators};
use crate::block::open_files::Purpose;
use crate::block::read::stored_page::{StoredPage, contexts_in, remove_chunks};
use crate::block::schema::{BOUNDS, CHUNKS, FILTER, Meta, PAGES, RESOURCES, TENANTS, locator_key};
use crate::block::store::BlockStore;
use crate::guard::GuardedWrites;
use crate::page::{EncodedPage, PageMerger, PageReader};

/// A page with less than this fraction (1 / n) of a full page's spans is rewritten.
const SMALL_PART: u32 = 2;

impl BlockStore {
    /// Merges the small pages of each tenant into full ones, stores the filter and
    /// closes the file. Corrupt pages are left unchanged. When other parts of the file are damaged, it is sealed
    /// without rewriting it and without a filter; when it cannot be written, the next commit starts a new file. A
    /// later commit unseals the block; then seal it again.
    ///
    /// # Errors
    /// When there is no such block or it cannot be read. After an error of the disk or the database that is not
    /// damage, the process must stop.
    pub fn seal(&self, bucket: Bucket) -> Result<(), BlockError> {
        let file = self.file(bucket)?;
        let _writer = file.lock()?;
        if file.meta().sealed {
            return Ok(());
        }
        let sealed = panic_as_damage(|| self.seal_rewritten(&file)).or_else(|error| {
            if !error.is_damage() {
                return Err(error);
            }
            tracing::error!(bucket = bucket.0, %error, "sealing a damaged block without rewriting its pages");
            panic_as_damage(|| {
                self.seal_with(&file, |_, meta| {
                    meta.filter_rows = 0;
                    Ok(())
                })
            })
        });
        match &sealed {
            Err(error) if error.is_damage() => self.stop_writing(&file, error),
            _ => self.open.close(bucket),
        }
        sealed
    }

    fn seal_rewritten(&self, file: &BlockFile) -> Result<(), BlockError> {
        let database = self.open.get(file.bucket, &file.path, Purpose::Write)?;
        let mut tenants = Vec::new();
        for row in file.view(&self.open)?.table(TENANTS)?.iter()? {
            tenants.push(row?.1.value());
        }
        for tenant in tenants {
            let small = small_pages(
                &file.view(&self.open)?,
                tenant,
                self.options.full_page_spans,
            )?;
            // The changes of the locators are in memory until the commit.
            for groups in small.chunks(SEAL_STEP_PAGES) {
                let transaction = commit::begin(&database)?;
                let view = file.view(&self.open)?;
                let mut merger = Merger {
                    transaction: &transaction,
                    locators: view.locators()?,
                    tenant,
                    meta: commit::get_meta(&transaction)?,
                    moved: Changes::new(),
                };
                groups.iter().try_for_each(|pages| merger.merge(pages))?;
                let Merger { meta, moved, .. } = merger;
                self.change_locators(view, &transaction, &moved)?;
                commit::put_meta(&transaction, &meta)?;
                transaction.commit()?;
                file.set_meta(meta);
            }
        }
        self.seal_with(file, |transaction, meta| {
            let view = file.view(&self.open)?;
            meta.filter_rows = store_filter(&view, transaction, meta.block_id)?;
            view.locators()?.settle(transaction)
        })
    }

    /// Marks a block as sealed, in one transaction with the changes that `last` makes.
    fn seal_with(
        &self,
        file: &BlockFile,
        last: impl FnOnce(&WriteTransaction, &mut Meta) -> Result<(), BlockError>,
    ) -> Result<(), BlockError> {
        let database = self.open.get(file.bucket, &file.path, Purpose::Write)?;
        let transaction = commit::begin(&database)?;
        let mut meta = commit::get_meta(&transaction)?;
        last(&transaction, &mut meta)?;
        meta.sealed = true;
        commit::put_meta(&transaction, &meta)?;
        transaction.commit()?;
        // The filter in memory may have grown in layers; the stored one is read when it is needed.
        file.set_filter(None);
        file.set_meta(meta);
        Ok(())
    }
}

fn store_filter(
    view: &View,
    transaction: &WriteTransaction,
    block_id: u64,
) -> Result<u64, BlockError> {
    let filter = exact_filter(view)?;
    let mut rows = transaction.open_table(FILTER)?;
    rows.retain(|_, _| false)?;
    let mut count = 0;
    for (row, number) in filter.rows().zip(0u32..) {
        rows.put(number, encode_row(block_id, number, row).as_slice())?;
        count += 1;
    }
    Ok(count)
}

/// The groups of a tenant's small pages that each fit into one page.
fn small_pages(
    view: &View,
    tenant: u16,
    full_page_spans: u32,
) -> Result<Vec<Vec<u64>>, BlockError> {
    let (mut groups, mut order) = (Vec::<Vec<u64>>::new(), KeyOrder::of_table("list of pages"));
    let mut group_spans = 0;
    for row in view.table(PAGES)?.range((tenant, 0)..=(tenant, u64::MAX))? {
        let (key, row) = row?;
        let ((owner, page), (spans, ..)) = (key.value(), row.value());
        order.check(page, owner == tenant)?;
        if spans >= full_page_spans / SMALL_PART {
            continue;
        }
        group_spans += spans;
        match groups.last_mut() {
            Some(group) if group_spans <= full_page_spans => group.push(page),
            _ => {
                groups.push(vec![page]);
                group_spans = spans;
            }
        }
    }
    groups.retain(|pages| pages.len() > 1);
    Ok(groups)
}

/// Merges pages of a tenant in one transaction.
struct Merger<'a> {
    transaction: &'a WriteTransaction,
    locators: &'a Locators,
    tenant: u16,
    meta: Meta,
    /// The new locators of the fragments of the merged pages.
    moved: Changes,
}

impl Merger<'_> {
    /// Replaces some pages by one, or by several if their keys or bytes do not fit in one.
    fn merge(&mut self, mut pages: &[u64]) -> Result<(), BlockError> {
        while pages.len() > 1 {
            self.merge_first(&mut pages)?;
        }
        Ok(())
    }

    /// Takes as many of the first pages as fit in one, and replaces them by that.
    fn merge_first(&mut self, pages: &mut &[u64]) -> Result<(), BlockError> {
        let (mut merger, mut merged) = (PageMerger::default(), Vec::new());
        let mut marks = Some(Marks::default());
        while let Some((&page, rest)) = pages.split_first() {
            let source = StoredPage {
                chunks: self.transaction.open_table(CHUNKS)?,
                tenant: self.tenant,
                page,
                cache: None,
                last: None.into(),
            };
            let resources = self.transaction.open_table(RESOURCES)?;
            let added = match PageReader::open(&source) {
                Ok(reader) if !merger.has_room_for(&reader) => break,
                reader => reader.and_then(|mut reader| {
                    let fragments = reader.fragments()?;
                    merger.add(
                        &mut reader,
                        &fragments,
                        &contexts_in(&resources, self.tenant),
                    )
                }),
            };
            match added {
                Ok(()) => {
                    marks = marks.and_then(|marks| marks.and_those_of(&source));
                    merged.push(page);
                }
                Err(error) => tracing::error!(page, %error, "leaving a corrupt page unchanged"),
            }
            *pages = rest;
        }
        if merged.len() < 2 {
            return Ok(());
        }
        let Some(page) = merger.finish()? else {
            return Ok(());
        };
        let page = match marks {
            Some(marks) => marks.add_to(&page)?,
            None => page,
        };
        self.replace(&merged, &page)
    }

    fn replace(&mut self, old: &[u64], page: &EncodedPage) -> Result<(), BlockError> {
        let (transaction, tenant) = (self.transaction, self.tenant);
        let mut sequences: BTreeMap<Key, u64> = BTreeMap::new();
        for fragment in &page.fragments {
            let (shard, trace, lsn) = fragment.head.key();
            let located = self.locators.get(locator_key(tenant, shard, trace, lsn))?;
            let sequence = located.map_or(0, |located| located.sequence);
            sequences.insert((shard, trace, lsn), sequence);
        }
        let mut latest_start = page.max_start;
        {
            let mut chunks = transaction.open_table(CHUNKS)?;
            let mut pages = transaction.open_table(PAGES)?;
            for page in old {
                remove_chunks(&mut chunks, (tenant, *page))?;
                transaction.open_table(BOUNDS)?.delete((tenant, *page))?;
                remove_sums(transaction, (tenant, *page))?;
                if let Some(row) = pages.delete((tenant, *page))? {
                    latest_start = latest_start.max(UnixNanos(row.value().3));
                }
            }
        }
        self.meta.last_page += 1;
        let place = (tenant, self.meta.last_page);
        commit::put_page(transaction, tenant, place.1, page, latest_start)?;
        let sequence_of = |key: &Key| sequences.get(key).copied().unwrap_or(0);
        commit::add_locators(&mut self.moved, place, &page.fragments, &sequence_of);
        Ok(())
    }
}
