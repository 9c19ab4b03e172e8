//! Parses, prints and completes any text as TraceQL: a query must parse again from its printed form to the same tree,
//! and errors and completions must have a place in the text.
#![no_main]

#[path = "../../tests/traceql_text.rs"]
mod traceql_text;

libfuzzer_sys::fuzz_target!(|input: &str| traceql_text::check_any(input));
