//! Walks over the pages that may have a span which meets a condition, those with the newest spans first.

use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::predicate::Predicate;
use spandrel_runtime::Shared;
use spandrel_storage::block::{BlockError, BlockInfo, BlockScan, FoundFragment, ScanRequest};
use spandrel_storage::values::{Lookup, ValueHasher};

use crate::block_error;
use crate::planned::PlannedSearch;
use crate::sources::blocks_in_range;
use crate::verify::Inspected;

/// A running walk.
#[derive(Debug)]
pub(crate) struct PageWalk {
    /// The blocks of the range, those with the newest start first.
    blocks: Vec<BlockInfo>,
    /// The number of blocks that were opened.
    opened: usize,
    /// The block that is being scanned.
    block: Option<BlockScan>,
    /// The conditions on spans.
    predicate: Predicate,
    /// The hashes that the value index looks up.
    hashes: Lookup,
}

impl PageWalk {
    pub(crate) fn new(request: &PlannedSearch, blocks: &[BlockInfo]) -> Self {
        let predicate = request.plan.span().cloned().unwrap_or_default();
        Self {
            blocks: blocks_in_range(blocks, request),
            opened: 0,
            block: None,
            hashes: Lookup::of(&predicate, &ValueHasher::new(&request.tenant)),
            predicate,
        }
    }

    pub(super) fn restart(&mut self) {
        (self.opened, self.block) = (0, None);
    }

    pub(super) fn skip_rest(&mut self) {
        (self.opened, self.block) = (self.blocks.len(), None);
    }

    /// The latest start in the pages that are left; `None` after the last one.
    pub(crate) fn latest_start(&self) -> Option<UnixNanos> {
        let in_block = self.block.as_ref().and_then(BlockScan::next_start);
        in_block.max(self.blocks.get(self.opened).map(|block| block.max_start))
    }

    /// Whether the current block has further pages.
    pub(super) fn is_within_block(&self) -> bool {
        self.block
            .as_ref()
            .and_then(BlockScan::next_start)
            .is_some()
    }

    /// Scans the next page, and opens the next block when the current one is finished.
    pub(crate) fn next(
        &mut self,
        shared: &Shared,
        request: &PlannedSearch,
        inspected: &mut Inspected,
    ) -> Result<Vec<FoundFragment>, PortError> {
        if !self.is_within_block()
            && let Some(block) = self.blocks.get(self.opened)
        {
            self.block = self.open(shared, request, block, inspected)?;
            self.opened += 1;
        }
        let Some(block) = &mut self.block else {
            return Ok(Vec::new());
        };
        let page = block.next_page().map_err(block_error)?.unwrap_or_default();
        inspected.spans += page.spans;
        inspected.bytes += page.bytes;
        inspected.unreadable.add_anywhere(page.corrupt.into());
        Ok(page.found)
    }

    fn open(
        &self,
        shared: &Shared,
        request: &PlannedSearch,
        block: &BlockInfo,
        inspected: &mut Inspected,
    ) -> Result<Option<BlockScan>, PortError> {
        // Looked up before the list of pages is read: a seal replaces pages.
        let found = (!self.hashes.is_empty()).then(|| {
            let values = &shared.storage.values;
            values.pages(block.bucket, block.block_id, &self.hashes)
        });
        if found
            .as_ref()
            .is_some_and(|found| found.excludes_all(block.last_page))
        {
            return Ok(None);
        }
        let scan = shared.storage.blocks.scan(&ScanRequest {
            bucket: block.bucket,
            tenant: &request.tenant,
            condition: &self.predicate,
            found: found.as_ref(),
            from: request.filter.from,
            // A trace in the range may have spans after it.
            to: UnixNanos(u64::MAX),
        });
        match scan {
            // The bucket expired during the search.
            Err(BlockError::NoBlock { .. }) => Ok(None),
            Err(BlockError::Unopenable { .. } | BlockError::Corrupt { .. }) => {
                inspected.unreadable.add_anywhere(1);
                Ok(None)
            }
            scan => scan.map_err(block_error),
        }
    }
}
