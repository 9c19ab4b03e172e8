//! Parses arbitrary text as a query string, a parameter value, a cursor, a time and a trace id: each gives a request
//! within the limits, or an error that explains the fault.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &str| spandrel_api::testing::check_query_parameters(input));
