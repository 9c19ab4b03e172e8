//! Erases traces from a block. Their values are also in digests, resources, summaries and the free pages of the file. So the
//! other traces are committed to a new block, which then takes its place. That has a new id, so nothing that was derived from
//! the old block is used again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use redb::ReadableTable;
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId};
use spandrel_model::summary::TraceSummary;
use spandrel_model::tenancy::ErasedTraces;

use super::commit::BlockWrite;
use crate::block::continued::{LISTED_KEY, continued_in};
use crate::block::copies::damaged::fragments_on;
use crate::block::copies::export::{PagePlace, tenant_name, whole_page};
use crate::block::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use crate::block::file::{BlockFile, View};
use crate::block::limits::{EXPORT_BYTES, REWRITE_PASSES, REWRITE_STEP_SUMMARIES};
use crate::block::schema::{META, PAGES, TENANTS, locator_key};
use crate::block::store::{BlockOptions, BlockStore};
use crate::guard::GuardedWrites;
use crate::page::EncodedPage;

impl BlockWrite {
    /// Removes these traces, and misfiled fragments. Returns whether it had any. Pages keep their marks.
    ///
    /// # Errors
    /// When a page is malformed, or memory is short.
    pub fn erase(&mut self, traces: &BTreeSet<TraceId>) -> Result<bool, BlockError> {
        let (summaries, mut had_any) = (self.summaries.len(), false);
        self.summaries
            .retain(|summary| !traces.contains(&summary.trace_id));
        let summarised = self.summarised();
        for page in std::mem::take(&mut self.pages) {
            let mut kept = page.fragments.clone();
            kept.retain(|fragment| summarised.contains(&fragment.head.key()));
            had_any |= kept.len() < page.fragments.len();
            if !kept.is_empty() {
                let invalid = |_| BlockError::Invalid { part: "page" };
                self.pages.push(page.part(&kept).map_err(invalid)?);
            }
        }
        Ok(had_any || self.summaries.len() < summaries)
    }
}

impl BlockStore {
    /// Whether a block has one of these traces.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn has_any(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        traces: &[(ShardId, TraceId)],
    ) -> Result<bool, BlockError> {
        let asked = |file: &BlockFile| {
            Vec::from_iter((0..traces.len()).take_while(|_| file.bucket == bucket))
        };
        let found = self.locate(bucket, tenant, traces, &asked)?;
        Ok(found.iter().any(|fragments| !fragments.is_empty()))
    }

    /// A store in an empty directory with one empty block, whose id no block of this store has.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn draft(&self, dir: &Path, bucket: Bucket) -> Result<Self, BlockError> {
        let options = BlockOptions {
            cache_bytes: self.options.cache_bytes / 4,
            summary_cache_bytes: self.options.summary_cache_bytes / 4,
            ..self.options.clone()
        };
        let draft = Self::open(Arc::clone(&self.disk), dir, options)?;
        draft.inherit(self);
        draft.writable(bucket)?;
        Ok(draft)
    }
}

/// A block that is being written again while commits to it go on.
#[derive(Debug)]
pub struct BlockRewrite {
    old: Arc<BlockFile>,
    draft: BlockStore,
    erased: Arc<ErasedTraces>,
    /// The pages that the pass has yet to copy, and the last one that it has seen.
    pages: VecDeque<(u16, u64)>,
    last_page: u64,
    /// The summaries up to the first number are in the draft, and the pass goes up to the second. Later ones may replace those
    /// of pages that were copied.
    sequences: (u64, u64),
    passes: u32,
}

impl BlockRewrite {
    /// Begins a new block in an empty directory, which must be on the same file system.
    ///
    /// # Errors
    /// When there is no such block, or the disk fails.
    pub fn new(
        store: &BlockStore,
        (bucket, dir): (Bucket, &Path),
        erased: Arc<ErasedTraces>,
    ) -> Result<Self, BlockError> {
        let old = store.file(bucket)?;
        let sequence = old.meta().last_sequence;
        let draft = store.draft(dir, bucket)?;
        Ok(Self {
            draft,
            old,
            erased,
            pages: VecDeque::new(),
            last_page: 0,
            sequences: (sequence, sequence),
            passes: 0,
        })
    }

    /// Copies some pages. Returns false once [`Self::finish`] has little left to do.
    ///
    /// # Errors
    /// When the block cannot be read, or the disk fails. The rewrite is useless then.
    pub fn step(&mut self, store: &BlockStore) -> Result<bool, BlockError> {
        panic_as_damage(|| {
            let may_begin_pass = self.passes < REWRITE_PASSES;
            Ok(self.copy_some(store)? || (may_begin_pass && self.begin_pass(store)?))
        })
    }

    /// Copies the rest, and puts the new block in the place of the old one. `on_swap` is called before readers see that. Nobody
    /// may commit meanwhile.
    ///
    /// # Errors
    /// As [`Self::step`]. The store has the old block or the new one.
    pub fn finish(mut self, store: &BlockStore, on_swap: &dyn Fn()) -> Result<(), BlockError> {
        let old = Arc::clone(&self.old);
        let _writer = old.lock()?;
        panic_as_damage(|| {
            while self.copy_some(store)? || self.begin_pass(store)? {}
            self.copy_continued(&old.view(&store.open)?)
        })?;
        // It has begun a second file if the first was damaged on its way to the disk.
        if !self.draft.unopenable().is_empty() {
            return Err(corrupt("new file"));
        }
        let new = self.draft.file(old.bucket)?;
        drop(self);
        on_swap();
        store.replace(&old, &new)
    }

    /// Lists what the block has gained. Returns false if that is nothing.
    fn begin_pass(&mut self, store: &BlockStore) -> Result<bool, BlockError> {
        let view = self.old.view(&store.open)?;
        let (meta, mut order) = (view.meta()?, KeyOrder::of_table("list of pages"));
        let mut spans = 0;
        for row in view.table(PAGES)?.iter()? {
            let (key, row) = row?;
            order.check(key.value(), true)?;
            spans += u64::from(row.value().0);
            self.pages
                .extend(Some(key.value()).filter(|(_, page)| *page > self.last_page));
        }
        // A page that is missing in the list would be left out silently.
        if spans != meta.spans {
            return Err(corrupt("list of pages"));
        }
        (self.last_page, self.sequences.1) = (meta.last_page, meta.last_sequence);
        self.passes += 1;
        Ok(!self.pages.is_empty() || self.sequences.0 < self.sequences.1)
    }

    /// Returns false if the pass has ended.
    fn copy_some(&mut self, store: &BlockStore) -> Result<bool, BlockError> {
        match self.pages.front() {
            Some(&(tenant, _)) => self.copy_pages(store, tenant)?,
            None if self.sequences.0 < self.sequences.1 => self.copy_summaries(store)?,
            None => return Ok(false),
        }
        Ok(true)
    }

    fn copy_pages(&mut self, store: &BlockStore, tenant: u16) -> Result<(), BlockError> {
        let (view, bucket) = (self.old.view(&store.open)?, self.old.bucket);
        let mut write = BlockWrite {
            bucket,
            tenant: tenant_name(&view, tenant)?,
            pages: Vec::new(),
            summaries: Vec::new(),
        };
        let (erased, mut bytes) = (self.erased.of_tenant(&write.tenant), 0);
        while let Some(place) = self
            .pages
            .pop_front_if(|(of, _)| *of == tenant && bytes < EXPORT_BYTES)
        {
            let Some(page) = page_in_use(&view, bucket, place)? else {
                continue;
            };
            let fragments = page.fragments.iter();
            for one in fragments.filter(|one| !erased.contains(&one.head.trace_id)) {
                let summary = store.summary_of_fragment(&view, bucket, tenant, one)?;
                write.summaries.extend(summary);
            }
            bytes += page.bytes.len();
            write.pages.push(page);
        }
        drop(view);
        write.erase(erased)?;
        self.draft.commit_marked(&write)
    }

    fn copy_summaries(&mut self, store: &BlockStore) -> Result<(), BlockError> {
        let (bucket, (done, last)) = (self.old.bucket, self.sequences);
        let mut summaries = store.summaries(bucket, done, REWRITE_STEP_SUMMARIES)?;
        summaries.retain(|(sequence, _)| *sequence <= last);
        self.sequences.0 = summaries.last().ok_or_else(|| corrupt("summaries"))?.0;
        let mut newest = BTreeMap::<TenantId, BTreeMap<_, _>>::new();
        for (_, one) in summaries {
            let of_tenant = newest.entry(one.tenant.clone()).or_default();
            of_tenant.insert((one.shard, one.trace_id, one.fragment), one);
        }
        for (tenant, summaries) in newest {
            let mut changed = Vec::new();
            for summary in summaries.into_values() {
                if self.has_another(&summary)? {
                    changed.push(summary);
                }
            }
            if !changed.is_empty() {
                self.draft.replace_summaries(bucket, &tenant, &changed)?;
            }
        }
        Ok(())
    }

    /// Whether the draft has the fragment of a summary with another one. A fragment that it lacks is erased, or comes with
    /// a later page.
    fn has_another(&self, summary: &TraceSummary) -> Result<bool, BlockError> {
        let (bucket, draft) = (self.old.bucket, &self.draft);
        let view = draft.view(bucket)?;
        let Some(tenant) = view.tenant(&summary.tenant)? else {
            return Ok(false);
        };
        let key = locator_key(tenant, summary.shard, summary.trace_id, summary.fragment);
        Ok(match view.locators()?.get(key)? {
            None => false,
            Some(located) => draft.summary_at(bucket, located.sequence)? != *summary,
        })
    }

    fn copy_continued(&self, view: &View) -> Result<(), BlockError> {
        if view.table(META)?.get(LISTED_KEY)?.is_none() {
            self.draft.change(self.old.bucket, |transaction| {
                transaction.open_table(META)?.delete(LISTED_KEY)?;
                Ok(())
            })?;
        }
        for row in view.table(TENANTS)?.iter()? {
            let tenant: TenantId = row?.0.value().parse().map_err(|_| corrupt("tenant"))?;
            let erased = self.erased.of_tenant(&tenant);
            let traces = continued_in(view, &tenant, &|one| !erased.contains(&one.trace_id))?;
            if !traces.is_empty() && !self.erased.deleted_tenants.contains(&tenant) {
                self.draft
                    .add_continued(self.old.bucket, &tenant, &traces)?;
            }
        }
        Ok(())
    }
}

/// A page; `None` if a seal has merged it, or if it is damaged and a repair has stored its fragments again.
fn page_in_use(
    view: &View,
    bucket: Bucket,
    place: (u16, u64),
) -> Result<Option<EncodedPage>, BlockError> {
    if view.table(PAGES)?.get(place)?.is_none() {
        return Ok(None);
    }
    let damage = match whole_page(view, bucket, place) {
        Err(error) if error.is_damage() => error,
        read => return read.map(Some),
    };
    let (tenant, page) = place;
    let named = fragments_on(view, &mut BTreeSet::from([PagePlace { tenant, page }]))?;
    if named.is_empty() {
        Ok(None)
    } else {
        Err(damage)
    }
}
