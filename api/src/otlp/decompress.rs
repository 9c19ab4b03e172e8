//! Decompression with limits on the size of the output and on the decoder's own memory. All memory is taken on credit.

use std::io::Read;

use bytes::Bytes;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use zstd::bulk::Decompressor;
use zstd::stream::read::Decoder;
use zstd::zstd_safe::get_frame_content_size;

use super::budget::{Budget, too_large};
use crate::limits::{
    EXPECTED_DEFLATE_RATIO, GROWTH_STEP_BYTES, MAX_DEFLATE_RATIO, MAX_EXPECTED_DEFLATE_BYTES,
    MAX_ZSTD_WINDOW_LOG, OFFLOAD_COMPRESSED_BYTES, OFFLOAD_OUTPUT_BYTES, ONE_PASS_BYTES,
    ONE_PASS_RATIO,
};
use crate::server::error::ApiError;

/// The compression of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Identity,
    Gzip,
    /// With the header and checksum of zlib, or without them.
    Deflate,
    Zstd,
}

/// The supported encodings, in the format of `grpc-accept-encoding`.
pub(super) const ACCEPTED: &str = "identity,gzip,deflate,zstd";

impl Encoding {
    /// Parses the value of a header; absent means identity. `None` for unsupported encodings.
    pub(super) fn parse(value: Option<&[u8]>) -> Option<Self> {
        let Some(value) = value else {
            return Some(Self::Identity);
        };
        let value = value.trim_ascii().to_ascii_lowercase();
        match value.as_slice() {
            b"" | b"identity" => Some(Self::Identity),
            b"gzip" => Some(Self::Gzip),
            b"deflate" => Some(Self::Deflate),
            b"zstd" => Some(Self::Zstd),
            _ => None,
        }
    }
}

/// Bytes that decompression will probably need, so that they can be had in advance. Other bodies than those of a single
/// part may need more.
pub(super) fn expected_bytes(encoding: Encoding, input: &[u8], most_bytes: usize) -> usize {
    match encoding {
        Encoding::Identity => 0,
        Encoding::Gzip => gzip_buffer_bytes(input, most_bytes),
        Encoding::Deflate => deflate_buffer_bytes(input, most_bytes),
        Encoding::Zstd => zstd_buffer_bytes(input, most_bytes).unwrap_or(GROWTH_STEP_BYTES),
    }
}

/// Whether a body is sure to be decompressed so soon that a network thread may do it.
pub(super) fn is_quick(encoding: Encoding, input: &[u8]) -> bool {
    let most_output = match encoding {
        Encoding::Identity => Some(input.len()),
        Encoding::Gzip | Encoding::Deflate => input.len().checked_mul(MAX_DEFLATE_RATIO),
        Encoding::Zstd => Decompressor::upper_bound(input),
    };
    input.len() < OFFLOAD_COMPRESSED_BYTES
        && most_output.is_some_and(|bytes| bytes <= OFFLOAD_OUTPUT_BYTES)
}

/// Size of a buffer that is sure to hold the output of a zstd body. `None` if the buffer must grow with the output: a body
/// that states no size may have far less than its blocks could hold.
fn zstd_buffer_bytes(input: &[u8], most_bytes: usize) -> Option<usize> {
    let bound = Decompressor::upper_bound(input).filter(|bound| *bound <= most_bytes)?;
    let is_stated = get_frame_content_size(input).is_ok_and(|size| size == Some(bound as u64));
    let likely = input.len().saturating_mul(ONE_PASS_RATIO);
    (is_stated || bound <= likely.max(ONE_PASS_BYTES)).then_some(bound)
}

/// Size of a buffer that holds the output of a gzip body, and a byte more to see its end. The body ends with the size of
/// its last part (RFC 1952, 2.3.1).
fn gzip_buffer_bytes(input: &[u8], most_bytes: usize) -> usize {
    let allowed = most_bytes.min(input.len().saturating_mul(MAX_DEFLATE_RATIO));
    let size = input
        .last_chunk()
        .map_or(0, |size| u32::from_le_bytes(*size));
    usize::try_from(size).unwrap_or(allowed).min(allowed) + 1
}

/// Size of the first buffer for the output of a deflate body, which does not state its size.
fn deflate_buffer_bytes(input: &[u8], most_bytes: usize) -> usize {
    let guess = input.len().saturating_mul(EXPECTED_DEFLATE_RATIO);
    guess.min(MAX_EXPECTED_DEFLATE_BYTES).min(most_bytes) + 1
}

/// Decompresses `input` to at most `most_bytes`. The input is in the budget before the call, the output afterwards.
pub(super) fn decompress(
    encoding: Encoding,
    input: Bytes,
    budget: &mut Budget,
    most_bytes: usize,
) -> Result<Bytes, ApiError> {
    let mut output = match encoding {
        Encoding::Identity => return Ok(input),
        Encoding::Gzip => {
            let first = gzip_buffer_bytes(&input, most_bytes);
            read_all(
                &mut MultiGzDecoder::new(&input[..]),
                first,
                most_bytes,
                budget,
            )?
        }
        Encoding::Deflate => inflate(&input, most_bytes, budget)?,
        Encoding::Zstd => match zstd_buffer_bytes(&input, most_bytes) {
            Some(bytes) => zstd_in_one_pass(&input, bytes, budget)?,
            None => zstd_streaming(&input, most_bytes, budget)?,
        },
    };
    drop(input);
    if output.capacity() - output.len() > GROWTH_STEP_BYTES {
        output.shrink_to_fit();
    }
    budget.keep(output.capacity() as u64);
    Ok(output.into())
}

fn unreadable(error: &std::io::Error) -> ApiError {
    ApiError::invalid("body", format!("the body cannot be decompressed: {error}"))
}

/// HTTP and gRPC mean the zlib format by `deflate`, and Python's exporters send that. Swift's sends the bare stream.
fn inflate(input: &[u8], most_bytes: usize, budget: &mut Budget) -> Result<Vec<u8>, ApiError> {
    let first = deflate_buffer_bytes(input, most_bytes);
    let mut rest = input;
    let output = if has_zlib_header(input) {
        read_all(&mut ZlibDecoder::new(&mut rest), first, most_bytes, budget)?
    } else {
        read_all(
            &mut DeflateDecoder::new(&mut rest),
            first,
            most_bytes,
            budget,
        )?
    };
    if !rest.is_empty() {
        let error = std::io::Error::other("more bytes follow the end of the deflate stream");
        return Err(unreadable(&error));
    }
    Ok(output)
}

/// The header names method 8 and is a multiple of 31 (RFC 1950, 2.2). A bare stream that began so would be a stored block
/// with padding that is not zero, which no encoder writes.
fn has_zlib_header(input: &[u8]) -> bool {
    input.first_chunk().is_some_and(|header: &[u8; 2]| {
        let header = u16::from_be_bytes(*header);
        header & 0x8f00 == 0x0800 && header.is_multiple_of(31)
    })
}

/// Decompresses a body to at most `bytes`. This needs no window in addition to the output.
fn zstd_in_one_pass(input: &[u8], bytes: usize, budget: &mut Budget) -> Result<Vec<u8>, ApiError> {
    budget.take(bytes as u64)?;
    let broken = |error| unreadable(&error);
    let mut output = Vec::with_capacity(bytes);
    let mut decompressor = Decompressor::new().map_err(broken)?;
    let decompressed = decompressor.decompress_to_buffer(input, &mut output);
    decompressed.map_err(broken)?;
    Ok(output)
}

fn zstd_streaming(
    input: &[u8],
    most_bytes: usize,
    budget: &mut Budget,
) -> Result<Vec<u8>, ApiError> {
    let window_log = zstd_window_log(input)?;
    budget.take(1 << window_log)?;
    let broken = |error| unreadable(&error);
    let mut decoder = Decoder::with_buffer(input).map_err(broken)?;
    decoder.window_log_max(window_log).map_err(broken)?;
    read_all(&mut decoder, GROWTH_STEP_BYTES, most_bytes, budget)
}

/// Reads everything into a buffer that has `first` bytes at first.
fn read_all(
    reader: &mut dyn Read,
    first: usize,
    most_bytes: usize,
    budget: &mut Budget,
) -> Result<Vec<u8>, ApiError> {
    let (mut output, mut filled) = (Vec::new(), 0);
    loop {
        if filled > most_bytes {
            return Err(too_large(filled as u64, most_bytes));
        }
        // Grow only a full buffer: a body of many small parts yields one byte per read.
        if filled == output.len() {
            let step = match filled {
                0 => first,
                _ => GROWTH_STEP_BYTES.max(filled / 2),
            };
            let step = step.min((most_bytes - filled).saturating_add(1));
            budget.take(step as u64)?;
            output.reserve_exact(step);
            output.resize(filled + step, 0);
        }
        let end = output.len().min(filled + GROWTH_STEP_BYTES);
        let place = output.get_mut(filled..end).unwrap_or_default();
        let read = reader.read(place).map_err(|error| unreadable(&error))?;
        filled += read;
        if read == 0 {
            output.truncate(filled);
            return Ok(output);
        }
    }
}

/// The window size that the first frame requires, as a power of two (RFC 8878, 3.1.1.1). The decoder gets it as a limit
/// for later frames.
fn zstd_window_log(input: &[u8]) -> Result<u32, ApiError> {
    let byte = |at: usize| input.get(at).copied().unwrap_or(0);
    let descriptor = byte(4);
    let window = if descriptor & 0x20 == 0 {
        let (exponent, mantissa) = (u32::from(byte(5) >> 3), u64::from(byte(5) & 7));
        let base = 1_u64 << (10 + exponent);
        base + base / 8 * mantissa
    } else {
        // In a single segment the window equals the content, whose size follows in 1, 2, 4 or 8 bytes.
        let width = [1, 2, 4, 8]
            .get(usize::from(descriptor >> 6))
            .copied()
            .unwrap_or(8);
        let at = 5 + [0, 1, 2, 4]
            .get(usize::from(descriptor & 3))
            .copied()
            .unwrap_or(0);
        let size = (0..width).fold(0_u64, |size, index| {
            size | u64::from(byte(at + index)) << (8 * index)
        });
        // A size in two bytes has an offset of 256 (RFC 8878, 3.1.1.1.4).
        if width == 2 { size + 256 } else { size }
    };
    let log = window
        .max(1_024)
        .checked_next_power_of_two()
        .map_or(64, u64::ilog2);
    if log > MAX_ZSTD_WINDOW_LOG {
        let message =
            format!("the zstd window must not be larger than 2^{MAX_ZSTD_WINDOW_LOG} bytes");
        return Err(ApiError::too_large(message, 1 << MAX_ZSTD_WINDOW_LOG));
    }
    Ok(log)
}

#[cfg(test)]
mod tests {
    use super::super::decompress_oracle::{
        check_bodies, check_body, check_round_trip, deflate_bodies, gzip, zstd_bodies,
    };
    use super::*;
    use crate::limits::DEFAULT_MAX_REQUEST_BYTES as MOST_BYTES;
    use proptest::prelude::*;
    use spandrel_model::credit::CreditPool;
    use std::io::Write;
    use std::sync::Arc;

    fn in_memory(pool: &Arc<CreditPool>, body: &Bytes) -> Budget {
        let used = body.len() as u64;
        Budget::new(pool.try_take(used).unwrap(), used)
    }

    /// The bodies of so many zeros.
    fn bodies_of_zeros(bytes: usize) -> [(Encoding, Bytes); 5] {
        let zeros = vec![0; bytes];
        let ([zlib, bare], [stream, segment]) = (deflate_bodies(&zeros), zstd_bodies(&zeros));
        [
            (Encoding::Gzip, gzip(&zeros)),
            (Encoding::Deflate, zlib),
            (Encoding::Deflate, bare),
            (Encoding::Zstd, stream),
            (Encoding::Zstd, segment),
        ]
    }

    /// Batches of agents, which repeat their prompts, were refused as bombs because they compress over 200 times.
    #[test]
    fn the_size_is_bounded_and_not_the_ratio() {
        const BYTES: usize = 7 << 20;
        for (encoding, body) in bodies_of_zeros(BYTES) {
            assert!(!is_quick(encoding, &body), "{encoding:?}");
            let unpack = |credit_bytes: usize, most_bytes| {
                let pool = CreditPool::new(credit_bytes as u64);
                let mut budget = in_memory(&pool, &body);
                let output = decompress(encoding, body.clone(), &mut budget, most_bytes);
                let output = output.map(|output| output.len());
                drop(budget);
                assert_eq!(pool.used(), 0);
                // The output and a window.
                assert!(pool.peak() <= (most_bytes + (9 << 20)) as u64);
                output.map_err(|error| (error.status, error.detail.retry_after_ms))
            };
            let for_good = Err((http::StatusCode::PAYLOAD_TOO_LARGE, None));
            assert_eq!(unpack(256 << 20, BYTES), Ok(BYTES), "{encoding:?}");
            assert_eq!(unpack(256 << 20, BYTES - 1), for_good, "{encoding:?}");
            assert_eq!(unpack(256 << 20, 1 << 20), for_good, "{encoding:?}");
            assert_eq!(unpack(BYTES, MOST_BYTES), for_good, "{encoding:?}");
        }
    }

    /// The bare stream has no checksum, so only its end shows that no spans are missing.
    #[test]
    fn deflate_bodies_that_are_cut_or_continued_are_refused() {
        for body in deflate_bodies(b"some spans, and some more spans") {
            for length in 0..body.len() {
                let cut = body.slice(..length);
                assert_eq!(check_body(Encoding::Deflate, cut), None, "{length} bytes");
            }
            assert_eq!(check_body(Encoding::Deflate, body.repeat(2).into()), None);
        }
    }

    /// A zstd body with a window of 2^`window_log` bytes, flushed after every byte.
    fn flushed(window_log: u32, parts: usize) -> Bytes {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(window_log).unwrap();
        for _ in 0..parts {
            encoder.write_all(&[7]).unwrap();
            encoder.flush().unwrap();
        }
        encoder.finish().unwrap().into()
    }

    /// Collectors use windows of 16 and 32 MiB at compression levels 6 and 11, even for small batches.
    #[test]
    fn large_zstd_windows_cost_no_credit_for_small_bodies() {
        let pool = CreditPool::new(1 << 20);
        for window_log in [24, 25, 27] {
            let input = flushed(window_log, 2);
            let mut budget = in_memory(&pool, &input);
            let output = decompress(Encoding::Zstd, input, &mut budget, MOST_BYTES);
            assert_eq!(output.unwrap(), [7; 2][..]);
        }
    }

    #[test]
    fn too_large_zstd_windows_are_refused_before_allocation() {
        let input = flushed(27, 2_000);
        let pool = CreditPool::new(1 << 20);
        let mut budget = in_memory(&pool, &input);
        let refused = decompress(Encoding::Zstd, input, &mut budget, MOST_BYTES).unwrap_err();
        assert_eq!(refused.status, http::StatusCode::PAYLOAD_TOO_LARGE);
    }

    /// Covers the offset of 256 in sizes of two bytes: without it, bodies of 2^n + 1 to 2^n + 256 bytes get too small a
    /// window and are refused.
    #[test]
    fn single_segments_around_powers_of_two_decompress() {
        let pool = CreditPool::new(64 << 20);
        for power in 8..=17 {
            let around = 1_usize << power;
            for size in [
                around - 1,
                around,
                around + 1,
                around + 255,
                around + 256,
                around + 257,
            ] {
                let bytes = vec![7; size];
                let input: Bytes = zstd::bulk::compress(&bytes, 3).unwrap().into();
                let mut budget = in_memory(&pool, &input);
                let output = decompress(Encoding::Zstd, input, &mut budget, MOST_BYTES);
                assert_eq!(output.unwrap(), bytes, "{size} bytes");
            }
        }
    }

    #[test]
    fn without_credit_a_request_is_refused_with_a_retry_hint() {
        let pool = CreditPool::new(1_000_000);
        let _of_others = pool.try_take(900_000).unwrap();
        let input = gzip(&[1; 100_000]);
        let mut budget = in_memory(&pool, &input);
        let refused = decompress(Encoding::Gzip, input, &mut budget, MOST_BYTES).unwrap_err();
        assert_eq!(refused.status, http::StatusCode::SERVICE_UNAVAILABLE);
        assert!(refused.detail.retry_after_ms.is_some());
    }

    /// A body whose expected size is had in advance needs nothing more, however little is left.
    #[test]
    fn the_expected_bytes_suffice() {
        let bytes: Vec<u8> = (0..300_000_u32).map(|at| (at % 251) as u8).collect();
        let [_, segment] = zstd_bodies(&bytes);
        for (encoding, input) in [(Encoding::Gzip, gzip(&bytes)), (Encoding::Zstd, segment)] {
            let (used, expected) = (input.len(), expected_bytes(encoding, &input, MOST_BYTES));
            let pool = CreditPool::new((used + expected) as u64);
            let credit = pool.try_take(pool.capacity()).unwrap();
            let mut budget = Budget::new(credit, used as u64);
            let output = decompress(encoding, input, &mut budget, MOST_BYTES);
            assert_eq!(output.unwrap(), bytes, "{encoding:?}");
            assert!(budget.into_credit().bytes() <= 300_000 + GROWTH_STEP_BYTES as u64);
        }
    }

    #[test]
    fn many_small_parts_need_credit_for_their_content_only() {
        let [_, segment] = zstd_bodies(b"x");
        for (encoding, part) in [(Encoding::Gzip, gzip(b"x")), (Encoding::Zstd, segment)] {
            let output = check_body(encoding, part.repeat(2_000).into());
            assert_eq!(
                output.map(|output| output.len()),
                Some(2_000),
                "{encoding:?}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn compressed_bytes_round_trip(seed in prop::collection::vec(any::<u8>(), 0..100), times in 0..2_000_usize) {
            let bytes = seed.repeat(times);
            check_round_trip(&bytes);
        }

        /// Nearly valid input reaches more code than random bytes.
        #[test]
        fn damaged_bodies_respect_limits_and_credit(
            seed in prop::collection::vec(any::<u8>(), 1..100),
            damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
            cut in prop::option::weighted(0.3, any::<prop::sample::Index>()),
        ) {
            let bytes = seed.repeat(50);
            let [stream, segment] = zstd_bodies(&bytes);
            let [zlib, bare] = deflate_bodies(&bytes);
            let compressed = [
                (Encoding::Gzip, gzip(&bytes)),
                (Encoding::Deflate, zlib),
                (Encoding::Deflate, bare),
                (Encoding::Zstd, stream),
                (Encoding::Zstd, segment),
            ];
            for (encoding, input) in compressed {
                let mut input = input.to_vec();
                for (at, byte) in &damage {
                    *at.get_mut(&mut input) = *byte;
                }
                if let Some(cut) = cut {
                    input.truncate(cut.index(input.len()));
                }
                check_body(encoding, input.into());
            }
        }

        #[test]
        fn garbage_respects_limits_and_credit(bytes: Vec<u8>) {
            check_bodies(&bytes.into());
        }
    }
}
