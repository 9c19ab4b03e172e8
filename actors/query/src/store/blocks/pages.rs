//! Walks over the pages that may have a span which meets a condition, those with the newest spans first.

use std::cmp::Reverse;

use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::predicate::Predicate;
use spandrel_storage::block::find_fragments;
use spandrel_storage::block::{BlockInfo, BlockSnapshot, FoundFragment, ListedPage};
use spandrel_storage::page::{Contexts, PageError, PageReader};

use super::starts_of;
use crate::coverage::{ALL_TIMES, Gap, Starts, overlap};
use crate::store::Store;

/// Blocks whose pages a walk reads in turns, because their times overlap. Each holds a file and its resources.
const MAX_OPEN_BLOCKS: usize = 8;

/// A running walk.
pub(crate) struct PageWalk {
    /// The blocks of the range, those with the newest start first.
    blocks: Vec<BlockInfo>,
    /// The number of blocks that were opened.
    opened: usize,
    /// The opened blocks that have pages left.
    open: Vec<OpenBlock>,
    predicate: Predicate,
    condition: Condition,
    /// Pages whose spans all start after this time are skipped.
    latest: UnixNanos,
    /// A trace that lasts until this time may have spans that the walk does not read, although it reads the block of its
    /// newest summary: they are in a skipped page, or its root has arrived in a later hour than spans that all start after
    /// the range. It is final once [`Self::latest_start`] has come down to `latest`.
    pub(crate) unread_from: Option<UnixNanos>,
    /// The first bucket with such spans. No earlier one has the newest summary of their traces.
    pub(crate) first_unread: Bucket,
}

struct OpenBlock {
    snapshot: BlockSnapshot,
    contexts: Contexts,
    /// The last one comes next.
    pages: Vec<ListedPage>,
}

impl OpenBlock {
    fn latest_start(&self) -> Option<UnixNanos> {
        self.pages.last().map(|page| *page.starts.end())
    }
}

impl PageWalk {
    pub(crate) fn new(store: &Store, predicate: Predicate, all: &[BlockInfo]) -> Self {
        let mut blocks = all.to_vec();
        blocks.retain(|block| overlap(&starts_of(block), &store.starts));
        blocks.sort_by_key(|block| Reverse(block.max_start));
        let newest = blocks.iter().map(|block| block.bucket).max();
        let mut walk = Self {
            latest: ALL_TIMES.1,
            unread_from: None,
            first_unread: Bucket(u32::MAX),
            blocks,
            opened: 0,
            open: Vec::new(),
            condition: Condition::new(&predicate),
            predicate,
        };
        for block in all {
            if Some(block.bucket) < newest && block.min_start > *store.starts.end() {
                walk.note_unread(block.bucket, block.min_start);
            }
        }
        walk
    }

    /// The walk without the blocks and pages whose spans all start after a time.
    pub(crate) fn up_to(mut self, store: &Store, latest: UnixNanos) -> Self {
        self.latest = latest;
        let mut blocks = std::mem::take(&mut self.blocks);
        blocks.retain(|block| !self.skip(store, block.bucket, &starts_of(block)));
        Self { blocks, ..self }
    }

    /// Returns whether a block or a page with these starts is skipped, and notes that.
    fn skip(&mut self, store: &Store, bucket: Bucket, starts: &Starts) -> bool {
        let is_skipped = *starts.start() > self.latest && !store.is_far_ahead(bucket, starts);
        if is_skipped {
            self.note_unread(bucket, *starts.start());
        }
        is_skipped
    }

    fn note_unread(&mut self, bucket: Bucket, start: UnixNanos) {
        self.unread_from = self.unread_from.into_iter().chain([start]).min();
        self.first_unread = self.first_unread.min(bucket);
    }

    pub(crate) fn restart(&mut self) {
        (self.opened, self.open) = (0, Vec::new());
    }

    pub(crate) fn skip_rest(&mut self) {
        (self.opened, self.open) = (self.blocks.len(), Vec::new());
    }

    /// The latest start in the pages that are left; `None` after the last one.
    pub(crate) fn latest_start(&self) -> Option<UnixNanos> {
        let unopened = self.blocks.get(self.opened).map(|block| block.max_start);
        self.latest_open().max(unopened)
    }

    fn latest_open(&self) -> Option<UnixNanos> {
        self.open.iter().filter_map(OpenBlock::latest_start).max()
    }

    /// Whether an open block has further pages.
    pub(crate) fn is_within_block(&self) -> bool {
        !self.open.is_empty()
    }

    /// The fragments of the next page with spans that meet the condition.
    pub(crate) fn next(&mut self, store: &Store) -> Vec<FoundFragment> {
        self.read_next(store, find_fragments).unwrap_or_default()
    }

    /// Reads the next page. It opens the next block first, if that may have newer spans than the open ones.
    pub(crate) fn read_next<T>(
        &mut self,
        store: &Store,
        read: impl FnOnce(&mut PageReader<'_>, &Condition, &mut Contexts) -> Result<T, PageError>,
    ) -> Option<T> {
        if self.latest_open() < self.latest_start() && self.open.len() < MAX_OPEN_BLOCKS {
            let block = self.open_next(store)?;
            self.open.push(block);
        }
        let block = self.open.iter_mut().max_by_key(|one| one.latest_start())?;
        let page = block.pages.pop()?;
        let result = block.snapshot.read((page.bucket, page.page), |reader| {
            let result = read(reader, &self.condition, &mut block.contexts);
            store.note_inspected(page.spans.into(), reader.fetched_bytes() as u64);
            result.map_err(Gap::damaged)
        });
        self.open.retain(|block| !block.pages.is_empty());
        result
            .map_err(Gap::of_block)
            .flatten()
            .map_err(|gap| store.note(gap))
            .ok()
    }

    /// `None` if the block has no page to read.
    fn open_next(&mut self, store: &Store) -> Option<OpenBlock> {
        let (block, mut snapshot) = (self.blocks.get(self.opened)?, store.snapshot());
        self.opened += 1;
        // A trace in the range may have spans after it.
        let starts = *store.starts.start()..=ALL_TIMES.1;
        let mut pages = store.list_pages(&mut snapshot, block, (&self.predicate, &starts));
        let contexts = store.unless_damaged(snapshot.contexts(block.bucket), block)?;
        pages.retain(|page| !self.skip(store, page.bucket, &page.starts));
        (!pages.is_empty()).then_some(OpenBlock {
            snapshot,
            contexts,
            pages,
        })
    }
}
