//! Traces that are joined by links: producers, consumers and batches, some of which fail, and some of which a `drop`
//! policy vetoes. Links may form a cycle or lead to no trace, and another tenant may have the same ids and links.

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::{Link, SpanKind};
use rand::{Rng, RngExt};
use spandrel_model::ids::TraceId;
use spandrel_test_spans::text;

use super::Generator;

/// The key of the attribute by which the policy `probes` drops a trace.
pub(crate) const PROBE: &str = "app.probe";
/// Most targets of a batch.
const MAX_BATCH: usize = 4;

/// A trace of a flow.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    /// Its place among all traces.
    pub(crate) number: usize,
    pub(crate) trace_id: TraceId,
    pub(crate) targets: Vec<TraceId>,
    pub(crate) has_producer: bool,
    /// The policy `probes` drops it.
    pub(crate) is_vetoed: bool,
}

/// Traces of one tenant that have links only to each other, or to no trace.
pub(crate) type Flow = Vec<Member>;

impl Generator<'_> {
    /// Adds a flow, and sometimes a copy without failures for another tenant.
    pub(super) fn flow(&mut self) {
        let (flow, clients, tenants) = (self.graph(), self.plan.clients, self.tenants.len());
        let client = self.random.random_range(0..clients);
        let began_ms = self.random.random_range(0..self.plan.span_ms);
        let other = (client + 1) % clients;
        if other % tenants != client % tenants && self.random.random_bool(0.2) {
            self.send_flow(flow.clone(), other, began_ms, 0.0);
        }
        self.send_flow(flow, client, began_ms, 0.3);
    }

    fn graph(&mut self) -> Flow {
        let length = self.random.random_range(2..8);
        let mut ids = vec![TraceId([0; 16]); length + 1];
        ids.iter_mut()
            .for_each(|id| self.random.fill_bytes(&mut id.0));
        let members = (0..length).map(|at| {
            let mut targets = match self.random.random_range(0..10) {
                _ if at == 0 => Vec::new(),
                0..6 => vec![ids[at - 1]],
                6..8 => vec![ids[self.random.random_range(0..at)]],
                _ => ids[at.saturating_sub(MAX_BATCH)..at].to_vec(),
            };
            // The last id belongs to no trace.
            if self.random.random_bool(0.05) {
                targets.push(ids[self.random.random_range(at + 1..=length)]);
            }
            Member {
                number: 0,
                trace_id: ids[at],
                targets,
                has_producer: self.random.random_bool(0.9),
                is_vetoed: false,
            }
        });
        members.collect()
    }

    fn send_flow(&mut self, mut flow: Flow, client: usize, mut began_ms: u64, failing_share: f64) {
        for member in &mut flow {
            let fails = self.random.random_bool(failing_share);
            member.is_vetoed = self.plan.flows.vetoes && !fails && self.random.random_bool(0.2);
            member.number = self.begin_trace(client, member.trace_id);
            // A consumer may arrive before its producer.
            let sent_ms = began_ms + 100 + self.lateness_ms(0.2);
            for (span, is_child) in self.spans_of(member, began_ms, fails) {
                let late_share = if span.status.is_some() { 0.25 } else { 0.03 };
                let lateness_ms = u64::from(is_child) * self.lateness_ms(late_share);
                self.send(client, member.number, sent_ms + lateness_ms, &span);
            }
            began_ms += self.random.random_range(0..2_000);
        }
        self.flows.push(flow);
    }

    /// A delay for this share of the calls, mostly one after which a trace has been decided.
    fn lateness_ms(&mut self, share: f64) -> u64 {
        u64::from(self.random.random_bool(share)) * self.random.random_range(2_000..10_000)
    }

    /// A root, its work, and perhaps a producer, each with whether it is a child.
    fn spans_of(&mut self, member: &Member, began_ms: u64, fails: bool) -> Vec<(Span, bool)> {
        let mut kinds = vec![SpanKind::Consumer, SpanKind::Internal];
        if member.targets.is_empty() {
            kinds[0] = SpanKind::Server;
        }
        kinds.extend(member.has_producer.then_some(SpanKind::Producer));
        let (root_id, linking) = (self.span_id(), self.random.random_range(0..2));
        let spans = kinds.into_iter().enumerate().map(|(at, kind)| {
            let mut span = Span {
                trace_id: member.trace_id.0.to_vec(),
                span_id: root_id.clone(),
                kind: kind.into(),
                trace_state: "ot=th:0".to_owned(),
                ..self.span(began_ms, 100, fails && kind == SpanKind::Internal)
            };
            if at > 0 {
                span.parent_span_id = std::mem::replace(&mut span.span_id, self.span_id());
                // The first byte chooses the service.
                span.span_id[0] = root_id[0];
            }
            if at == linking {
                span.links = member.targets.iter().map(link).collect();
            }
            if matches!(kind, SpanKind::Consumer | SpanKind::Producer) {
                span.attributes
                    .push(text("messaging.destination.name", "orders"));
            }
            span.attributes
                .extend(member.is_vetoed.then(|| text(PROBE, "yes")));
            (span, at > 0)
        });
        spans.collect()
    }
}

fn link(target: &TraceId) -> Link {
    Link {
        trace_id: target.0.to_vec(),
        span_id: vec![1; 8],
        ..Link::default()
    }
}
