//! Time series on one node: adds the spans of some cells to the accumulators of a query.
//!
//! Each span counts once, because of the order of the steps:
//!
//! 1. The shards list their live traces. An entry leaves its shard only when its spans are in a block.
//! 2. A snapshot of the blocks is taken. So every span is in the journal records of that list, in the snapshot, or both.
//! 3. A span of the journal counts unless the snapshot has it (`journal`).
//! 4. A span of the snapshot counts in the first fragment that has it (`pages`).
//! 5. An archived span counts unless one of these has it (`archives`).
//!
//! Aggregations that need whole traces read a live trace with its stored spans in step 3, and skip it in step 4. They
//! leave a trace with archived spans to step 5.
//!
//! The other spans of a trace are looked for outside the snapshot, in the blocks and the catalogue as they are. If a move
//! has changed these meanwhile, the count is repeated.

mod archives;
mod frames;
mod gaps;
mod journal;
mod page;
mod pages;
mod partial;
mod reply;
mod scan;
mod selection;
mod whole;

use std::sync::Arc;
use std::time::Duration;

use spandrel_model::error::PortError;
use spandrel_model::search::ColdReads;
use spandrel_model::series::SeriesRequest;
use spandrel_runtime::{AssemblerMessage, ColdSettings, ScanPermit, Stage};
use spandrel_storage::block::BlockInfo;
use tokio::time::Instant;

use self::archives::{ArchiveList, count_archives};
use self::frames::LiveFrames;
use self::gaps::Gaps;
use self::journal::JournalScan;
use self::pages::{HeldBlocks, PageList, PageScan};
use self::partial::PartialResult;
use self::scan::{Scan, Starts};
use crate::QueryPort;
use crate::cells::{Cells, CellsPart};
use crate::limits::{COUNT_ATTEMPTS, LISTED_SHARDS};
use crate::plan::first_bucket;

pub(crate) use archives::{ColdShare, edition};
pub(crate) use partial::Sums;
pub(crate) use selection::needs_traces;

/// One node's sums of series.
pub(crate) type SeriesPart = CellsPart<Sums>;

/// One count of some cells.
struct Attempt<'a> {
    scan: Arc<Scan>,
    partial: PartialResult,
    cold: ColdShare<'a>,
    /// The reads of earlier attempts, which count towards the bound.
    earlier: Option<ColdReads>,
    edition: Option<u64>,
    blocks: HeldBlocks,
}

impl Attempt<'_> {
    fn reads(&self) -> Option<ColdReads> {
        let own = self.scan.archives.get().map(|list| list.reads());
        let is_used = |own: &ColdReads| *own != ColdReads::default();
        self.earlier
            .into_iter()
            .chain(own.filter(is_used))
            .reduce(ColdReads::plus)
    }
}

impl QueryPort {
    /// Counts the spans of some cells, as far as the time allows. When the future is dropped, the work ends with the
    /// running step.
    pub(crate) async fn count(
        &self,
        request: SeriesRequest,
        cells: Cells,
        cold: ColdShare<'_>,
    ) -> Result<SeriesPart, PortError> {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms);
        let (mut earlier, mut attempts) = (None, 1);
        loop {
            let (began, shared) = (Instant::now(), Arc::clone(&self.shared));
            let scan = Arc::new(Scan::new(shared, request.clone(), cells.clone(), deadline));
            let mut attempt = Attempt {
                partial: PartialResult::new(&scan)?,
                scan,
                cold,
                earlier,
                edition: None,
                blocks: HeldBlocks::default(),
            };
            self.count_once(&mut attempt).await?;
            let moved = self.moved_meanwhile(&mut attempt).await;
            let has_time = Instant::now() + began.elapsed() < deadline;
            (earlier, attempts) = (attempt.reads(), attempts + 1);
            if moved.is_empty() || attempts > COUNT_ATTEMPTS || !has_time {
                let Attempt {
                    scan, mut partial, ..
                } = attempt;
                for starts in moved {
                    partial.gaps.moved(scan.affected(starts));
                }
                let known = attempt
                    .edition
                    .unwrap_or_else(|| edition(&self.cold_settings()));
                return Ok(partial.into_part(&scan, self.index_watermark(), (earlier, known)));
            }
        }
    }

    pub(crate) fn cold_settings(&self) -> Arc<ColdSettings> {
        let state = Arc::clone(&self.cluster.borrow());
        self.shared.cold.settings(&state)
    }

    async fn count_once(&self, attempt: &mut Attempt<'_>) -> Result<(), PortError> {
        let Some(pages) = self.count_live(attempt).await? else {
            attempt
                .partial
                .gaps
                .out_of_time(attempt.scan.starts.clone());
            return Ok(());
        };
        let pages = Arc::new(pages);
        pages.run(&mut attempt.partial).await?;
        count_archives(pages, &mut attempt.partial).await
    }

    /// Counts the live traces, and returns the scan of the pages that goes with them; `None` if the time ended before.
    /// It keeps the tenant's place throughout, so that few lists of live traces are in memory at once.
    async fn count_live(&self, attempt: &mut Attempt<'_>) -> Result<Option<PageScan>, PortError> {
        let scan = &Arc::clone(&attempt.scan);
        let Some(place) = scan.place().await else {
            return Ok(None);
        };
        let Some(frames) = self.list_live(scan, &place).await? else {
            return Ok(None);
        };
        let Some(mut list) = PageList::of(scan, &place).await? else {
            return Ok(None);
        };
        attempt.partial.gaps.add(std::mem::take(&mut list.gaps));
        attempt.blocks = std::mem::take(&mut list.blocks);
        if attempt.cold.sharers > 0 && !self.list_archives(attempt, &place).await? {
            return Ok(None);
        }
        let journal = JournalScan::new(scan, frames, Arc::clone(&list.snapshot))?;
        let counted = journal.run(scan, &place, &mut attempt.partial).await?;
        PageScan::new(Arc::clone(scan), list, counted).map(Some)
    }

    /// Gives the scan its archives. Returns false if the time ended before.
    async fn list_archives(
        &self,
        attempt: &mut Attempt<'_>,
        place: &ScanPermit,
    ) -> Result<bool, PortError> {
        let (scan, ColdShare { access, sharers }) = (&attempt.scan, attempt.cold);
        attempt.edition = Some(edition(&self.cold_settings()));
        let Some(reader) = access.open(&scan.request.tenant, scan.deadline).await else {
            return Ok(true);
        };
        attempt.edition = Some(edition(&reader.settings));
        reader.share_bound(sharers, attempt.earlier.unwrap_or_default());
        let first = first_bucket(*scan.reach().start(), self.shared.storage.bucket_nanos);
        let range = (*scan.starts.start(), scan.starts.end().plus(1));
        let mut gaps = Gaps::default();
        gaps.unknown = reader.unknown_archives(first, range);
        let Some(turn) = scan.turn(place).await else {
            return Ok(false);
        };
        let held = attempt.blocks.held.clone();
        let list = move |scan: &Scan| (ArchiveList::new(scan, reader, &held, &mut gaps), gaps);
        let (list, gaps) = scan.step(turn, list).await;
        attempt.partial.gaps.add(gaps);
        if let Some(list) = list? {
            scan.archives.get_or_init(|| Arc::new(list));
        }
        Ok(true)
    }

    /// The starts of the spans that have changed their place in a way that the attempt cannot have followed.
    async fn moved_meanwhile(&self, attempt: &mut Attempt<'_>) -> Vec<Starts> {
        let HeldBlocks { mut held, replaced } = std::mem::take(&mut attempt.blocks);
        // The snapshot outlives its blocks, but it has neither their summaries nor the blocks around it.
        let is_beyond_snapshot =
            attempt.scan.needs_traces() || attempt.partial.gaps.has_unreadable();
        held.retain(|_| is_beyond_snapshot);
        let moved_before = self.cold_settings().moved_before();
        if held.iter().any(|block| block.bucket < moved_before) {
            let store = Arc::clone(&self.shared.storage.blocks);
            let is_gone = move |block: &BlockInfo| {
                let is_same = |now: BlockInfo| now.block_id == block.block_id;
                block.bucket < moved_before
                    && !store
                        .block(block.bucket)
                        .ok()
                        .flatten()
                        .is_some_and(is_same)
            };
            let gone = move || held.into_iter().filter(is_gone).collect();
            held = self.shared.block(Stage::Query, gone).await;
        } else {
            held.clear();
        }
        let blocks = held.into_iter().chain(replaced);
        let mut moved = Vec::from_iter(blocks.map(|block| block.min_start..=block.max_start));
        moved.extend(
            attempt
                .scan
                .archives
                .get()
                .into_iter()
                .flat_map(|list| list.outdated()),
        );
        moved
    }

    /// The live traces and their frames; `None` if the time ended before they were known.
    async fn list_live(
        &self,
        scan: &Arc<Scan>,
        place: &ScanPermit,
    ) -> Result<Option<LiveFrames>, PortError> {
        let part = scan.cells.part();
        let mut frames = LiveFrames::new(scan)?;
        for shards in Vec::from_iter(part.stored.iter()).chunks(LISTED_SHARDS) {
            let lists = shards.iter().map(|&shard| {
                let (tenant, depth) = (scan.request.tenant.clone(), part.depth(shard));
                let range = scan.request.steps.covered();
                let list = move |reply| AssemblerMessage::LiveTraces(tenant, range, depth, reply);
                async move { Ok::<_, PortError>((shard, self.ask(shard, list).await?)) }
            });
            let lists = futures_util::future::try_join_all(lists);
            let Ok(lists) = tokio::time::timeout_at(scan.deadline, lists).await else {
                return Ok(None);
            };
            let lists = lists?;
            if lists.iter().all(|(_, traces)| traces.is_empty()) {
                continue;
            }
            frames.pay(lists.iter().map(|(_, traces)| traces.len()).sum())?;
            let Some(turn) = scan.turn(place).await else {
                return Ok(None);
            };
            let add = move |scan: &Scan| frames.add(scan, lists).map(|()| frames);
            frames = scan.step(turn, add).await?;
        }
        Ok(Some(frames))
    }
}
