//! Decodes arbitrary requests and responses of the Raft group, with a valid checksum: each is refused, or returns a
//! value that encodes and decodes to the same.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| spandrel_raft::check_any_message(input));
