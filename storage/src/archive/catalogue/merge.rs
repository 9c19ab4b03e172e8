//! Merges the ids of new archives, and the files of their week, into one file. It leaves out the archives that have gone.

use std::ops::Range;

use redb::{ReadTransaction, ReadableTable};

use super::Files;
use super::id_files::{POSITION_BYTES, damaged_file};
use super::schema::{IDS, IdFile, PLACES, PlacedArchive, WEEKS, Week, damaged};
use super::write::change_freed;
use crate::archive::limits::{MAX_MERGED_ARCHIVES, MAX_MERGED_IDS, MERGE_FACTOR, MERGE_STEP_IDS};
use crate::block::BlockError;
use crate::disk::DiskFile;
use crate::guard::GuardedWrites;
use crate::values::{IdEntry, IdLayout};

/// The source of some ids.
#[derive(Debug)]
enum Source {
    Archive(PlacedArchive),
    File(IdFile),
}

/// Reads a source group by group.
#[derive(Debug)]
struct Cursor {
    source: Source,
    next_group: u64,
    /// The entries that were read and not yet written, descending, with their places in the new file.
    rest: Vec<IdEntry>,
}

/// A merge that has begun. Archives may come and go between its steps, but only one merge runs at a time.
#[derive(Debug)]
pub(super) struct Merge {
    cursors: Vec<Cursor>,
    /// The places of the archives that the catalogue had at the beginning, ascending.
    kept: Vec<Range<u64>>,
    pub(super) file: IdFile,
    /// `None` before the first step.
    out: Option<Box<dyn DiskFile>>,
    next_group: u64,
    /// The entries of that group so far.
    entries: Vec<IdEntry>,
    /// Its position in the file.
    position: u64,
}

impl Merge {
    /// The merge that is due in a week. One that is still growing keeps several files, or it would be written again every
    /// hour.
    pub(super) fn due(
        transaction: &ReadTransaction,
        number: u32,
        growing: Option<u32>,
    ) -> Result<Option<Self>, BlockError> {
        let mut week = Week::read(&transaction.open_table(WEEKS)?, number)?;
        let table = transaction.open_table(PLACES)?;
        let (mut sources, mut entries) = (Vec::new(), 0);
        for archive in PlacedArchive::all_in(&table, number, week.merged..u64::MAX)? {
            let archive = archive?;
            entries += archive.entries;
            sources.push(Source::Archive(archive));
            if sources.len() >= MAX_MERGED_ARCHIVES || entries >= MAX_MERGED_IDS {
                break;
            }
        }
        if !sources.is_empty() {
            while let Some(file) = week
                .files
                .pop_if(|file| file.entries <= MERGE_FACTOR * entries)
            {
                entries += file.entries;
                sources.insert(0, Source::File(file));
            }
        } else if week.files.len() > 1 && growing != Some(number) {
            sources.extend(week.files.drain(..).map(Source::File));
        } else {
            for file in week.files.drain(..) {
                let (kept, entries) = kept_in(transaction, number, file.places.clone())?;
                if kept.is_empty() || 2 * entries < file.entries {
                    sources.push(Source::File(file));
                    break;
                }
            }
        }
        let Some((first, last)) = sources.first().zip(sources.last()) else {
            return Ok(None);
        };
        let places = first.places().start..last.places().end;
        let (kept, entries) = kept_in(transaction, number, places.clone())?;
        let layout = IdLayout::new((places.end - places.start, entries), week.next_file);
        let cursors = sources.into_iter().map(|source| Cursor {
            source,
            next_group: 0,
            rest: Vec::new(),
        });
        Ok(Some(Self {
            cursors: cursors.collect(),
            kept,
            file: IdFile {
                week: number,
                number: week.next_file,
                places,
                entries,
                layout,
            },
            out: None,
            next_group: 0,
            entries: Vec::new(),
            position: (layout.groups() + 1) * POSITION_BYTES,
        }))
    }

    /// Writes some groups. Returns true when the file is complete and durable, or would be empty.
    pub(super) fn step(
        &mut self,
        files: &Files,
        transaction: &ReadTransaction,
    ) -> Result<bool, BlockError> {
        if self.kept.is_empty() {
            return Ok(true);
        }
        let (layout, first_group) = (self.file.layout, self.next_group);
        let (mut bytes, mut positions) = (Vec::new(), self.position.to_le_bytes().to_vec());
        let mut left = MERGE_STEP_IDS;
        while self.next_group < layout.groups() && self.gather(files, transaction, &mut left)? {
            layout.put_group(&mut bytes, self.next_group, &self.entries);
            self.entries.clear();
            positions.extend((self.position + bytes.len() as u64).to_le_bytes());
            self.next_group += 1;
        }
        let out = match &mut self.out {
            Some(out) => out,
            none => none.insert(files.ids.create(&self.file)?),
        };
        out.write(first_group * POSITION_BYTES, &positions)?;
        out.write(self.position, &bytes)?;
        self.position += bytes.len() as u64;
        if self.next_group < layout.groups() {
            return Ok(false);
        }
        out.sync_data()?;
        files.ids.sync()?;
        Ok(true)
    }

    /// Gathers the entries of the next group. Returns false if that takes more than the ids that are left for the step.
    fn gather(
        &mut self,
        files: &Files,
        transaction: &ReadTransaction,
        left: &mut usize,
    ) -> Result<bool, BlockError> {
        let (file, group) = (&self.file, self.next_group);
        let is_later = |entry: &IdEntry| file.layout.group_of(entry.hash) > group;
        for Cursor {
            source,
            next_group,
            rest,
        } in &mut self.cursors
        {
            loop {
                self.entries
                    .extend(rest.drain(rest.partition_point(is_later)..));
                if !rest.is_empty() || *next_group == source.layout().groups() {
                    break;
                }
                if *left == 0 {
                    return Ok(false);
                }
                *rest = source.entries(files, transaction, (file.week, *next_group))?;
                (*next_group, *left) = (*next_group + 1, left.saturating_sub(rest.len() + 1));
                rest.retain_mut(|entry| {
                    let place = source.places().start + entry.place;
                    entry.place = place - file.places.start;
                    contains(&self.kept, place)
                });
                rest.sort_unstable();
                rest.reverse();
            }
        }
        Ok(true)
    }

    /// Puts the complete file in the place of its sources.
    pub(super) fn commit(self, files: &Files) -> Result<(), BlockError> {
        let (file, has_file) = (self.file, self.out.is_some());
        let replaced = files.write(|transaction| {
            let mut weeks = transaction.open_table(WEEKS)?;
            let mut week = Week::read(&weeks, file.week)?;
            let is_source = |old: &mut IdFile| file.places.contains(&old.places.start);
            let replaced = Vec::from_iter(week.files.extract_if(.., is_source));
            week.files.extend(has_file.then(|| file.clone()));
            week.files.sort_by_key(|file| file.places.start);
            let new = week.merged..week.merged.max(file.places.end);
            (week.merged, week.next_file) = (new.end, file.number + 1);
            weeks.put(file.week, week.encode().as_slice())?;

            let (places, mut ids) = (
                transaction.open_table(PLACES)?,
                transaction.open_table(IDS)?,
            );
            let mut bytes = 0;
            for archive in PlacedArchive::all_in(&places, file.week, new)? {
                let PlacedArchive { id, layout, .. } = archive?;
                for group in 0..layout.groups() {
                    let removed = ids.delete((id.bucket.0, id.hash, group))?;
                    bytes += removed.map_or(0, |row| row.value().len() as u64);
                }
            }
            change_freed(transaction, |freed| freed + bytes)?;
            Ok(replaced)
        })?;
        replaced.iter().for_each(|old| files.ids.remove(old));
        Ok(())
    }
}

impl Source {
    fn places(&self) -> &Range<u64> {
        match self {
            Self::Archive(archive) => &archive.places,
            Self::File(file) => &file.places,
        }
    }

    fn layout(&self) -> IdLayout {
        match self {
            Self::Archive(archive) => archive.layout,
            Self::File(file) => file.layout,
        }
    }

    fn entries(
        &self,
        files: &Files,
        transaction: &ReadTransaction,
        (week, group): (u32, u64),
    ) -> Result<Vec<IdEntry>, BlockError> {
        match self {
            Self::Archive(PlacedArchive {
                id, places, layout, ..
            }) => {
                // It has gone during the merge. If it has come back since, it has other places.
                if transaction
                    .open_table(PLACES)?
                    .get((week, places.start))?
                    .is_none()
                {
                    return Ok(Vec::new());
                }
                let row = transaction
                    .open_table(IDS)?
                    .get_owned((id.bucket.0, id.hash, group))?;
                row.and_then(|row| layout.entries(group, row.value()))
                    .ok_or_else(damaged)
            }
            Self::File(file) => {
                let bytes = files.ids.group(file, group)?;
                file.layout.entries(group, &bytes).ok_or_else(damaged_file)
            }
        }
    }
}

/// Those of some places whose archives the catalogue still has, and the number of their entries.
fn kept_in(
    transaction: &ReadTransaction,
    week: u32,
    places: Range<u64>,
) -> Result<(Vec<Range<u64>>, u64), BlockError> {
    let table = transaction.open_table(PLACES)?;
    let (mut kept, mut entries) = (Vec::<Range<u64>>::new(), 0);
    for archive in PlacedArchive::all_in(&table, week, places)? {
        let archive = archive?;
        entries += archive.entries;
        match kept.last_mut() {
            Some(last) if last.end == archive.places.start => last.end = archive.places.end,
            _ => kept.push(archive.places),
        }
    }
    Ok((kept, entries))
}

fn contains(ranges: &[Range<u64>], place: u64) -> bool {
    let next = ranges.get(ranges.partition_point(|range| range.end <= place));
    next.is_some_and(|range| range.start <= place)
}
