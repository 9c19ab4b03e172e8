//! Plans a trace: its calls with their times and attributes. Times grow as calls nest, so that a parent is always long
//! enough for its children.

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use rand_chacha::ChaCha8Rng;

use super::attributes::{Attribute, int, text, truth};
use super::release::Payment;
use super::services::{Scope, Service};
use super::varying::Varying;

/// Position of a span in its plan.
pub(super) type SpanIndex = usize;

/// An event of a span.
#[derive(Debug, Clone)]
pub(super) struct EventPlan {
    pub(super) at_us: u64,
    pub(super) name: &'static str,
    pub(super) attributes: Vec<Attribute>,
}

/// The target of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkTarget {
    /// The producer span of the preceding trace.
    Producer,
    /// The producer of an earlier message; 0 is the newest.
    Earlier(usize),
}

/// One span. Times are microseconds after the start of the trace.
#[derive(Debug, Clone)]
pub(super) struct SpanPlan {
    pub(super) service: Service,
    pub(super) scope: Scope,
    pub(super) kind: SpanKind,
    pub(super) name: String,
    pub(super) parent: Option<SpanIndex>,
    pub(super) start_us: u64,
    pub(super) end_us: u64,
    pub(super) attributes: Vec<Attribute>,
    pub(super) events: Vec<EventPlan>,
    pub(super) links: Vec<LinkTarget>,
    /// The status message when the span failed.
    pub(super) error: Option<String>,
}

/// A planned trace, with its follow-up trace if it has one.
#[derive(Debug, Clone)]
pub(super) struct TracePlan {
    pub(super) spans: Vec<SpanPlan>,
    /// The producer span that other traces may link to.
    pub(super) producer: Option<SpanIndex>,
    pub(super) follow_up: Option<Box<TracePlan>>,
    /// The payment, if the trace has one.
    pub(super) payment: Option<Payment>,
}

/// A span without its position and times.
pub(super) struct Call {
    pub(super) service: Service,
    pub(super) scope: Scope,
    pub(super) kind: SpanKind,
    pub(super) name: String,
    pub(super) attributes: Vec<Attribute>,
}

/// A failure with its representation in each protocol.
pub(super) struct Failure {
    pub(super) error_type: &'static str,
    pub(super) message: String,
    pub(super) http_status: i64,
    pub(super) grpc_status: i64,
    pub(super) stack: &'static str,
}

/// Builds a plan in the order of the calls: open, work, close.
pub(super) struct Planner<'a> {
    pub(super) rng: &'a mut ChaCha8Rng,
    spans: Vec<SpanPlan>,
    producer: Option<SpanIndex>,
}

/// Time between a caller's work and the start of its call.
const CALL_GAP_US: u64 = 150;

impl<'a> Planner<'a> {
    pub(super) fn new(rng: &'a mut ChaCha8Rng) -> Self {
        Self {
            rng,
            spans: Vec::new(),
            producer: None,
        }
    }

    /// Opens the root span.
    pub(super) fn root(&mut self, call: Call) -> SpanIndex {
        self.push(call, None, 0)
    }

    /// Opens a span that `parent` waits for.
    pub(super) fn open(&mut self, parent: SpanIndex, call: Call) -> SpanIndex {
        let start_us = self.spans[parent].end_us + CALL_GAP_US;
        self.push(call, Some(parent), start_us)
    }

    /// Opens an asynchronous span `delay_us` after the end of `parent`.
    pub(super) fn open_later(&mut self, parent: SpanIndex, delay_us: u64, call: Call) -> SpanIndex {
        let start_us = self.spans[parent].end_us + delay_us;
        self.push(call, Some(parent), start_us)
    }

    /// Extends the span by `us` of own time.
    pub(super) fn work(&mut self, span: SpanIndex, us: u64) {
        self.spans[span].end_us += us;
    }

    /// Ends a span after another `us`. Its parent continues from there.
    pub(super) fn close(&mut self, span: SpanIndex, us: u64) {
        self.work(span, us);
        let end_us = self.spans[span].end_us;
        if let Some(parent) = self.spans[span].parent {
            let parent = &mut self.spans[parent];
            parent.end_us = parent.end_us.max(end_us + CALL_GAP_US);
        }
    }

    /// Ends an asynchronous span.
    pub(super) fn close_later(&mut self, span: SpanIndex, us: u64) {
        self.work(span, us);
    }

    /// Adds an attribute.
    pub(super) fn describe(&mut self, span: SpanIndex, attribute: Attribute) {
        self.spans[span].attributes.push(attribute);
    }

    /// Adds an event at the current time of the span.
    pub(super) fn event(
        &mut self,
        span: SpanIndex,
        name: &'static str,
        attributes: Vec<Attribute>,
    ) {
        let at_us = self.spans[span].end_us;
        self.spans[span].events.push(EventPlan {
            at_us,
            name,
            attributes,
        });
    }

    /// Adds a link.
    pub(super) fn link(&mut self, span: SpanIndex, target: LinkTarget) {
        self.spans[span].links.push(target);
    }

    /// Marks the span as the producer that other traces may link to.
    pub(super) fn produces(&mut self, span: SpanIndex) {
        self.producer = Some(span);
    }

    /// Marks the span and all spans that wait for it as failed.
    pub(super) fn fail(&mut self, span: SpanIndex, failure: &Failure) {
        fail(&mut self.spans, span, failure);
    }

    pub(super) fn finish(self) -> TracePlan {
        TracePlan {
            spans: self.spans,
            producer: self.producer,
            follow_up: None,
            payment: None,
        }
    }

    fn push(&mut self, call: Call, parent: Option<SpanIndex>, start_us: u64) -> SpanIndex {
        let mut attributes = call.attributes;
        attributes.extend(call.service.thread(self.rng));
        // The names under which the span's log lines and its profile are found.
        for key in ["log.record.uid", "app.profile.id"] {
            attributes.push(text(key, Varying::Span.uuid()));
        }
        self.spans.push(SpanPlan {
            service: call.service,
            scope: call.scope,
            kind: call.kind,
            name: call.name,
            parent,
            start_us,
            end_us: start_us,
            attributes,
            events: Vec::new(),
            links: Vec::new(),
            error: None,
        });
        self.spans.len() - 1
    }
}

impl Failure {
    /// The attributes of an exception event.
    fn exception(&self, stack: &str) -> Vec<Attribute> {
        vec![
            text("exception.type", self.error_type),
            text("exception.message", self.message.clone()),
            text("exception.stacktrace", stack),
            truth("exception.escaped", true),
        ]
    }
}

/// Marks a span and its ancestors as failed.
pub(super) fn fail(spans: &mut [SpanPlan], span: SpanIndex, failure: &Failure) {
    let at_us = spans[span].end_us;
    spans[span].events.push(EventPlan {
        at_us,
        name: "exception",
        attributes: failure.exception(failure.stack),
    });
    let mut next = Some(span);
    while let Some(index) = next {
        let failed = &mut spans[index];
        failed.error = Some(failure.message.clone());
        failed
            .attributes
            .push(text("error.type", failure.error_type));
        set_int(
            &mut failed.attributes,
            "http.response.status_code",
            failure.http_status,
        );
        set_int(
            &mut failed.attributes,
            "rpc.grpc.status_code",
            failure.grpc_status,
        );
        next = failed.parent;
    }
}

/// Changes an existing attribute.
fn set_int(attributes: &mut [Attribute], key: &str, value: i64) {
    for attribute in attributes
        .iter_mut()
        .filter(|attribute| attribute.key == key)
    {
        *attribute = int(key, value);
    }
}
