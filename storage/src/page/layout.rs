//! Places the columns of a page: prefix, head and compressed groups, as `docs/internals/formats.md` describes them.

use bytes::Bytes;
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};
use zstd::bulk::Compressor;

use super::error::{PageError, corrupt};
use super::field::{FIRST_ATTRIBUTE, FRAGMENTS, MARKS, Step, ValueKind};
use super::limits::{
    GROUP_TARGET_BYTES, MAX_ATTRIBUTE_COLUMNS, MAX_COLUMN_KEY_BYTES, MAX_GROUP_RAW_BYTES,
    MAX_HEAD_RAW_BYTES, MAX_PAGE_SPANS,
};
use crate::wire::{Wire, put_bytes};

/// Size of the prefix: magic number, version, lengths and checksum of the head.
pub(crate) const PREFIX_BYTES: usize = 24;
const MAGIC: [u8; 4] = *b"SPPG";
/// Version 1 is the same without the steps for odd fields.
const VERSION: u32 = 2;
/// The part of the prefix that the checksum covers.
const PREFIX_COVERED: usize = 16;

const STORED: u8 = 0;
const ZSTD: u8 = 1;

/// Compression level of zstd: compared with level 3, level 1 saves 0.5 us per span and costs 1 byte per span
/// (measured).
const LEVEL: i32 = 1;

/// The counters of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Counts {
    pub(crate) spans: u32,
    pub(crate) fragments: u32,
    pub(crate) min_start: u64,
    pub(crate) max_start: u64,
}

/// A group of columns that are compressed together.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Group {
    /// Offset from the start of the page.
    pub(crate) offset: usize,
    pub(crate) stored_len: usize,
    raw_len: usize,
    method: u8,
    checksum: u64,
}

impl Group {
    pub(crate) fn verify(&self, stored: &[u8]) -> Result<(), PageError> {
        if xxh3_64(stored) != self.checksum {
            return Err(corrupt("checksum of a column group"));
        }
        Ok(())
    }

    /// Verifies and decompresses the group.
    pub(crate) fn open(&self, stored: &[u8]) -> Result<Bytes, PageError> {
        self.verify(stored)?;
        unpack(self.method, stored, self.raw_len)
            .ok_or_else(|| corrupt("compression of a column group"))
    }
}

fn unpack(method: u8, stored: &[u8], raw_len: usize) -> Option<Bytes> {
    match method {
        STORED => (stored.len() == raw_len).then(|| Bytes::copy_from_slice(stored)),
        ZSTD => {
            let raw = crate::compression::decompress(stored, raw_len).ok()?;
            (raw.len() == raw_len).then(|| Bytes::from(raw))
        }
        _ => None,
    }
}

/// Key and type of an attribute column.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct AttributeColumn {
    pub(crate) key: Box<[u8]>,
    pub(crate) kind: ValueKind,
}

/// The position of a column.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    pub(crate) group: usize,
    pub(crate) offset: usize,
    pub(crate) len: usize,
}

/// The directory of a page.
#[derive(Debug, Default)]
pub(crate) struct Head {
    pub(crate) counts: Counts,
    pub(crate) groups: Vec<Group>,
    fixed: [Option<Place>; FIRST_ATTRIBUTE as usize],
    pub(crate) attributes: Vec<AttributeColumn>,
    attribute_places: Vec<Place>,
}

impl Head {
    /// The position of the column for a step; `None` when the page has no such column.
    pub(crate) fn place(&self, step: Step) -> Option<Place> {
        match step.checked_sub(FIRST_ATTRIBUTE) {
            Some(index) => self.attribute_places.get(usize::from(index)).copied(),
            None => self.fixed.get(usize::from(step)).copied().flatten(),
        }
    }

    /// Approximate memory use in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let columns = self.attributes.iter();
        let columns =
            columns.map(|column| size_of::<(AttributeColumn, Place)>() + column.key.len());
        size_of::<Self>() + self.groups.len() * size_of::<Group>() + columns.sum::<usize>()
    }

    /// The length of prefix and head, read from the prefix.
    pub(crate) fn stored_len(prefix: &[u8]) -> Result<usize, PageError> {
        let prefix = Prefix::read(prefix)?;
        Ok(PREFIX_BYTES + prefix.stored_len)
    }

    /// Decodes prefix and head.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, PageError> {
        let (raw, groups_at) = Self::unpacked(bytes)?;
        Self::parse(&raw, groups_at).ok_or_else(|| corrupt("head"))
    }

    /// Bytes of all columns before compression.
    pub(crate) fn raw_bytes(&self) -> usize {
        self.groups.iter().map(|group| group.raw_len).sum()
    }

    /// Bytes of the whole page.
    pub(crate) fn disk_bytes(&self) -> usize {
        let last = self.groups.last();
        last.map_or(0, |group| group.offset + group.stored_len)
    }

    /// Bytes of the column for a step after compression. The columns of a group count as equally compressible.
    #[allow(clippy::cast_precision_loss)] // a page has far fewer than 2^52 bytes
    pub(crate) fn disk_bytes_of(&self, step: Step) -> f64 {
        let of_place = |place: Place| {
            let group = self.groups.get(place.group)?;
            Some(place.len as f64 * group.stored_len as f64 / group.raw_len.max(1) as f64)
        };
        self.place(step).and_then(of_place).unwrap_or(0.0)
    }

    /// The verified and decompressed head, and the offset of the first group.
    fn unpacked(bytes: &[u8]) -> Result<(Bytes, usize), PageError> {
        let prefix = Prefix::read(bytes)?;
        let stored = bytes
            .get(PREFIX_BYTES..PREFIX_BYTES + prefix.stored_len)
            .ok_or_else(|| corrupt("length of the head"))?;
        let covered = bytes.get(..PREFIX_COVERED).unwrap_or_default();
        if head_checksum(covered, stored) != prefix.checksum {
            return Err(corrupt("checksum of the head"));
        }
        let raw = unpack(ZSTD, stored, prefix.raw_len).ok_or_else(|| corrupt("head"))?;
        Ok((raw, PREFIX_BYTES + prefix.stored_len))
    }

    fn parse(raw: &[u8], groups_at: usize) -> Option<Self> {
        let mut wire = Wire::new(raw);
        let mut head = Self::parse_groups(&mut wire, groups_at)?;
        head.parse_columns(&mut wire)?;
        wire.is_empty().then_some(head)
    }

    /// Decodes the counters and the list of groups.
    fn parse_groups(wire: &mut Wire<'_>, groups_at: usize) -> Option<Self> {
        let mut head = Self {
            counts: Counts {
                spans: u32::try_from(wire.minimal_varint()?).ok()?,
                fragments: u32::try_from(wire.minimal_varint()?).ok()?,
                min_start: wire.u64()?,
                max_start: wire.u64()?,
            },
            ..Self::default()
        };
        if head.counts.spans > MAX_PAGE_SPANS || head.counts.fragments > head.counts.spans {
            return None;
        }
        let groups = wire.minimal_varint()?;
        let mut offset = groups_at;
        for _ in 0..groups {
            let group = Group {
                offset,
                method: wire.byte()?,
                stored_len: usize::try_from(wire.minimal_varint()?).ok()?,
                raw_len: usize::try_from(wire.minimal_varint()?).ok()?,
                checksum: wire.u64()?,
            };
            if group.raw_len > MAX_GROUP_RAW_BYTES {
                return None;
            }
            offset = offset.checked_add(group.stored_len)?;
            head.groups.push(group);
        }
        Some(head)
    }

    fn parse_columns(&mut self, wire: &mut Wire<'_>) -> Option<()> {
        let columns = wire.minimal_varint()?;
        let (mut group, mut offset) = (0usize, 0usize);
        for _ in 0..columns {
            let step = wire.byte()?;
            if u16::from(step) == FIRST_ATTRIBUTE {
                let kind = ValueKind::from_number(wire.byte()?)?;
                let key = Box::from(wire.minimal_bytes()?);
                self.attributes.push(AttributeColumn { key, kind });
            }
            if wire.byte()? == 1 {
                (group, offset) = (group + 1, 0);
            }
            let len = usize::try_from(wire.minimal_varint()?).ok()?;
            let place = Place { group, offset, len };
            offset = offset.checked_add(len)?;
            if offset > self.groups.get(group)?.raw_len {
                return None;
            }
            if u16::from(step) == FIRST_ATTRIBUTE {
                self.attribute_places.push(place);
            } else {
                *self.fixed.get_mut(usize::from(step))? = Some(place);
            }
        }
        let legal = self.attributes.len() <= MAX_ATTRIBUTE_COLUMNS
            && self
                .attributes
                .iter()
                .all(|column| column.key.len() <= MAX_COLUMN_KEY_BYTES);
        legal.then_some(())
    }
}

struct Prefix {
    stored_len: usize,
    raw_len: usize,
    checksum: u64,
}

impl Prefix {
    fn read(bytes: &[u8]) -> Result<Self, PageError> {
        let mut wire = Wire::new(bytes);
        let magic = wire.array();
        let version = wire.array().map(u32::from_le_bytes);
        if magic != Some(MAGIC) {
            return Err(corrupt("magic number"));
        }
        if !matches!(version, Some(1..=VERSION)) {
            return Err(corrupt("version"));
        }
        let stored_len = wire.array().map(u32::from_le_bytes);
        let raw_len = wire.array().map(u32::from_le_bytes);
        let (Some(stored_len), Some(raw_len), Some(checksum)) = (stored_len, raw_len, wire.u64())
        else {
            return Err(corrupt("prefix"));
        };
        let prefix = Self {
            stored_len: stored_len as usize,
            raw_len: raw_len as usize,
            checksum,
        };
        match prefix.raw_len.max(prefix.stored_len) {
            0..=MAX_HEAD_RAW_BYTES => Ok(prefix),
            _ => Err(corrupt("length of the head")),
        }
    }
}

fn head_checksum(covered: &[u8], stored: &[u8]) -> u64 {
    let mut hasher = Xxh3::new();
    hasher.update(covered);
    hasher.update(stored);
    hasher.digest()
}

/// Writes columns into compressed groups.
pub(crate) struct GroupWriter {
    compressor: Option<Compressor<'static>>,
    current: Vec<u8>,
    stored: Vec<u8>,
    groups: Vec<u8>,
    group_count: u64,
    columns: Vec<u8>,
    column_count: u64,
    opens_group: bool,
}

impl Default for GroupWriter {
    fn default() -> Self {
        Self {
            // Without a compression context, groups are stored uncompressed.
            compressor: Compressor::new(LEVEL).ok(),
            current: Vec::new(),
            stored: Vec::new(),
            groups: Vec::new(),
            group_count: 0,
            columns: Vec::new(),
            column_count: 0,
            opens_group: false,
        }
    }
}

impl GroupWriter {
    /// Adds the fixed column of a step.
    pub(crate) fn fixed(&mut self, step: Step, column: &[u8]) {
        self.begin_column(column.len());
        self.columns.push(u8::try_from(step).unwrap_or(u8::MAX));
        self.end_column(column);
    }

    /// Adds the next attribute column.
    pub(crate) fn attribute(&mut self, key: &[u8], kind: ValueKind, column: &[u8]) {
        self.begin_column(column.len());
        self.columns
            .push(u8::try_from(FIRST_ATTRIBUTE).unwrap_or(u8::MAX));
        self.columns.push(kind as u8);
        put_bytes(&mut self.columns, key);
        self.end_column(column);
    }

    fn begin_column(&mut self, len: usize) {
        if !self.current.is_empty() && self.current.len() + len > GROUP_TARGET_BYTES {
            self.close_group();
        }
    }

    fn end_column(&mut self, column: &[u8]) {
        self.columns.push(u8::from(self.opens_group));
        self.opens_group = false;
        put_varint(&mut self.columns, column.len() as u64);
        self.column_count += 1;
        self.current.extend_from_slice(column);
    }

    fn close_group(&mut self) {
        let start = self.stored.len();
        let compressed = self
            .compressor
            .as_mut()
            .and_then(|compressor| compressor.compress(&self.current).ok())
            .filter(|compressed| compressed.len() < self.current.len());
        let method = match compressed {
            Some(compressed) => {
                self.stored.extend_from_slice(&compressed);
                ZSTD
            }
            None => {
                self.stored.extend_from_slice(&self.current);
                STORED
            }
        };
        let stored = self.stored.get(start..).unwrap_or_default();
        self.list(&Group {
            offset: start,
            stored_len: stored.len(),
            raw_len: self.current.len(),
            method,
            checksum: xxh3_64(stored),
        });
        self.current.clear();
        self.opens_group = true;
    }

    /// Returns the bytes of the page; the writer is empty afterwards.
    pub(crate) fn finish(&mut self, counts: Counts) -> std::io::Result<Vec<u8>> {
        self.close_group();
        self.write_page(counts)
    }

    fn write_page(&mut self, counts: Counts) -> std::io::Result<Vec<u8>> {
        let mut head = Vec::with_capacity(self.groups.len() + self.columns.len() + 64);
        put_varint(&mut head, u64::from(counts.spans));
        put_varint(&mut head, u64::from(counts.fragments));
        head.extend_from_slice(&counts.min_start.to_le_bytes());
        head.extend_from_slice(&counts.max_start.to_le_bytes());
        put_varint(&mut head, self.group_count);
        head.extend_from_slice(&self.groups);
        put_varint(&mut head, self.column_count);
        head.extend_from_slice(&self.columns);
        let compressed = zstd::bulk::compress(&head, LEVEL)?;
        let mut page = Vec::with_capacity(PREFIX_BYTES + compressed.len() + self.stored.len());
        page.extend_from_slice(&MAGIC);
        page.extend_from_slice(&VERSION.to_le_bytes());
        for len in [compressed.len(), head.len()] {
            let len = u32::try_from(len).map_err(std::io::Error::other)?;
            page.extend_from_slice(&len.to_le_bytes());
        }
        let checksum = head_checksum(&page, &compressed);
        page.extend_from_slice(&checksum.to_le_bytes());
        page.extend_from_slice(&compressed);
        page.extend_from_slice(&self.stored);
        self.clear();
        Ok(page)
    }

    /// A writer that continues a finished page with a new group, and the counters of that page. The groups are copied
    /// as they are. `None` when the page is malformed.
    pub(crate) fn continuing(page: &[u8]) -> Option<(Self, Counts)> {
        let (raw, groups_at) = Head::unpacked(page).ok()?;
        let head = Head::parse(&raw, groups_at)?;
        let mut writer = Self::default();
        head.groups.iter().for_each(|group| writer.list(group));
        let mut wire = Wire::new(&raw);
        Head::parse_groups(&mut wire, groups_at)?;
        writer.column_count = wire.minimal_varint()?;
        writer.columns = wire.rest().to_vec();
        let last = head.groups.last()?;
        writer.stored = page.get(groups_at..last.offset + last.stored_len)?.to_vec();
        writer.opens_group = true;
        Some((writer, head.counts))
    }

    /// A page with another column of fragments, and without marks. Only the group of that column is compressed again.
    /// `None` when the page is malformed, or has marks elsewhere than in its last group.
    pub(crate) fn with_fragments(page: &[u8], column: &[u8]) -> Option<Vec<u8>> {
        let (raw, groups_at) = Head::unpacked(page).ok()?;
        let (head, mut writer) = (Head::parse(&raw, groups_at)?, Self::default());
        let place = head.place(FRAGMENTS)?;
        let marks = head.place(MARKS);
        if marks.is_some_and(|marks| (marks.group + 1, marks.offset) != (head.groups.len(), 0)) {
            return None;
        }
        let groups = marks.map_or(head.groups.len(), |marks| marks.group);
        for (number, group) in head.groups.iter().take(groups).enumerate() {
            let stored = page.get(group.offset..group.offset + group.stored_len)?;
            if number == place.group {
                let raw = group.open(stored).ok()?;
                let (before, behind) =
                    (raw.get(..place.offset), raw.get(place.offset + place.len..));
                writer.current = [before?, column, behind?].concat();
                writer.close_group();
            } else {
                writer.stored.extend_from_slice(stored);
                writer.list(group);
            }
        }
        let mut wire = Wire::new(&raw);
        Head::parse_groups(&mut wire, groups_at)?;
        writer.column_count = wire.minimal_varint()? - u64::from(marks.is_some());
        for _ in 0..writer.column_count {
            let step = wire.byte()?;
            writer.columns.push(step);
            match Step::from(step) {
                MARKS => return None,
                FIRST_ATTRIBUTE => {
                    writer.columns.push(wire.byte()?);
                    put_bytes(&mut writer.columns, wire.minimal_bytes()?);
                }
                _ => {}
            }
            writer.columns.push(wire.byte()?);
            let len = wire.minimal_varint()?;
            let is_replaced = Step::from(step) == FRAGMENTS;
            let len = if is_replaced {
                column.len() as u64
            } else {
                len
            };
            put_varint(&mut writer.columns, len);
        }
        writer.write_page(head.counts).ok()
    }

    /// Adds a group to the directory.
    fn list(&mut self, group: &Group) {
        self.groups.push(group.method);
        put_varint(&mut self.groups, group.stored_len as u64);
        put_varint(&mut self.groups, group.raw_len as u64);
        self.groups.extend_from_slice(&group.checksum.to_le_bytes());
        self.group_count += 1;
    }

    fn clear(&mut self) {
        self.current.clear();
        self.stored.clear();
        self.groups.clear();
        self.columns.clear();
        (self.group_count, self.column_count, self.opens_group) = (0, 0, false);
    }
}
