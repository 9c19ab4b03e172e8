//! A fake store of a few real traces, which answers with the evaluator of the model.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use parking_lot::Mutex;
use spandrel_model::evaluate::{MessageRows, SpanRows, TraceQuery};
use spandrel_model::ids::{SpanId, TraceId};
use spandrel_model::otlp::visit_spans;
use spandrel_model::query::{Field, Scope, Value};
use spandrel_model::search::{
    FoundTrace, Name, NamesAnswer, NamesKind, NamesRequest, Receipt, SearchAnswer, SearchRequest,
};
use spandrel_model::series::{Exemplar, Series, SeriesAnswer, SeriesRequest};
use spandrel_test_spans::{encoded, int, of_resource, text};

use crate::support::found;
use crate::support::stock::END;

/// The duration of each span and each trace.
const DURATION_NANOS: u64 = 1_500_000;

/// Three orders from Switzerland. The first fails in the gateway, the second in the payment, the third not at all.
pub struct Shop {
    pub traces: Vec<Vec<u8>>,
    /// Searches say that they have read archives.
    pub is_archived: bool,
    /// The queries of the searches that were received.
    pub searches: Mutex<Vec<String>>,
}

impl Default for Shop {
    fn default() -> Self {
        Self {
            traces: (1..=3).map(order).collect(),
            is_archived: false,
            searches: Mutex::default(),
        }
    }
}

fn order(number: u8) -> Vec<u8> {
    let process = |id: u8, service: &str, name: &str, attributes: Vec<KeyValue>| {
        let span = Span {
            trace_id: vec![number; 16],
            span_id: vec![id; 8],
            parent_span_id: vec![1; usize::from(id - 1) * 8],
            name: name.to_owned(),
            start_time_unix_nano: END,
            end_time_unix_nano: END + DURATION_NANOS,
            attributes,
            status: (id == number).then(|| Status {
                code: 2,
                message: format!("KeyError in ord-{number}00: no such table"),
            }),
            ..Span::default()
        };
        of_resource(
            vec![text("service.name", service), text("cloud.region", "south")],
            [span],
        )
    };
    let order = text("order.id", format!("ord-{number}"));
    let gateway = vec![
        text("shop.country", "CH"),
        order,
        int("items", number.into()),
    ];
    encoded([
        process(1, "gateway", "POST /checkout", gateway),
        process(2, "payment", "charge", vec![text("psp.code", "503")]),
    ])
}

fn rows(trace: &[u8]) -> MessageRows<'_> {
    let mut rows = MessageRows::default();
    visit_spans(trace, &mut |context, span| rows.push(context, span)).unwrap();
    rows
}

fn complete() -> Receipt {
    Receipt::default()
}

impl Shop {
    pub fn search(&self, request: &SearchRequest) -> SearchAnswer {
        self.searches.lock().push(request.filter.query.to_string());
        let query = TraceQuery::new(&request.filter.query);
        let traces = self.traces.iter().zip(1..).filter_map(|(trace, number)| {
            let mut rows = rows(trace);
            let sets = query.evaluate(&mut rows).unwrap();
            let details = query
                .details(&mut rows, &sets, request.spans_per_set)
                .unwrap();
            (!sets.is_empty()).then(|| FoundTrace {
                trace_id: TraceId([number; 16]),
                duration: DURATION_NANOS,
                details: Some(details).filter(|_| request.spans_per_set > 0),
                ..found()
            })
        });
        SearchAnswer {
            traces: traces.take(request.limit).collect(),
            next: None,
            receipt: Receipt {
                cold: self.is_archived.then(Default::default),
                ..complete()
            },
        }
    }

    /// One series with the number of traces that the first aggregation counts, and a sample that is no number.
    pub fn series(&self, request: &SeriesRequest) -> SeriesAnswer {
        let query = TraceQuery::new(&request.query.aggregations()[0].spans);
        let counts = |trace: &&Vec<u8>| !query.evaluate(&mut rows(trace)).unwrap().is_empty();
        let count = f64::from(u8::try_from(self.traces.iter().filter(counts).count()).unwrap());
        let time = request.steps.first;
        let series = Series {
            labels: vec![("p".to_owned(), Value::Float(0.5))],
            samples: vec![(time, count), (request.steps.time(1), f64::NAN)],
            exemplars: vec![Exemplar {
                trace_id: TraceId([1; 16]),
                span_id: SpanId([2; 8]),
                time,
                value: 0.25,
            }],
        };
        SeriesAnswer {
            series: vec![series],
            is_estimate: true,
            read_share: None,
            notes: vec!["a note".to_owned()],
            receipt: complete(),
        }
    }

    pub fn names(&self, request: &NamesRequest) -> NamesAnswer {
        let mut names = BTreeSet::new();
        for trace in &self.traces {
            names.extend(names_in(&mut rows(trace), &request.kind));
        }
        let names = names
            .into_iter()
            .filter(|(name, _)| name.starts_with(&request.prefix));
        let names = names.take(request.limit).map(|(name, scope)| Name {
            name,
            kind: None,
            scope,
            indexed: None,
        });
        NamesAnswer {
            names: names.collect(),
            receipt: complete(),
        }
    }
}

fn names_in(rows: &mut MessageRows<'_>, kind: &NamesKind) -> Vec<(String, Option<&'static str>)> {
    let field = match kind {
        NamesKind::Services => Field::service(),
        NamesKind::Operations { .. } => Field::Name,
        NamesKind::ScopedValues { scope, key } => Field::Attribute(*scope, key.clone()),
        NamesKind::ScopedTags { scope } => {
            let keys =
                rows.attribute_fields()
                    .unwrap()
                    .into_iter()
                    .filter_map(|field| match field {
                        Field::Attribute(own, key) if scope.includes(own) => Some((
                            key,
                            Some(if own == Scope::Span {
                                "span"
                            } else {
                                "resource"
                            }),
                        )),
                        _ => None,
                    });
            return keys.collect();
        }
        other => panic!("{other:?} is not asked of the shop"),
    };
    let values = rows.column(&field).unwrap().values.into_iter();
    let values = values.filter_map(|value| match value {
        Value::Text(text) => Some((text, Some("string"))),
        Value::Int(number) => Some((number.to_string(), Some("int"))),
        _ => None,
    });
    values.collect()
}
