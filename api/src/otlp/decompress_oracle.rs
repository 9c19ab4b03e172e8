//! Properties of decompression for any body of a client: the output is within the limits and covered by credit, or the
//! body is refused. The tests and the fuzz target `decompress` use this module.

// The checks report by panicking, also outside of tests.
#![allow(clippy::unwrap_used)]

use std::io::Write;

use bytes::Bytes;
use http::StatusCode;
use spandrel_model::credit::CreditPool;

use super::budget::Budget;
use super::decompress::{Encoding, decompress};
use crate::limits::{DEFAULT_MAX_REQUEST_BYTES, GROWTH_STEP_BYTES, MAX_ZSTD_WINDOW_LOG};

/// More than twice the largest output.
const CREDIT_BYTES: u64 = 256 << 20;
/// A first byte below this selects the body test. From here on it gives the number of repetitions of the other bytes,
/// which are then compressed.
const ROUND_TRIP: u8 = 224;
/// Most bytes of such a content, which keeps the fuzzer quick.
const ROUND_TRIP_BYTES: usize = 1 << 20;

/// Checks any bytes as a body or as the content of one, as their first byte says.
pub fn check_decompression(input: &[u8]) {
    let Some((first, bytes)) = input.split_first() else {
        return;
    };
    match first.checked_sub(ROUND_TRIP) {
        None => check_bodies(&Bytes::copy_from_slice(bytes)),
        Some(times) => {
            let mut whole = bytes.repeat(times.into());
            whole.truncate(ROUND_TRIP_BYTES);
            check_round_trip(&whole);
        }
    }
}

/// Compresses a body with gzip.
pub(super) fn gzip(bytes: &[u8]) -> Bytes {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap().into()
}

/// Compresses a body with deflate: in the zlib format, and as a bare stream.
pub(super) fn deflate_bodies(bytes: &[u8]) -> [Bytes; 2] {
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(bytes).unwrap();
    let zlib = Bytes::from(encoder.finish().unwrap());
    // Two bytes of header, four of checksum.
    let bare = zlib.slice(2..zlib.len() - 4);
    [zlib, bare]
}

/// Compresses a body with zstd: as a stream, which declares its window, and as a single segment, which declares its
/// size.
pub(super) fn zstd_bodies(bytes: &[u8]) -> [Bytes; 2] {
    [
        zstd::stream::encode_all(bytes, 3).unwrap().into(),
        zstd::bulk::compress(bytes, 3).unwrap().into(),
    ]
}

/// Compressing and decompressing must return the same bytes.
pub(super) fn check_round_trip(bytes: &[u8]) {
    let [stream, segment] = zstd_bodies(bytes);
    let [zlib, bare] = deflate_bodies(bytes);
    let compressed = [
        (Encoding::Identity, Bytes::copy_from_slice(bytes)),
        (Encoding::Gzip, gzip(bytes)),
        (Encoding::Deflate, zlib),
        (Encoding::Deflate, bare),
        (Encoding::Zstd, stream),
        (Encoding::Zstd, segment),
    ];
    for (encoding, input) in compressed {
        let output = check_body(encoding, input);
        assert_eq!(output.as_deref(), Some(bytes), "{encoding:?}");
    }
}

/// Checks any bytes as a body of each compression.
pub(super) fn check_bodies(input: &Bytes) {
    check_body(Encoding::Gzip, input.clone());
    check_body(Encoding::Deflate, input.clone());
    check_body(Encoding::Zstd, input.clone());
}

/// Checks any bytes as a body. Output must be within the limits and covered by credit. A refusal must be a client error
/// and release the credit.
pub(super) fn check_body(encoding: Encoding, input: Bytes) -> Option<Bytes> {
    let most_bytes = DEFAULT_MAX_REQUEST_BYTES;
    let pool = CreditPool::new(CREDIT_BYTES);
    let beside = input.len() + (1 << MAX_ZSTD_WINDOW_LOG);
    let used = input.len() as u64;
    let mut budget = Budget::new(pool.try_take(used).unwrap(), used);
    let result = decompress(encoding, input, &mut budget, most_bytes);
    let credit = budget.into_credit();
    if let Ok(output) = &result {
        assert!(output.len() <= most_bytes, "{} bytes", output.len());
        assert!(credit.bytes() >= output.len() as u64);
        let most = beside + output.len() / 2 * 3 + 2 * GROWTH_STEP_BYTES;
        assert!(pool.peak() <= most as u64, "{} of {most}", pool.peak());
    }
    drop(credit);
    assert_eq!(pool.used(), 0);
    match result {
        Ok(output) => Some(output),
        Err(error) => {
            let known = [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE];
            assert!(known.contains(&error.status), "{error:?}");
            assert!(!error.detail.message.is_empty());
            None
        }
    }
}
