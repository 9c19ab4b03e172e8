//! A fake store of many traces that searches them as a node does.

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use parking_lot::Mutex;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::predicate::{Answer, Predicate};
use spandrel_model::search::{
    FoundTrace, MissingPart, Receipt, SearchAnswer, SearchRequest, TraceState,
};
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::summary::SpanClass;
use spandrel_model::survey::{Survey, SurveyAnswer, SurveyRequest};
use spandrel_test_spans::{encoded, of_resource, text};

use crate::support::{found, receipt};

/// The newest trace starts here.
pub const END: u64 = 1_700_000_000_000_000_000;

/// A trace of two services. Either the second one fails, or none.
#[derive(Debug, Clone)]
pub struct Stored {
    pub found: FoundTrace,
    /// `service.version` of the payment service.
    pub version: &'static str,
}

/// A trace that starts this many milliseconds before [`END`].
pub fn stored(number: u32, before_ms: u64, duration_ms: u64) -> Stored {
    let start = UnixNanos(END - before_ms * 1_000_000);
    let mut id = [7; 16];
    id[..4].copy_from_slice(&number.to_be_bytes());
    Stored {
        found: FoundTrace {
            trace_id: TraceId(id),
            root_service: "api-gateway".to_owned(),
            root_operation: "POST /checkout".to_owned(),
            root_is_guessed: false,
            start,
            duration: duration_ms * 1_000_000,
            status: StatusCode::Unset,
            span_count: 2,
            error_count: 0,
            services: vec!["api-gateway".to_owned(), "payment-service".to_owned()],
            matched_spans: Vec::new(),
            ..found()
        },
        version: "2.4.0",
    }
}

impl Stored {
    pub fn failed(mut self) -> Self {
        self.found.error_count = 1;
        self.found.status = StatusCode::Error;
        self
    }

    fn meets(&self, request: &SearchRequest) -> bool {
        let (found, plan) = (&self.found, SearchPlan::new(&request.filter));
        let classes = [
            ("api-gateway", &*found.root_operation, StatusCode::Unset),
            ("payment-service", "PSP HTTP Call", found.status),
        ];
        let classes = classes.map(|(service, operation, status)| SpanClass {
            service: service.into(),
            operation: operation.into(),
            kind: SpanKind::Internal,
            status,
        });
        let has_span =
            |span: &Predicate| classes.iter().any(|one| span.of_class(one) != Answer::No);
        let mut services = plan.services.iter();
        services.all(|service| found.services.contains(service))
            && plan.admits((found.start, found.start.plus(found.duration)))
            && (request.include_dropped || found.state != TraceState::Dropped)
            && plan.spans.iter().all(has_span)
    }

    /// Its spans, with one pod per version and unique ids.
    pub fn pieces(&self) -> Vec<Bytes> {
        let id = self.found.trace_id.to_string();
        let process = |service: &str, version: &str, span: Span| {
            let attributes = [
                ("host.name", format!("{service} {version}")),
                ("service.name", service.to_owned()),
                ("service.version", version.to_owned()),
            ];
            let attributes = attributes.map(|(key, value)| text(key, value));
            encoded([of_resource(attributes.to_vec(), [span])]).into()
        };
        let span = |number: u8, name: &str| Span {
            trace_id: self.found.trace_id.0.to_vec(),
            span_id: vec![number; 8],
            name: name.to_owned(),
            attributes: vec![
                text("request.id", format!("{id} {number}")),
                text("market", "de"),
            ],
            ..Span::default()
        };
        let mut payment = Span {
            parent_span_id: vec![1; 8],
            ..span(2, "PSP HTTP Call")
        };
        if self.found.error_count > 0 {
            payment.attributes.push(text("error.type", "Declined"));
            payment.status = Some(Status {
                code: 2,
                message: "payment authorization failed".to_owned(),
            });
        }
        vec![
            process("api-gateway", "5.2.1", span(1, "POST /checkout")),
            process("payment-service", self.version, payment),
        ]
    }
}

/// The traces, and the questions about them.
#[derive(Debug, Default)]
pub struct Stock {
    traces: Vec<Stored>,
    /// The searches that were received.
    pub searches: Mutex<Vec<SearchRequest>>,
    /// The surveys that were received.
    pub surveys: Mutex<Vec<SurveyRequest>>,
    /// A search runs out of time after so many traces.
    pub stops_after: Mutex<Option<usize>>,
    /// Surveys say that they have read only a sample.
    pub is_approximate: Mutex<bool>,
}

impl Stock {
    pub fn new(traces: Vec<Stored>) -> Self {
        Self {
            traces,
            ..Self::default()
        }
    }

    pub fn get(&self, trace_id: TraceId) -> Option<&Stored> {
        let mut traces = self.traces.iter();
        traces.find(|one| one.found.trace_id == trace_id)
    }

    pub fn survey(&self, request: SurveyRequest) -> SurveyAnswer {
        let search = request.search();
        let traces = self.traces.iter().filter(|one| one.meets(&search));
        let mut answer = survey_of(&request, traces.map(|one| &one.found));
        answer.survey.is_approximate = *self.is_approximate.lock();
        self.surveys.lock().push(request);
        answer
    }

    pub fn search(&self, request: SearchRequest) -> SearchAnswer {
        let place = |one: &&Stored| request.order.place_of(&one.found);
        let mut traces = Vec::from_iter(
            self.traces
                .iter()
                .filter(|one| place(one).is_after(request.cursor)),
        );
        traces.sort_by_key(place);
        let mut traces = traces.into_iter().filter(|one| one.meets(&request));
        let page: Vec<FoundTrace> = traces
            .by_ref()
            .take(self.stops_after.lock().unwrap_or(request.limit))
            .map(|one| one.found.clone())
            .collect();
        let last = page.last().map(|last| request.order.place_of(last));
        let next = last.filter(|_| traces.next().is_some());
        let stop = next.filter(|_| page.len() < request.limit);
        let rest = stop.map(|next| MissingPart {
            to: UnixNanos(next.rank + 1),
            ..receipt().missing.remove(0)
        });
        self.searches.lock().push(request);
        SearchAnswer {
            traces: page,
            next,
            receipt: Receipt {
                missing: Vec::from_iter(rest),
                inspected_spans: 1,
                ..receipt()
            },
        }
    }
}

/// The survey of these traces.
pub fn survey_of<'a>(
    request: &SurveyRequest,
    traces: impl Iterator<Item = &'a FoundTrace>,
) -> SurveyAnswer {
    let mut survey = Survey::new(request);
    traces.for_each(|found| survey.add(&found.into(), 1.0));
    SurveyAnswer {
        survey,
        receipt: Receipt {
            index_watermark: UnixNanos(END),
            ..Receipt::empty(request.filter.from, request.filter.to)
        },
    }
}
