//! Decodes arbitrary content of a scan with a valid seal: it must be refused, or refer only to its own bytes.
#![no_main]

#[path = "../../tests/support/sealed_scan.rs"]
#[allow(dead_code)] // tests use the rest
mod sealed_scan;

libfuzzer_sys::fuzz_target!(|input: &[u8]| sealed_scan::check_any(input));
