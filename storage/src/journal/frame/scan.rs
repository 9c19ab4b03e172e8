//! The headers that the scanner read from a frame's spans, sent to followers beside the frame. A follower then neither
//! decompresses nor scans the frame: it writes the bytes to its journal, and its assemblers need only the headers. A
//! scan is never stored. It makes a frame half as large again on its way.
//!
//! A scan is sealed to its frame and to the attribute keys that the spans were scanned for. Nodes with other keys
//! number them differently, so a follower opens the frame itself when the keys differ, when the version is unknown,
//! when the scan was over its limit, or when the frame holds verdicts.
//!
//! No table of strings for each frame: looking names up costs as much as sending them.

use bytes::Bytes;
use spandrel_model::batch::{
    Attribute, AttributeValue, Context, Run, ServiceDetails, Slice, SpanBatch, SpanHeader,
    SpanKind, StatusCode,
};
use spandrel_model::ids::{Lsn, ShardId, SpanId, TenantId, Term, TraceId, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::meaning::{Meaning, Role};
use spandrel_model::otlp::{bare_links, is_imported, marked_as_imported};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batch::FrameBatch;
use super::numbering::Numbering;
use crate::journal::record::{RecordHead, RecordKind};
use crate::journal::wire::put_difference;
use crate::limits::MAX_SCAN_BYTES;
use crate::wire::Wire;

/// Version of the format that this code writes.
const VERSION: u8 = 3;
/// Size of version, fingerprint of the interests, and seal.
const HEADER_BYTES: usize = 17;
/// The tag before a group of spans that arrived together. No [`RecordKind`] has this number.
const GROUP: u8 = 0;
/// Smallest row in bytes: context, shape, span id, hash, two times, length, flags, two texts, attributes.
const MIN_ROW_BYTES: usize = 25;
/// Smallest attribute in bytes: key and type.
const MIN_ATTRIBUTE_BYTES: usize = 2;
/// The offset of span bytes, which the scan does not contain. It is out of range, so that no other bytes are read by
/// mistake.
const ABSENT: u32 = u32::MAX;

/// The shape byte of a row: the kind and status of the span, and flags for optional fields.
mod shape {
    pub(super) const KIND: u8 = 0b111;
    pub(super) const STATUS_SHIFT: u8 = 3;
    pub(super) const STATUS: u8 = 0b11;
    /// The trace id is the same as in the row before.
    pub(super) const SAME_TRACE: u8 = 1 << 5;
    pub(super) const PARENT: u8 = 1 << 6;
    /// A meaning follows the attributes.
    pub(super) const MEANING: u8 = 1 << 7;
}

/// The first number of a meaning: its role, and flags.
mod meaning {
    pub(super) const ROLE: u32 = 0b1111;
    /// The texts and the port of the other end follow.
    pub(super) const OTHER_END: u32 = 1 << 4;
    /// The links follow those.
    pub(super) const LINKS: u32 = 1 << 5;
    pub(super) const POLL: u32 = 1 << 6;
    pub(super) const TEMPORARY: u32 = 1 << 7;
    pub(super) const PLACEHOLDER: u32 = 1 << 8;
    pub(super) const UNTIMED: u32 = 1 << 9;
    pub(super) const SAMPLER: u32 = 1 << 10;
}

/// The types of attribute values.
mod value {
    pub(super) const TEXT: u8 = 0;
    pub(super) const INT: u8 = 1;
    pub(super) const DOUBLE: u8 = 2;
    pub(super) const FALSE: u8 = 3;
    pub(super) const TRUE: u8 = 4;
    pub(super) const MESSAGE: u8 = 5;
}

/// Writes the scan of a frame while its records are added.
///
/// Invariant: `contexts` are those of the batch whose records are being added. For each of them, `numbers` has its
/// number within the group plus one, or 0 when the group does not have it yet.
#[derive(Default)]
pub(crate) struct ScanWriter {
    /// Fingerprint of the interests with which all spans were scanned; `None` when no scan is written.
    interests: Option<u64>,
    out: Vec<u8>,
    /// Tenant and time of receipt of the current group.
    group: Option<(TenantId, UnixNanos)>,
    buffer: Bytes,
    contexts: Vec<Context>,
    numbers: Vec<u32>,
    defined: u32,
    start: u64,
}

impl ScanWriter {
    /// Starts the scan of an empty frame, or abandons it when a record was scanned with other interests.
    pub(crate) fn scanned_with(&mut self, interests: &Interests, is_first: bool) {
        let fingerprint = interests.fingerprint();
        if is_first {
            self.clear();
            self.interests = Some(fingerprint);
            self.out.push(VERSION);
            self.out.extend_from_slice(&fingerprint.to_le_bytes());
            self.out.extend_from_slice(&[0; 8]);
        } else if self.interests != Some(fingerprint) {
            self.interests = None;
        }
    }

    /// Adds a record of spans.
    pub(crate) fn push(
        &mut self,
        head: RecordHead,
        batch: &SpanBatch,
        count: u64,
        spans: &mut dyn Iterator<Item = &SpanHeader>,
    ) {
        if self.interests.is_none() {
            return;
        }
        if !self.is_of_group(batch) {
            self.begin_group(batch);
        }
        self.out.push(head.kind as u8);
        put_varint(&mut self.out, u64::from(head.shard.0));
        put_varint(&mut self.out, head.term.0);
        put_varint(&mut self.out, head.lsn.0);
        put_varint(&mut self.out, count);
        let mut trace = None;
        for span in spans {
            self.put_span(batch, span, trace == Some(span.trace_id));
            trace = Some(span.trace_id);
        }
        if self.out.len() > MAX_SCAN_BYTES {
            self.interests = None;
        }
    }

    /// True when these spans belong to the current group. Comparing the buffer is not enough: after a frame is read
    /// back, one buffer has the spans of several requests and tenants.
    fn is_of_group(&self, batch: &SpanBatch) -> bool {
        let buffer = |bytes: &Bytes| (bytes.as_ptr(), bytes.len());
        let group = self.group.as_ref();
        group.is_some_and(|(tenant, at)| (tenant, *at) == (&batch.tenant, batch.received_at))
            && buffer(&self.buffer) == buffer(&batch.buffer)
            && self.contexts == batch.contexts
    }

    fn begin_group(&mut self, batch: &SpanBatch) {
        self.group = Some((batch.tenant.clone(), batch.received_at));
        // Kept alive so that equal addresses mean equal bytes.
        self.buffer = batch.buffer.clone();
        self.contexts.clone_from(&batch.contexts);
        self.numbers.clear();
        self.numbers.resize(batch.contexts.len(), 0);
        (self.defined, self.start) = (0, batch.received_at.0);
        self.out.push(GROUP);
        put_text(&mut self.out, batch.tenant.as_str().as_bytes());
        put_varint(&mut self.out, batch.received_at.0);
    }

    fn put_span(&mut self, batch: &SpanBatch, span: &SpanHeader, same_trace: bool) {
        let known = self.numbers.get(span.context as usize).copied();
        match known.and_then(|known| known.checked_sub(1)) {
            Some(number) => put_varint(&mut self.out, u64::from(number)),
            None => {
                put_varint(&mut self.out, u64::from(self.defined));
                self.defined += 1;
                if let Some(number) = self.numbers.get_mut(span.context as usize) {
                    *number = self.defined;
                }
                put_context(&mut self.out, batch, &batch.context(span));
            }
        }
        let out = &mut self.out;
        let has_parent = !span.parent_span_id.is_zero();
        let mut shape = span.kind as u8 | (span.status as u8) << shape::STATUS_SHIFT;
        shape |= if same_trace { shape::SAME_TRACE } else { 0 };
        shape |= if has_parent { shape::PARENT } else { 0 };
        let has_meaning = span.meaning != Meaning::default();
        shape |= if has_meaning { shape::MEANING } else { 0 };
        out.push(shape);
        if !same_trace {
            out.extend_from_slice(&span.trace_id.0);
        }
        out.extend_from_slice(&span.span_id.0);
        if has_parent {
            out.extend_from_slice(&span.parent_span_id.0);
        }
        out.extend_from_slice(&span.hash.to_le_bytes());
        put_difference(out, self.start, span.start.0);
        put_difference(out, span.start.0, span.end.0);
        self.start = span.start.0;
        put_varint(out, u64::from(span.span.len));
        put_varint(out, u64::from(span.flags));
        put_text(out, batch.bytes(span.name));
        put_text(out, batch.bytes(span.trace_state));
        put_attributes(out, batch, span.attributes);
        if has_meaning {
            put_meaning(out, batch, &span.meaning);
        }
    }

    /// Finishes the scan and binds it to the frame with this checksum; empty when there is none.
    pub(crate) fn seal(&mut self, frame: u64) -> Bytes {
        if self.interests.is_none() {
            return Bytes::new();
        }
        let seal = seal(&self.out, frame).to_le_bytes();
        if let Some(place) = self.out.get_mut(HEADER_BYTES - 8..HEADER_BYTES) {
            place.copy_from_slice(&seal);
        }
        Bytes::copy_from_slice(&self.out)
    }

    pub(crate) fn clear(&mut self) {
        self.interests = None;
        self.out.clear();
        self.group = None;
        self.buffer = Bytes::new();
        self.contexts.clear();
    }
}

/// A checksum over the frame's checksum and the whole scan except the place of the seal.
fn seal(scan: &[u8], frame: u64) -> u64 {
    let head = scan.get(..HEADER_BYTES - 8).unwrap_or_default();
    let content = scan.get(HEADER_BYTES..).unwrap_or_default();
    xxh3_64_with_seed(content, xxh3_64_with_seed(head, frame))
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    put_varint(out, text.len() as u64);
    out.extend_from_slice(text);
}

fn put_context(out: &mut Vec<u8>, batch: &SpanBatch, context: &Context) {
    let details = &context.details;
    for text in [
        context.service,
        details.version,
        details.namespace,
        details.environment,
    ] {
        put_text(out, batch.bytes(text));
    }
    let mark = is_imported(batch.bytes(context.resource)).then(|| marked_as_imported(&[]));
    let mut left_out = context.stored_bytes();
    for text in [
        mark.as_deref().unwrap_or_default(),
        batch.bytes(context.scope),
    ] {
        put_text(out, text);
        left_out -= text.len();
    }
    put_varint(out, left_out as u64);
    put_attributes(out, batch, context.attributes);
}

fn put_meaning(out: &mut Vec<u8>, batch: &SpanBatch, of_span: &Meaning) {
    let (has_other_end, has_links) = (
        of_span.role.is_outgoing() || of_span.role.consumes() || !of_span.host.is_empty(),
        !of_span.links.is_empty(),
    );
    let bit = |flag: u32, is_set: bool| u32::from(is_set) * flag;
    let first = of_span.role as u32
        | bit(meaning::OTHER_END, has_other_end)
        | bit(meaning::LINKS, has_links)
        | bit(meaning::POLL, of_span.is_poll)
        | bit(meaning::TEMPORARY, of_span.is_temporary)
        | bit(meaning::PLACEHOLDER, of_span.is_placeholder)
        | bit(meaning::UNTIMED, of_span.is_untimed)
        | bit(meaning::SAMPLER, of_span.names_sampler);
    put_varint(out, first.into());
    if has_other_end {
        for text in [of_span.target, of_span.namespace, of_span.host] {
            put_text(out, batch.bytes(text));
        }
        put_varint(out, of_span.port.into());
    }
    if has_links {
        put_text(out, &bare_links(batch.bytes(of_span.links)));
    }
}

fn put_attributes(out: &mut Vec<u8>, batch: &SpanBatch, run: Run) {
    let attributes = batch.attributes(run);
    put_varint(out, attributes.len() as u64);
    for attribute in attributes {
        put_varint(out, u64::from(attribute.key));
        match attribute.value {
            AttributeValue::Text(text) => {
                out.push(value::TEXT);
                put_text(out, batch.bytes(text));
            }
            AttributeValue::Int(number) => {
                out.push(value::INT);
                put_difference(out, 0, number.cast_unsigned());
            }
            AttributeValue::Double(number) => {
                out.push(value::DOUBLE);
                out.extend_from_slice(&number.to_bits().to_le_bytes());
            }
            AttributeValue::Bool(false) => out.push(value::FALSE),
            AttributeValue::Bool(true) => out.push(value::TRUE),
            AttributeValue::Message(message) => {
                out.push(value::MESSAGE);
                put_text(out, batch.bytes(message));
            }
        }
    }
}

/// The records of a frame and their spans, as decoded from a scan.
///
/// The batches lack the bytes of spans and resources: [`SpanHeader::span`] has the length of the span and an invalid
/// offset; [`Context::resource`] has only the mark of an import.
/// [`Context::resource_schema_url`] has the length of all that the context lacks, also with an invalid offset.
#[derive(Debug)]
pub struct FrameScan {
    /// The records, in the order of the frame.
    pub heads: Vec<RecordHead>,
    /// Their spans.
    pub batches: Vec<FrameBatch>,
}

impl FrameScan {
    /// True when the scan was made with these interests, so that it is worth decoding. It may still belong to another
    /// frame.
    #[must_use]
    pub fn is_made_with(bytes: &[u8], interests: &Interests) -> bool {
        let mut header = Wire::new(bytes);
        header.byte() == Some(VERSION)
            && header.array().map(u64::from_le_bytes) == Some(interests.fingerprint())
    }

    /// Decodes the scan that was sent with the frame with this checksum. `None` when there is no scan, when it
    /// belongs to another frame or other interests, or when it is malformed; the frame itself has the same data.
    pub(crate) fn read(bytes: &Bytes, frame: u64, interests: &Interests) -> Option<Self> {
        if bytes.len() > MAX_SCAN_BYTES || !Self::is_made_with(bytes, interests) {
            return None;
        }
        let mut header = Wire::new(bytes);
        header.take(HEADER_BYTES - 8)?;
        if u64::from_le_bytes(header.array()?) != seal(bytes, frame) {
            return None;
        }
        let mut scan = ScanReader {
            buffer: bytes,
            reader: header,
            heads: Vec::new(),
            batches: Vec::new(),
            start: 0,
        };
        while scan.reader.remaining() > 0 {
            scan.read_part()?;
        }
        Some(Self {
            heads: scan.heads,
            batches: scan.batches,
        })
    }

    /// Memory use of its spans in bytes, without the buffers that they refer to.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let batches = self.batches.iter().map(|FrameBatch { batch, .. }| {
            size_of_val(&batch.spans[..]) + size_of_val(&batch.attributes[..])
        });
        batches.sum()
    }

    /// Applies the numbers that the frame got later. `None` when the number of records differs.
    pub(crate) fn numbered(mut self, numbering: &Numbering) -> Option<Self> {
        numbering.apply(&mut self.heads)?;
        for one in &mut self.batches {
            one.receive(numbering.received_at);
        }
        Some(self)
    }
}

/// Decodes a scan. All methods return `None` when the bytes are malformed.
struct ScanReader<'a> {
    buffer: &'a Bytes,
    reader: Wire<'a>,
    heads: Vec<RecordHead>,
    batches: Vec<FrameBatch>,
    start: u64,
}

impl ScanReader<'_> {
    fn read_part(&mut self) -> Option<()> {
        let tag = self.reader.byte()?;
        if tag == GROUP {
            let tenant = self.text()?.of(self.buffer);
            let tenant: TenantId = std::str::from_utf8(tenant).ok()?.parse().ok()?;
            let received_at = UnixNanos(self.reader.fitting_varint()?);
            self.start = received_at.0;
            self.batches.push(FrameBatch {
                batch: SpanBatch {
                    tenant,
                    received_at,
                    buffer: self.buffer.clone(),
                    contexts: Vec::new(),
                    spans: Vec::new(),
                    attributes: Vec::new(),
                },
                records: Vec::new(),
            });
            return Some(());
        }
        let kind = RecordKind::from_number(tag).filter(|kind| kind.is_spans())?;
        let head = RecordHead {
            kind,
            shard: ShardId(u16::try_from(self.reader.fitting_varint()?).ok()?),
            term: Term(self.reader.fitting_varint()?),
            lsn: Lsn(self.reader.fitting_varint()?),
        };
        let rows = self.reader.count(MIN_ROW_BYTES)?;
        // Removed temporarily, so that it can grow while `self` is in use.
        let mut group = self.batches.pop()?;
        let first = group.batch.spans.len();
        group.batch.spans.reserve(rows);
        let mut trace = None;
        for _ in 0..rows {
            let span = self.read_span(&mut group.batch, trace)?;
            trace = Some(span.trace_id);
            group.batch.spans.push(span);
        }
        group.records.push((self.heads.len(), first..first + rows));
        self.heads.push(head);
        self.batches.push(group);
        Some(())
    }

    fn read_span(&mut self, batch: &mut SpanBatch, trace: Option<TraceId>) -> Option<SpanHeader> {
        let context = self.reader.varint_u32()?;
        match (context as usize).cmp(&batch.contexts.len()) {
            std::cmp::Ordering::Less => {}
            std::cmp::Ordering::Greater => return None,
            std::cmp::Ordering::Equal => {
                let service = self.text()?;
                let details = ServiceDetails {
                    version: self.text()?,
                    namespace: self.text()?,
                    environment: self.text()?,
                };
                let (resource, scope) = (self.text()?, self.text()?);
                let left_out = Slice {
                    offset: ABSENT,
                    len: self.reader.varint_u32()?,
                };
                let attributes = self.read_attributes(&mut batch.attributes)?;
                batch.contexts.push(Context {
                    resource,
                    resource_schema_url: left_out,
                    scope,
                    service,
                    details,
                    attributes,
                    ..Context::default()
                });
            }
        }
        let shape = self.reader.byte()?;
        let trace_id = match shape & shape::SAME_TRACE {
            0 => TraceId(self.reader.array()?),
            _ => trace?,
        };
        let span_id = SpanId(self.reader.array()?);
        let parent_span_id = match shape & shape::PARENT {
            0 => SpanId([0; 8]),
            _ => SpanId(self.reader.array()?),
        };
        let hash = u64::from_le_bytes(self.reader.array()?);
        let start = self.reader.difference(self.start)?;
        let end = self.reader.difference(start)?;
        self.start = start;
        let len = self.reader.varint_u32()?;
        let flags = self.reader.varint_u32()?;
        let (name, trace_state) = (self.text()?, self.text()?);
        Some(SpanHeader {
            trace_id,
            span_id,
            parent_span_id,
            context,
            span: Slice {
                offset: ABSENT,
                len,
            },
            name,
            trace_state,
            start: UnixNanos(start),
            end: UnixNanos(end),
            kind: SpanKind::from_wire(i32::from(shape & shape::KIND)),
            status: StatusCode::from_wire(i32::from(shape >> shape::STATUS_SHIFT & shape::STATUS)),
            flags,
            hash,
            attributes: self.read_attributes(&mut batch.attributes)?,
            meaning: match shape & shape::MEANING {
                0 => Meaning::default(),
                _ => self.read_meaning()?,
            },
        })
    }

    fn read_meaning(&mut self) -> Option<Meaning> {
        let first = self.reader.varint_u32()?;
        let has = |flag: u32| first & flag != 0;
        let mut read = Meaning {
            role: *Role::ALL.get((first & meaning::ROLE) as usize)?,
            is_poll: has(meaning::POLL),
            is_temporary: has(meaning::TEMPORARY),
            is_placeholder: has(meaning::PLACEHOLDER),
            is_untimed: has(meaning::UNTIMED),
            names_sampler: has(meaning::SAMPLER),
            ..Meaning::default()
        };
        if has(meaning::OTHER_END) {
            (read.target, read.namespace, read.host) = (self.text()?, self.text()?, self.text()?);
            read.port = self.reader.varint_u32()?.try_into().ok()?;
        }
        if has(meaning::LINKS) {
            read.links = self.text()?;
        }
        Some(read)
    }

    fn read_attributes(&mut self, attributes: &mut Vec<Attribute>) -> Option<Run> {
        // Fits: a scan has fewer than 2^32 bytes, and more bytes than attributes.
        let start = u32::try_from(attributes.len()).ok()?;
        for _ in 0..self.reader.count(MIN_ATTRIBUTE_BYTES)? {
            let key = u16::try_from(self.reader.fitting_varint()?).ok()?;
            let value = match self.reader.byte()? {
                value::TEXT => AttributeValue::Text(self.text()?),
                value::INT => AttributeValue::Int(self.reader.difference(0)?.cast_signed()),
                value::DOUBLE => {
                    AttributeValue::Double(f64::from_bits(u64::from_le_bytes(self.reader.array()?)))
                }
                value::FALSE => AttributeValue::Bool(false),
                value::TRUE => AttributeValue::Bool(true),
                value::MESSAGE => AttributeValue::Message(self.text()?),
                _ => return None,
            };
            attributes.push(Attribute { key, value });
        }
        Some(Run {
            start,
            end: u32::try_from(attributes.len()).ok()?,
        })
    }

    fn text(&mut self) -> Option<Slice> {
        let len = self.reader.count(1)?;
        let offset = u32::try_from(self.reader.position()).ok()?;
        self.reader.take(len)?;
        let len = u32::try_from(len).ok()?;
        Some(Slice { offset, len })
    }
}
