//! Decodes arbitrary stored values of the Raft group, with a valid checksum: the state of a snapshot in each of its
//! versions, its metadata, and the log. Each is refused, or returns a value that encodes and decodes to the same.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| spandrel_raft::check_any_stored(input));
