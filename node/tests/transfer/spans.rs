//! The spans of the tests, and their comparison.

use std::ops::ControlFlow;
use std::path::Path;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{
    AnyValue, ArrayValue, InstrumentationScope, KeyValueList,
};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, TracesData};
use prost::Message;
use spandrel_api::files::{self, Found};
use spandrel_test_spans::{of_service, pair, text};

/// 2020-01-01T23:59:50Z.
const START_SECONDS: u64 = 1_577_923_190;
/// The range of all traces.
pub(super) const TIMES: &str = "--from 2020-01-01 --to 2020-01-03";

/// A server's span of 2 ms. Each trace starts a second after the one before, so the tenth begins the next day.
pub(super) fn span(trace: u64, number: u64) -> Span {
    let start = (START_SECONDS + trace) * 1_000_000_000 + (number - 1);
    Span {
        trace_id: u128::from(trace).to_be_bytes().to_vec(),
        span_id: number.to_be_bytes().to_vec(),
        name: "GET /cart".to_owned(),
        kind: 2,
        start_time_unix_nano: start,
        end_time_unix_nano: start + 2_000_000,
        attributes: vec![text("http.route", "/cart")],
        ..Span::default()
    }
}

/// A trace for each number, with one span.
pub(super) fn plain(traces: impl IntoIterator<Item = u64>) -> ResourceSpans {
    of_service("shop", traces.into_iter().map(|trace| span(trace, 1)))
}

/// A failed second span of trace 1, with every field and every kind of value.
pub(super) fn rich() -> ResourceSpans {
    let any = |value| AnyValue { value };
    let values = vec![any(Some(Value::IntValue(0))), any(None)];
    let map = vec![pair("no", Value::BoolValue(false))];
    let attributes = vec![
        text("http.route", "/pay"),
        text("text", "\"注\n😀\u{0}"),
        text("empty", ""),
        pair("least", Value::IntValue(i64::MIN)),
        pair("third", Value::DoubleValue(1.0 / 3.0)),
        pair("infinite", Value::DoubleValue(f64::NEG_INFINITY)),
        pair("nan", Value::DoubleValue(f64::NAN)),
        pair("bytes", Value::BytesValue(vec![0, 255])),
        pair("array", Value::ArrayValue(ArrayValue { values })),
        pair("map", Value::KvlistValue(KeyValueList { values: map })),
    ];
    let span = Span {
        parent_span_id: span(1, 1).span_id,
        trace_state: "vendor=1".to_owned(),
        flags: 0x301,
        attributes,
        dropped_attributes_count: 1,
        dropped_events_count: 2,
        dropped_links_count: 3,
        events: vec![Event {
            time_unix_nano: span(1, 3).start_time_unix_nano,
            name: "retry".to_owned(),
            attributes: vec![text("why", "slow")],
            dropped_attributes_count: 4,
        }],
        links: vec![Link {
            trace_id: vec![7; 16],
            span_id: vec![8; 8],
            trace_state: "other=2".to_owned(),
            attributes: vec![text("as", "cause")],
            dropped_attributes_count: 5,
            flags: 1,
        }],
        status: Some(Status {
            message: "declined".to_owned(),
            code: 2,
        }),
        ..span(1, 2)
    };
    let mut spans = of_service("bank", [span]);
    spans.schema_url = "https://example.com/resource".to_owned();
    spans.resource.as_mut().unwrap().dropped_attributes_count = 6;
    spans.scope_spans[0].schema_url = "https://example.com/scope".to_owned();
    spans.scope_spans[0].scope = Some(InstrumentationScope {
        name: "library".to_owned(),
        version: "1.2".to_owned(),
        attributes: vec![text("level", "all")],
        dropped_attributes_count: 7,
    });
    spans
}

/// Each span with its resource and scope as text, in which NaN equals itself; sorted.
pub(super) fn comparable(resources: impl IntoIterator<Item = ResourceSpans>) -> Vec<String> {
    let mut all = Vec::new();
    for mut resource in resources {
        for mut scope in std::mem::take(&mut resource.scope_spans) {
            let spans = std::mem::take(&mut scope.spans).into_iter();
            let scope: &ScopeSpans = &scope;
            all.extend(spans.map(|span| format!("{span:?} {scope:?} {resource:?}")));
        }
    }
    all.sort();
    all
}

/// The spans of the OTLP files in and below a directory.
pub(super) fn exported(path: &Path) -> Vec<ResourceSpans> {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).unwrap();
        return entries
            .flat_map(|entry| exported(&entry.unwrap().path()))
            .collect();
    }
    let mut all = Vec::new();
    let mut add = |found| {
        let Found::Spans(spans) = found else {
            panic!("{found:?}")
        };
        all.extend(TracesData::decode(spans).unwrap().resource_spans);
        ControlFlow::Continue(())
    };
    files::read(std::fs::File::open(path).unwrap(), &mut add).unwrap();
    all
}
