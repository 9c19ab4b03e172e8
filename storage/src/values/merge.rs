//! Merges runs: each group of the result is gathered from all runs and sorted, which is faster than comparing the
//! heads of many runs.

use std::io::Write;

use super::group::mask;
use super::hash::ValueHasher;
use super::limits::FINISHED_HASH_BITS;
use super::omissions::Omissions;
use super::run::{Coverage, Description, Layout, OpenRun, RunError, bits_below};
use super::run_file::Run;
use super::run_writer::RunWriter;
use super::sort::RadixSorter;

/// The place of a page that is left out.
const LEFT_OUT: u64 = u64::MAX;

/// A run to merge.
pub(super) struct Source<'a> {
    pub(super) run: OpenRun<'a>,
    pub(super) description: &'a Description,
}

impl<'a> Source<'a> {
    pub(super) fn of(run: &'a Run) -> std::io::Result<Self> {
        Ok(Self {
            run: run.open()?,
            description: &run.description,
        })
    }
}

/// Merges runs of one block, in the order of their pages, into one that is written to `out`. Leaves out the pages that
/// `keep` rejects. With `finished`, the run gets shorter hashes: nothing large will be merged with it.
pub(super) fn merge<W: Write>(
    sources: &[Source<'_>],
    number: u64,
    keep: &dyn Fn(u64) -> bool,
    finished: bool,
    out: W,
) -> Result<(W, Description), RunError> {
    let descriptions: Vec<_> = sources.iter().map(|source| source.description).collect();
    let mut merger = Merger::new(&descriptions, number, keep, finished, out)?;
    while merger.step(sources)? {}
    Ok(merger.writer.finish()?)
}

/// A [`merge`] that goes on a group at a time.
pub(super) struct Merger<W> {
    writer: RunWriter<W>,
    layout: Layout,
    cursors: Vec<Cursor>,
    written_groups: u64,
    numbers: Vec<u64>,
    sorter: RadixSorter,
}

impl<W: Write> Merger<W> {
    pub(super) fn new(
        runs: &[&Description],
        number: u64,
        keep: &dyn Fn(u64) -> bool,
        finished: bool,
        out: W,
    ) -> Result<Self, RunError> {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else {
            return Err(RunError::Damaged("there is nothing to merge"));
        };
        let coverage = Coverage {
            up_to: last.coverage.up_to,
            ..first.coverage
        };
        let descriptions = || runs.iter();
        let pages = || {
            descriptions()
                .flat_map(|run| &run.pages)
                .filter(|(page, _)| keep(*page))
        };
        let entries = pages().map(|(_, entries)| entries).sum();
        let mut hash_bits = descriptions()
            .map(|run| run.layout.hash_bits)
            .min()
            .unwrap_or(1);
        let mut omissions = Omissions::merged(descriptions().map(|run| &run.omissions), keep);
        if finished {
            omissions.finish();
            hash_bits = hash_bits.min(bits_below(entries) + FINISHED_HASH_BITS);
        }
        let layout = Layout::new(hash_bits, pages().count(), entries);
        let unreadable = descriptions().flat_map(|run| &run.unreadable).copied();
        let writer = RunWriter::new(
            out,
            (coverage, number),
            layout,
            pages().map(|(page, _)| *page),
            unreadable.filter(|page| keep(*page)).collect(),
            omissions,
        );
        let mut next_place = 0;
        let cursor = |run: &&Description| Cursor::new(run, layout, keep, &mut next_place);
        Ok(Self {
            writer,
            layout,
            cursors: runs.iter().map(cursor).collect(),
            written_groups: 0,
            numbers: Vec::new(),
            sorter: RadixSorter::default(),
        })
    }

    /// Writes the next group from the runs that [`Self::new`] was given. Returns false if all groups were written.
    pub(super) fn step(&mut self, sources: &[Source<'_>]) -> Result<bool, RunError> {
        if self.written_groups == self.layout.groups() {
            return Ok(false);
        }
        self.written_groups += 1;
        let end = self.written_groups << self.layout.group_number_bits();
        self.numbers.clear();
        for (cursor, source) in self.cursors.iter_mut().zip(sources) {
            cursor.take_below(source, end, &mut self.numbers)?;
        }
        self.writer.put_group(&mut self.numbers, &mut self.sorter)?;
        Ok(true)
    }

    pub(super) fn out(&mut self) -> &mut W {
        self.writer.out()
    }

    /// Forgets the omissions of all other tenants.
    pub(super) fn keep_omissions_of(&mut self, tenant: ValueHasher) {
        self.writer.omissions().0.retain(|one, _| *one == tenant);
    }

    /// The description and the positions of the groups.
    pub(super) fn detach(self) -> (Description, Vec<u64>) {
        self.writer.detach()
    }
}

/// Reads the entries of a run in order, and numbers them for the merged run.
struct Cursor {
    /// The place of each page in the merged run.
    places: Vec<u64>,
    /// Lowest bits of the kept hashes that the merged run drops.
    dropped_bits: u32,
    page_bits: u32,
    /// The run is sorted by fewer bits than those that choose the group of the merged one.
    is_coarse: bool,
    next_group: u64,
    numbers: Vec<u64>,
    at: usize,
}

impl Cursor {
    fn new(
        run: &Description,
        merged: Layout,
        keep: &dyn Fn(u64) -> bool,
        next_place: &mut u64,
    ) -> Self {
        let (pages, layout) = (run.pages.iter(), run.layout);
        let places = pages.map(|(page, _)| {
            if keep(*page) {
                *next_place += 1;
                *next_place - 1
            } else {
                LEFT_OUT
            }
        });
        Self {
            places: places.collect(),
            dropped_bits: layout.hash_bits - merged.hash_bits,
            page_bits: merged.page_bits,
            is_coarse: layout.low_bits + merged.group_bits > layout.number_bits(),
            next_group: 0,
            numbers: Vec::new(),
            at: 0,
        }
    }

    /// Moves the entries whose number is below `end` to `numbers`.
    fn take_below(
        &mut self,
        source: &Source<'_>,
        end: u64,
        numbers: &mut Vec<u64>,
    ) -> Result<(), RunError> {
        let layout = source.description.layout;
        let in_page = mask(layout.page_bits);
        loop {
            for number in self.numbers.get(self.at..).unwrap_or_default() {
                let hash = number >> layout.page_bits >> self.dropped_bits << self.page_bits;
                if hash >= end {
                    return Ok(());
                }
                self.at += 1;
                let place = usize::try_from(number & in_page).unwrap_or(usize::MAX);
                let place = self.places.get(place).copied();
                numbers.extend(
                    place
                        .filter(|place| *place != LEFT_OUT)
                        .map(|place| hash | place),
                );
            }
            if self.next_group == layout.groups() {
                return Ok(());
            }
            self.numbers.clear();
            self.at = 0;
            let group = self.next_group;
            let Source { run, description } = source;
            run.numbers(description, group, &mut self.numbers)?;
            if self.is_coarse {
                self.numbers.sort_unstable();
            }
            self.next_group += 1;
        }
    }
}
