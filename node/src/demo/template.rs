//! Encodes planned traces once and records the positions of ids, times and varying texts. Another trace of the same
//! kind then costs a copy and a few writes instead of an encoding: the generator shares its processors with the server
//! that it measures.

use spandrel_model::splitmix::mix;

use super::attributes::Attribute;
use super::instance::Instance;
use super::plan::{LinkTarget, SpanPlan, TracePlan};
use super::release::Payment;
use super::services::{Scope, Service};
use super::varying::Slot;
use super::wire;

/// The target of a link.
#[derive(Debug, Clone, Copy)]
pub(super) struct LinkTo {
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: [u8; 8],
}

/// The position and the target of a link.
#[derive(Debug)]
struct LinkPlace {
    trace_at: usize,
    span_at: usize,
}

/// One span, encoded.
#[derive(Debug)]
pub(super) struct SpanTemplate {
    pub(super) service: Service,
    pub(super) scope: Scope,
    pub(super) error: bool,
    pub(super) link_targets: Vec<LinkTarget>,
    index: usize,
    parent: Option<usize>,
    start_us: u64,
    end_us: u64,
    bytes: Vec<u8>,
    trace_at: usize,
    span_at: usize,
    parent_at: usize,
    start_at: usize,
    end_at: usize,
    events: Vec<(usize, u64)>,
    links: Vec<LinkPlace>,
    slots: Vec<Slot>,
}

/// One trace, encoded.
#[derive(Debug)]
pub(super) struct TraceTemplate {
    pub(super) spans: Vec<SpanTemplate>,
    pub(super) producer: Option<usize>,
    /// The trace that continues this one, by its number in the library.
    pub(super) follow_up: Option<usize>,
    /// The same trace with a failure before the queue, and with one behind it, by their numbers in the library.
    pub(super) mishaps: Option<[usize; 2]>,
    /// Duration of the whole trace before the stretch factor.
    pub(super) duration_us: u64,
    /// The payment, if the trace has one.
    pub(super) payment: Option<Payment>,
}

impl TraceTemplate {
    pub(super) fn of(plan: &TracePlan, follow_up: Option<usize>) -> Self {
        let spans = plan.spans.iter().enumerate();
        Self {
            spans: spans
                .map(|(index, span)| SpanTemplate::of(index, span))
                .collect(),
            producer: plan.producer,
            follow_up,
            mishaps: None,
            duration_us: plan.spans.iter().map(|span| span.end_us).max().unwrap_or(0),
            payment: plan.payment,
        }
    }

    /// When the producer span sent its message, in microseconds after the start.
    pub(super) fn produced_us(&self) -> u64 {
        let producer = self.producer.and_then(|index| self.spans.get(index));
        producer.map_or(0, |span| span.end_us)
    }
}

impl SpanTemplate {
    /// Length of the encoded span in bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Appends the span of `instance`. `links` are the targets of its links in order. Missing ones refer to the trace
    /// itself.
    pub(super) fn write(&self, instance: &Instance, links: &[LinkTo], out: &mut Vec<u8>) {
        let base = out.len();
        out.extend_from_slice(&self.bytes);
        let span = &mut out[base..];
        let own_id = instance.span_id(self.index);
        put(span, self.trace_at, &instance.trace_id);
        put(span, self.span_at, &own_id);
        if let Some(parent) = self.parent {
            put(span, self.parent_at, &instance.span_id(parent));
        }
        // At most 1,023 ns, far below the shortest gap of a plan, so that times are not round numbers.
        let jitter = mix(instance.seed.rotate_left(17) ^ self.index as u64) & 0x3ff;
        let moment = |us: u64| (instance.moment(us) + jitter).to_le_bytes();
        put(span, self.start_at, &moment(self.start_us));
        put(span, self.end_at, &moment(self.end_us));
        for (at, us) in &self.events {
            put(span, *at, &moment(*us));
        }
        for (place, number) in self.links.iter().zip(0..) {
            let target = links.get(number).copied().unwrap_or(LinkTo {
                trace_id: instance.trace_id,
                span_id: own_id,
            });
            put(span, place.trace_at, &target.trace_id);
            put(span, place.span_at, &target.span_id);
        }
        for slot in &self.slots {
            slot.fill(instance, self.index, span);
        }
    }

    fn of(index: usize, plan: &SpanPlan) -> Self {
        let mut bytes = Vec::with_capacity(1_024);
        let trace_at = wire::put_bytes(&mut bytes, 1, &[0; 16]);
        let span_at = wire::put_bytes(&mut bytes, 2, &[0; 8]);
        let parent_at = match plan.parent {
            Some(_) => wire::put_bytes(&mut bytes, 4, &[0; 8]),
            None => 0,
        };
        wire::put_bytes(&mut bytes, 5, plan.name.as_bytes());
        wire::put_number(&mut bytes, 6, u64::from((plan.kind as i32).unsigned_abs()));
        let start_at = wire::put_fixed64(&mut bytes, 7, 0);
        let end_at = wire::put_fixed64(&mut bytes, 8, 0);
        let mut slots = Vec::new();
        for attribute in &plan.attributes {
            put_attribute(9, attribute, &mut bytes, &mut slots);
        }
        let mut events = Vec::new();
        for event in &plan.events {
            let mut own = Vec::new();
            let (body, time_at) = event_body(event.name, &event.attributes, &mut own);
            let at = wire::put_bytes(&mut bytes, 11, &body);
            events.push((at + time_at, event.at_us));
            slots.extend(own.into_iter().map(|slot| slot.within(at)));
        }
        let mut links = Vec::new();
        for _ in &plan.links {
            let mut body = Vec::new();
            let trace_at = wire::put_bytes(&mut body, 1, &[0; 16]);
            let span_at = wire::put_bytes(&mut body, 2, &[0; 8]);
            let at = wire::put_bytes(&mut bytes, 13, &body);
            links.push(LinkPlace {
                trace_at: at + trace_at,
                span_at: at + span_at,
            });
        }
        if let Some(message) = &plan.error {
            let mut body = Vec::new();
            wire::put_bytes(&mut body, 2, message.as_bytes());
            wire::put_number(&mut body, 3, 2);
            wire::put_bytes(&mut bytes, 15, &body);
        }
        // W3C trace flags: sampled. 0x100 means that it is known whether the parent is remote, 0x200 that it is, as for
        // servers and consumers.
        let flags = if matches!(plan.kind as i32, 2 | 5) {
            0x301
        } else {
            0x101
        };
        wire::put_fixed32(&mut bytes, 16, flags);
        Self {
            service: plan.service,
            scope: plan.scope,
            error: plan.error.is_some(),
            link_targets: plan.links.clone(),
            index,
            parent: plan.parent,
            start_us: plan.start_us,
            end_us: plan.end_us,
            bytes,
            trace_at,
            span_at,
            parent_at,
            start_at,
            end_at,
            events,
            links,
            slots,
        }
    }
}

/// Encodes an event. Returns it with the position of its time, and adds the positions of its varying texts.
fn event_body(name: &str, attributes: &[Attribute], slots: &mut Vec<Slot>) -> (Vec<u8>, usize) {
    let mut body = Vec::new();
    let time_at = wire::put_fixed64(&mut body, 1, 0);
    wire::put_bytes(&mut body, 2, name.as_bytes());
    for attribute in attributes {
        put_attribute(3, attribute, &mut body, slots);
    }
    (body, time_at)
}

/// Appends an attribute as a field of a span or event, and adds the positions of its varying texts.
fn put_attribute(field: u64, attribute: &Attribute, bytes: &mut Vec<u8>, slots: &mut Vec<Slot>) {
    let at = wire::put_bytes(bytes, field, &attribute.message);
    slots.extend(attribute.slots.iter().map(|slot| slot.within(at)));
}

/// Writes at a position that was recorded when the template was encoded.
fn put(span: &mut [u8], at: usize, bytes: &[u8]) {
    if let Some(place) = span.get_mut(at..at + bytes.len()) {
        place.copy_from_slice(bytes);
    }
}
