//! Decodes arbitrary content of an archive's head or a manifest with a valid checksum. The golden archive has seeds.
#![no_main]

#[path = "../../tests/support/sealed_archive.rs"]
mod sealed_archive;

libfuzzer_sys::fuzz_target!(|input: &[u8]| sealed_archive::check_any(input));
