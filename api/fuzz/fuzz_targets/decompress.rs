//! Decompresses arbitrary bytes as a body, which must respect the limits or be refused, and compresses arbitrary bytes,
//! which must round-trip.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| spandrel_api::testing::check_decompression(input));
