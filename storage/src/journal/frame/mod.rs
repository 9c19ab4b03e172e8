//! A decoded frame.
//!
//! The other files build frames, encode them and send them to followers.

pub(crate) mod batch;
pub(crate) mod builder;
pub(crate) mod encoded;
mod erased;
pub(crate) mod filters;
pub(crate) mod numbering;
pub(crate) mod scan;
pub(crate) mod sent;
pub(crate) mod verdict_codec;

use bytes::Bytes;
use spandrel_model::batch::Slice;
use spandrel_model::ids::{Lsn, ShardId, TenantId, Term, TraceId, UnixNanos};
use spandrel_model::otlp::RawContext;
use spandrel_model::verdict::VerdictRecord;

use super::error::{InvalidFrame, JournalError};
use super::record::{LsnRange, RecordHead, RecordKind};
use crate::wire::Wire;
use encoded::VerdictKey;

/// Smallest row in bytes: three varints.
const MIN_ROW_BYTES: usize = 3;
/// Smallest directory entry in bytes: five for the head, one for its content.
const MIN_ENTRY_BYTES: usize = 6;
/// Bytes of a trace id.
const TRACE_ID_BYTES: u32 = 16;

/// A frame that was decompressed and completely checked: reading its spans cannot fail.
///
/// Invariants: every slice is inside `raw`; `heads` and `bodies` have the same length; the context of every row is an
/// index into `contexts`.
#[derive(Debug)]
pub struct Frame {
    pub(crate) raw: Bytes,
    pub(crate) contexts: Vec<[Slice; 4]>,
    pub(crate) heads: Vec<RecordHead>,
    pub(crate) bodies: Vec<Body>,
    pub(crate) rows: Vec<Row>,
}

#[derive(Debug)]
pub(crate) enum Body {
    Spans {
        tenant: TenantId,
        received_at: UnixNanos,
        rows: std::ops::Range<usize>,
    },
    Verdicts {
        groups: Vec<(TenantId, usize)>,
        bytes: Slice,
    },
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Row {
    pub(crate) context: u32,
    /// Offset of its trace id in `raw`: inside the span or directly before it.
    pub(crate) trace_at: u32,
    pub(crate) span: Slice,
}

/// A span of a frame.
#[derive(Debug, Clone, Copy)]
pub struct FrameSpan<'a> {
    /// Its trace.
    pub trace_id: TraceId,
    /// The `Span` message.
    pub bytes: &'a [u8],
    /// Its resource and scope.
    pub context: RawContext<'a>,
    /// The number of the context in the frame; many spans share one.
    pub context_number: u32,
}

impl Frame {
    /// Decodes a frame's bytes.
    ///
    /// # Errors
    /// [`InvalidFrame`] when they are not an intact frame.
    pub fn decode(bytes: &[u8]) -> Result<Self, InvalidFrame> {
        Self::decode_into(bytes, Vec::new())
    }

    /// Decodes a frame's bytes, reusing the memory of `buffer`, whose content is lost.
    ///
    /// # Errors
    /// [`InvalidFrame`] when they are not an intact frame.
    pub fn decode_into(bytes: &[u8], buffer: Vec<u8>) -> Result<Self, InvalidFrame> {
        let opened = encoded::open(bytes, buffer)?;
        Decoder::run(opened).ok_or(InvalidFrame {
            reason: "its content does not follow the format",
        })
    }

    /// Returns the memory of the frame for reuse; a new buffer when a part of the frame is still in use.
    #[must_use]
    pub fn into_buffer(self) -> Vec<u8> {
        let unique = self.raw.try_into_mut();
        unique.map(Vec::from).unwrap_or_default()
    }

    /// The records, in the order in which they were added.
    #[must_use]
    pub fn records(&self) -> &[RecordHead] {
        &self.heads
    }

    /// The index of a record.
    #[must_use]
    pub fn find(&self, shard: ShardId, lsn: Lsn) -> Option<usize> {
        let mut heads = self.heads.iter();
        heads.position(|head| head.shard == shard && head.lsn == lsn)
    }

    /// The tenant of a record's spans; `None` for records of other kinds.
    #[must_use]
    pub fn tenant(&self, record: usize) -> Option<&TenantId> {
        match self.bodies.get(record)? {
            Body::Spans { tenant, .. } => Some(tenant),
            Body::Verdicts { .. } => None,
        }
    }

    /// When the spans of a record were received; `None` for records of other kinds.
    #[must_use]
    pub fn received_at(&self, record: usize) -> Option<UnixNanos> {
        match self.bodies.get(record)? {
            Body::Spans { received_at, .. } => Some(*received_at),
            Body::Verdicts { .. } => None,
        }
    }

    /// Number of distinct contexts. Each [`FrameSpan::context_number`] is below it.
    #[must_use]
    pub fn context_count(&self) -> usize {
        self.contexts.len()
    }

    /// Number of spans in a record; 0 for records of other kinds.
    #[must_use]
    pub fn span_count(&self, record: usize) -> usize {
        self.rows(record).len()
    }

    /// The spans of a record; none for records of other kinds.
    pub fn spans(&self, record: usize) -> impl Iterator<Item = FrameSpan<'_>> {
        self.rows(record).iter().map(|row| {
            let parts = self.contexts.get(row.context as usize);
            let [resource, resource_schema_url, scope, scope_schema_url] =
                parts.copied().unwrap_or_default();
            FrameSpan {
                trace_id: self.trace_id(row),
                bytes: row.span.of(&self.raw),
                context: RawContext {
                    resource: resource.of(&self.raw),
                    resource_schema_url: resource_schema_url.of(&self.raw),
                    scope: scope.of(&self.raw),
                    scope_schema_url: scope_schema_url.of(&self.raw),
                },
                context_number: row.context,
            }
        })
    }

    /// The verdicts of a record, sorted by tenant and trace id.
    ///
    /// # Errors
    /// [`JournalError::NoSuchRecord`] when the record has no verdicts, [`JournalError::Invalid`] when they are
    /// malformed.
    pub fn verdicts(&self, record: usize) -> Result<Vec<VerdictRecord>, JournalError> {
        let Some(Body::Verdicts { .. }) = self.bodies.get(record) else {
            return Err(JournalError::NoSuchRecord {
                wanted: "verdicts",
                record,
            });
        };
        Ok(self.some_verdicts(record, |_| true)?)
    }

    /// The verdicts of a record that are wanted by their index in the record; none for records of other kinds.
    pub(crate) fn some_verdicts(
        &self,
        record: usize,
        is_wanted: impl Fn(usize) -> bool,
    ) -> Result<Vec<VerdictRecord>, InvalidFrame> {
        let (mut verdicts, mut first) = (Vec::new(), 0);
        let Some(Body::Verdicts { groups, bytes }) = self.bodies.get(record) else {
            return Ok(verdicts);
        };
        let mut reader = Wire::new(bytes.of(&self.raw));
        for (tenant, count) in groups {
            let is_wanted = |place| is_wanted(first + place);
            let group = verdict_codec::decode(&mut reader, tenant, *count, is_wanted);
            verdicts.append(&mut group.ok_or(InvalidFrame {
                reason: "its verdicts do not follow the format",
            })?);
            first += count;
        }
        Ok(verdicts)
    }

    /// The record of the verdict at `index`, which counts over all records of the frame, and its index in that record.
    pub(crate) fn locate_verdict(&self, mut index: usize) -> Option<(usize, usize)> {
        for (record, body) in self.bodies.iter().enumerate() {
            let Body::Verdicts { groups, .. } = body else {
                continue;
            };
            let count = groups.iter().map(|(_, count)| count).sum();
            if index < count {
                return Some((record, index));
            }
            index -= count;
        }
        None
    }

    /// The traces of the frame's verdicts, in the order of [`Self::locate_verdict`].
    pub(crate) fn verdict_keys(&self) -> Result<Vec<VerdictKey>, InvalidFrame> {
        let mut keys = Vec::new();
        for (record, head) in self.heads.iter().enumerate() {
            let verdicts = self.some_verdicts(record, |_| true)?;
            keys.extend(
                verdicts
                    .iter()
                    .map(|verdict| VerdictKey::new(head.shard, head.kind, verdict)),
            );
        }
        Ok(keys)
    }

    /// The records of each shard, ordered by shard.
    pub(crate) fn ranges(&self) -> Vec<LsnRange> {
        ranges_of(&self.heads)
    }

    /// Ranges of its records that each lie within a term, and so have no gaps.
    pub(crate) fn ranges_by_term(&self) -> Vec<LsnRange> {
        let runs = self
            .heads
            .chunk_by(|one, next| one.lsn.term() == next.lsn.term());
        runs.flat_map(ranges_of).collect()
    }

    /// The kinds of its records as a bit set.
    pub(crate) fn kinds(&self) -> u8 {
        self.heads
            .iter()
            .fold(0, |kinds, head| kinds | head.kind.bit())
    }

    /// Size before compression.
    #[must_use]
    pub fn raw_bytes(&self) -> usize {
        self.raw.len()
    }

    /// Approximate memory use in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.raw.len()
            + self.rows.len() * size_of::<Row>()
            + self.contexts.len() * size_of::<[Slice; 4]>()
            + self.heads.len() * (size_of::<RecordHead>() + size_of::<Body>())
    }

    pub(crate) fn rows(&self, record: usize) -> &[Row] {
        match self.bodies.get(record) {
            Some(Body::Spans { rows, .. }) => self.rows.get(rows.clone()).unwrap_or_default(),
            _ => &[],
        }
    }

    pub(crate) fn trace_id(&self, row: &Row) -> TraceId {
        let id = Slice {
            offset: row.trace_at,
            len: TRACE_ID_BYTES,
        };
        TraceId(id.of(&self.raw).try_into().unwrap_or_default())
    }
}

/// The records of each shard, ordered by shard.
pub(crate) fn ranges_of(heads: &[RecordHead]) -> Vec<LsnRange> {
    let mut ranges = std::collections::BTreeMap::new();
    for head in heads {
        let range = ranges.entry(head.shard).or_insert(LsnRange {
            shard: head.shard,
            first: head.lsn,
            last: head.lsn,
        });
        range.first = range.first.min(head.lsn);
        range.last = range.last.max(head.lsn);
    }
    ranges.into_values().collect()
}

/// Decodes the tables and rows of a frame. All methods return `None` when the bytes are malformed.
struct Decoder {
    frame: Frame,
    tenants: Vec<TenantId>,
    /// End of the record bodies that were read so far.
    body_end: usize,
    tail_offset: usize,
    received_at: u64,
    kinds: u8,
}

impl Decoder {
    fn run(opened: encoded::Opened) -> Option<Frame> {
        let raw = Bytes::from(opened.raw);
        let tail = raw.slice_ref(raw.get(opened.tail_offset..)?);
        let mut decoder = Self {
            frame: Frame {
                raw,
                contexts: Vec::new(),
                heads: Vec::new(),
                bodies: Vec::new(),
                rows: Vec::new(),
            },
            tenants: Vec::new(),
            body_end: 0,
            tail_offset: opened.tail_offset,
            received_at: 0,
            kinds: 0,
        };
        let mut reader = Wire::new(&tail);
        decoder.read_tenants(&mut reader)?;
        decoder.read_contexts(&mut reader)?;
        for _ in 0..reader.count(MIN_ENTRY_BYTES)? {
            decoder.read_record(&mut reader)?;
        }
        let whole = reader.remaining() == 0
            && decoder.body_end == decoder.tail_offset
            && decoder.kinds == opened.kinds;
        if let Some(numbering) = &opened.numbering {
            numbering.apply(&mut decoder.frame.heads)?;
            for body in &mut decoder.frame.bodies {
                if let Body::Spans { received_at, .. } = body {
                    *received_at = numbering.received_at;
                }
            }
        }
        whole.then_some(decoder.frame)
    }

    fn read_tenants(&mut self, reader: &mut Wire<'_>) -> Option<()> {
        for _ in 0..reader.count(2)? {
            let len = reader.count(1)?;
            let name = std::str::from_utf8(reader.take(len)?).ok()?;
            self.tenants.push(name.parse().ok()?);
        }
        Some(())
    }

    fn read_contexts(&mut self, reader: &mut Wire<'_>) -> Option<()> {
        for _ in 0..reader.count(4)? {
            let mut parts = [Slice::default(); 4];
            for part in &mut parts {
                let len = reader.count(1)?;
                *part = slice(self.tail_offset + reader.position(), len)?;
                reader.take(len)?;
            }
            self.frame.contexts.push(parts);
        }
        Some(())
    }

    fn read_record(&mut self, reader: &mut Wire<'_>) -> Option<()> {
        let kind = RecordKind::from_number(reader.byte()?)?;
        self.frame.heads.push(RecordHead {
            kind,
            shard: ShardId(u16::try_from(reader.fitting_varint()?).ok()?),
            term: Term(reader.fitting_varint()?),
            lsn: Lsn(reader.fitting_varint()?),
        });
        self.kinds |= kind.bit();
        let len = usize::try_from(reader.fitting_varint()?).ok()?;
        let start = self.body_end;
        self.body_end = start.checked_add(len)?;
        if self.body_end > self.tail_offset {
            return None;
        }
        let body = match kind {
            RecordKind::Spans | RecordKind::RepeatedSpans => self.read_spans(reader, start)?,
            RecordKind::Verdicts | RecordKind::RepeatedVerdicts => {
                self.read_verdicts(reader, start)?
            }
            RecordKind::Page => return None,
        };
        self.frame.bodies.push(body);
        Some(())
    }

    fn read_spans(&mut self, reader: &mut Wire<'_>, start: usize) -> Option<Body> {
        let tenant = self.read_tenant(reader)?;
        self.received_at = reader.difference(self.received_at)?;
        let count = usize::try_from(reader.fitting_varint()?).ok()?;
        let raw = self.frame.raw.clone();
        let mut body = Wire::new(raw.get(start..self.body_end)?);
        if count.checked_mul(MIN_ROW_BYTES)? > body.remaining() {
            return None;
        }
        let first = self.frame.rows.len();
        for _ in 0..count {
            let row = self.read_row(&mut body, start)?;
            self.frame.rows.push(row);
        }
        (body.remaining() == 0).then_some(Body::Spans {
            tenant,
            received_at: UnixNanos(self.received_at),
            rows: first..self.frame.rows.len(),
        })
    }

    fn read_row(&self, body: &mut Wire<'_>, start: usize) -> Option<Row> {
        let context = body.varint_u32()?;
        self.frame.contexts.get(context as usize)?;
        let id_place = body.varint_u32()?;
        let len = usize::try_from(body.fitting_varint()?).ok()?;
        let before = u32::try_from(start + body.position()).ok()?;
        let trace_at = match id_place.checked_sub(1) {
            None => {
                body.array::<16>()?;
                before
            }
            Some(at) if at as usize + 16 <= len => before.checked_add(at)?,
            Some(_) => return None,
        };
        let span = slice(start + body.position(), len)?;
        body.take(len)?;
        Some(Row {
            context,
            trace_at,
            span,
        })
    }

    fn read_verdicts(&mut self, reader: &mut Wire<'_>, start: usize) -> Option<Body> {
        let mut groups = Vec::new();
        for _ in 0..reader.count(2)? {
            let tenant = self.read_tenant(reader)?;
            groups.push((tenant, usize::try_from(reader.fitting_varint()?).ok()?));
        }
        let total = groups
            .iter()
            .try_fold(0_usize, |sum, (_, count)| sum.checked_add(*count))?;
        // A count above the number of bytes is false and must not cause an allocation.
        (total <= self.body_end - start).then_some(Body::Verdicts {
            groups,
            bytes: slice(start, self.body_end - start)?,
        })
    }

    fn read_tenant(&self, reader: &mut Wire<'_>) -> Option<TenantId> {
        let number = usize::try_from(reader.fitting_varint()?).ok()?;
        self.tenants.get(number).cloned()
    }
}

fn slice(offset: usize, len: usize) -> Option<Slice> {
    Some(Slice {
        offset: u32::try_from(offset).ok()?,
        len: u32::try_from(len).ok()?,
    })
}
