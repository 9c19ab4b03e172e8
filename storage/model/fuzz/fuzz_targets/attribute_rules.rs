//! Applies generated attribute rules to generated spans and to any bytes, as `any_request_test.rs` describes.
#![no_main]

#[path = "../../src/otlp/edits/any_request_test.rs"]
mod any_request_test;
#[path = "../../src/otlp/edits/secrecy_test.rs"]
mod secrecy_test;
#[path = "../../src/otlp/edits/test_support.rs"]
#[allow(dead_code, unused_imports)] // tests use the rest
mod test_support;

use spandrel_model::{ids, interest, otlp};

libfuzzer_sys::fuzz_target!(|input: &[u8]| any_request_test::check_any(input));
