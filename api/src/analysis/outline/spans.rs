//! Reads the fields of spans that an outline needs: a few numbers per span, and each distinct name once.

use std::collections::HashMap;
use std::sync::Arc;

use prost::Message;
use spandrel_model::batch::SpanKind;
use spandrel_model::limits::UNKNOWN_SERVICE;
use spandrel_model::otlp::{RawSpan, visit_spans};

use super::fault::Fault;
use super::wire::{ResourceMessage, SpanMessage, text_of};
use crate::analysis::cuts::Cuts;
use crate::analysis::queue::queue_of;
use crate::limits::MAX_OUTLINE_SPANS;

/// OTLP's number of the status "error".
const STATUS_ERROR: i32 = 2;
/// OTLP's number of the kind "producer".
pub(super) const PRODUCER: u8 = 4;
/// OTLP's number of the kind "consumer".
pub(super) const CONSUMER: u8 = 5;

/// The spans of a trace, added a piece at a time.
#[derive(Debug, Default)]
pub struct Spans {
    pub(super) facts: Vec<Facts>,
    pub(super) services: Names,
    pub(super) names: Names,
    pub(super) queues: Names,
    pub(super) left_out: usize,
    pub(super) cuts: Cuts,
}

/// One span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Facts {
    /// Zero if absent.
    pub(super) id: u64,
    /// Zero if absent.
    pub(super) parent_id: u64,
    /// Nanoseconds since 1970.
    pub(super) start: u64,
    /// As sent by the client; may be before the start.
    pub(super) end: u64,
    /// One of the times that were sent lies far ahead, and has been replaced.
    pub(super) is_ahead: bool,
    pub(super) service: usize,
    pub(super) name: usize,
    /// The queue of a producer or consumer.
    pub(super) queue: Option<usize>,
    /// OTLP's number, 0 to 5.
    pub(super) kind: u8,
    pub(super) is_error: bool,
    pub(super) has_events: bool,
    pub(super) has_links: bool,
    pub(super) is_placeholder: bool,
    /// The reasons of a failed span.
    pub(super) fault: Option<Box<Fault>>,
}

/// The bytes are not valid spans.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a part of the trace cannot be read: {reason}")]
pub struct UnreadableSpans {
    /// The fault in the bytes.
    pub reason: String,
}

impl UnreadableSpans {
    pub(crate) fn because(reason: impl ToString) -> Self {
        Self {
            reason: reason.to_string(),
        }
    }
}

impl Spans {
    /// Adds the spans of an encoded `TracesData`, in order. Spans beyond [`MAX_OUTLINE_SPANS`] are only counted.
    ///
    /// # Errors
    /// [`UnreadableSpans`]; some of the spans may have been added.
    pub fn add(&mut self, traces_data: &[u8]) -> Result<(), UnreadableSpans> {
        self.cuts.add(traces_data);
        // Consecutive spans often share a resource.
        let mut of_last: Option<(&[u8], usize)> = None;
        let mut outcome = Ok(());
        let visited = visit_spans(traces_data, &mut |context, message| {
            if self.facts.len() >= MAX_OUTLINE_SPANS {
                self.left_out += 1;
                return;
            }
            let service = match of_last {
                Some((resource, service)) if std::ptr::eq(resource, context.resource) => service,
                _ => self.services.number(&service_name(context.resource)),
            };
            of_last = Some((context.resource, service));
            match SpanMessage::decode(message) {
                Ok(span) => {
                    let name = self.names.number(&String::from_utf8_lossy(&span.name));
                    let queue = queue_of(message, SpanKind::from_wire(span.kind));
                    let queue = queue.map(|queue| self.queues.number(&queue));
                    self.facts
                        .push(Facts::of(&span, message, service, name, queue));
                }
                Err(error) => outcome = Err(UnreadableSpans::because(error)),
            }
        });
        visited.map_err(UnreadableSpans::because)?;
        outcome
    }
}

impl Facts {
    fn of(
        span: &SpanMessage,
        encoded: &[u8],
        service: usize,
        name: usize,
        queue: Option<usize>,
    ) -> Self {
        let status = span.status.as_ref();
        let is_error = status.is_some_and(|status| status.code == STATUS_ERROR);
        Self {
            id: id_number(&span.span_id),
            parent_id: id_number(&span.parent_span_id),
            start: span.start,
            end: span.end,
            is_ahead: false,
            service,
            name,
            queue,
            kind: kind_number(span.kind),
            is_error,
            has_events: !span.events.is_empty(),
            has_links: !span.links.is_empty(),
            is_placeholder: RawSpan::read(encoded).is_placeholder,
            fault: is_error.then(|| Box::new(Fault::of(span, encoded))),
        }
    }

    /// Whether a span may wait for the end of its child. The sender of a queued message does not.
    pub(super) fn waits_for(&self, child: &Self) -> bool {
        self.kind != PRODUCER && child.kind != CONSUMER
    }
}

/// The kind of a span; 0 for unknown kinds.
pub(crate) fn kind_number(kind: i32) -> u8 {
    let kind = u8::try_from(kind).unwrap_or(0);
    if kind <= CONSUMER { kind } else { 0 }
}

fn service_name(resource: &[u8]) -> Box<str> {
    let resource = ResourceMessage::decode(resource).unwrap_or_default();
    text_of(&resource.attributes, "service.name").map_or_else(|| UNKNOWN_SERVICE.into(), lossy)
}

fn lossy(text: &[u8]) -> Box<str> {
    String::from_utf8_lossy(text).into()
}

/// A span id as a number. Stored ids have eight bytes; of others only the last eight are used.
pub(crate) fn id_number(id: &[u8]) -> u64 {
    id.iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Interned strings, numbered in the order of their first use.
#[derive(Debug, Default)]
pub(crate) struct Names {
    numbers: HashMap<Arc<str>, usize>,
    texts: Vec<Arc<str>>,
}

impl Names {
    /// The number of a string that has one.
    pub(crate) fn known(&self, text: &str) -> Option<usize> {
        self.numbers.get(text).copied()
    }

    pub(crate) fn number(&mut self, text: &str) -> usize {
        if let Some(number) = self.known(text) {
            return number;
        }
        let text: Arc<str> = text.into();
        self.texts.push(Arc::clone(&text));
        self.numbers.insert(text, self.texts.len() - 1);
        self.texts.len() - 1
    }

    pub(crate) fn text(&self, number: usize) -> &str {
        &self.texts[number]
    }

    /// Adds the strings of another table and returns their numbers in this one.
    pub(super) fn join(&mut self, other: &Self) -> Vec<usize> {
        other.texts.iter().map(|text| self.number(text)).collect()
    }

    /// The strings, sorted by their numbers.
    pub(super) fn into_texts(self) -> Vec<String> {
        self.texts.iter().map(ToString::to_string).collect()
    }
}
