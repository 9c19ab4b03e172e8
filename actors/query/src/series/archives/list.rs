//! Lists the archives that a query for series reads, and finds traces in them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, ShardId, TraceId};
use spandrel_model::search::ColdReads;
use spandrel_model::shard_set::ShardSet;
use spandrel_storage::archive::{ArchiveEntry, ArchiveId, CatalogueHour, Head, shards_to_read};
use spandrel_storage::block::{BlockInfo, ShardTallies};

use super::scattered::{Backlog, Scattered};
use crate::cold::reads::{ArchiveReader, ColdFailure};
use crate::series::gaps::Gaps;
use crate::series::partial::Fault;
use crate::series::scan::{Scan, Starts, overlap};
use crate::series::whole::WeighedTrace;

/// An archive with spans that the blocks of this node may lack.
pub(super) struct ListedArchive {
    pub(super) id: ArchiveId,
    pub(super) starts: Starts,
    /// The shards to read in it, including those of cells that another node counts.
    pub(super) shards: ShardSet,
}

/// A part of a listed archive.
#[derive(Clone)]
pub(super) struct Place {
    /// The position of the archive in the list.
    pub(super) rank: usize,
    pub(super) head: Arc<Head>,
    pub(super) part: usize,
}

impl Place {
    pub(super) fn key(&self) -> (usize, usize) {
        (self.rank, self.part)
    }

    pub(super) fn starts(&self) -> &Starts {
        let part = self.head.parts.get(self.part);
        part.map_or(&self.head.entry.starts, |part| &part.span_starts)
    }
}

/// The archives of one scan.
pub(in crate::series) struct ArchiveList {
    pub(super) reader: ArchiveReader,
    /// Newest first.
    pub(super) archives: Vec<ListedArchive>,
    /// Traces of the journal and the blocks that wait for their archived spans.
    pub(super) deferred: Mutex<Backlog>,
    ranks: BTreeMap<ArchiveId, usize>,
    buckets: Range<Bucket>,
    /// The catalogue before the list was made.
    hours: Arc<BTreeMap<Bucket, CatalogueHour>>,
    /// The catalogue was asked for a trace, which relies on its being unchanged.
    has_located: AtomicBool,
}

impl ArchiveList {
    /// Lists the archives beside the blocks that the scan `holds`; `None` if there is nothing to read.
    pub(in crate::series) fn new(
        scan: &Scan,
        reader: ArchiveReader,
        holds: &[BlockInfo],
        gaps: &mut Gaps,
    ) -> Result<Option<Self>, PortError> {
        let hours = scan.shared.cold.catalogue.hours();
        let archives = list(scan, reader.buckets.clone(), holds, gaps).unwrap_or_else(|failure| {
            gaps.cold(scan.starts.clone(), failure);
            Vec::new()
        });
        let (Some(newest), Some(oldest)) = (archives.first(), archives.last()) else {
            return Ok(None);
        };
        let ranks = archives.iter().enumerate();
        Ok(Some(Self {
            buckets: oldest.id.bucket..Bucket(newest.id.bucket.0.saturating_add(1)),
            ranks: ranks.map(|(rank, one)| (one.id.clone(), rank)).collect(),
            deferred: Mutex::new(Backlog::new(scan)?),
            has_located: AtomicBool::new(false),
            reader,
            archives,
            hours,
        }))
    }

    pub(in crate::series) fn reads(&self) -> ColdReads {
        self.reader.reads()
    }

    pub(super) fn head(&self, id: &ArchiveId) -> Result<Arc<Head>, ColdFailure> {
        let head = self.reader.shared().cold.catalogue.head(id)?;
        head.ok_or(ColdFailure::Lagging)
    }

    /// The parts that may have spans of a trace with such starts. Notes those in cells that another node counts.
    pub(super) fn places(
        &self,
        scan: &Scan,
        trace: (ShardId, TraceId),
        starts: &Starts,
        gaps: &mut Gaps,
    ) -> Result<Vec<Place>, ColdFailure> {
        let mut places = self.places_of_all(scan, &[trace], starts, gaps)?;
        Ok(places.pop().unwrap_or_default())
    }

    /// [`Self::places`] for each of many traces.
    pub(super) fn places_of_all(
        &self,
        scan: &Scan,
        traces: &[(ShardId, TraceId)],
        starts: &Starts,
        gaps: &mut Gaps,
    ) -> Result<Vec<Vec<Place>>, ColdFailure> {
        self.has_located.store(true, Ordering::Relaxed);
        let (catalogue, tenant) = (&scan.shared.cold.catalogue, &scan.request.tenant);
        let found = catalogue.locate_all(tenant, traces, self.buckets.clone())?;
        let places = traces.iter().zip(found).map(|(&(shard, _), found)| {
            let mut places = self.listed(shard, found);
            places.retain(|place| overlap(place.starts(), starts));
            let is_own = |place: &Place| scan.cells.contains(place.head.entry.id.bucket, shard);
            if !places.iter().all(is_own) {
                gaps.divided(scan.starts.clone(), shard);
            }
            places
        });
        Ok(places.collect())
    }

    /// The found parts of the archives in which the scan reads a shard.
    fn listed(&self, shard: ShardId, found: Vec<(Arc<Head>, Vec<usize>)>) -> Vec<Place> {
        let mut places = Vec::new();
        for (head, parts) in found {
            let rank = self.ranks.get(&head.entry.id).copied();
            let has_shard = |one: &ListedArchive| one.shards.contains(shard);
            if let Some(rank) = rank.filter(|rank| self.archives.get(*rank).is_some_and(has_shard))
            {
                let place = |part| Place {
                    rank,
                    head: Arc::clone(&head),
                    part,
                };
                places.extend(parts.into_iter().map(place));
            }
        }
        places
    }

    /// Whether a trace of the journal or the blocks has archived spans too.
    pub(in crate::series) fn has_trace(
        &self,
        scan: &Scan,
        trace: (ShardId, TraceId),
        gaps: &mut Gaps,
    ) -> Result<bool, Fault> {
        Ok(!self
            .places(scan, trace, &scan.surroundings(), gaps)?
            .is_empty())
    }

    /// Leaves such a trace to the scan of the archives, which counts it whole.
    pub(in crate::series) fn defer(
        &self,
        scan: &Scan,
        trace: WeighedTrace,
        gaps: &mut Gaps,
    ) -> Result<(), Fault> {
        let key = (trace.shard, trace.trace_id);
        let places = self.places(scan, key, &scan.surroundings(), gaps)?;
        let scattered = Scattered::whole(trace, places, scan.starts.clone());
        Ok(self.deferred.lock().extend([scattered])?)
    }

    /// The starts of the archives in which traces may have been missed, because their hour has got another manifest.
    pub(in crate::series) fn outdated(&self) -> Vec<Starts> {
        if !self.has_located.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let now = self.reader.shared().cold.catalogue.hours();
        let archives = self.archives.iter();
        let changed =
            archives.filter(|one| now.get(&one.id.bucket) != self.hours.get(&one.id.bucket));
        changed.map(|one| one.starts.clone()).collect()
    }
}

fn list(
    scan: &Scan,
    buckets: Range<Bucket>,
    holds: &[BlockInfo],
    gaps: &mut Gaps,
) -> Result<Vec<ListedArchive>, ColdFailure> {
    let (catalogue, tenant) = (&scan.shared.cold.catalogue, &scan.request.tenant);
    let (reach, of_node) = (scan.reach(), scan.cells.part().stored);
    let mut held = BTreeMap::new();
    for block in holds.iter().filter(|block| buckets.contains(&block.bucket)) {
        held.extend(counted_spans(scan, block)?.map(|tallies| (block.bucket, tallies)));
    }
    let mut archives = Vec::new();
    catalogue.visit_archives(tenant, buckets, &mut |entries| {
        let is_in_reach = |entry: &ArchiveEntry| overlap(&entry.starts, &reach);
        if !entries.iter().any(is_in_reach) {
            return true;
        }
        for (entry, shards) in entries.iter().zip(shards_to_read(&entries)) {
            let is_held = |shard: ShardId| {
                let partial = held.get(&entry.id.bucket).and_then(|held| held.get(&shard));
                partial.is_some_and(|partial| entry.covers(shard, *partial))
            };
            let is_wanted = |shard: &ShardId| of_node.contains(*shard) && !is_held(*shard);
            let shards: ShardSet = shards.iter().filter(is_wanted).collect();
            if is_in_reach(entry) && !shards.is_empty() {
                archives.push(ListedArchive {
                    id: entry.id.clone(),
                    starts: entry.starts.clone(),
                    shards,
                });
            }
        }
        true
    })?;
    let lacking = catalogue.lacking(Some(tenant))?;
    for unknown in archives.extract_if(.., |one| lacking.contains(&one.id)) {
        gaps.cold(scan.affected(unknown.starts), ColdFailure::Lagging);
    }
    archives.reverse();
    Ok(archives)
}

/// The tenant's spans in a block when the mover counted it, if that was before the scan. A block only gains spans.
fn counted_spans(scan: &Scan, block: &BlockInfo) -> Result<Option<ShardTallies>, ColdFailure> {
    let tenant = &scan.request.tenant;
    let census = scan.shared.cold.catalogue.census(block.bucket)?;
    let census = census.filter(|census| {
        census.version.block_id == block.block_id
            && census.version.last_page <= block.last_page
            && !census.damaged.contains(tenant)
    });
    Ok(census.and_then(|mut census| census.tenants.remove(tenant)))
}
