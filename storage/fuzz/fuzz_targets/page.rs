//! Decodes arbitrary content of a page with valid checksums: each part must be refused or read, and the number of
//! rows read must match that in the page.
#![no_main]

#[path = "../../tests/support/sealed_page.rs"]
#[allow(dead_code)] // tests use the rest
mod sealed_page;

libfuzzer_sys::fuzz_target!(|input: &[u8]| sealed_page::check_any(input));
