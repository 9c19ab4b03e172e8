//! Lists the pages that a query for series reads, and divides them among cores.

use std::sync::Arc;

use foldhash::fast::FixedState;
use futures_util::future::try_join_all;
use hashbrown::HashSet;
use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_runtime::ScanPermit;
use spandrel_storage::block::{BlockError, BlockInfo, BlockSnapshot, ListedPage};
use spandrel_storage::values::{Lookup, ValueHasher};

use super::gaps::Gaps;
use super::journal::CountedTraces;
use super::page::PageCounter;
use super::partial::PartialResult;
use super::scan::{Scan, overlap};
use crate::limits::{
    FURTHER_CORES_CREDIT_SHARE, MAX_SERIES_BLOCKS, PAGES_PER_CORE, STEP_PAGE_SPANS, STEP_PAGES,
};
use crate::paid::Paid;
use crate::plan::first_bucket;
use crate::storage_error;

/// The blocks that a scan relies on.
#[derive(Default)]
pub(super) struct HeldBlocks {
    /// The blocks of the snapshot, and those around it in which it looks for the other spans of traces.
    pub(super) held: Vec<BlockInfo>,
    /// Blocks that were removed and begun again while the snapshot was taken, so that it may have either.
    pub(super) replaced: Vec<BlockInfo>,
}

/// A snapshot of the blocks, with the pages that may have spans that count.
pub(super) struct PageList {
    pub(super) snapshot: Arc<BlockSnapshot>,
    pub(super) gaps: Gaps,
    pub(super) blocks: HeldBlocks,
    /// By bucket and latest start. The last one is read first, so that a deadline cuts off the oldest spans.
    pages: Vec<ListedPage>,
    memory: Paid,
}

impl PageList {
    /// Takes the snapshot, one block a step; `None` if the time ended before.
    pub(super) async fn of(
        scan: &Arc<Scan>,
        place: &ScanPermit,
    ) -> Result<Option<Self>, PortError> {
        let Some(turn) = scan.turn(place).await else {
            return Ok(None);
        };
        let blocks = scan.step(turn, blocks_in_reach).await?.into_iter();
        let (blocks, held): (Vec<_>, _) = blocks.partition(|block| {
            block.unopenable.is_some()
                || overlap(&(block.min_start..=block.max_start), &scan.starts)
        });
        let mut relied_on = HeldBlocks {
            held,
            ..HeldBlocks::default()
        };
        let (store, tenant) = (&scan.shared.storage.blocks, &scan.request.tenant);
        let mut snapshot = BlockSnapshot::new(Arc::clone(store), tenant.clone());
        let lookup = Arc::new(Lookup::of(&scan.selections.any, &ValueHasher::new(tenant)));
        let (mut pages, mut gaps) = (Vec::new(), Gaps::default());
        let mut memory = Paid::for_scan(&scan.shared, 0)?;
        let (older, newest) = blocks.split_at(blocks.len().saturating_sub(MAX_SERIES_BLOCKS));
        for block in older {
            gaps.beyond_block_limit(block.min_start..=block.max_start);
        }
        for block in newest {
            let Some(turn) = scan.turn(place).await else {
                return Ok(None);
            };
            let (lookup, listed) = (Arc::clone(&lookup), block.clone());
            let add =
                move |scan: &Scan| (add_block(scan, &mut snapshot, &listed, &lookup), snapshot);
            let added;
            (added, snapshot) = scan.step(turn, add).await;
            match added {
                Ok((listed, now)) => {
                    pages.extend(listed);
                    match now {
                        Some(id) if id != block.block_id => relied_on.replaced.push(block.clone()),
                        _ => relied_on.held.push(block.clone()),
                    }
                }
                // The bucket has expired or moved meanwhile.
                Err(BlockError::NoBlock { .. }) => {}
                Err(error) if block.unopenable.is_some() => {
                    gaps.unreadable(scan.starts.clone(), &error)
                }
                Err(error) => gaps.unreadable(block.min_start..=block.max_start, &error),
            }
            memory.resize(pages.capacity() * size_of::<ListedPage>())?;
        }
        pages.sort_by_key(|page| (page.bucket, *page.starts.end()));
        Ok(Some(Self {
            snapshot: Arc::new(snapshot),
            gaps,
            blocks: relied_on,
            pages,
            memory,
        }))
    }
}

/// The blocks that the tenant may see and that may have spans for the query, oldest first.
fn blocks_in_reach(scan: &Scan) -> Result<Vec<BlockInfo>, PortError> {
    let (storage, starts) = (&scan.shared.storage, scan.reach());
    let oldest = scan.shared.hidden_before(&scan.request.tenant);
    let mut blocks = storage.blocks.buckets().map_err(storage_error)?;
    blocks.retain(|block| {
        let is_in_range = match block.unopenable {
            None => overlap(&(block.min_start..=block.max_start), &starts),
            Some(_) => block.bucket >= first_bucket(*scan.starts.start(), storage.bucket_nanos),
        };
        is_in_range && block.bucket >= oldest
    });
    blocks.sort_by_key(|block| block.bucket);
    Ok(blocks)
}

/// Returns the pages to read, and the id that the bucket's block has afterwards.
fn add_block(
    scan: &Scan,
    snapshot: &mut BlockSnapshot,
    block: &BlockInfo,
    lookup: &Lookup,
) -> Result<(Vec<ListedPage>, Option<u64>), BlockError> {
    if let Some(reason) = block.unopenable.clone() {
        let bucket = block.bucket;
        return Err(BlockError::Unopenable { bucket, reason });
    }
    // Looked up before the list of pages is read: a seal replaces pages.
    let values = &scan.shared.storage.values;
    let found = (!lookup.is_empty()).then(|| values.pages(block.bucket, block.block_id, lookup));
    if found
        .as_ref()
        .is_some_and(|found| found.excludes_all(block.last_page))
    {
        return Ok((Vec::new(), Some(block.block_id)));
    }
    let pages = snapshot.add(
        block.bucket,
        &scan.starts,
        &scan.selections.any,
        found.as_ref(),
    )?;
    let now = scan.shared.storage.blocks.block(block.bucket)?;
    Ok((pages, now.map(|now| now.block_id)))
}

/// A scan of pages, which all its cores share.
pub(super) struct PageScan {
    pub(super) scan: Arc<Scan>,
    pub(super) snapshot: Arc<BlockSnapshot>,
    /// Live traces that were counted whole.
    pub(super) live: CountedTraces,
    /// Traces with several fragments that were counted whole, and the credit for that set.
    several: Mutex<(HashSet<TraceId, FixedState>, Paid)>,
    /// The pages that no core has taken yet.
    pages: Mutex<Vec<ListedPage>>,
    _memory: Paid,
}

impl PageScan {
    pub(super) fn new(
        scan: Arc<Scan>,
        list: PageList,
        live: CountedTraces,
    ) -> Result<Self, PortError> {
        Ok(Self {
            several: Mutex::new((HashSet::default(), Paid::for_scan(&scan.shared, 0)?)),
            scan,
            snapshot: list.snapshot,
            live,
            pages: Mutex::new(list.pages),
            _memory: list.memory,
        })
    }

    /// Returns true to the first caller that wants to count a trace with several fragments.
    pub(super) fn claim(&self, trace_id: TraceId) -> Result<bool, PortError> {
        let (traces, memory) = &mut *self.several.lock();
        let is_first = traces.insert(trace_id);
        memory.resize(traces.allocation_size()).map(|()| is_first)
    }

    /// Counts as many pages as the time allows, and adds them to `partial`.
    pub(super) async fn run(
        self: &Arc<Self>,
        partial: &mut PartialResult,
    ) -> Result<(), PortError> {
        // One step alone, which shows how much memory a core needs.
        let first = self.work(PageCounter::new(&self.scan)?, 1).await?;
        let further = (1..self.cores(&first)).map(|_| PageCounter::new(&self.scan));
        let further = further.collect::<Result<Vec<_>, _>>()?;
        let counters = std::iter::once(first).chain(further);
        for counter in try_join_all(counters.map(|one| self.work(one, usize::MAX))).await? {
            partial.merge(counter.partial)?;
        }
        for page in self.pages.lock().drain(..) {
            partial.gaps.out_of_time(page.starts);
        }
        Ok(())
    }

    /// The number of cores for the remaining pages.
    fn cores(&self, first: &PageCounter) -> usize {
        let scans = &self.scan.shared.scans;
        let memory = usize::try_from(scans.pool.capacity()).unwrap_or(usize::MAX);
        let affordable = memory / FURTHER_CORES_CREDIT_SHARE / first.memory_bytes().max(1);
        let useful = self.pages.lock().len().div_ceil(PAGES_PER_CORE);
        useful.min(affordable).min(scans.cores())
    }

    /// Counts pages on one core, until none is left, the time is over, or it has made so many steps.
    async fn work(
        self: &Arc<Self>,
        mut counter: PageCounter,
        steps: usize,
    ) -> Result<PageCounter, PortError> {
        for _ in 0..steps {
            if !self.pages.lock().is_empty()
                && let Some(place) = self.scan.place().await
                && let Some(turn) = self.scan.turn(&place).await
            {
                let pages = Arc::clone(self);
                let step = move |_: &Scan| pages.step(&mut counter).map(|()| counter);
                counter = self.scan.step(turn, step).await?;
            } else {
                break;
            }
        }
        Ok(counter)
    }

    /// Counts a few pages, or one if its traces are evaluated whole.
    fn step(&self, counter: &mut PageCounter) -> Result<(), PortError> {
        let mut spans = 0;
        for _ in 0..STEP_PAGES {
            let Some(page) = self.pages.lock().pop() else {
                break;
            };
            counter.count(self, &page)?;
            spans += u64::from(page.spans);
            if spans >= STEP_PAGE_SPANS || !self.scan.selections.of_traces.is_empty() {
                break;
            }
        }
        Ok(())
    }
}
