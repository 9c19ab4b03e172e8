//! The head of an archive says what its parts hold and where every piece lies, and makes the requests for them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_128;

use super::codec::{self, Format};
use super::error::ArchiveError;
use super::limits::MAX_OBJECT_BYTES;
use super::manifest::{ArchiveEntry, ArchiveId};
use super::names;
use super::request::{Check, Request};
use crate::block::ShardTallies;
use crate::values::{DetachedRun, Lookup};
use crate::wire::Wire;

const FORMAT: Format = Format {
    magic: *b"SPDRLARC",
    version: 2,
    what: "head of an archive",
};
/// The same fields, of an archive that may have misfiled fragments.
const FIRST_FORMAT: Format = Format {
    version: 1,
    ..FORMAT
};

/// A piece of the body. Offsets count through all its objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) offset: u64,
    pub(super) bytes: u64,
    pub(super) checksum: u64,
}

/// A run whose groups follow each other from an offset on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PlacedRun {
    pub(super) offset: u64,
    pub(super) run: DetachedRun,
}

/// A page in an archive, with the facts that exclude it from a query without a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The number that the page had in its block, by which both runs name it.
    pub(super) page_number: u64,
    pub(super) page: Piece,
    pub(super) summaries: Piece,
    /// The number of its spans.
    pub spans: u32,
    /// Bytes of its columns when they are decompressed.
    pub raw_bytes: u64,
    /// Bounds of the starts of its spans.
    pub span_starts: RangeInclusive<UnixNanos>,
    /// Bounds of the starts in its summaries, or of its spans if it has no summary. In early archives these
    /// are the starts that the verdicts knew, so a trace may start up to `longest_nanos` earlier.
    pub trace_starts: RangeInclusive<UnixNanos>,
    /// The latest end in its summaries.
    pub latest_end: UnixNanos,
    /// The longest duration in its summaries, in nanoseconds.
    pub longest_nanos: u64,
    /// One of its summaries counts an error, or is truncated and so cannot rule one out.
    pub has_errors: bool,
}

/// An object of an archive's body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BodyObject {
    /// Its name in the store.
    pub name: String,
    /// Its size in bytes.
    pub bytes: u64,
}

/// Some groups of the run of ids, which one request reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdGroups {
    /// The number of the first one.
    pub first: u64,
    /// The request, with a piece for each.
    pub request: Request,
}

/// The fields of a head, without those that follow from its bytes.
pub(super) struct HeadFields {
    pub(super) tenant: TenantId,
    pub(super) bucket: Bucket,
    pub(super) source: u64,
    pub(super) tallies: ShardTallies,
    /// The hash and the size of each object of the body.
    pub(super) objects: Vec<(u128, u64)>,
    pub(super) parts: Vec<Part>,
    pub(super) values: Option<PlacedRun>,
    pub(super) ids: PlacedRun,
}

/// The head of an archive. Parts are named by their index in `parts`.
///
/// Invariant: the page numbers of the parts ascend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The archive as a manifest lists it.
    pub entry: ArchiveEntry,
    /// Its parts.
    pub parts: Vec<Part>,
    /// It may have fragments without a summary, which can be another tenant's. Nobody reads it before a check.
    pub needs_check: bool,
    /// The hash of each object of the body, and the offset of its end.
    objects: Vec<(u128, u64)>,
    values: Option<PlacedRun>,
    pub(super) ids: PlacedRun,
}

impl Piece {
    fn encode(self, out: &mut Vec<u8>) {
        put_varint(out, self.offset);
        put_varint(out, self.bytes);
        out.extend_from_slice(&self.checksum.to_le_bytes());
    }

    fn decode(wire: &mut Wire<'_>) -> Option<Self> {
        Some(Self {
            offset: wire.minimal_varint()?,
            bytes: wire.minimal_varint()?,
            checksum: wire.u64()?,
        })
    }
}

impl PlacedRun {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.offset);
        self.run.encode(out);
    }

    fn decode(wire: &mut Wire<'_>) -> Option<Self> {
        Some(Self {
            offset: wire.minimal_varint()?,
            run: DetachedRun::decode(wire)?,
        })
    }
}

impl Part {
    /// Bounds of the starts of its spans and in its summaries.
    #[must_use]
    pub fn starts(&self) -> RangeInclusive<UnixNanos> {
        let (spans, traces) = (&self.span_starts, &self.trace_starts);
        *spans.start().min(traces.start())..=*spans.end().max(traces.end())
    }

    /// No summary in it has an earlier start.
    #[must_use]
    pub fn earliest(&self) -> UnixNanos {
        self.trace_starts
            .start()
            .minus(self.longest_nanos)
            .min(*self.span_starts.start())
    }

    /// Whether one of its summaries may start before a time and last until then.
    #[must_use]
    pub fn crosses(&self, time: UnixNanos) -> bool {
        self.earliest() < time && time <= self.latest_end
    }

    /// The size of its page in bytes.
    #[must_use]
    pub fn page_bytes(&self) -> u64 {
        self.page.bytes
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.page_number);
        self.page.encode(out);
        self.summaries.encode(out);
        put_varint(out, self.spans.into());
        put_varint(out, self.raw_bytes);
        codec::put_times(out, &self.span_starts);
        codec::put_times(out, &self.trace_starts);
        put_varint(out, self.latest_end.0);
        put_varint(out, self.longest_nanos);
        out.push(self.has_errors.into());
    }

    fn decode(wire: &mut Wire<'_>) -> Option<Self> {
        Some(Self {
            page_number: wire.minimal_varint()?,
            page: Piece::decode(wire)?,
            summaries: Piece::decode(wire)?,
            spans: codec::number(wire)?,
            raw_bytes: wire.minimal_varint()?,
            span_starts: codec::times(wire)?,
            trace_starts: codec::times(wire)?,
            latest_end: UnixNanos(wire.minimal_varint()?),
            longest_nanos: wire.minimal_varint()?,
            has_errors: wire.byte()? != 0,
        })
    }
}

impl HeadFields {
    pub(super) fn encode(&self) -> Vec<u8> {
        FORMAT.encode(|out| {
            codec::put_tenant(out, &self.tenant);
            put_varint(out, self.bucket.0.into());
            out.extend_from_slice(&self.source.to_le_bytes());
            codec::put_tallies(out, &self.tallies);
            put_varint(out, self.objects.len() as u64);
            for (hash, bytes) in &self.objects {
                out.extend_from_slice(&hash.to_le_bytes());
                put_varint(out, *bytes);
            }
            put_varint(out, self.parts.len() as u64);
            self.parts.iter().for_each(|part| part.encode(out));
            out.push(self.values.is_some().into());
            self.values.iter().for_each(|values| values.encode(out));
            self.ids.encode(out);
        })
    }

    fn decode(wire: &mut Wire<'_>) -> Option<Self> {
        Some(Self {
            tenant: codec::tenant(wire)?,
            bucket: codec::bucket(wire)?,
            source: wire.u64()?,
            tallies: codec::tallies(wire)?,
            objects: codec::list(wire, |wire| {
                let (hash, bytes) = (u128::from_le_bytes(wire.array()?), wire.minimal_varint()?);
                (bytes <= MAX_OBJECT_BYTES).then_some((hash, bytes))
            })?,
            parts: codec::list(wire, Part::decode)?,
            values: match wire.byte()? {
                0 => None,
                _ => Some(PlacedRun::decode(wire)?),
            },
            ids: PlacedRun::decode(wire)?,
        })
    }

    fn into_head(self, bytes: &[u8]) -> Option<Head> {
        let mut end = 0;
        let objects = self.objects.into_iter().map(|(hash, bytes)| {
            end += bytes;
            (hash, end)
        });
        let objects = objects.collect();
        let parts = self.parts.iter();
        let starts = parts.flat_map(|part| [&part.span_starts, &part.trace_starts]);
        let first = starts.clone().map(|starts| *starts.start()).min()?;
        let entry = ArchiveEntry {
            id: ArchiveId {
                tenant: self.tenant,
                bucket: self.bucket,
                hash: xxh3_128(bytes),
            },
            source: self.source,
            head_bytes: bytes.len() as u64,
            bytes: end + bytes.len() as u64,
            starts: first..=starts.map(|starts| *starts.end()).max()?,
            latest_end: self.parts.iter().map(|part| part.latest_end).max()?,
            tallies: self.tallies,
        };
        let ascend = self
            .parts
            .is_sorted_by(|a, b| a.page_number < b.page_number);
        ascend.then_some(Head {
            entry,
            parts: self.parts,
            needs_check: Head::is_of_first_format(bytes),
            objects,
            values: self.values,
            ids: self.ids,
        })
    }
}

fn misplaced() -> ArchiveError {
    ArchiveError::Damaged(FORMAT.what)
}

impl Head {
    /// Decodes a head. The caller compares `entry.id` with the archive that it has asked for.
    ///
    /// # Errors
    /// When the bytes are damaged or of a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self, ArchiveError> {
        let format = if Self::is_of_first_format(bytes) {
            FIRST_FORMAT
        } else {
            FORMAT
        };
        format.decode(bytes, |wire| HeadFields::decode(wire)?.into_head(bytes))
    }

    pub(super) fn is_of_first_format(bytes: &[u8]) -> bool {
        bytes.get(FORMAT.magic.len()) == Some(&FIRST_FORMAT.version)
    }

    /// The number of the traces in each part, added up.
    #[must_use]
    pub fn traces_of_parts(&self) -> u64 {
        self.ids.run.entries()
    }

    /// The objects of the body.
    pub fn objects(&self) -> impl Iterator<Item = BodyObject> {
        (0..self.objects.len()).filter_map(|number| Some(self.object(number)?.0))
    }

    /// An object of the body, and the offset of its start.
    fn object(&self, number: usize) -> Option<(BodyObject, u64)> {
        let (hash, end) = *self.objects.get(number)?;
        let before = number.checked_sub(1).and_then(|at| self.objects.get(at));
        let (id, start) = (&self.entry.id, before.map_or(0, |(_, end)| *end));
        let object = BodyObject {
            name: names::object(&id.tenant, id.bucket, hash, &number),
            bytes: end - start,
        };
        Some((object, start))
    }

    fn request(&self, offset: u64, bytes: u64, check: Check) -> Option<Request> {
        let number = self.objects.partition_point(|(_, end)| *end <= offset);
        let (object, start) = self.object(number)?;
        let range = offset - start..(offset - start).checked_add(bytes)?;
        (range.end <= object.bytes).then(|| Request {
            object: object.name,
            range,
            pieces: vec![(bytes, check)],
        })
    }

    fn piece_request(&self, part: usize, piece: fn(&Part) -> Piece) -> Option<Request> {
        let piece = piece(self.parts.get(part)?);
        self.request(piece.offset, piece.bytes, Check::Sum(piece.checksum))
    }

    fn group_request(&self, run: &PlacedRun, group: u64) -> Option<Request> {
        let range = run.run.range(group)?;
        let offset = run.offset.checked_add(range.start)?;
        let check = Check::Group(run.run.check(group));
        self.request(offset, range.end - range.start, check)
    }

    /// The request for the pages of the parts in a range, or of the first ones: as many as lie in one object and have
    /// `most_bytes` together, and at least one.
    ///
    /// # Errors
    /// When the head has no such part, or misplaces it.
    pub fn page_request(
        &self,
        parts: RangeInclusive<usize>,
        most_bytes: u64,
    ) -> Result<Request, ArchiveError> {
        let requests = parts.map(|part| self.piece_request(part, |part| part.page));
        joined(requests, most_bytes)
    }

    /// The request for the summaries of the parts in a range, or of the first ones, as in [`Self::page_request`].
    ///
    /// # Errors
    /// When the head has no such part, or misplaces it.
    pub fn summaries_request(
        &self,
        parts: RangeInclusive<usize>,
        most_bytes: u64,
    ) -> Result<Request, ArchiveError> {
        let requests = parts.map(|part| self.piece_request(part, |part| part.summaries));
        joined(requests, most_bytes)
    }

    /// The request for the archive's [`Vocabulary`](super::Vocabulary). It lies between the pages and the summaries.
    #[must_use]
    pub fn vocabulary_request(&self) -> Option<Request> {
        let last = self.parts.last()?.page;
        let offset = last.offset.checked_add(last.bytes)?;
        let bytes = self.parts.first()?.summaries.offset.checked_sub(offset);
        self.request(offset, bytes.filter(|bytes| *bytes > 0)?, Check::Own)
    }

    /// The request for the list of the traces that it continues; `None` if it has none.
    #[must_use]
    pub fn continued_request(&self) -> Option<Request> {
        let bytes = self.parts.first()?.page.offset;
        self.request(0, bytes, Check::Own).filter(|_| bytes > 0)
    }

    /// The requests for the groups of the value run that a lookup needs, by the numbers of the groups.
    ///
    /// # Errors
    /// When the head misplaces a group.
    pub fn value_requests(&self, lookup: &Lookup) -> Result<BTreeMap<u64, Request>, ArchiveError> {
        let Some(values) = &self.values else {
            return Ok(BTreeMap::new());
        };
        let groups = values.run.groups_for(lookup).into_iter();
        let requests = groups.map(|group| Some((group, self.group_request(values, group)?)));
        requests.collect::<Option<_>>().ok_or_else(misplaced)
    }

    /// The parts that may have all attributes of a lookup, ascending, by the pieces of [`Self::value_requests`].
    ///
    /// # Errors
    /// When a group is missing or damaged.
    pub fn parts_with(
        &self,
        lookup: &Lookup,
        groups: &BTreeMap<u64, Bytes>,
    ) -> Result<Vec<usize>, ArchiveError> {
        let Some(PlacedRun { run, .. }) = &self.values else {
            return Ok((0..self.parts.len()).collect());
        };
        let pages = run.find(lookup, groups);
        let pages = pages.ok_or(ArchiveError::Damaged("value run of an archive"))?;
        let parts = &self.parts;
        let covered = parts.partition_point(|part| part.page_number <= run.covered());
        let found = self.parts_of(&pages).filter(|part| *part < covered);
        Ok(found.chain(covered..parts.len()).collect())
    }

    /// The parts with these page numbers.
    pub(super) fn parts_of(&self, pages: &[u64]) -> impl Iterator<Item = usize> {
        let part = |page| {
            self.parts
                .binary_search_by_key(page, |part| part.page_number)
        };
        pages.iter().filter_map(move |page| part(page).ok())
    }

    /// The request for the groups of the run of ids from this one on, up to `most_bytes`; `None` after the last one.
    ///
    /// # Errors
    /// When the head misplaces a group.
    pub fn id_groups(&self, first: u64, most_bytes: u64) -> Result<Option<IdGroups>, ArchiveError> {
        let groups = first..self.ids.run.groups();
        if groups.is_empty() {
            return Ok(None);
        }
        let requests = groups.map(|group| self.group_request(&self.ids, group));
        let request = joined(requests, most_bytes)?;
        Ok(Some(IdGroups { first, request }))
    }
}

/// The first request, with as many of the following ones as continue it.
fn joined(
    mut requests: impl Iterator<Item = Option<Request>>,
    most_bytes: u64,
) -> Result<Request, ArchiveError> {
    let mut request = requests.next().flatten().ok_or_else(misplaced)?;
    while let Some(Some(next)) = requests.next()
        && request.join(next, most_bytes)
    {}
    Ok(request)
}
