//! The manifest of a bucket's index: names the valid segments and the last summary of the block that they cover.
//! `docs/internals/formats.md` describes the bytes.

use spandrel_model::ids::Bucket;
use xxhash_rust::xxh3::xxh3_64;

use crate::wire::Wire;

const MAGIC: [u8; 8] = *b"SPDRLIDX";
const VERSION: u8 = 2;
/// The fault of a manifest of version 1, whose segments have the starts that the verdicts knew.
pub(super) const OUTDATED: &str = "an earlier release has written it";

/// One segment of a bucket's index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SegmentEntry {
    /// Unique on this node during the lifetime of the process; part of the file name.
    pub(super) number: u64,
    /// The first summary sequence number that may be in it.
    pub(super) first_sequence: u64,
    /// The last one.
    pub(super) last_sequence: u64,
    /// Number of documents, including replaced ones.
    pub(super) documents: u32,
    /// Length of its blob.
    pub(super) bytes: u64,
    /// xxh3-64 of its blob.
    pub(super) hash: u64,
    /// Earliest start of its documents.
    pub(super) min_start: u64,
    /// Latest start of its documents.
    pub(super) max_start: u64,
    /// The attribute keys that are indexed for its summaries, sorted.
    pub(super) keys: Vec<String>,
    /// Documents that were replaced by a newer version of the trace, ascending.
    pub(super) stale: Vec<u32>,
}

/// The current state of a bucket's index.
///
/// Invariants: every trace has exactly one document that is not stale; segment numbers are distinct; `keys` and
/// `stale` are sorted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Manifest {
    pub(super) bucket: Bucket,
    /// The block whose summaries are indexed.
    pub(super) block_id: u128,
    /// The summary sequence number up to which the block is indexed.
    pub(super) checkpoint: u64,
    pub(super) segments: Vec<SegmentEntry>,
}

impl Manifest {
    pub(super) fn new(bucket: Bucket, block_id: u128) -> Self {
        Self {
            bucket,
            block_id,
            checkpoint: 0,
            segments: Vec::new(),
        }
    }

    /// Total size of its segments in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&MAGIC);
        out.push(VERSION);
        out.extend_from_slice(&self.bucket.0.to_le_bytes());
        out.extend_from_slice(&self.block_id.to_le_bytes());
        out.extend_from_slice(&self.checkpoint.to_le_bytes());
        put_count(&mut out, self.segments.len());
        for segment in &self.segments {
            for number in [
                segment.number,
                segment.first_sequence,
                segment.last_sequence,
                segment.bytes,
                segment.hash,
                segment.min_start,
                segment.max_start,
            ] {
                out.extend_from_slice(&number.to_le_bytes());
            }
            out.extend_from_slice(&segment.documents.to_le_bytes());
            put_count(&mut out, segment.keys.len());
            for key in &segment.keys {
                put_count(&mut out, key.len());
                out.extend_from_slice(key.as_bytes());
            }
            put_count(&mut out, segment.stale.len());
            for document in &segment.stale {
                out.extend_from_slice(&document.to_le_bytes());
            }
        }
        out.extend_from_slice(&xxh3_64(&out).to_le_bytes());
        out
    }

    /// Decodes a manifest, or returns why the bytes are not a valid one.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let (body, checksum) = bytes.split_last_chunk::<8>().ok_or("too short")?;
        if xxh3_64(body) != u64::from_le_bytes(*checksum) {
            return Err("checksum does not fit");
        }
        let mut reader = Wire::new(body);
        if reader.take(MAGIC.len()) != Some(&MAGIC) {
            return Err("not a manifest");
        }
        match reader.take(1) {
            Some([VERSION]) => {}
            Some([1]) => return Err(OUTDATED),
            _ => return Err("unknown version"),
        }
        read_manifest(&mut reader).ok_or("ends too early")
    }
}

/// Writes a count or length as a u32. The values are far below its maximum: tantivy's document ids are u32, and the
/// settings limit the keys.
fn put_count(out: &mut Vec<u8>, count: usize) {
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    out.extend_from_slice(&count.to_le_bytes());
}

fn read_manifest(wire: &mut Wire<'_>) -> Option<Manifest> {
    let bucket = Bucket(wire.u32()?);
    let block_id = u128::from_le_bytes(wire.array()?);
    let checkpoint = wire.u64()?;
    let segments = read_list(wire, read_segment)?;
    wire.is_empty().then_some(Manifest {
        bucket,
        block_id,
        checkpoint,
        segments,
    })
}

/// Decodes a count and that many items. Each item takes at least one byte, so a false count fails at the end of
/// the bytes.
fn read_list<T>(
    wire: &mut Wire<'_>,
    mut item: impl FnMut(&mut Wire<'_>) -> Option<T>,
) -> Option<Vec<T>> {
    let count = wire.u32()?;
    let mut items = Vec::new();
    for _ in 0..count {
        items.push(item(wire)?);
    }
    Some(items)
}

fn read_segment(wire: &mut Wire<'_>) -> Option<SegmentEntry> {
    Some(SegmentEntry {
        number: wire.u64()?,
        first_sequence: wire.u64()?,
        last_sequence: wire.u64()?,
        bytes: wire.u64()?,
        hash: wire.u64()?,
        min_start: wire.u64()?,
        max_start: wire.u64()?,
        documents: wire.u32()?,
        keys: read_list(wire, read_key)?,
        stale: read_list(wire, |wire| wire.u32())?,
    })
}

fn read_key(wire: &mut Wire<'_>) -> Option<String> {
    let length = usize::try_from(wire.u32()?).ok()?;
    let text = std::str::from_utf8(wire.take(length)?).ok()?;
    Some(text.to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn entries() -> impl Strategy<Value = SegmentEntry> {
        let numbers = proptest::array::uniform7(any::<u64>());
        let keys = proptest::collection::vec(".{0,8}", 0..4);
        let stale = proptest::collection::vec(any::<u32>(), 0..4);
        (numbers, any::<u32>(), keys, stale).prop_map(|(n, documents, keys, stale)| SegmentEntry {
            number: n[0],
            first_sequence: n[1],
            last_sequence: n[2],
            bytes: n[3],
            hash: n[4],
            min_start: n[5],
            max_start: n[6],
            documents,
            keys,
            stale,
        })
    }

    proptest! {
        #[test]
        fn manifests_round_trip(
            bucket in any::<u32>(),
            block_id in any::<u128>(),
            checkpoint in any::<u64>(),
            segments in proptest::collection::vec(entries(), 0..4),
        ) {
            let manifest = Manifest { bucket: Bucket(bucket), block_id, checkpoint, segments };
            prop_assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
        }

        #[test]
        fn arbitrary_bytes_cause_no_panic(tail in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut bytes = MAGIC.to_vec();
            bytes.push(VERSION);
            bytes.extend(tail);
            bytes.extend(xxh3_64(&bytes).to_le_bytes());
            let _ = Manifest::decode(&bytes);
        }
    }

    #[test]
    fn a_changed_bit_is_detected() {
        let good = Manifest::new(Bucket(7), 9).encode();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert!(Manifest::decode(&bad).is_err(), "byte {at}");
        }
    }
}
