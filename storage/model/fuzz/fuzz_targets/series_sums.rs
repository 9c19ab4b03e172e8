//! Decodes any bytes as the sums that another node sends for a query: whatever is accepted must encode again, merge and
//! finish. The oracle makes its own seeds, and also reads the input as changes to them.
#![no_main]

#[path = "../../tests/series_encoding.rs"]
mod series_encoding;
#[path = "../../tests/series_support.rs"]
#[allow(dead_code)] // tests use the rest
mod series_support;

libfuzzer_sys::fuzz_target!(|input: &[u8]| series_encoding::check_any(input));
