//! The bodies of queries: sets of spans, series, readings of typed text, and completions.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Receipt;
use crate::input::time::Instant;

/// Values by the names that they have in a query. Numbers, booleans, texts and lists keep their type. A duration, a
/// status, a kind, and a number that JavaScript cannot hold exactly are text.
pub type NamedValues = BTreeMap<String, serde_json::Value>;

/// A set of spans that a query has left of a trace.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SpanSet {
    /// The number of all its spans.
    pub matched: u32,
    /// The values of `by` and of aggregates.
    pub attributes: NamedValues,
    /// Its first spans by start.
    pub spans: Vec<MatchedSpan>,
}

/// A span of a set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MatchedSpan {
    /// 16 hexadecimal digits.
    pub span_id: String,
    /// Its service.
    pub service: String,
    /// Its name.
    pub name: String,
    /// `error`, `ok` or `unset`.
    pub status: String,
    /// Its start.
    pub start_time: Instant,
    /// Duration in milliseconds with a fraction.
    pub duration_ms: f64,
    /// The fields that the query names, as far as the span has them.
    pub fields: NamedValues,
}

/// The query that a hint proposes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Suggestion {
    /// The hint, as it is among the hints.
    pub hint: String,
    /// TraceQL that replaces all conditions.
    pub query: String,
}

/// `GET /v1/query/series`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SeriesResponse {
    /// Sorted by labels.
    pub series: Vec<Series>,
    /// Milliseconds between two samples.
    pub step_ms: f64,
    /// The start of the first step that is still running or has just ended, and whose counts are too low.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_from: Option<Instant>,
    /// `seconds`, `perSecond` or empty: the unit of the values, or for a histogram that of the label `__bucket`.
    pub unit: String,
    /// Some values are extrapolated from a sample of the spans.
    pub is_estimate: bool,
    /// The share of the spans that was read, if the range has so many that a sample stands for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_share: Option<f64>,
    /// All conditions as TraceQL.
    pub query: String,
    /// Sentences about what the values stand for, and why there are none.
    pub hints: Vec<String>,
    /// The queries that hints propose.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suggestions: Vec<Suggestion>,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
}

/// One time series.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Series {
    /// The values of the fields of `by`, and labels such as `p`.
    pub labels: NamedValues,
    /// Ascending by time. A step without a finite value has no sample.
    pub samples: Vec<Sample>,
    /// Spans behind some of the samples, by time.
    pub exemplars: Vec<Exemplar>,
}

/// The value of the spans that start in the step before a time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Sample {
    /// The end of the step, inclusive.
    pub time: Instant,
    /// The value.
    pub value: f64,
}

/// A span that counts for a series.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Exemplar {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// 16 hexadecimal digits.
    pub span_id: String,
    /// Its start.
    pub time: Instant,
    /// The measured value, or else its duration in seconds.
    pub value: f64,
}

/// `GET /v1/query/read`: what a typed text means.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Reading {
    /// `trace`, `search` or `series`.
    pub kind: String,
    /// For a trace: 32 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// The text and all other conditions as TraceQL.
    pub query: String,
    /// The text is a whole query, and not conditions or words. Absent if it is not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub text_is_query: bool,
    /// The series are those of `compare`. Absent if they are not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_comparison: bool,
}

/// `GET /v1/query/complete`. Positions count UTF-16 code units.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Completions {
    /// Start of the part of the query that an item replaces.
    pub from: usize,
    /// Its end, exclusive.
    pub to: usize,
    /// The texts that may stand there.
    pub items: Vec<CompletionItem>,
    /// The first fault of the query as it is; null if it is valid.
    pub error: Option<QueryFault>,
    /// As a typed text it would be read as a whole query, and not as conditions or words.
    #[serde(default)]
    pub text_is_query: bool,
}

/// A text that may stand at the cursor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CompletionItem {
    /// Ready to insert, with its quotes.
    pub text: String,
    /// Its kind, such as `key`, `value` or `function`.
    pub kind: String,
}

/// A fault in a query. Positions count UTF-16 code units.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct QueryFault {
    /// A human-readable sentence.
    pub message: String,
    /// Start of the faulty part.
    pub from: usize,
    /// Its end, exclusive.
    pub to: usize,
}
