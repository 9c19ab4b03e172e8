//! Visits the attributes of spans and their contexts, for conditions that the index cannot answer, and all spans of a
//! `TracesData`, to merge the answers of several nodes.

use super::number;
use super::report::InvalidRequest;
use super::value::{RawValue, walk_key_value};
use super::wire::{Reader, WireFault};
use super::writer::RawContext;

/// Calls `visit` with the attribute that a `KeyValue` message holds, unless its key is not UTF-8.
///
/// # Errors
/// When the bytes are not a `KeyValue` message.
pub fn visit_attribute<'a>(
    pair: &'a [u8],
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) -> Result<(), InvalidRequest> {
    visit_pair(Reader::new(pair, 0), visit).map_err(InvalidRequest::within("KeyValue"))
}

/// Calls `visit` with each attribute of a span, in order. Skips attributes whose key is not UTF-8.
///
/// # Errors
/// When the bytes are not a `Span` message; attributes before the error were visited.
pub fn visit_attributes<'a>(
    span: &'a [u8],
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) -> Result<(), InvalidRequest> {
    visit_field(span, number::SPAN_ATTRIBUTES, visit).map_err(InvalidRequest::within("Span"))
}

/// Calls `visit` with each attribute of a span, its events and its links. Skips attributes whose key is not UTF-8.
///
/// # Errors
/// When the bytes are not a `Span` message; attributes before the error were visited.
pub fn visit_all_attributes<'a>(
    span: &'a [u8],
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) -> Result<(), InvalidRequest> {
    let mut rest = Reader::new(span, 0);
    let mut walk = || {
        while !rest.is_empty() {
            let (number, field) = rest.field()?;
            match number {
                number::SPAN_ATTRIBUTES => visit_pair(field.bytes()?, visit)?,
                number::SPAN_EVENTS => {
                    visit_field(field.bytes()?.rest(), number::EVENT_ATTRIBUTES, visit)?;
                }
                number::SPAN_LINKS => {
                    visit_field(field.bytes()?.rest(), number::LINK_ATTRIBUTES, visit)?;
                }
                _ => {}
            }
        }
        Ok(())
    };
    walk().map_err(InvalidRequest::within("Span"))
}

/// Calls `visit` with each attribute of a span's event, in order. Skips attributes whose key is not UTF-8.
///
/// # Errors
/// When the bytes are not an `Event` message; attributes before the error were visited.
pub fn visit_event_attributes<'a>(
    event: &'a [u8],
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) -> Result<(), InvalidRequest> {
    visit_field(event, number::EVENT_ATTRIBUTES, visit).map_err(InvalidRequest::within("Event"))
}

/// Calls `visit` with each attribute of a span's link, in order. Skips attributes whose key is not UTF-8.
///
/// # Errors
/// When the bytes are not a `Link` message; attributes before the error were visited.
pub fn visit_link_attributes<'a>(
    link: &'a [u8],
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) -> Result<(), InvalidRequest> {
    visit_field(link, number::LINK_ATTRIBUTES, visit).map_err(InvalidRequest::within("Link"))
}

/// Calls `visit` with each attribute of a resource and of a scope. Skips attributes whose key is not UTF-8.
///
/// # Errors
/// When the resource or the scope is malformed; all attributes before the fault were visited, of either.
pub fn visit_context_attributes<'a>(
    context: &RawContext<'a>,
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) -> Result<(), InvalidRequest> {
    let resource = visit_resource_attributes(context.resource, visit);
    let scope = visit_field(context.scope, number::SCOPE_ATTRIBUTES, visit);
    resource.and(scope.map_err(InvalidRequest::within("InstrumentationScope")))
}

/// Calls `visit` with each attribute of a resource, in order. Skips attributes whose key is not UTF-8.
///
/// # Errors
/// When the bytes are not a `Resource` message; attributes before the error were visited.
pub fn visit_resource_attributes<'a>(
    resource: &'a [u8],
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) -> Result<(), InvalidRequest> {
    visit_field(resource, number::RESOURCE_ATTRIBUTES, visit)
        .map_err(InvalidRequest::within("Resource"))
}

fn visit_field<'a>(
    message: &'a [u8],
    wanted: u32,
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) -> Result<(), WireFault> {
    let mut rest = Reader::new(message, 0);
    while !rest.is_empty() {
        let (number, field) = rest.field()?;
        if number == wanted {
            visit_pair(field.bytes()?, visit)?;
        }
    }
    Ok(())
}

fn visit_pair<'a>(
    pair: Reader<'a>,
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) -> Result<(), WireFault> {
    let (key, value) = walk_key_value(pair, 0)?;
    if let Ok(key) = std::str::from_utf8(key.rest()) {
        visit(key, value.raw());
    }
    Ok(())
}

/// Calls `visit` with each span of a `TracesData` and its context, in the order in which `TracesDataWriter` got them.
///
/// # Errors
/// When the bytes are not a `TracesData` message; spans before the error were visited.
pub fn visit_spans<'a>(
    traces: &'a [u8],
    visit: &mut dyn FnMut(&RawContext<'a>, &'a [u8]),
) -> Result<(), InvalidRequest> {
    let mut rest = Reader::new(traces, 0);
    let mut walk = || {
        while !rest.is_empty() {
            let (number, field) = rest.field()?;
            if number == number::RESOURCE_SPANS {
                visit_resource_spans(field.bytes()?.rest(), visit)?;
            }
        }
        Ok(())
    };
    walk().map_err(InvalidRequest::within("TracesData"))
}

fn visit_resource_spans<'a>(
    message: &'a [u8],
    visit: &mut dyn FnMut(&RawContext<'a>, &'a [u8]),
) -> Result<(), WireFault> {
    let (resource, resource_schema_url) = context_of(message)?;
    each_child(message, &mut |scope_spans| {
        let (scope, scope_schema_url) = context_of(scope_spans)?;
        let context = RawContext {
            resource,
            resource_schema_url,
            scope,
            scope_schema_url,
        };
        each_child(scope_spans, &mut |span| {
            visit(&context, span);
            Ok(())
        })
    })
}

/// The resource or scope of a message, and its schema URL: they may come after the children.
fn context_of(message: &[u8]) -> Result<(&[u8], &[u8]), WireFault> {
    let mut rest = Reader::new(message, 0);
    let (mut context, mut schema_url): (&[u8], &[u8]) = (&[], &[]);
    while !rest.is_empty() {
        match rest.field()? {
            (number::CONTEXT, field) => context = field.bytes()?.rest(),
            (number::SCHEMA_URL, field) => schema_url = field.bytes()?.rest(),
            _ => {}
        }
    }
    Ok((context, schema_url))
}

fn each_child<'a>(
    message: &'a [u8],
    visit: &mut dyn FnMut(&'a [u8]) -> Result<(), WireFault>,
) -> Result<(), WireFault> {
    let mut rest = Reader::new(message, 0);
    while !rest.is_empty() {
        let (number, field) = rest.field()?;
        if number == number::CHILDREN {
            visit(field.bytes()?.rest())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::writer::TracesDataWriter;
    use super::*;

    proptest! {
        #[test]
        fn spans_are_visited_as_they_were_written(
            spans in proptest::collection::vec((0u8..3, 0u8..3, any::<[u8; 4]>()), 0..20),
        ) {
            let mut writer = TracesDataWriter::new();
            let text = [b"".as_slice(), b"one", b"two"];
            let context = |resource: u8, scope: u8| RawContext {
                resource: text[usize::from(resource)],
                resource_schema_url: text[usize::from(scope)],
                scope: text[usize::from(scope)],
                scope_schema_url: text[usize::from(resource)],
            };
            for (resource, scope, span) in &spans {
                writer.push(&context(*resource, *scope), span);
            }
            let bytes = writer.finish();
            let mut seen = Vec::new();
            visit_spans(&bytes, &mut |context, span| seen.push((*context, span.to_vec()))).unwrap();
            let given = spans
                .iter()
                .map(|(resource, scope, span)| (context(*resource, *scope), span.to_vec()));
            prop_assert_eq!(seen, given.collect::<Vec<_>>());
        }

        #[test]
        fn any_bytes_are_walked_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = visit_spans(&bytes, &mut |_, _| {});
        }
    }
}
