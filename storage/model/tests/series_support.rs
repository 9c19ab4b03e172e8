//! Spans for the tests of time series, and the way from a query to its answer.

use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message;
use spandrel_model::evaluate::{Accumulator, Condition, MessageRows, SeriesError, finish};
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::otlp::RawContext;
use spandrel_model::query::{Aggregation, MetricsQuery, Spansets, Statement, Value};
use spandrel_model::series::{Series, Steps};
use spandrel_model::{splitmix, traceql};
use spandrel_test_spans::{pair, text};

pub(crate) const SECOND: u64 = UnixNanos::PER_SECOND;
/// Samples at 110, 120, 130 and 140 seconds.
pub(crate) const STEPS: Steps = Steps {
    first: UnixNanos(110 * SECOND),
    step: 10 * SECOND,
    count: 4,
};
pub(crate) const EXEMPLARS: usize = 8;

#[derive(Debug, Clone)]
pub(crate) struct TestSpan {
    /// The number of its trace, and its id.
    pub(crate) number: u64,
    pub(crate) service: &'static str,
    pub(crate) start: u64,
    pub(crate) nanos: u64,
    pub(crate) is_error: bool,
    pub(crate) weight: f64,
    pub(crate) trace_state: &'static str,
    pub(crate) attributes: Vec<(String, Value)>,
}

impl TestSpan {
    /// A span that starts at this second.
    pub(crate) fn at(second: u64, service: &'static str) -> Self {
        Self {
            number: second,
            service,
            start: second * SECOND,
            nanos: 1_000_000,
            is_error: false,
            weight: 1.0,
            trace_state: "",
            attributes: Vec::new(),
        }
    }

    pub(crate) fn with(mut self, key: &str, value: Value) -> Self {
        self.attributes.push((key.to_owned(), value));
        self
    }

    pub(crate) fn failed(mut self) -> Self {
        self.is_error = true;
        self
    }

    pub(crate) fn trace_id(&self) -> TraceId {
        TraceId((u128::from(self.number) + 1).to_be_bytes())
    }

    /// The messages of its resource and of itself.
    fn encode(&self) -> (Vec<u8>, Vec<u8>) {
        let attribute = |(key, value): &(String, Value)| -> KeyValue { pair(key, stored(value)) };
        let resource = Resource {
            attributes: vec![text("service.name", self.service)],
            ..Resource::default()
        };
        let span = Span {
            trace_id: self.trace_id().0.to_vec(),
            span_id: (self.number + 1).to_be_bytes().to_vec(),
            name: "work".to_owned(),
            trace_state: self.trace_state.to_owned(),
            start_time_unix_nano: self.start,
            end_time_unix_nano: self.start + self.nanos,
            attributes: self.attributes.iter().map(attribute).collect(),
            status: self.is_error.then(|| Status {
                code: 2,
                message: "broken".to_owned(),
            }),
            ..Span::default()
        };
        (resource.encode_to_vec(), span.encode_to_vec())
    }
}

fn stored(value: &Value) -> any_value::Value {
    match value {
        Value::Text(text) => any_value::Value::StringValue(text.clone()),
        Value::Int(number) => any_value::Value::IntValue(*number),
        Value::Float(number) => any_value::Value::DoubleValue(*number),
        Value::Bool(holds) => any_value::Value::BoolValue(*holds),
        Value::List(elements) => {
            let values = elements.iter().map(|it| Some(stored(it)));
            let values = values.map(|value| AnyValue { value }).collect();
            any_value::Value::ArrayValue(ArrayValue { values })
        }
        other => panic!("no attribute has {other:?}"),
    }
}

/// Spans in and around [`STEPS`]. All numbers and weights are small multiples of a quarter, so sums are exact.
pub(crate) fn seeded(mut seed: u64, count: u64) -> Vec<TestSpan> {
    let mut below =
        |limit: u32| u32::try_from(splitmix::next(&mut seed) % u64::from(limit)).unwrap();
    let spans = (0..count).map(|number| {
        let service = ["cart", "pay", "mail"][below(3) as usize];
        let mut span = TestSpan::at(95 + u64::from(below(50)), service);
        span.number = number / 2;
        span.start += u64::from(below(3));
        span.nanos = u64::from(below(1_000)) << below(24);
        span.is_error = below(4) == 0;
        span.weight = [1.0, 1.0, 0.0, 2.5, 100.0][below(5) as usize];
        let size = match below(5) {
            0 => None,
            1 => Some(Value::Float(f64::from(below(64)) / 4.0 - 8.0)),
            2 => Some(Value::List(vec![
                Value::Int(0),
                Value::Int(below(9).into()),
            ])),
            _ => Some(Value::Int(i64::from(below(2_000)) - 500)),
        };
        let zone = [None, Some("a".into()), Some(Value::Int(7))][below(3) as usize].clone();
        let attributes = [("size", size), ("zone", zone)].into_iter();
        span.attributes =
            Vec::from_iter(attributes.filter_map(|(key, it)| Some((key.into(), it?))));
        span
    });
    spans.collect()
}

pub(crate) fn query(text: &str) -> MetricsQuery {
    match traceql::parse(text) {
        Ok(Statement::Metrics(query)) => query,
        other => panic!("{text}: {other:?}"),
    }
}

pub(crate) fn with_rows<R>(
    spans: &[TestSpan],
    use_rows: impl FnOnce(&mut MessageRows<'_>) -> R,
) -> R {
    let messages: Vec<_> = spans.iter().map(TestSpan::encode).collect();
    let mut rows = MessageRows::default();
    for (resource, span) in &messages {
        let context = RawContext {
            resource,
            ..RawContext::default()
        };
        rows.push(&context, span);
    }
    use_rows(&mut rows)
}

/// Adds the spans that meet the filter of an aggregation.
pub(crate) fn add(
    sums: &mut Accumulator,
    aggregation: &Aggregation,
    spans: &[TestSpan],
) -> Result<(), SeriesError> {
    let Spansets::Filter(filter) = &aggregation.spans else {
        panic!("the tests have lone filters");
    };
    with_rows(spans, |rows| {
        let matches = Condition::new(filter).rows(rows)?;
        let weights = spans.iter().zip(matches);
        let weights = weights.map(|(span, matches)| if matches { span.weight } else { 0.0 });
        sums.add(rows, weights.collect(), &|row| spans[row].trace_id())
    })
}

pub(crate) fn accumulated(aggregation: &Aggregation, spans: &[TestSpan]) -> Accumulator {
    let mut sums = Accumulator::new(aggregation, STEPS, EXEMPLARS);
    add(&mut sums, aggregation, spans).unwrap();
    sums
}

/// The series and the notes.
pub(crate) fn answer(text: &str, spans: &[TestSpan]) -> (Vec<Series>, Vec<String>) {
    let query = query(text);
    let sums = query.aggregations().into_iter();
    finish(&query, sums.map(|it| accumulated(it, spans)).collect()).unwrap()
}

/// Each series as `label=value ... second:value ...`.
pub(crate) fn shown(series: &[Series]) -> Vec<String> {
    let line = |series: &Series| {
        let labels = series.labels.iter();
        let labels = labels.map(|(name, value)| format!("{name}={value}"));
        let samples = series.samples.iter();
        let samples = samples.map(|(time, value)| format!("{}:{value}", time.0 / SECOND));
        Vec::from_iter(labels.chain(samples)).join(" ")
    };
    series.iter().map(line).collect()
}
