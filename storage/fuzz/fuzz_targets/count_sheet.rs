//! Reads arbitrary rows of a sheet of counts, as if their checksum were valid, and arbitrary records.
#![no_main]

#[path = "../../tests/support/count_sheet.rs"]
mod count_sheet;

libfuzzer_sys::fuzz_target!(|input: &[u8]| count_sheet::check_any(input));
