//! Feeds any bytes to the decoder of page shipments.
//! Each message must be refused, or encoding it again must give an equal one.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| spandrel_pages::check_any(input));
