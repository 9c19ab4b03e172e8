//! Compares the scanner with prost on any bytes, with the oracle of `tests/scanner_*`.
#![no_main]

#[path = "../../tests/otlp_support/mod.rs"]
mod otlp_support;

libfuzzer_sys::fuzz_target!(|input: &[u8]| otlp_support::oracle::check(input));
