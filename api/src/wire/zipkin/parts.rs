//! Joins the parts of a span that come in one request. An element without a timestamp is a part, and may lack all but its ids.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use serde_json::value::{RawValue, to_raw_value};

use super::json::{self, Endpoint, Span, each_element, each_entry};
use super::write::{Request, Written, beginning, kind};
use crate::limits::{JOINED_BYTES_PER_BYTE, MAX_ZIPKIN_HALVES};

/// An element of the list, with the facts that say which span it belongs to.
struct Element<'a> {
    ids: ([u8; 16], [u8; 8]),
    is_part: bool,
    service: Option<Cow<'a, str>>,
    kind: Option<SpanKind>,
    is_shared: bool,
    json: &'a RawValue,
    /// The number of its span among those with its ids.
    span: usize,
}

/// Adds the spans of a list of `count` elements. Neither their order nor a repeated element changes the result.
pub(super) fn add_joined(list: &[u8], count: usize, request: &mut Request<'_>) -> Written {
    request.pay(count * size_of::<Element<'_>>())?;
    let mut elements = Vec::with_capacity(count);
    each_element(list, |json| {
        let Some(element) = Element::read(json) else {
            return request.add(json::object(json));
        };
        request.pay(element.service.as_deref().map_or(0, str::len))?;
        elements.push(element);
        Ok(())
    })?;
    elements.sort_unstable_by_key(Element::rank);
    elements.dedup_by_key(|element| element.json.get());
    for same in elements.chunk_by_mut(|one, other| one.ids == other.ids) {
        number_spans(same);
        same.sort_unstable_by_key(|element| (element.span, element.rank()));
    }
    let mut spans = elements.chunk_by(|one, other| (one.ids, one.span) == (other.ids, other.span));
    let bytes = |parts: &[Element<'_>]| {
        parts
            .iter()
            .map(|part| part.json.get().len())
            .sum::<usize>()
    };
    let largest = spans
        .clone()
        .filter(|parts| parts.len() > 1)
        .map(bytes)
        .max();
    request.pay(largest.unwrap_or(0) * JOINED_BYTES_PER_BYTE)?;
    spans.try_for_each(|parts| match parts {
        [whole] => request.add(json::object(whole.json)),
        _ => add_as_one(parts, request),
    })
}

impl<'a> Element<'a> {
    /// Returns `None` for an element that is faulty or of v1.
    fn read(json: &'a RawValue) -> Option<Self> {
        let span =
            json::object::<Span<'a>>(json).filter(|span| span.binary_annotations.is_none())?;
        span.parent_id.map_or(Some([0; 8]), json::id)?;
        let local = span.local_endpoint.and_then(json::object::<Endpoint<'a>>);
        let service = local.and_then(|local| json::text(local.service_name?));
        Some(Self {
            ids: (json::id(span.trace_id?)?, json::id(span.id?)?),
            is_part: span.start().is_none(),
            service: service.filter(|name| !name.is_empty()),
            kind: span.kind.and_then(kind),
            is_shared: span.shared.is_some_and(|shared| shared.get() == "true"),
            json,
            span: 0,
        })
    }

    /// Orders elements by their ids, and puts those that say the most first.
    fn rank(&self) -> impl Ord + use<'a> {
        (
            self.ids,
            self.is_part,
            self.service.is_none(),
            self.kind.is_none(),
            self.json.get(),
        )
    }

    fn may_join(&self, span: &Self) -> bool {
        self.is_part
            && (self.service.is_none() || self.service == span.service)
            && self
                .kind
                .zip(span.kind)
                .is_none_or(|(own, other)| own == other)
            && !(self.is_shared && span.kind == Some(SpanKind::Client))
    }
}

/// Gives each part the number of its span. If both halves of a call fit, `shared` decides.
fn number_spans(same: &mut [Element<'_>]) {
    let mut spans: Vec<&Element<'_>> = Vec::new();
    for (number, element) in same.iter_mut().enumerate() {
        let fitting = spans.iter().filter(|span| element.may_join(span));
        let best = fitting.min_by_key(|span| span.is_shared != element.is_shared);
        element.span = best.map_or(number, |span| span.span);
        if element.span == number && spans.len() < MAX_ZIPKIN_HALVES {
            spans.push(element);
        }
    }
}

/// The parts fill the fields that their span lacks. Their tags were set later, so they replace those of the span.
fn add_as_one(parts: &[Element<'_>], request: &mut Request<'_>) -> Written {
    let (mut span, mut tags) = (Span::default(), BTreeMap::new());
    let (mut annotations, mut seen) = (Vec::new(), BTreeSet::new());
    for part in parts
        .iter()
        .filter_map(|part| json::object::<Span<'_>>(part.json))
    {
        for (field, given) in [
            (&mut span.trace_id, part.trace_id),
            (&mut span.id, part.id),
            (&mut span.parent_id, part.parent_id),
            (&mut span.name, part.name),
            (&mut span.kind, part.kind),
            (&mut span.timestamp, part.timestamp),
            (&mut span.duration, part.duration),
            (&mut span.local_endpoint, part.local_endpoint),
            (&mut span.remote_endpoint, part.remote_endpoint),
        ] {
            *field = field.filter(|known| known.get() != "\"\"").or(given);
        }
        if let Some(own) = request.read("tags", part.tags, beginning('{')) {
            each_entry(own, |key, value| {
                tags.insert(key.to_owned(), value);
                Ok(())
            })?;
        }
        if let Some(own) = request.read("annotations", part.annotations, beginning('[')) {
            each_element(own.get().as_bytes(), |one| {
                annotations.extend(seen.insert(one.get()).then_some(one));
                Ok(())
            })?;
        }
    }
    let (tags, annotations) = (to_raw_value(&tags)?, to_raw_value(&annotations)?);
    request.add(Some(Span {
        tags: Some(&tags),
        annotations: Some(&annotations),
        ..span
    }))
}
