//! Requests and responses of queries for time series.

use crate::ids::{SpanId, TenantId, TraceId, UnixNanos};
use crate::query::{MetricsQuery, Value};
use crate::search::Receipt;

/// One query for time series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeriesRequest {
    /// The tenant that owns the spans.
    pub tenant: TenantId,
    /// What is computed.
    pub query: MetricsQuery,
    /// The times of the samples.
    pub steps: Steps,
    /// Most exemplars of the whole answer.
    pub exemplars: usize,
    /// Milliseconds after which the query returns what it has counted, with `complete: false`.
    pub timeout_ms: u64,
}

/// Evenly spaced sample times. A sample at the time t counts the spans that start after t - `step`, and not after t.
///
/// Invariant: `step` and `count` are at least 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Steps {
    /// The time of the first sample.
    pub first: UnixNanos,
    /// Nanoseconds between two samples.
    pub step: u64,
    /// Number of samples.
    pub count: usize,
}

/// One time series.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Series {
    /// Names and values, such as `resource.service.name` and `p`.
    pub labels: Vec<(String, Value)>,
    /// Times and values, ascending. A step without a value has no sample.
    pub samples: Vec<(UnixNanos, f64)>,
    /// Spans behind some of the samples, by time.
    pub exemplars: Vec<Exemplar>,
}

/// A span that counts for a series.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Exemplar {
    /// Its trace.
    pub trace_id: TraceId,
    /// The span.
    pub span_id: SpanId,
    /// Its start.
    pub time: UnixNanos,
    /// The measured value, or else its duration in seconds.
    pub value: f64,
}

/// The answer to a [`SeriesRequest`].
#[derive(Debug, Clone, PartialEq, Default)]
pub struct SeriesAnswer {
    /// Sorted by labels.
    pub series: Vec<Series>,
    /// Some values are extrapolated from a sample of the spans.
    pub is_estimate: bool,
    /// Sentences without a full stop about what the values stand for.
    pub notes: Vec<String>,
    /// The coverage of the answer.
    pub receipt: Receipt,
}
