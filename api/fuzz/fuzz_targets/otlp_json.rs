//! Transcodes arbitrary bytes in both directions. The content of a request must survive.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| spandrel_api::testing::check_otlp_json(input));
