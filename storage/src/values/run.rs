//! A run: which pages of a block have a hash, sorted by hash. It never changes after it was written.
//!
//! An entry is a number: the upper bits of the hash, then the place of the page in the list of the run's pages. The
//! upper bits of the number choose its group. A lookup reads the position of one group, and the group. The description
//! stands at the end, because a merge knows it only then.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use spandrel_model::ids::Bucket;
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::group::{Group, MAX_LOW_BITS, mask};
use super::limits::{GROUP_ENTRIES_BITS, MAX_DESCRIPTION_BYTES};
use super::lookup::Lookup;
use super::omissions::{Omissions, TenantOmissions};
use crate::disk::DiskFile;
use crate::wire::Wire;

const MAGIC: [u8; 8] = *b"SPDRLVAL";
/// Earlier versions lack the values inside maps, status messages and links, so their runs are built again.
/// Archives have runs too, which cannot be built again: a later version must keep the decoder of this one for them.
const VERSION: u8 = 4;
/// Bytes behind the description: its length and its checksum.
const TAIL_BYTES: u64 = 12;
/// Bytes of a group's position.
const POSITION_BYTES: u64 = 8;
/// Binary logarithm of the mean difference between the upper parts of two entries: nearly all fit a byte.
const DIFFERENCE_BITS: u32 = 6;

/// Why a run could not be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum RunError {
    /// Its bytes are damaged.
    #[error("{0}")]
    Damaged(&'static str),
    /// The disk failed; the bytes may be intact.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// How the number of an entry is made and divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Layout {
    /// Upper bits of the hash.
    pub(super) hash_bits: u32,
    /// Bits of the page's place.
    pub(super) page_bits: u32,
    /// Upper bits of the number that choose the group.
    pub(super) group_bits: u32,
    /// Lowest bits of the number, which a group stores as they are.
    pub(super) low_bits: u32,
}

impl Layout {
    /// The layout for about this many entries.
    pub(super) fn new(hash_bits: u32, pages: usize, entries: u64) -> Self {
        let page_bits = bits_below(pages as u64);
        let entry_bits = bits_below(entries);
        let number_bits = hash_bits + page_bits;
        Self {
            hash_bits,
            page_bits,
            group_bits: entry_bits.saturating_sub(GROUP_ENTRIES_BITS).min(hash_bits),
            low_bits: number_bits
                .saturating_sub(entry_bits + DIFFERENCE_BITS)
                .min(MAX_LOW_BITS),
        }
    }

    fn is_valid(self) -> bool {
        (1..u64::BITS).contains(&self.hash_bits)
            && self.hash_bits + self.page_bits < u64::BITS
            && self.group_bits <= self.hash_bits.min(32)
            && self.low_bits <= MAX_LOW_BITS
    }

    /// The kept part of a hash.
    #[inline]
    pub(super) fn kept(self, hash: u64) -> u64 {
        hash >> (u64::BITS - self.hash_bits)
    }

    /// Number of groups.
    pub(super) fn groups(self) -> u64 {
        1 << self.group_bits
    }

    /// Bits of a number.
    pub(super) fn number_bits(self) -> u32 {
        self.hash_bits + self.page_bits
    }

    /// Bits of a number within its group.
    pub(super) fn group_number_bits(self) -> u32 {
        self.number_bits() - self.group_bits
    }
}

/// The bits that the numbers below `count` need.
pub(super) fn bits_below(count: u64) -> u32 {
    u64::BITS - count.saturating_sub(1).leading_zeros()
}

/// The block of a run, and the pages that it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Coverage {
    pub(super) bucket: Bucket,
    pub(super) block_id: u64,
    /// The last page before those that it covers.
    pub(super) after: u64,
    /// The last page that it covers.
    pub(super) up_to: u64,
}

/// The part of a run that a lookup must know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Description {
    pub(super) coverage: Coverage,
    /// Unique on this node, and the seed of the checksums: a group of another run is not taken for one of this run.
    pub(super) number: u64,
    pub(super) layout: Layout,
    /// Offset of the end of the groups, and of their positions.
    pub(super) groups_end: u64,
    /// Length of the longest group.
    pub(super) longest_group: u64,
    /// The pages with entries, ascending, each with the number of its entries.
    pub(super) pages: Vec<(u64, u64)>,
    /// Pages that could not be read: they may contain every value.
    pub(super) unreadable: Vec<u64>,
    pub(super) omissions: Omissions,
}

impl Description {
    /// The bytes at the end of a run.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.encode_fields();
        let checksum = xxh3_64(&out);
        // Fits: the number of pages is limited.
        let length = u32::try_from(out.len()).unwrap_or(u32::MAX);
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    /// The bytes that [`Self::decode`] reads.
    pub(super) fn encode_fields(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.push(VERSION);
        let (
            Coverage {
                bucket,
                block_id,
                after,
                up_to,
            },
            layout,
        ) = (self.coverage, self.layout);
        out.extend_from_slice(&block_id.to_le_bytes());
        let numbers = [u64::from(bucket.0), after, up_to, self.number];
        let bits = [
            layout.hash_bits,
            layout.page_bits,
            layout.group_bits,
            layout.low_bits,
        ];
        for number in numbers.into_iter().chain(bits.map(u64::from)) {
            put_varint(&mut out, number);
        }
        put_varint(&mut out, self.groups_end);
        put_varint(&mut out, self.longest_group);
        put_varint(&mut out, self.pages.len() as u64);
        let mut before = after;
        for (page, entries) in &self.pages {
            put_varint(&mut out, page - before);
            put_varint(&mut out, *entries);
            before = *page;
        }
        put_varint(&mut out, self.unreadable.len() as u64);
        let mut before = after;
        for page in &self.unreadable {
            put_varint(&mut out, page - before);
            before = *page;
        }
        self.omissions.encode(&mut out);
        out
    }

    /// Reads the description of a run.
    pub(super) fn read(run: &OpenRun<'_>) -> Result<Self, RunError> {
        let damaged = || RunError::Damaged("its description is damaged");
        let tail_at = run.len()?.checked_sub(TAIL_BYTES).ok_or_else(damaged)?;
        let tail = run.read(tail_at..tail_at + TAIL_BYTES)?;
        let (length, checksum) = tail.split_first_chunk::<4>().ok_or_else(damaged)?;
        let length = u64::from(u32::from_le_bytes(*length));
        let start = tail_at.checked_sub(length).ok_or_else(damaged)?;
        if length > MAX_DESCRIPTION_BYTES {
            return Err(damaged());
        }
        let described = run.read(start..tail_at)?;
        if xxh3_64(&described).to_le_bytes() != checksum {
            return Err(damaged());
        }
        if let [magic @ .., version] = described.get(..=MAGIC.len()).unwrap_or_default()
            && *magic == MAGIC
            && *version != VERSION
        {
            return Err(RunError::Damaged(
                "another version has written it; it is built again",
            ));
        }
        let description = Self::decode(&described).ok_or_else(damaged)?;
        let positions = (description.layout.groups() + 1) * POSITION_BYTES;
        if description.groups_end.checked_add(positions) == Some(start) {
            Ok(description)
        } else {
            Err(damaged())
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut wire = Wire::new(bytes);
        if wire.array() != Some(MAGIC) {
            return None;
        }
        wire.byte().filter(|version| *version == VERSION)?;
        let block_id = wire.u64()?;
        let bucket = Bucket(u32::try_from(wire.minimal_varint()?).ok()?);
        let coverage = Coverage {
            bucket,
            block_id,
            after: wire.minimal_varint()?,
            up_to: wire.minimal_varint()?,
        };
        let number = wire.minimal_varint()?;
        let mut bits = [0; 4];
        for bits in &mut bits {
            *bits = u32::from(wire.byte()?);
        }
        let [hash_bits, page_bits, group_bits, low_bits] = bits;
        let layout = Layout {
            hash_bits,
            page_bits,
            group_bits,
            low_bits,
        };
        let (groups_end, longest_group) = (wire.minimal_varint()?, wire.minimal_varint()?);
        let mut pages = Vec::new();
        let mut page = coverage.after;
        for _ in 0..wire.minimal_varint()? {
            page = page.checked_add(wire.minimal_varint()?)?;
            pages.push((page, wire.minimal_varint()?));
        }
        let mut unreadable = Vec::new();
        let mut page = coverage.after;
        for _ in 0..wire.minimal_varint()? {
            page = page.checked_add(wire.minimal_varint()?)?;
            unreadable.push(page);
        }
        let omissions = Omissions::decode(&mut wire)?;
        (wire.is_empty() && layout.is_valid()).then_some(Self {
            coverage,
            number,
            layout,
            groups_end,
            longest_group,
            pages,
            unreadable,
            omissions,
        })
    }
}

/// The bytes of a run: in memory, or in an open file.
#[derive(Debug)]
pub(super) enum OpenRun<'a> {
    Memory(&'a [u8]),
    File(Arc<dyn DiskFile>),
    /// Some groups of an archive's run, by their numbers. It has no other bytes.
    Groups(&'a BTreeMap<u64, Bytes>),
}

impl OpenRun<'_> {
    fn len(&self) -> io::Result<u64> {
        match self {
            Self::Memory(bytes) => Ok(bytes.len() as u64),
            Self::File(file) => file.len(),
            Self::Groups(_) => Ok(0),
        }
    }

    fn read(&self, range: Range<u64>) -> io::Result<Cow<'_, [u8]>> {
        let index = |at| usize::try_from(at).map_err(|_| io::ErrorKind::UnexpectedEof);
        match self {
            Self::Memory(bytes) => {
                let bytes = bytes.get(index(range.start)?..index(range.end)?);
                Ok(Cow::Borrowed(bytes.ok_or(io::ErrorKind::UnexpectedEof)?))
            }
            Self::File(file) => {
                let mut bytes = vec![0; index(range.end.saturating_sub(range.start))?];
                file.read(range.start, &mut bytes)?;
                Ok(Cow::Owned(bytes))
            }
            Self::Groups(_) => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// The pages that have each of the attributes or may have left it out, and those that could not be read.
    pub(super) fn pages(
        &self,
        description: &Description,
        lookup: &Lookup,
    ) -> Result<Vec<u64>, RunError> {
        let Description {
            pages, unreadable, ..
        } = description;
        let mut found: Option<Vec<u64>> = None;
        for wanted in &lookup.attributes {
            let mut with_one = Vec::new();
            self.find(description, &wanted.hashes, &mut with_one)?;
            if let Some(omissions) = description.omissions.0.get(&lookup.hasher) {
                let markers = TenantOmissions::markers(lookup.hasher, wanted);
                self.find(description, &markers, &mut with_one)?;
                with_one.extend(omissions.crowded_with(wanted));
            }
            with_one.sort_unstable();
            with_one.dedup();
            if let Some(found) = found {
                with_one.retain(|page| found.binary_search(page).is_ok());
            }
            if with_one.is_empty() {
                return Ok(unreadable.clone());
            }
            found = Some(with_one);
        }
        let mut found = found.unwrap_or_else(|| pages.iter().map(|(page, _)| *page).collect());
        found.extend(unreadable);
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    /// Adds the pages that have one of the hashes to `found`.
    pub(super) fn find(
        &self,
        description: &Description,
        hashes: &[u64],
        found: &mut Vec<u64>,
    ) -> Result<(), RunError> {
        let layout = description.layout;
        let (in_group, in_page) = (mask(layout.group_number_bits()), mask(layout.page_bits));
        for &hash in hashes {
            let first = layout.kept(hash) << layout.page_bits;
            let wanted = first & in_group..=(first | in_page) & in_group;
            self.group(description, first >> layout.group_number_bits(), |group| {
                group.find(&wanted, &mut |number| {
                    let place = usize::try_from(number & in_page).unwrap_or(usize::MAX);
                    found.extend(description.pages.get(place).map(|(page, _)| *page));
                });
            })?;
        }
        Ok(())
    }

    /// Appends all numbers of a group.
    pub(super) fn numbers(
        &self,
        description: &Description,
        number: u64,
        numbers: &mut Vec<u64>,
    ) -> Result<(), RunError> {
        let base = number << description.layout.group_number_bits();
        self.group(description, number, |group| group.append_to(numbers, base))
    }

    /// Reads a group. A wrong position is noticed by the checksum of the group.
    fn group(
        &self,
        description: &Description,
        number: u64,
        read: impl FnOnce(Group<'_>),
    ) -> Result<(), RunError> {
        let damaged = || RunError::Damaged("a group is damaged");
        let bytes = self.group_bytes(description, number)?.ok_or_else(damaged)?;
        let seed = seed(description.number, number);
        let group = Group::read(&bytes, description.layout.low_bits, seed);
        read(group.ok_or_else(damaged)?);
        Ok(())
    }

    /// The bytes of a group; `None` if it is missing, or its position is impossible.
    fn group_bytes(
        &self,
        description: &Description,
        number: u64,
    ) -> io::Result<Option<Cow<'_, [u8]>>> {
        if let Self::Groups(groups) = self {
            return Ok(groups.get(&number).map(|bytes| Cow::Borrowed(&**bytes)));
        }
        let at = description.groups_end + number * POSITION_BYTES;
        let positions = self.read(at..at + 2 * POSITION_BYTES)?;
        let ([start, end], _) = positions.as_chunks::<8>() else {
            return Ok(None);
        };
        let (start, end) = (u64::from_le_bytes(*start), u64::from_le_bytes(*end));
        let fits = |length| end <= description.groups_end && length <= description.longest_group;
        let is_possible = end.checked_sub(start).is_some_and(fits);
        is_possible.then(|| self.read(start..end)).transpose()
    }
}

/// The seed of a group's checksum.
pub(super) fn seed(run: u64, group: u64) -> u64 {
    run.rotate_left(32) ^ group
}
