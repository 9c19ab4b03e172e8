//! Bounds the details of results by their bytes.

use spandrel_model::query::{Field, Value};
use spandrel_model::search::{FoundSpan, FoundSpanset, FoundTrace, ServiceCount, SpanDetails};
use spandrel_runtime::Shared;

use crate::limits::{MAX_SERVICE_COUNT_BYTES, MAX_TRACE_DETAIL_BYTES};
use crate::paid::Paid;

/// The memory for the details of one answer.
pub(crate) struct DetailBudget {
    used: usize,
    most: usize,
    paid: Paid,
}

impl DetailBudget {
    pub(crate) fn new(shared: &Shared, most: usize) -> Self {
        Self {
            used: 0,
            most,
            paid: Paid::new(shared),
        }
    }

    /// Pays for the details of a result. Returns false if they do not fit; those of the first one always do.
    pub(crate) fn admits(&mut self, found: &FoundTrace) -> bool {
        let used = self.used + found.details.as_ref().map_or(0, bytes);
        let fits = used <= self.most && self.paid.covers(used);
        if fits {
            self.used = used;
        }
        fits
    }
}

/// Leaves out the last services, spans and sets, until the details have at most [`MAX_TRACE_DETAIL_BYTES`]. The evaluator has
/// bounded the values, but names and keys can be long too.
pub(crate) fn shorten(details: &mut SpanDetails) {
    let mut room = MAX_SERVICE_COUNT_BYTES;
    keep_first(&mut details.services, &mut room, of_service);
    room += MAX_TRACE_DETAIL_BYTES - MAX_SERVICE_COUNT_BYTES;
    keep_first(&mut details.spansets, &mut room, |set| {
        of_attributes(&set.attributes)
    });
    for set in &mut details.spansets {
        keep_first(&mut set.spans, &mut room, of_span);
    }
}

fn keep_first<T>(items: &mut Vec<T>, room: &mut usize, bytes: impl Fn(&T) -> usize) {
    let mut fits = |item: &&T| {
        room.checked_sub(bytes(item))
            .map(|left| *room = left)
            .is_some()
    };
    let kept = items.iter().take_while(&mut fits).count();
    items.truncate(kept);
}

/// About the memory of details, and more than their encoding between nodes.
pub(crate) fn bytes(details: &SpanDetails) -> usize {
    let sets = details.spansets.iter();
    let sets = sets.map(|set| of_attributes(&set.attributes) + sum(&set.spans, of_span));
    sets.sum::<usize>() + sum(&details.services, of_service)
}

fn sum<T>(items: &[T], bytes: impl Fn(&T) -> usize) -> usize {
    items.iter().map(bytes).sum()
}

fn of_service(count: &ServiceCount) -> usize {
    size_of::<ServiceCount>() + count.service.len()
}

fn of_attributes(attributes: &[(String, Value)]) -> usize {
    let of_one =
        |(name, value): &(String, Value)| size_of::<String>() + name.len() + of_value(value);
    size_of::<FoundSpanset>() + sum(attributes, of_one)
}

fn of_span(span: &FoundSpan) -> usize {
    let of_field = |(field, value): &(Field, Value)| {
        let key = match field {
            Field::Attribute(_, key) => key.len(),
            _ => 0,
        };
        size_of::<Field>() + key + of_value(value)
    };
    size_of::<FoundSpan>() + span.service.len() + span.name.len() + sum(&span.fields, of_field)
}

fn of_value(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::Text(text) => text.len(),
            Value::List(elements) => sum(elements, of_value),
            _ => 0,
        }
}
