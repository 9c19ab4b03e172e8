//! Visits attributes together with their scopes, for lists of keys and values.
//!
//! Such lists are suggestions, so a malformed message only ends its own visit.

use super::number;
use super::value::RawValue;
use super::visit::{
    visit_attribute, visit_context_attributes, visit_event_attributes, visit_link_attributes,
    visit_resource_attributes,
};
use super::wire::Reader;
use super::writer::RawContext;
use crate::ids::UnixNanos;

/// Calls `visit` with each attribute of a span, its events and its links.
pub fn visit_span_scopes<'a>(span: &'a [u8], visit: &mut dyn FnMut(Scope, &'a str, RawValue<'a>)) {
    let mut rest = Reader::new(span, 0);
    while !rest.is_empty() {
        let Ok((number, field)) = rest.field() else {
            return;
        };
        let Ok(message) = field.bytes().map(|message| message.rest()) else {
            continue;
        };
        let _ = match number {
            number::SPAN_ATTRIBUTES => {
                visit_attribute(message, &mut |key, value| visit(Scope::Span, key, value))
            }
            number::SPAN_EVENTS => {
                visit_event_attributes(message, &mut |key, value| visit(Scope::Event, key, value))
            }
            number::SPAN_LINKS => {
                visit_link_attributes(message, &mut |key, value| visit(Scope::Link, key, value))
            }
            _ => Ok(()),
        };
    }
}

/// Calls `visit` with each attribute of a resource and of an instrumentation scope.
pub fn visit_context_scopes<'a>(
    context: &RawContext<'a>,
    visit: &mut dyn FnMut(Scope, &'a str, RawValue<'a>),
) {
    let _ = visit_resource_attributes(context.resource, &mut |key, value| {
        visit(Scope::Resource, key, value);
    });
    let without_resource = RawContext {
        resource: &[],
        ..*context
    };
    let _ = visit_context_attributes(&without_resource, &mut |key, value| {
        visit(Scope::Instrumentation, key, value);
    });
}

/// The start of a span, if it has one.
#[must_use]
pub fn span_start(span: &[u8]) -> Option<UnixNanos> {
    let mut rest = Reader::new(span, 0);
    while !rest.is_empty() {
        if let (number::SPAN_START, field) = rest.field().ok()? {
            return field.fixed64().ok().map(UnixNanos);
        }
    }
    None
}

/// Where an attribute is looked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// `.key`: the first of the other scopes, in their order here, that has the key.
    Unscoped,
    /// `span.key`
    Span,
    /// `resource.key`
    Resource,
    /// `event.key`
    Event,
    /// `link.key`
    Link,
    /// `instrumentation.key`
    Instrumentation,
}
