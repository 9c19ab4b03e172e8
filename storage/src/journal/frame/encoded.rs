//! The encoded form of a frame, as stored on disk and sent to followers.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use spandrel_model::ids::{ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::verdict::{Verdict, VerdictRecord};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::filters::filter_of;
use super::numbering::Numbering;
use super::scan::{FrameScan, ScanWriter};
use super::sent::SentFrame;
use super::{Frame, ranges_of};
use crate::compression::{FrameCompressor, decompress_into};
use crate::journal::error::{InvalidFrame, JournalError};
use crate::journal::record::{LsnRange, RecordHead, RecordKind};
use crate::limits::{MAX_FRAME_BYTES, MAX_FRAME_RAW_BYTES, MAX_SENT_FILTER_BYTES};
use crate::values::FrameFilter;

/// Version of a frame that contains the numbers of its records in its directory.
const VERSION: u8 = 1;
/// Version of a frame whose records were numbered later: a [`Numbering`] precedes the compressed bytes.
const NUMBERED: u8 = 2;
/// Compression: one zstd frame.
const ZSTD: u8 = 1;
/// Bytes before the compressed part.
const HEADER_BYTES: usize = 20;
/// Bytes of the header that its checksum covers.
const CHECKED_HEADER: Range<usize> = 0..12;

/// The trace that a verdict of the frame decides about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VerdictKey {
    pub(crate) shard: ShardId,
    pub(crate) tenant: TenantId,
    pub(crate) trace_id: TraceId,
    /// The verdict is a drop, or may replace one.
    pub(crate) concerns_drop: bool,
    /// The start of the trace, if the verdict is a drop.
    pub(crate) dropped_start: Option<UnixNanos>,
}

impl VerdictKey {
    pub(crate) fn new(shard: ShardId, kind: RecordKind, verdict: &VerdictRecord) -> Self {
        Self {
            shard,
            tenant: verdict.tenant.clone(),
            trace_id: verdict.trace_id,
            concerns_drop: verdict.verdict == Verdict::Drop || kind.may_replace(verdict),
            dropped_start: (verdict.verdict == Verdict::Drop).then_some(verdict.start),
        }
    }
}

/// A finished frame: its bytes, and the facts about its content that a commit needs.
#[derive(Debug, Clone)]
pub struct EncodedFrame {
    bytes: Bytes,
    raw_bytes: usize,
    kinds: u8,
    ranges: Vec<LsnRange>,
    verdicts: Vec<VerdictKey>,
    scan: Bytes,
    filter: Option<Arc<FrameFilter>>,
}

impl EncodedFrame {
    pub(crate) fn compress(
        compressor: &mut FrameCompressor,
        raw: &[u8],
        tail_offset: usize,
        kinds: u8,
        ranges: Vec<LsnRange>,
        verdicts: Vec<VerdictKey>,
        scan: &mut ScanWriter,
    ) -> Result<Self, JournalError> {
        let too_large = |_| JournalError::TooLarge {
            what: "a frame",
            bytes: raw.len(),
            limit_bytes: MAX_FRAME_RAW_BYTES,
        };
        let compressed = compressor
            .compress(raw)
            .map_err(JournalError::io("compress a frame"))?;
        let mut bytes = Vec::with_capacity(HEADER_BYTES + compressed.len());
        bytes.extend_from_slice(&[VERSION, kinds, ZSTD, 0]);
        bytes.extend_from_slice(&u32::try_from(raw.len()).map_err(too_large)?.to_le_bytes());
        bytes.extend_from_slice(&u32::try_from(tail_offset).map_err(too_large)?.to_le_bytes());
        let checksum = checksum(&bytes, compressed);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes.extend_from_slice(compressed);
        Ok(Self {
            bytes: Bytes::from(bytes),
            raw_bytes: raw.len(),
            kinds,
            ranges,
            verdicts,
            scan: scan.seal(checksum),
            filter: None,
        })
    }

    /// Accepts a frame of spans from another node without decompressing it: verifies its checksum and takes its
    /// content from `scan`. `None` when the scan cannot be used; call [`Self::parse_both`] then.
    ///
    /// # Errors
    /// [`InvalidFrame`] when the bytes are not an intact frame.
    pub fn parse_scanned(
        bytes: Bytes,
        scan: &Bytes,
        interests: &Interests,
    ) -> Result<Option<(Self, FrameScan)>, InvalidFrame> {
        let (header, _) = Header::read(&bytes)?;
        let found = FrameScan::read(scan, header.content, interests);
        let found = found.filter(|_| header.kinds == RecordKind::Spans.bit());
        let found = found.and_then(|found| match &header.numbering {
            Some(numbering) => found.numbered(numbering),
            None => Some(found),
        });
        let Some(found) = found else {
            return Ok(None);
        };
        let encoded = Self {
            raw_bytes: header.raw_bytes,
            kinds: header.kinds,
            ranges: ranges_of(&found.heads),
            verdicts: Vec::new(),
            scan: scan.clone(),
            filter: None,
            bytes,
        };
        Ok(Some((encoded, found)))
    }

    /// The same frame of spans with new record numbers: those of `heads`, which has one entry for each record, in
    /// order. All spans get `received_at` as their time of receipt. The scan does not change.
    ///
    /// # Errors
    /// [`InvalidFrame`] when the bytes are not a frame of the first version, which has its numbers inside.
    pub fn numbered(
        &self,
        received_at: UnixNanos,
        heads: &[RecordHead],
    ) -> Result<Self, InvalidFrame> {
        let header = self.bytes.split_first_chunk::<HEADER_BYTES>();
        let Some(([VERSION, fields @ ..], compressed)) = header else {
            return Err(InvalidFrame {
                reason: "it has numbers already",
            });
        };
        let numbering = Numbering::new(received_at, heads).encode();
        let [fields @ .., c0, c1, c2, c3, c4, c5, c6, c7] = *fields;
        let content = u64::from_le_bytes([c0, c1, c2, c3, c4, c5, c6, c7]);
        let mut bytes = Vec::with_capacity(HEADER_BYTES + 4 + numbering.len() + compressed.len());
        bytes.push(NUMBERED);
        bytes.extend_from_slice(&fields);
        bytes.extend_from_slice(&xxh3_64_with_seed(&numbering, content).to_le_bytes());
        // Far below 4 GiB: a frame has fewer records than raw bytes.
        let length = u32::try_from(numbering.len()).unwrap_or(u32::MAX);
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(&numbering);
        bytes.extend_from_slice(compressed);
        Ok(Self {
            bytes: Bytes::from(bytes),
            ranges: ranges_of(heads),
            ..self.clone()
        })
    }

    /// Accepts a frame that another node built, after checking all of it.
    ///
    /// # Errors
    /// [`InvalidFrame`] when the bytes are not an intact frame.
    pub fn parse(bytes: Bytes) -> Result<Self, InvalidFrame> {
        Self::parse_both(bytes).map(|(encoded, _)| encoded)
    }

    /// Like [`Self::parse`], and also returns the content of the frame.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_both(bytes: Bytes) -> Result<(Self, Frame), InvalidFrame> {
        let frame = Frame::decode(&bytes)?;
        let encoded = Self::of(bytes, &frame)?.with_filter(filter_of(&frame));
        Ok((encoded, frame))
    }

    /// The bytes of a frame with the facts about their content, without a filter.
    pub(crate) fn of(bytes: Bytes, frame: &Frame) -> Result<Self, InvalidFrame> {
        Ok(Self {
            raw_bytes: frame.raw_bytes(),
            kinds: frame.kinds(),
            ranges: frame.ranges(),
            verdicts: frame.verdict_keys()?,
            scan: Bytes::new(),
            filter: None,
            bytes,
        })
    }

    /// True when the frame was numbered after it was built. It cannot be numbered again.
    #[must_use]
    pub fn is_numbered(&self) -> bool {
        self.bytes.first() == Some(&NUMBERED)
    }

    /// The bytes that are stored and sent to followers.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The result of scanning its spans, for followers ([`FrameScan`]); empty when
    /// [`FrameBuilder::scanned_with`](crate::journal::FrameBuilder::scanned_with) was not called.
    #[must_use]
    pub fn scan(&self) -> &Bytes {
        &self.scan
    }

    /// Adds the filter of its attribute values.
    pub(crate) fn with_filter(self, filter: Option<FrameFilter>) -> Self {
        Self {
            filter: filter.map(Arc::new),
            ..self
        }
    }

    /// Adds the filter that came with the frame from another node, if there is a usable one.
    #[must_use]
    pub fn with_sent_filter(self, filter: &[u8]) -> Self {
        self.with_filter(FrameFilter::from_bytes(filter))
    }

    /// The frame as it is sent to another node.
    #[must_use]
    pub fn to_send(&self) -> SentFrame {
        let filter = self.filter.as_ref().map(|filter| filter.to_bytes());
        let filter = filter.filter(|filter| filter.len() <= MAX_SENT_FILTER_BYTES);
        SentFrame {
            bytes: self.bytes.clone(),
            scan: self.scan.clone(),
            filter: filter.unwrap_or_default().into(),
        }
    }

    /// About as many bytes as [`Self::to_send`] has.
    #[must_use]
    pub fn sent_bytes(&self) -> usize {
        let filter = self.filter.as_ref();
        let filter = filter.map_or(0, |filter| filter.memory_bytes());
        self.bytes.len() + self.scan.len() + filter.min(MAX_SENT_FILTER_BYTES)
    }

    /// The filter of its attribute values; `None` when it has spans and none was made. A frame without spans has no
    /// value.
    pub(crate) fn filter(&self) -> Option<Arc<FrameFilter>> {
        match self.kinds & RecordKind::Spans.bit() {
            0 => Some(Arc::default()),
            _ => self.filter.clone(),
        }
    }

    /// Size before compression.
    #[must_use]
    pub fn raw_bytes(&self) -> usize {
        self.raw_bytes
    }

    /// The records of each shard, ordered by shard.
    #[must_use]
    pub fn ranges(&self) -> &[LsnRange] {
        &self.ranges
    }

    pub(crate) fn kinds(&self) -> u8 {
        self.kinds
    }

    /// The traces of its verdicts, in the order of [`Frame::locate_verdict`].
    pub(crate) fn verdict_keys(&self) -> &[VerdictKey] {
        &self.verdicts
    }
}

/// The checksum of the header is the seed for that of the compressed bytes, so one number covers both.
fn checksum(header: &[u8], compressed: &[u8]) -> u64 {
    xxh3_64_with_seed(compressed, xxh3_64(header))
}

/// The decoded part before the compressed bytes.
struct Header {
    kinds: u8,
    raw_bytes: usize,
    /// Offset in the raw bytes where the record bodies end and the tables begin.
    tail_offset: usize,
    /// The checksum without the numbering: it identifies the scan of the frame whatever numbers the frame gets.
    content: u64,
    numbering: Option<Numbering>,
}

impl Header {
    /// Decodes the header and verifies the checksum of the whole frame. Returns the compressed bytes as well.
    fn read(bytes: &[u8]) -> Result<(Self, &[u8]), InvalidFrame> {
        let invalid = |reason| InvalidFrame { reason };
        if bytes.len() > MAX_FRAME_BYTES {
            return Err(invalid("longer than the limit"));
        }
        let (header, compressed) = bytes
            .split_first_chunk::<HEADER_BYTES>()
            .ok_or(invalid("shorter than a header"))?;
        let [version, kinds, compression, _, lengths @ ..] = *header;
        if !matches!(version, VERSION | NUMBERED) || compression != ZSTD {
            return Err(invalid("of a version that this program does not know"));
        }
        let (numbering, compressed) = match version {
            NUMBERED => split_numbering(compressed).ok_or(invalid("cut within its numbers"))?,
            _ => (None, compressed),
        };
        let [r0, r1, r2, r3, t0, t1, t2, t3, stored @ ..] = lengths;
        let mut checked = *header;
        checked[0] = VERSION;
        let content = checksum(checked.get(CHECKED_HEADER).unwrap_or_default(), compressed);
        let found = numbering.map_or(content, |numbers| xxh3_64_with_seed(numbers, content));
        if found != u64::from_le_bytes(stored) {
            return Err(invalid("its checksum does not match"));
        }
        let numbering = numbering.map(|numbers| {
            Numbering::decode(numbers).ok_or(invalid("its numbers do not follow the format"))
        });
        let raw_bytes = u32::from_le_bytes([r0, r1, r2, r3]) as usize;
        if raw_bytes > MAX_FRAME_RAW_BYTES {
            return Err(invalid("its raw length is over the limit"));
        }
        let header = Self {
            kinds,
            raw_bytes,
            tail_offset: u32::from_le_bytes([t0, t1, t2, t3]) as usize,
            content,
            numbering: numbering.transpose()?,
        };
        Ok((header, compressed))
    }
}

/// Splits the numbering from the compressed bytes that follow it.
fn split_numbering(bytes: &[u8]) -> Option<(Option<&[u8]>, &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (numbering, compressed) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((Some(numbering), compressed))
}

/// The decompressed bytes of a frame.
pub(crate) struct Opened {
    pub(crate) raw: Vec<u8>,
    /// Offset in `raw` where the record bodies end and the tables begin.
    pub(crate) tail_offset: usize,
    pub(crate) kinds: u8,
    pub(crate) numbering: Option<Numbering>,
}

/// Verifies a frame and decompresses it into `buffer`.
pub(crate) fn open(bytes: &[u8], buffer: Vec<u8>) -> Result<Opened, InvalidFrame> {
    let invalid = |reason| InvalidFrame { reason };
    let (header, compressed) = Header::read(bytes)?;
    let raw = decompress_into(compressed, header.raw_bytes, buffer)
        .map_err(|_| invalid("its compressed bytes are damaged"))?;
    if raw.len() != header.raw_bytes {
        return Err(invalid("its raw length is not what its header says"));
    }
    Ok(Opened {
        raw,
        tail_offset: header.tail_offset,
        kinds: header.kinds,
        numbering: header.numbering,
    })
}
