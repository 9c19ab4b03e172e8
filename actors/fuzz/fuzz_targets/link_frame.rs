//! Feeds any bytes to the decoders of the links: handshake, call header, response. Each message must be refused, or
//! encoding it again must give an equal one.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| spandrel_link::testing::check_any(input));
