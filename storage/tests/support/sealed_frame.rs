//! Creates frames with a valid checksum and arbitrary content, which a later version or a faulty node may send. Also
//! used by the fuzz target `journal_frame`.

use bytes::Bytes;
use spandrel_storage::journal::{EncodedFrame, Frame, RecordKind};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Size of the part of the header that the checksum covers.
const CHECKED_HEADER_BYTES: usize = 12;
/// Size of the whole header.
const HEADER_BYTES: usize = 20;

/// A frame of these kinds with this content, whose tables begin at `tail`.
pub fn seal(kinds: u8, tail: u32, raw: &[u8]) -> Vec<u8> {
    let mut bytes = vec![1, kinds, 1, 0];
    bytes.extend(u32::try_from(raw.len()).unwrap().to_le_bytes());
    bytes.extend(tail.to_le_bytes());
    let compressed = zstd::bulk::compress(raw, 1).unwrap();
    let checksum = xxh3_64_with_seed(&compressed, xxh3_64(&bytes));
    bytes.extend(checksum.to_le_bytes());
    bytes.extend(compressed);
    bytes
}

/// The inverse of [`seal`]: the kinds, the start of the tables and the content of a frame.
pub fn unseal(frame: &EncodedFrame) -> (u8, u32, Vec<u8>) {
    let (header, compressed) = frame.bytes().split_at(HEADER_BYTES);
    let tail = header[CHECKED_HEADER_BYTES - 4..CHECKED_HEADER_BYTES].try_into();
    let raw = zstd::bulk::decompress(compressed, frame.raw_bytes()).unwrap();
    (header[1], u32::from_le_bytes(tail.unwrap()), raw)
}

/// Reads everything in a frame, if it is valid. A node accepts only frames that it can read completely.
pub fn read_all(bytes: &[u8]) {
    let decoded = Frame::decode(bytes);
    let received = EncodedFrame::parse_both(Bytes::copy_from_slice(bytes));
    if let (Ok(frame), Ok((encoded, accepted))) = (&decoded, &received) {
        assert_eq!(frame.records(), accepted.records());
        assert_eq!(encoded.bytes(), bytes);
    }
    assert!(decoded.is_ok() || received.is_err());
    let Ok(frame) = decoded else { return };
    for (record, head) in frame.records().iter().enumerate() {
        assert_eq!(frame.spans(record).count(), frame.span_count(record));
        let is_read = !is_of_verdicts(head.kind) || frame.verdicts(record).is_ok();
        assert!(is_read || received.is_err());
        assert!(frame.find(head.shard, head.lsn).is_some());
    }
}

fn is_of_verdicts(kind: RecordKind) -> bool {
    matches!(kind, RecordKind::Verdicts | RecordKind::RepeatedVerdicts)
}

/// Reads any bytes as a frame: the kinds, four bytes for the start of the tables, and the content.
pub fn check_any(input: &[u8]) {
    if let Some(([kinds, tail @ ..], raw)) = input.split_first_chunk::<5>() {
        read_all(&seal(*kinds, u32::from_le_bytes(*tail), raw));
    }
}
