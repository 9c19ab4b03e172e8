//! Builds frames: copies the bytes of each span once, stores each distinct resource and scope once per frame, and
//! compresses once.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::batch::{Context, Slice, SpanBatch};
use spandrel_model::ids::{Lsn, ShardId, TenantId, Term, TraceId};
use spandrel_model::interest::Interests;
use spandrel_model::varint::put_varint;
use spandrel_model::verdict::VerdictRecord;

use super::encoded::{EncodedFrame, VerdictKey};
use super::scan::ScanWriter;
use super::verdict_codec;
use crate::compression::FrameCompressor;
use crate::journal::error::JournalError;
use crate::journal::record::{LsnRange, RecordHead, RecordKind};
use crate::journal::wire::put_difference;
use crate::limits::MAX_FRAME_RAW_BYTES;
use crate::values::{FrameHashes, ValueHasher};

/// Most bytes that a row adds to its span and its context: three 32-bit varints and a trace id, and up to four
/// varints for the parts of the context.
const MAX_ROW_OVERHEAD_BYTES: usize = 51;

/// Collects records and builds frames from them. It reuses its buffers and its compressor, so keep one for a long
/// time.
///
/// Invariants: `raw` holds the bodies of the records in the order of `directory`; `contexts` and `tenants` have no
/// duplicates.
pub struct FrameBuilder {
    compressor: FrameCompressor,
    raw: Vec<u8>,
    directory: Vec<u8>,
    records: u64,
    kinds: u8,
    received_at: u64,
    tenants: Vec<TenantId>,
    contexts: Contexts,
    ranges: BTreeMap<ShardId, LsnRange>,
    verdicts: Vec<VerdictKey>,
    scan: ScanWriter,
    /// The hashes of all attributes, if the frames get filters.
    values: Option<FrameHashes>,
}

impl FrameBuilder {
    /// A builder that compresses with this zstd level: 1 by default, 1.2 to 1.3 us per span of 900 bytes.
    ///
    /// # Errors
    /// [`JournalError::Disk`] when zstd refuses the level or is out of memory.
    pub fn new(level: i32) -> Result<Self, JournalError> {
        let compressor = FrameCompressor::new(level).map_err(JournalError::io("start zstd"))?;
        Ok(Self {
            compressor,
            raw: Vec::new(),
            directory: Vec::new(),
            records: 0,
            kinds: 0,
            received_at: 0,
            tenants: Vec::new(),
            contexts: Contexts::default(),
            ranges: BTreeMap::new(),
            verdicts: Vec::new(),
            scan: ScanWriter::default(),
            values: None,
        })
    }

    /// Makes a filter of the attribute values of each frame.
    #[must_use]
    pub fn with_filters(self) -> Self {
        Self {
            values: Some(FrameHashes::default()),
            ..self
        }
    }

    /// Sets the interests with which the following spans were scanned. If this is called before each record of a
    /// frame, always with the same interests, [`EncodedFrame::scan`] contains the result of the scan.
    pub fn scanned_with(&mut self, interests: &Interests) {
        self.scan.scanned_with(interests, self.is_empty());
    }

    /// Adds the spans of `batch` with the indexes in `spans`, which must all belong to one shard. Unknown indexes are
    /// skipped. The buffer of the request stays in memory until [`Self::finish`].
    ///
    /// # Errors
    /// [`JournalError::TooLarge`] when the frame has no room; nothing is added. Finish the frame and try again.
    pub fn push_spans(
        &mut self,
        shard: ShardId,
        term: Term,
        lsn: Lsn,
        batch: &SpanBatch,
        spans: &[u32],
    ) -> Result<(), JournalError> {
        self.push_spans_as(RecordKind::Spans, (shard, term, lsn), batch, spans)
    }

    /// Adds spans that the shard already has. Like [`Self::push_spans`], except for the kind of the record.
    ///
    /// # Errors
    /// As [`Self::push_spans`].
    pub fn push_repeated_spans(
        &mut self,
        (shard, term, lsn): (ShardId, Term, Lsn),
        batch: &SpanBatch,
        spans: &[u32],
    ) -> Result<(), JournalError> {
        self.push_spans_as(RecordKind::RepeatedSpans, (shard, term, lsn), batch, spans)
    }

    fn push_spans_as(
        &mut self,
        kind: RecordKind,
        (shard, term, lsn): (ShardId, Term, Lsn),
        batch: &SpanBatch,
        spans: &[u32],
    ) -> Result<(), JournalError> {
        let chosen = || {
            let spans = spans.iter();
            spans.filter_map(|index| batch.spans.get(*index as usize))
        };
        self.check_room(batch.stored_bytes(chosen()) + spans.len() * MAX_ROW_OVERHEAD_BYTES)?;

        let start = self.raw.len();
        self.contexts.start_batch(&batch.buffer);
        let mut rows = 0_u64;
        let hasher = ValueHasher::new(&batch.tenant);
        for span in chosen() {
            let context = batch.context(span);
            let number = self.contexts.number(batch, &context);
            put_varint(&mut self.raw, u64::from(number));
            put_row(&mut self.raw, span.trace_id, batch.bytes(span.span));
            if let Some(values) = &mut self.values {
                let context = context.of(&batch.buffer);
                values.add_span(&hasher, (number, &context), batch.bytes(span.span));
            }
            rows += 1;
        }
        self.put_head(kind, shard, term, lsn, start);
        let head = RecordHead {
            shard,
            term,
            lsn,
            kind,
        };
        self.scan.push(head, batch, rows, &mut chosen());
        let tenant = self.tenant_number(&batch.tenant);
        put_varint(&mut self.directory, tenant);
        put_difference(&mut self.directory, self.received_at, batch.received_at.0);
        self.received_at = batch.received_at.0;
        put_varint(&mut self.directory, rows);
        Ok(())
    }

    /// Adds verdicts of one shard, in any order. If a trace has two verdicts in the slice, the later one is valid.
    ///
    /// # Errors
    /// [`JournalError::TooLarge`] when the frame has no room; nothing is added.
    pub fn push_verdicts(
        &mut self,
        shard: ShardId,
        term: Term,
        lsn: Lsn,
        verdicts: &[VerdictRecord],
    ) -> Result<(), JournalError> {
        self.push_verdicts_as(RecordKind::Verdicts, (shard, term, lsn), verdicts)
    }

    /// Adds verdicts that the shard already has. Like [`Self::push_verdicts`], except for the kind of the record.
    ///
    /// # Errors
    /// As [`Self::push_verdicts`].
    pub fn push_repeated_verdicts(
        &mut self,
        (shard, term, lsn): (ShardId, Term, Lsn),
        verdicts: &[VerdictRecord],
    ) -> Result<(), JournalError> {
        self.push_verdicts_as(RecordKind::RepeatedVerdicts, (shard, term, lsn), verdicts)
    }

    fn push_verdicts_as(
        &mut self,
        kind: RecordKind,
        (shard, term, lsn): (ShardId, Term, Lsn),
        verdicts: &[VerdictRecord],
    ) -> Result<(), JournalError> {
        let bytes = verdicts.iter().map(verdict_bound);
        self.check_room(bytes.sum::<usize>())?;

        let mut sorted: Vec<&VerdictRecord> = verdicts.iter().collect();
        sorted.sort_by(|a, b| (&a.tenant, a.trace_id).cmp(&(&b.tenant, b.trace_id)));
        let start = self.raw.len();
        let mut groups = Vec::new();
        for group in sorted.chunk_by(|a, b| a.tenant == b.tenant) {
            verdict_codec::encode(group, &mut self.raw);
            if let Some(first) = group.first() {
                groups.push((self.tenant_number(&first.tenant), group.len() as u64));
            }
        }
        self.verdicts.extend(
            sorted
                .iter()
                .map(|verdict| VerdictKey::new(shard, kind, verdict)),
        );
        self.put_head(kind, shard, term, lsn, start);
        put_varint(&mut self.directory, groups.len() as u64);
        for (tenant, count) in groups {
            put_varint(&mut self.directory, tenant);
            put_varint(&mut self.directory, count);
        }
        Ok(())
    }

    /// Size of the frame so far, before compression: finish a frame at about 256 KiB.
    #[must_use]
    pub fn raw_bytes(&self) -> usize {
        self.raw.len() + self.directory.len() + self.contexts.encoded.len()
    }

    /// True when nothing was added since the last frame.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// True when spans were added since the last frame.
    #[must_use]
    pub fn holds_spans(&self) -> bool {
        self.kinds & RecordKind::Spans.bit() != 0
    }

    /// Compresses the added records and starts the next frame.
    ///
    /// # Errors
    /// [`JournalError::Disk`] when zstd is out of memory; the added records are lost.
    pub fn finish(&mut self) -> Result<EncodedFrame, JournalError> {
        let tail_offset = self.raw.len();
        put_varint(&mut self.raw, self.tenants.len() as u64);
        for tenant in self.tenants.drain(..) {
            put_varint(&mut self.raw, tenant.as_str().len() as u64);
            self.raw.extend_from_slice(tenant.as_str().as_bytes());
        }
        self.contexts.drain_into(&mut self.raw);
        put_varint(&mut self.raw, self.records);
        self.raw.append(&mut self.directory);

        let ranges = std::mem::take(&mut self.ranges).into_values().collect();
        let verdicts = std::mem::take(&mut self.verdicts);
        let frame = EncodedFrame::compress(
            &mut self.compressor,
            &self.raw,
            tail_offset,
            self.kinds,
            ranges,
            verdicts,
            &mut self.scan,
        );
        let filter = self.values.as_mut().and_then(FrameHashes::finish);
        self.scan.clear();
        self.raw.clear();
        self.records = 0;
        self.kinds = 0;
        self.received_at = 0;
        frame.map(|frame| frame.with_filter(filter))
    }

    fn check_room(&self, more: usize) -> Result<(), JournalError> {
        let bytes = self.raw_bytes().saturating_add(more);
        if bytes <= MAX_FRAME_RAW_BYTES {
            return Ok(());
        }
        Err(JournalError::TooLarge {
            what: "a frame",
            bytes,
            limit_bytes: MAX_FRAME_RAW_BYTES,
        })
    }

    fn put_head(&mut self, kind: RecordKind, shard: ShardId, term: Term, lsn: Lsn, start: usize) {
        self.directory.push(kind as u8);
        put_varint(&mut self.directory, u64::from(shard.0));
        put_varint(&mut self.directory, term.0);
        put_varint(&mut self.directory, lsn.0);
        put_varint(&mut self.directory, (self.raw.len() - start) as u64);
        self.records += 1;
        self.kinds |= kind.bit();
        let range = self.ranges.entry(shard).or_insert(LsnRange {
            shard,
            first: lsn,
            last: lsn,
        });
        range.first = range.first.min(lsn);
        range.last = range.last.max(lsn);
    }

    fn tenant_number(&mut self, tenant: &TenantId) -> u64 {
        // Most records have the same tenant as the one before, and a frame has few tenants.
        let found = self.tenants.iter().rposition(|known| known == tenant);
        let number = found.unwrap_or_else(|| {
            self.tenants.push(tenant.clone());
            self.tenants.len() - 1
        });
        number as u64
    }
}

/// Writes the part of a row after its context: the offset of the trace id in the span plus one (0 when the id is not
/// in the span and follows instead), the length of the span, and the span.
pub(super) fn put_row(raw: &mut Vec<u8>, trace_id: TraceId, span: &[u8]) {
    // Every exporter writes field 1 first, which places the id at offset 2.
    let id_at = |at: usize| span.get(at..at + 16) == Some(&trace_id.0[..]);
    let found = if id_at(2) {
        Some(2)
    } else {
        (0..span.len()).find(|at| id_at(*at))
    };
    put_varint(raw, found.map_or(0, |at| at as u64 + 1));
    put_varint(raw, span.len() as u64);
    if found.is_none() {
        raw.extend_from_slice(&trace_id.0);
    }
    raw.extend_from_slice(span);
}

/// An upper limit for the size of the record, with all columns at their longest.
fn verdict_bound(verdict: &VerdictRecord) -> usize {
    const FIXED_BYTES: usize = 256;
    FIXED_BYTES + verdict.limiters.len() * 11 + verdict.references.len() * 10
}

/// The distinct contexts of a frame.
#[derive(Default)]
struct Contexts {
    /// In the format of the frame.
    encoded: Vec<u8>,
    /// Offset of each context in `encoded`; the start of the next one is its end.
    starts: Vec<usize>,
    /// Number of a context by the hash of its encoding. After a collision the second context uses the next free hash.
    numbers: HashMap<u64, u32, FixedState>,
    /// The buffer of the current request. It is kept alive so that equal addresses mean equal bytes.
    buffer: Bytes,
    /// Numbers of the contexts of `buffer` seen so far.
    known: HashMap<[u64; 4], u32, FixedState>,
    scratch: Vec<u8>,
}

fn parts(context: &Context) -> [Slice; 4] {
    [
        context.resource,
        context.resource_schema_url,
        context.scope,
        context.scope_schema_url,
    ]
}

impl Contexts {
    fn start_batch(&mut self, buffer: &Bytes) {
        if (self.buffer.as_ptr(), self.buffer.len()) != (buffer.as_ptr(), buffer.len()) {
            self.buffer = buffer.clone();
            self.known.clear();
        }
    }

    fn number(&mut self, batch: &SpanBatch, context: &Context) -> u32 {
        let parts = parts(context);
        let key = parts.map(|slice| u64::from(slice.offset) << 32 | u64::from(slice.len));
        if let Some(number) = self.known.get(&key) {
            return *number;
        }
        self.scratch.clear();
        for slice in parts {
            let bytes = batch.bytes(slice);
            put_varint(&mut self.scratch, bytes.len() as u64);
            self.scratch.extend_from_slice(bytes);
        }
        let number = self.intern();
        self.known.insert(key, number);
        number
    }

    /// The number of the context in `scratch`; adds it if it is new.
    fn intern(&mut self) -> u32 {
        let mut hash = FixedState::default().hash_one(&self.scratch);
        while let Some(number) = self.numbers.get(&hash) {
            if self.encoded_context(*number) == self.scratch {
                return *number;
            }
            hash = hash.wrapping_add(1);
        }
        // Fits: a context takes at least one byte of a frame, which has fewer than 2^32.
        let number = u32::try_from(self.starts.len()).unwrap_or(u32::MAX);
        self.starts.push(self.encoded.len());
        self.encoded.extend_from_slice(&self.scratch);
        self.numbers.insert(hash, number);
        number
    }

    fn encoded_context(&self, number: u32) -> &[u8] {
        let number = number as usize;
        let start = self.starts.get(number).copied().unwrap_or_default();
        let end = self.starts.get(number + 1).copied();
        let end = end.unwrap_or(self.encoded.len());
        self.encoded.get(start..end).unwrap_or_default()
    }

    fn drain_into(&mut self, out: &mut Vec<u8>) {
        put_varint(out, self.starts.len() as u64);
        out.append(&mut self.encoded);
        self.starts.clear();
        self.numbers.clear();
        self.buffer = Bytes::new();
        self.known.clear();
    }
}
