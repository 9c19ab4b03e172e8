//! Creates scans with a valid seal and arbitrary content. Also used by the fuzz target `frame_scan`.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use spandrel_model::ids::{Lsn, ShardId, TenantId, Term, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::otlp::{ScanRules, scan_request};
use spandrel_storage::journal::{EncodedFrame, FrameBuilder};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The position of the checksum in a frame.
const FRAME_CHECKSUM: std::ops::Range<usize> = 12..20;
/// Size of the header of a scan: version, fingerprint of the interests, seal.
const SCAN_HEADER_BYTES: usize = 17;

static INTERESTS: LazyLock<Arc<Interests>> =
    LazyLock::new(|| Arc::new(Interests::new(["http.route"], [])));

/// A frame with one span.
static FRAME: LazyLock<EncodedFrame> = LazyLock::new(|| {
    // Each message begins with its tag and its length: request, resource spans, scope spans, then ids and a name.
    let mut request = vec![10, 35, 18, 33, 18, 31, 10, 16];
    request.extend([1; 16]);
    request.extend([18, 8, 1, 1, 1, 1, 1, 1, 1, 1, 42, 1, b'a']);
    let rules = ScanRules::new(Arc::clone(&INTERESTS));
    let scanned = scan_request(request.into(), TenantId::default(), UnixNanos(1), &rules);
    let mut builder = FrameBuilder::new(1).unwrap();
    let batch = scanned.unwrap().batch;
    let pushed = builder.push_spans(ShardId(0), Term(1), Lsn(1), &batch, &[0]);
    pushed.unwrap();
    builder.finish().unwrap()
});

/// Reads any bytes as the content of the scan of a frame with one span.
pub fn check_any(content: &[u8]) {
    read_scan(&FRAME, &INTERESTS, &seal_scan(&FRAME, &INTERESTS, content));
}

/// A scan with this content, sealed for a frame.
pub fn seal_scan(frame: &EncodedFrame, interests: &Interests, content: &[u8]) -> Bytes {
    let checksum = frame.bytes()[FRAME_CHECKSUM].try_into().unwrap();
    let mut bytes = vec![3];
    bytes.extend(interests.fingerprint().to_le_bytes());
    let head = xxh3_64_with_seed(&bytes, u64::from_le_bytes(checksum));
    bytes.extend(xxh3_64_with_seed(content, head).to_le_bytes());
    bytes.extend(content);
    bytes.into()
}

/// The inverse of [`seal_scan`]: the content of a frame's scan.
pub fn unseal_scan(frame: &EncodedFrame) -> &[u8] {
    frame.scan().get(SCAN_HEADER_BYTES..).unwrap_or_default()
}

/// Reads everything in a scan, if it is valid: all ranges must be inside the scan itself.
pub fn read_scan(frame: &EncodedFrame, interests: &Interests, scan: &Bytes) {
    let parsed = EncodedFrame::parse_scanned(frame.bytes().clone(), scan, interests).unwrap();
    let Some((_, found)) = parsed else { return };
    let records = found.batches.iter().map(|one| one.records.len());
    assert_eq!(records.sum::<usize>(), found.heads.len());
    for one in &found.batches {
        let batch = &one.batch;
        for (_, rows) in &one.records {
            assert!(rows.end <= batch.spans.len());
        }
        for span in &batch.spans {
            assert!(batch.bytes(span.span).is_empty());
            assert!((span.context as usize) < batch.contexts.len());
            assert_eq!(batch.bytes(span.name).len(), span.name.len as usize);
            let run = span.attributes;
            assert_eq!(batch.attributes(run).len(), (run.end - run.start) as usize);
        }
    }
}
