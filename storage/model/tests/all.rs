//! Compares the OTLP scanner with an oracle that decodes every message, and time series with a naive computation, and
//! tests policy files and TraceQL. All tests are one program, to link once.

// Clippy's exception for tests covers only functions marked as tests, not their helpers.
#![allow(clippy::panic, clippy::unwrap_used)]

mod otlp_support;
mod policy_text;
mod policy_traceql;
mod scanner_changes;
mod scanner_fuzz;
mod scanner_oracle;
mod scanner_rejections;
mod scanner_round_trip;
mod scanner_times;
mod series_compare;
mod series_encoding;
mod series_naive;
mod series_ranking;
mod series_results;
mod series_support;
mod traceql;
mod traceql_text;
mod yaml_errors;
