//! Parses any text as a policy file and as a Collector file: parsing must terminate, errors must have a position in
//! the file, and the result of an import must be a valid policy file.
#![no_main]

#[path = "../../tests/policy_text.rs"]
mod policy_text;

libfuzzer_sys::fuzz_target!(|input: &str| policy_text::check_any(input));
