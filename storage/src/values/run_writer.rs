//! Writes a run, group after group.

use std::io::{self, Write};

use super::group::{mask, put_group};
use super::omissions::Omissions;
use super::run::{Coverage, Description, Layout, seed};
use super::sort::RadixSorter;

/// The hashes of a page's attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageHashes {
    /// The page.
    pub page: u64,
    /// The hashes, in any order, also repeated ones; `None` when the page could not be read. Then every search has to
    /// inspect it.
    pub hashes: Option<Vec<u64>>,
}

/// The hashes of the next pages of a block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HashedPages {
    /// The pages, ascending.
    pub pages: Vec<PageHashes>,
    /// The last page before those that were considered.
    pub after: u64,
    /// The last page that was considered: all existing ones up to it are in `pages`.
    pub up_to: u64,
    /// Number of spans in the pages; a small page counts as a larger one.
    pub spans: u64,
    /// The record of the keys that the pages leave out.
    pub omissions: Omissions,
}

/// Writes the groups of a run, their positions and the description.
pub(super) struct RunWriter<W> {
    out: W,
    description: Description,
    positions: Vec<u64>,
    bytes: Vec<u8>,
}

impl<W: Write> RunWriter<W> {
    /// Starts a run with these pages, ascending.
    pub(super) fn new(
        out: W,
        (coverage, number): (Coverage, u64),
        layout: Layout,
        pages: impl Iterator<Item = u64>,
        unreadable: Vec<u64>,
        omissions: Omissions,
    ) -> Self {
        Self {
            out,
            description: Description {
                coverage,
                number,
                layout,
                groups_end: 0,
                longest_group: 0,
                pages: pages.map(|page| (page, 0)).collect(),
                unreadable,
                omissions,
            },
            positions: vec![0],
            bytes: Vec::new(),
        }
    }

    /// Sorts and writes the numbers of the next group.
    pub(super) fn put_group(
        &mut self,
        numbers: &mut Vec<u64>,
        sorter: &mut RadixSorter,
    ) -> io::Result<()> {
        let description = &mut self.description;
        let layout = description.layout;
        sorter.sort(numbers, layout.low_bits, layout.group_number_bits());
        numbers.dedup();
        let in_page = mask(layout.page_bits);
        for number in &*numbers {
            let place = usize::try_from(number & in_page).unwrap_or(usize::MAX);
            if let Some((_, entries)) = description.pages.get_mut(place) {
                *entries += 1;
            }
        }
        let group = self.positions.len() as u64 - 1;
        let base = group << layout.group_number_bits();
        let seed = seed(description.number, group);
        self.bytes.clear();
        put_group(&mut self.bytes, numbers, base, layout.low_bits, seed);
        self.out.write_all(&self.bytes)?;
        description.longest_group = description.longest_group.max(self.bytes.len() as u64);
        description.groups_end += self.bytes.len() as u64;
        self.positions.push(description.groups_end);
        Ok(())
    }

    pub(super) fn out(&mut self) -> &mut W {
        &mut self.out
    }

    pub(super) fn omissions(&mut self) -> &mut Omissions {
        &mut self.description.omissions
    }

    /// Ends a run whose description and positions are stored apart from its groups, and returns both.
    pub(super) fn detach(self) -> (Description, Vec<u64>) {
        (self.description, self.positions)
    }

    /// Writes the positions of the groups and the description.
    pub(super) fn finish(mut self) -> io::Result<(W, Description)> {
        self.bytes.clear();
        let positions = self.positions.iter();
        self.bytes
            .extend(positions.flat_map(|position| position.to_le_bytes()));
        self.bytes.extend(self.description.encode());
        self.out.write_all(&self.bytes)?;
        Ok((self.out, self.description))
    }
}

/// Encodes the hashes of some pages, ascending, as a run in memory.
pub(super) fn encode(
    identity: (Coverage, u64),
    hash_bits: u32,
    pages: &[PageHashes],
    omissions: Omissions,
) -> io::Result<(Vec<u8>, Description)> {
    let readable = || {
        let pages = pages.iter();
        pages.filter_map(|page| Some((page.page, page.hashes.as_ref()?)))
    };
    let unreadable = pages.iter().filter(|page| page.hashes.is_none());
    let entries = readable().map(|(_, hashes)| hashes.len()).sum();
    let layout = Layout::new(hash_bits, readable().count(), entries as u64);
    let mut numbers = Vec::with_capacity(entries);
    for ((_, hashes), place) in readable().zip(0_u64..) {
        let numbered = hashes
            .iter()
            .map(|hash| layout.kept(*hash) << layout.page_bits | place);
        numbers.extend(numbered);
    }
    // Each group is sorted on its own, because it fits the processor's cache.
    let mut sorter = RadixSorter::default();
    sorter.sort(
        &mut numbers,
        layout.group_number_bits(),
        layout.number_bits(),
    );
    let mut writer = RunWriter::new(
        Vec::with_capacity(3 * numbers.len()),
        identity,
        layout,
        readable().map(|(page, _)| page),
        unreadable.map(|page| page.page).collect(),
        omissions,
    );
    let (mut rest, mut group_numbers) = (numbers.as_slice(), Vec::new());
    for group in 1..=layout.groups() {
        let end = group << layout.group_number_bits();
        let (numbers, behind) = rest.split_at(rest.partition_point(|number| *number < end));
        group_numbers.clear();
        group_numbers.extend_from_slice(numbers);
        writer.put_group(&mut group_numbers, &mut sorter)?;
        rest = behind;
    }
    writer.finish()
}
