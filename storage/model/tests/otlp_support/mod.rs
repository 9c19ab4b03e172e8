//! Shared helpers of the scanner tests.
#![allow(
    dead_code,
    missing_docs,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::panic
)]

pub mod build;
pub mod generate;
pub mod lenient;
pub mod oracle;
pub mod repair;

use std::sync::Arc;

use proptest::prelude::ProptestConfig;
use spandrel_model::interest::Interests;
use spandrel_model::otlp::ScanRules;

/// 2026-01-01T00:00:00Z in nanoseconds.
pub const RECEIVED_AT: u64 = 1_767_225_600_000_000_000;

/// Runs this many cases without writing files for failures: each failure becomes a regular test.
pub fn cases(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Rules with some keys of interest.
pub fn rules() -> ScanRules {
    let interests = Interests::new(["http.route", "n"], ["service.name"]);
    ScanRules::new(Arc::new(interests))
}
