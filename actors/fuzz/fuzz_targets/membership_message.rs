//! Feeds any bytes to the decoders of membership messages.
//! Each message must be refused, or encoding it again must give an equal one.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| spandrel_actors::membership::check_any(input));
