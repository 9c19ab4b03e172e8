//! Scans stored spans again, when the journal is replayed.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::report::InvalidRequest;
use super::scan::{check_size, joined, normalise_times, run};
use super::walk::Walker;
use super::wire::Reader;
use crate::batch::{Context, Slice, SpanBatch, SpanHeader};
use crate::ids::{TenantId, UnixNanos};
use crate::interest::Interests;

/// Reads the headers of stored spans. All four slices of each context and all spans refer to `buffer`; each span
/// comes with the index of its context. Fills in services, attributes and headers.
///
/// With the same interests, the batch is equal to that of the first scan. With other interests, values that are not
/// UTF-8 are skipped, since the first scan did not check them. Limits and attribute rules are not applied again.
///
/// # Errors
/// When a slice or an index is out of range, or when a message is malformed.
pub fn rescan(
    buffer: Bytes,
    tenant: TenantId,
    received_at: UnixNanos,
    mut contexts: Vec<Context>,
    spans: impl Iterator<Item = (u32, Slice)>,
    interests: &Interests,
) -> Result<SpanBatch, InvalidRequest> {
    check_size(buffer.len())?;
    let walker = Walker {
        interests,
        checks_limits: false,
        strict: false,
    };
    let mut attributes = Vec::new();
    let mut previous: Option<Context> = None;
    for context in &mut contexts {
        match previous {
            // The scopes of one resource are adjacent.
            Some(previous) if previous.resource == context.resource => {
                context.service = previous.service;
                context.details = previous.details;
                context.attributes = previous.attributes;
            }
            _ => {
                let before = attributes.len();
                let message = message_at(&buffer, context.resource, "Resource")?;
                let walked = walker
                    .resource(message, &mut attributes)
                    .map_err(InvalidRequest::within("Resource"))?;
                if let Some(fault) = walked.fault {
                    return Err(InvalidRequest::new("Resource", fault.description()));
                }
                context.service = walked.service;
                context.details = walked.details;
                context.attributes = run(before, attributes.len());
            }
        }
        previous = Some(*context);

        let mut of_scope = Vec::new();
        let message = message_at(&buffer, context.scope, "InstrumentationScope")?;
        walker
            .scope(message, &mut of_scope)
            .map_err(InvalidRequest::within("InstrumentationScope"))?;
        context.attributes = joined(&mut attributes, context.attributes, &of_scope);
    }
    let mut headers = Vec::with_capacity(spans.size_hint().0);
    for (context, slice) in spans {
        if context as usize >= contexts.len() {
            return Err(InvalidRequest::new("Span", "its context does not exist"));
        }
        let before = attributes.len();
        let message = message_at(&buffer, slice, "Span")?;
        let mut header: SpanHeader = walker
            .span(message, &mut attributes)
            .map_err(|reason| InvalidRequest::new("Span", reason.description()))?
            .header;
        normalise_times(&mut header, received_at);
        header.context = context;
        header.hash = xxh3_64(message.rest());
        header.attributes = run(before, attributes.len());
        headers.push(header);
    }
    Ok(SpanBatch {
        tenant,
        received_at,
        buffer,
        contexts,
        spans: headers,
        attributes,
    })
}

fn message_at<'a>(
    buffer: &'a [u8],
    slice: Slice,
    part: &'static str,
) -> Result<Reader<'a>, InvalidRequest> {
    let start = slice.offset as usize;
    buffer
        .get(start..start.saturating_add(slice.len as usize))
        .map(|bytes| Reader::new(bytes, start))
        .ok_or_else(|| InvalidRequest::new(part, "it lies outside of the buffer"))
}
