//! Decodes arbitrary content of a frame with a valid checksum: receivers and readers must both refuse it, or both
//! read it completely.
#![no_main]

#[path = "../../tests/support/sealed_frame.rs"]
#[allow(dead_code)] // tests use the rest
mod sealed_frame;

libfuzzer_sys::fuzz_target!(|input: &[u8]| sealed_frame::check_any(input));
