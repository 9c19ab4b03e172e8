//! Finds a trace in all archives at once. Asking the run of each archive would take thousands of lookups, so the
//! directory has one file for each week, from the hashes of ids to the places of their parts.
//!
//! The catalogue has each id once. The run of a new archive lies in the database, where it is asked by itself, until a
//! merge moves its ids into a file.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use redb::{ReadTransaction, ReadableDatabase, ReadableTable};
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId};

use super::id_files::damaged_file;
use super::merge::Merge;
use super::schema::{
    ARCHIVES, FREED, IDS, PLACES, PlacedArchive, WEEKS, Week, damaged, decode_archives, week,
};
use super::write::change_freed;
use super::{Catalogue, Files, failed};
use crate::archive::error::ArchiveError;
use crate::archive::head::Head;
use crate::archive::limits::{COMPACTED_SHARE, DIRECTORY_BUCKETS, MIN_COMPACTED_BYTES};
use crate::archive::manifest::{ArchiveId, shards_to_read};
use crate::block::BlockError;
use crate::values::ValueHasher;

/// What the directory may have to do.
#[derive(Debug, Default)]
pub(super) struct DirectoryWork {
    /// The weeks in which a merge may be due.
    pub(super) weeks: BTreeSet<u32>,
    /// The week that got the last archive.
    pub(super) growing: Option<u32>,
    /// The database may be worth compacting.
    pub(super) may_compact: bool,
}

/// Archives, each with the numbers of some of its parts.
type FoundParts = Vec<(Arc<Head>, Vec<usize>)>;

impl Catalogue {
    /// The archives of some buckets with each trace, oldest first, without those whose shard need not be read or whose ids
    /// are [lacking](Self::lacking). A part is named in vain about once in 2^40 / (its traces) lookups.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn locate_all(
        &self,
        tenant: &TenantId,
        traces: &[(ShardId, TraceId)],
        buckets: Range<Bucket>,
    ) -> Result<Vec<FoundParts>, ArchiveError> {
        let hasher = ValueHasher::new(tenant);
        self.using(|files| {
            let _held = files.ids.hold();
            let transaction = files.database.begin_read()?;
            let mut found = Vec::from_iter(traces.iter().map(|(_, trace)| Found {
                hash: hasher.link(&trace.0),
                places: BTreeMap::new(),
            }));
            let is_wanted = |id: &ArchiveId| id.tenant == *tenant && buckets.contains(&id.bucket);
            for week in self.weeks(&buckets) {
                find_in_week(files, &transaction, (week, &is_wanted), &mut found)?;
            }
            let found = traces.iter().zip(found);
            found
                .map(|((shard, _), found)| self.parts(&transaction, *shard, found))
                .collect()
        })
    }

    fn parts(
        &self,
        transaction: &ReadTransaction,
        shard: ShardId,
        found: Found,
    ) -> Result<FoundParts, BlockError> {
        let mut parts = Vec::new();
        for (id, places) in found.places {
            if is_read(transaction, &id, shard)?
                && let Some(head) = self.head_in(transaction, &id)?
            {
                let pages = places.into_iter().filter_map(|at| head.ids.run.page_at(at));
                let own = Vec::from_iter(head.parts_of(&Vec::from_iter(pages)));
                parts.extend((!own.is_empty()).then_some((head, own)));
            }
        }
        Ok(parts)
    }

    /// The weeks that have archives in these buckets.
    fn weeks(&self, buckets: &Range<Bucket>) -> Vec<u32> {
        let (hours, mut weeks, mut from) = (self.hours(), Vec::new(), buckets.start);
        while from < buckets.end
            && let Some((bucket, _)) = hours.range(from..buckets.end).next()
        {
            weeks.push(week(*bucket));
            from = Bucket((week(*bucket) + 1).saturating_mul(DIRECTORY_BUCKETS));
        }
        weeks
    }

    /// Whether [`Self::update_directory`] may have something to do. It does not block.
    #[must_use]
    pub fn is_directory_due(&self) -> bool {
        let work = self.directory_work.lock();
        work.may_compact || !work.weeks.is_empty()
    }

    /// Takes one short step to bring the directory up to date, beside any other call. Returns false if there was nothing
    /// to do.
    ///
    /// # Errors
    /// When the catalogue cannot be read or written.
    pub fn update_directory(&self) -> Result<bool, ArchiveError> {
        let merged = self.using(|files| {
            let mut running = files.merge.lock();
            let next = || self.next_merge(files).transpose();
            let Some(mut merge) = running.take().map(Ok).or_else(next).transpose()? else {
                return Ok(Ok(false));
            };
            let step = merge.step(files, &files.database.begin_read()?);
            match step {
                Ok(false) => *running = Some(merge),
                Ok(true) => merge.commit(files)?,
                // A disk without room for the new file must not close the catalogue.
                Err(error @ BlockError::Io(_)) if !error.is_damage() => {
                    files.ids.remove(&merge.file);
                    return Ok(Err(failed(&error)));
                }
                Err(error) => return Err(error),
            }
            Ok(Ok(true))
        });
        Ok(merged?? || self.compact()?)
    }

    /// The merge that is due in the newest week that has one.
    fn next_merge(&self, files: &Files) -> Result<Option<Merge>, BlockError> {
        loop {
            // Before the transaction begins, so that a later change marks the week again.
            let mut work = self.directory_work.lock();
            let (Some(week), growing) = (work.weeks.pop_last(), work.growing) else {
                return Ok(None);
            };
            drop(work);
            if let Some(merge) = Merge::due(&files.database.begin_read()?, week, growing)? {
                let mut work = self.directory_work.lock();
                work.weeks.insert(week);
                work.may_compact = true;
                return Ok(Some(merge));
            }
        }
    }

    /// Gives the disk back the room of many merged ids, as after an upgrade or a join. Returns whether it did.
    fn compact(&self) -> Result<bool, ArchiveError> {
        let is_worth_it = self.reading(|files, transaction| {
            let row = transaction.open_table(FREED)?.get_owned(())?;
            let freed = row.map_or(0, |row| row.value());
            Ok(freed >= MIN_COMPACTED_BYTES.max(files.ids.bytes() / COMPACTED_SHARE))
        })?;
        self.directory_work.lock().may_compact = is_worth_it;
        if !is_worth_it {
            return Ok(false);
        }
        let compacted = self.files.try_alone(|files| {
            files.write(|transaction| change_freed(transaction, |_| 0))?;
            let compacted = files.database.compact(redb::CompactionMode::Balanced);
            compacted.map_err(|error| BlockError::Database(Box::new(redb::Error::from(error))))
        });
        // An error closes the catalogue, as any other one does.
        self.using(|_| compacted.transpose())
            .map(|done| done.is_some())
    }
}

/// The findings for one trace.
struct Found {
    hash: u64,
    /// The places in the runs of the archives.
    places: BTreeMap<ArchiveId, BTreeSet<u64>>,
}

fn find_in_week(
    files: &Files,
    transaction: &ReadTransaction,
    (number, is_wanted): (u32, &dyn Fn(&ArchiveId) -> bool),
    traces: &mut [Found],
) -> Result<(), BlockError> {
    let week = Week::read(&transaction.open_table(WEEKS)?, number)?;
    let placed = transaction.open_table(PLACES)?;
    for file in &week.files {
        for found in traces.iter_mut() {
            let bytes = files.ids.group(file, file.layout.group_of(found.hash))?;
            let places = file.layout.find(found.hash, &bytes);
            for place in places.ok_or_else(damaged_file)? {
                let place = file.places.start + place;
                let Some(row) = placed.range((number, 0)..=(number, place))?.next_back() else {
                    continue;
                };
                // A file keeps the ids of some archives that have gone.
                let PlacedArchive { id, places, .. } = PlacedArchive::decode(row?.1.value())?;
                if places.contains(&place) && is_wanted(&id) {
                    found
                        .places
                        .entry(id)
                        .or_default()
                        .insert(place - places.start);
                }
            }
        }
    }
    let ids = transaction.open_table(IDS)?;
    for archive in PlacedArchive::all_in(&placed, number, week.merged..u64::MAX)? {
        let PlacedArchive { id, layout, .. } = archive?;
        if !is_wanted(&id) {
            continue;
        }
        for found in traces.iter_mut() {
            let row = ids.get((id.bucket.0, id.hash, layout.group_of(found.hash)))?;
            let places = row.and_then(|row| layout.find(found.hash, row.value()));
            for place in places.ok_or_else(damaged)? {
                found.places.entry(id.clone()).or_default().insert(place);
            }
        }
    }
    Ok(())
}

/// Whether the manifest lists an archive, and this shard must be read in it.
fn is_read(
    transaction: &ReadTransaction,
    id: &ArchiveId,
    shard: ShardId,
) -> Result<bool, BlockError> {
    let table = transaction.open_table(ARCHIVES)?;
    let Some(row) = table.get((id.tenant.as_str(), id.bucket.0))? else {
        return Ok(false);
    };
    let archives = decode_archives(row.value(), (&id.tenant, id.bucket))?;
    let mut read = archives.iter().zip(shards_to_read(&archives));
    Ok(read.any(|(entry, shards)| entry.id == *id && shards.contains(shard)))
}
