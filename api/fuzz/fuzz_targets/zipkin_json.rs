//! Reads arbitrary bytes as Zipkin's JSON. Each element of a list must be accepted or rejected by the scanner, and all
//! output must have credit.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| spandrel_api::testing::check_zipkin_json(input));
