//! Conversions of span sets and series: from the ports' types to gRPC messages, and from these to the JSON types.

use serde_json::Value as Json;
use spandrel_model::query::Value;
use spandrel_model::search::{FoundSpan, FoundSpanset};
use spandrel_model::series::Series;

use crate::dto;
use crate::input::time::nanos_to_ms;
use crate::wire::convert::{instant, status_to_proto, status_word};
use crate::wire::proto::{self, query_value};

/// The greatest integer up to which JavaScript's numbers are exact.
const MAX_EXACT_INTEGER: u64 = 1 << 53;

impl From<Value> for proto::QueryValue {
    /// The recursion is bounded: nodes refuse values that are nested more than 16 deep.
    fn from(value: Value) -> Self {
        use query_value::Value as Wire;
        let value = match value {
            Value::Nil => return Self::default(),
            Value::Text(text) => Wire::Text(text),
            Value::Int(number) => Wire::Int(number),
            Value::Float(number) => Wire::Double(number),
            Value::Bool(holds) => Wire::Bool(holds),
            Value::Duration(nanos) => Wire::DurationNanos(nanos),
            Value::Status(status) => Wire::Text(status.as_str().to_owned()),
            Value::Kind(kind) => Wire::Text(kind.as_str().to_owned()),
            Value::List(values) => Wire::List(proto::QueryValues {
                values: converted(values),
            }),
        };
        Self { value: Some(value) }
    }
}

/// The recursion is bounded: prost decodes no message with more than 100 levels.
pub(crate) fn json(value: proto::QueryValue) -> Json {
    use query_value::Value as Wire;
    match value.value {
        None => Json::Null,
        Some(Wire::Text(text)) => text.into(),
        Some(Wire::Int(number)) if number.unsigned_abs() <= MAX_EXACT_INTEGER => number.into(),
        Some(Wire::Int(number)) => number.to_string().into(),
        Some(Wire::Double(number)) if number.is_finite() => number.into(),
        Some(Wire::Double(number)) => number.to_string().into(),
        Some(Wire::Bool(holds)) => holds.into(),
        Some(Wire::DurationNanos(nanos)) => Value::Duration(nanos).to_string().into(),
        Some(Wire::List(list)) => list.values.into_iter().map(json).collect(),
    }
}

fn named<N: ToString>(values: Vec<(N, Value)>) -> Vec<proto::NamedValue> {
    let message = |(name, value): (N, Value)| proto::NamedValue {
        name: name.to_string(),
        value: Some(value.into()),
    };
    values.into_iter().map(message).collect()
}

fn named_json(values: Vec<proto::NamedValue>) -> dto::NamedValues {
    let entry = |named: proto::NamedValue| (named.name, json(named.value.unwrap_or_default()));
    values.into_iter().map(entry).collect()
}

/// Converts each element.
pub(crate) fn converted<A, B: From<A>>(elements: Vec<A>) -> Vec<B> {
    elements.into_iter().map(B::from).collect()
}

impl From<FoundSpanset> for proto::SpanSet {
    fn from(set: FoundSpanset) -> Self {
        Self {
            matched: set.matched,
            attributes: named(set.attributes),
            spans: converted(set.spans),
        }
    }
}

impl From<proto::SpanSet> for dto::SpanSet {
    fn from(set: proto::SpanSet) -> Self {
        Self {
            matched: set.matched,
            attributes: named_json(set.attributes),
            spans: converted(set.spans),
        }
    }
}

impl From<FoundSpan> for proto::MatchedSpan {
    fn from(span: FoundSpan) -> Self {
        Self {
            span_id: span.span_id.to_string(),
            service: span.service,
            name: span.name,
            status: status_to_proto(span.status).into(),
            start_unix_nano: span.start.0,
            duration_nanos: span.duration,
            fields: named(span.fields),
        }
    }
}

impl From<proto::MatchedSpan> for dto::MatchedSpan {
    fn from(span: proto::MatchedSpan) -> Self {
        Self {
            status: status_word(span.status()).to_owned(),
            span_id: span.span_id,
            service: span.service,
            name: span.name,
            start_time: instant(span.start_unix_nano),
            duration_ms: nanos_to_ms(span.duration_nanos),
            fields: named_json(span.fields),
        }
    }
}

impl From<dto::Suggestion> for proto::Suggestion {
    fn from(dto::Suggestion { hint, query }: dto::Suggestion) -> Self {
        Self { hint, query }
    }
}

impl From<proto::Suggestion> for dto::Suggestion {
    fn from(proto::Suggestion { hint, query }: proto::Suggestion) -> Self {
        Self { hint, query }
    }
}

impl From<Series> for proto::Series {
    /// Leaves out values that JSON has no number for, such as those of a division by zero.
    fn from(series: Series) -> Self {
        let samples = series.samples.into_iter();
        let samples = samples.filter(|(_, value)| value.is_finite());
        let (times_unix_nano, values) = samples.map(|(time, value)| (time.0, value)).unzip();
        let exemplars = series.exemplars.into_iter();
        let exemplars = exemplars.filter(|exemplar| exemplar.value.is_finite());
        let exemplars = exemplars.map(|exemplar| proto::Exemplar {
            trace_id: exemplar.trace_id.to_string(),
            span_id: exemplar.span_id.to_string(),
            time_unix_nano: exemplar.time.0,
            value: exemplar.value,
        });
        Self {
            labels: named(series.labels),
            times_unix_nano,
            values,
            exemplars: exemplars.collect(),
        }
    }
}

impl From<proto::Series> for dto::Series {
    fn from(series: proto::Series) -> Self {
        let samples = series.times_unix_nano.into_iter().zip(series.values);
        let samples = samples.map(|(time, value)| dto::Sample {
            time: instant(time),
            value,
        });
        let exemplars = series.exemplars.into_iter().map(|exemplar| dto::Exemplar {
            trace_id: exemplar.trace_id,
            span_id: exemplar.span_id,
            time: instant(exemplar.time_unix_nano),
            value: exemplar.value,
        });
        Self {
            labels: named_json(series.labels),
            samples: samples.collect(),
            exemplars: exemplars.collect(),
        }
    }
}

impl From<Series> for dto::Series {
    fn from(series: Series) -> Self {
        proto::Series::from(series).into()
    }
}
