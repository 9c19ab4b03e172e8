//! Time series on one node: adds the spans of some cells to the accumulators of a query.
//!
//! Each span counts once, because of the order of the steps:
//!
//! 1. The shards list their live traces. An entry leaves its shard only when its spans are in a block.
//! 2. A snapshot of the blocks is taken. So every span is in the journal records of that list, in the snapshot, or both.
//! 3. A span of the journal counts unless the snapshot has it (`journal`).
//! 4. A span of the snapshot counts in the first fragment that has it (`pages`).
//!
//! Aggregations that need whole traces read a live trace with its stored spans in step 3, and skip it in step 4.

mod cells;
mod frames;
mod gaps;
mod journal;
mod memory;
mod page;
mod pages;
mod plan;
#[cfg(test)]
mod plan_test;
mod reply;
mod scan;
mod selection;
mod tally;
mod whole;

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::search::{MissingPart, Receipt};
use spandrel_model::series::SeriesRequest;
use spandrel_runtime::{AssemblerMessage, ScanPermit};

use self::frames::LiveFrames;
use self::journal::JournalScan;
use self::pages::{PageList, PageScan};
use self::scan::Scan;
use self::tally::Tally;
use crate::QueryPort;
use crate::limits::LISTED_SHARDS;

pub(crate) use cells::Cells;
pub(crate) use memory::Memory;
pub(crate) use plan::{CellPlan, Lack, lacks};
pub(crate) use selection::needs_traces;
pub(crate) use tally::Sums;

/// One node's response about some cells.
#[derive(Debug)]
pub(crate) struct SeriesPart {
    pub(crate) sums: Sums,
    pub(crate) receipt: Receipt,
    /// Data that the node holds but cannot read. It is not in the receipt, because another holder may be asked.
    pub(crate) damage: Option<MissingPart>,
}

impl QueryPort {
    /// Counts the spans of some cells, as far as the time allows. When the future is dropped, the work ends with the
    /// running step.
    pub(crate) async fn count(
        &self,
        request: SeriesRequest,
        cells: Cells,
    ) -> Result<SeriesPart, PortError> {
        let scan = Arc::new(Scan::new(Arc::clone(&self.shared), request, cells));
        let mut tally = Tally::new(&scan)?;
        match self.count_live(&scan, &mut tally).await? {
            Some(pages) => pages.run(&mut tally).await?,
            None => tally.gaps.out_of_time(scan.starts.clone()),
        }
        Ok(tally.into_part(&scan, self.index_watermark()))
    }

    /// Counts the live traces, and returns the scan of the pages that goes with them; `None` if the time ended before.
    /// It keeps the tenant's place throughout, so that few lists of live traces are in memory at once.
    async fn count_live(
        &self,
        scan: &Arc<Scan>,
        tally: &mut Tally,
    ) -> Result<Option<PageScan>, PortError> {
        let Some(place) = scan.place().await else {
            return Ok(None);
        };
        let Some(frames) = self.list_live(scan, &place).await? else {
            return Ok(None);
        };
        let Some(mut list) = PageList::of(scan, &place).await? else {
            return Ok(None);
        };
        tally.gaps.add(std::mem::take(&mut list.gaps));
        let journal = JournalScan::new(scan, frames, Arc::clone(&list.snapshot))?;
        let counted = journal.run(scan, &place, tally).await?;
        PageScan::new(Arc::clone(scan), list, counted).map(Some)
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
