//! Walks over the pages that may have a span which meets a condition, those with the newest spans first.

use std::cmp::Reverse;

use spandrel_model::evaluate::Condition;
use spandrel_model::ids::UnixNanos;
use spandrel_model::predicate::Predicate;
use spandrel_storage::block::find_fragments;
use spandrel_storage::block::{BlockInfo, BlockSnapshot, FoundFragment, ListedPage};
use spandrel_storage::page::{Contexts, PageError, PageReader};

use super::starts_of;
use crate::coverage::{ALL_TIMES, Gap, overlap};
use crate::store::Store;

/// A running walk.
pub(crate) struct PageWalk {
    /// The blocks of the range, those with the newest start first.
    blocks: Vec<BlockInfo>,
    /// The number of blocks that were opened.
    opened: usize,
    /// The block that is being scanned, with its resources and scopes.
    block: Option<(BlockSnapshot, Contexts)>,
    /// The pages that are left of it. The last one comes next.
    pages: Vec<ListedPage>,
    predicate: Predicate,
    condition: Condition,
    /// A trace that lasts until this time may have spans that the walk does not read, although it reads the block of its
    /// newest summary: its root has arrived in a later hour than spans that all start after the range.
    pub(crate) unread_from: Option<UnixNanos>,
}

impl PageWalk {
    pub(crate) fn new(store: &Store, predicate: Predicate, all: &[BlockInfo]) -> Self {
        let mut blocks = all.to_vec();
        blocks.retain(|block| overlap(&starts_of(block), &store.starts));
        blocks.sort_by_key(|block| Reverse(block.max_start));
        let newest = blocks.iter().map(|block| block.bucket).max();
        let earlier = all
            .iter()
            .filter(|block| Some(block.bucket) < newest)
            .map(|block| block.min_start);
        Self {
            unread_from: earlier.filter(|start| start > store.starts.end()).min(),
            blocks,
            opened: 0,
            block: None,
            pages: Vec::new(),
            condition: Condition::new(&predicate),
            predicate,
        }
    }

    pub(crate) fn restart(&mut self) {
        (self.opened, self.pages) = (0, Vec::new());
    }

    pub(crate) fn skip_rest(&mut self) {
        (self.opened, self.pages) = (self.blocks.len(), Vec::new());
    }

    /// The latest start in the pages that are left; `None` after the last one.
    pub(crate) fn latest_start(&self) -> Option<UnixNanos> {
        let in_block = self.pages.last().map(|page| *page.starts.end());
        in_block.max(self.blocks.get(self.opened).map(|block| block.max_start))
    }

    /// Whether the current block has further pages.
    pub(crate) fn is_within_block(&self) -> bool {
        !self.pages.is_empty()
    }

    /// The fragments of the next page with spans that meet the condition.
    pub(crate) fn next(&mut self, store: &Store) -> Vec<FoundFragment> {
        self.read_next(store, find_fragments).unwrap_or_default()
    }

    /// Reads the next page, and opens the next block when the current one is finished.
    pub(crate) fn read_next<T>(
        &mut self,
        store: &Store,
        read: impl FnOnce(&mut PageReader<'_>, &Condition, &mut Contexts) -> Result<T, PageError>,
    ) -> Option<T> {
        if self.pages.is_empty() {
            let (block, mut snapshot) = (self.blocks.get(self.opened)?, store.snapshot());
            self.opened += 1;
            // A trace in the range may have spans after it.
            let starts = *store.starts.start()..=ALL_TIMES.1;
            let pages = store.list_pages(&mut snapshot, block, (&self.predicate, &starts));
            let contexts = store.unless_damaged(snapshot.contexts(block.bucket), block)?;
            (self.block, self.pages) = (Some((snapshot, contexts)), pages);
        }
        let (page, (snapshot, contexts)) = self.pages.pop().zip(self.block.as_mut())?;
        let result = snapshot.read((page.bucket, page.page), |reader| {
            let result = read(reader, &self.condition, contexts);
            store.note_inspected(page.spans.into(), reader.fetched_bytes() as u64);
            result.map_err(Gap::damaged)
        });
        result
            .map_err(Gap::damaged)
            .flatten()
            .map_err(|gap| store.note(gap))
            .ok()
    }
}
