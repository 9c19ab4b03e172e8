//! Time series from spans.
//!
//! Each scan adds its spans to an [`Accumulator`], which holds only what can be merged: sums, extremes and histograms
//! by series and step. [`finish`] computes the rest from the merged ones: rates, averages, quantiles, ranks, filters and
//! arithmetic.
//!
//! Invariants:
//! - However the spans are split, the merged accumulators give the same series, up to the rounding of sums. Only
//!   `compare` may differ, after it has dropped rare values, and then a note says so.
//!   Exemplars may differ if a source knows the range of its starts.
//! - A weight multiplies counts, sums and histograms, but not extremes.
//!
//! `tests/series_*` compare it with a naive computation, and decode damaged bytes.

mod accumulator;
mod codec;
mod compare;
mod context_costs;
mod cost;
mod error;
mod exemplars;
mod finish;
mod frequent;
mod hits;
mod keys;
mod ranking;
mod sketch;
mod sums;
mod table;

pub use accumulator::Accumulator;
pub use error::SeriesError;
pub use finish::{check_series, finish};
pub use hits::{WeightedRows, upstream_weights};
