//! Feeds any bytes to the decoders of query requests and responses.
//! Each message must be refused, or encoding it again must give an equal one.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| spandrel_query::check_any(input));
