//! Scans an export request: turns its bytes into a batch of span headers.

use std::borrow::Cow;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::number;
use super::report::{ChangeReason, ChangedSpans, InvalidRequest, RejectReason, RejectedSpans};
use super::rewrite::{BrokenText, Layout, RESOURCE, RewriteOptions, SCOPE, SPAN, rewrite};
use super::rules::ScanRules;
use super::times::are_likely;
use super::value::Parts;
use super::walk::{WalkedContext, WalkedSpan, Walker};
use super::wire::{Reader, WireFault};
use crate::batch::{Attribute, Context, Run, Slice, SpanBatch, SpanHeader};
use crate::ids::{TenantId, UnixNanos};
use crate::limits::{
    MAX_CONTEXT_BYTES, MAX_SPAN_BYTES, MAX_TIME_AHEAD_NANOS, MIN_TIME_NANOS,
    REQUEST_CONTEXTS_BYTES, REQUEST_CONTEXTS_RATIO,
};

/// The result of a scan.
#[derive(Debug, Clone)]
pub struct Scanned {
    /// The accepted spans.
    pub batch: SpanBatch,
    /// The rejected spans by reason.
    pub rejected: RejectedSpans,
    /// Changes to accepted spans and to their resources and scopes.
    pub changed: ChangedSpans,
}

/// Scans an `ExportTraceServiceRequest` without decoding it. `TracesData` has the same wire form.
///
/// Invalid spans are left out and counted; the others are accepted.
///
/// # Errors
/// When the request is malformed outside of its spans, or when the buffer would reach 4 GiB.
pub fn scan_request(
    request: Bytes,
    tenant: TenantId,
    received_at: UnixNanos,
    rules: &ScanRules,
) -> Result<Scanned, InvalidRequest> {
    check_size(request.len())?;
    let mut scan = Scan::new(rules, received_at, request.len());
    scan.request(Reader::new(&request, 0))?;
    let buffer = if scan.appended.is_empty() {
        request
    } else {
        check_size(request.len().saturating_add(scan.appended.len()))?;
        Bytes::from([request.as_ref(), &scan.appended].concat())
    };
    Ok(Scanned {
        batch: SpanBatch {
            tenant,
            received_at,
            buffer,
            contexts: scan.contexts,
            spans: scan.spans,
            attributes: scan.attributes,
        },
        rejected: scan.rejected,
        changed: scan.changed,
    })
}

/// Refuses buffers whose offsets would not fit a [`Slice`].
pub(super) fn check_size(len: usize) -> Result<(), InvalidRequest> {
    match u32::try_from(len) {
        Ok(_) => Ok(()),
        Err(_) => Err(InvalidRequest::new(
            "request",
            format_args!("{len} bytes, the limit is {} bytes", u32::MAX),
        )),
    }
}

/// Corrects the times in the header, so that one wrong clock cannot disturb decisions and the order of search
/// results.
pub(super) fn normalise_times(
    header: &mut SpanHeader,
    received_at: UnixNanos,
) -> Option<ChangeReason> {
    let latest = received_at.plus(MAX_TIME_AHEAD_NANOS);
    let is_invalid = |time: UnixNanos| time.0 < MIN_TIME_NANOS || time > latest;
    if is_invalid(header.start) {
        header.start = received_at;
        if is_invalid(header.end) {
            header.end = received_at;
        }
        header.end = header.end.max(header.start);
        Some(ChangeReason::TimeClamped)
    } else if header.end > latest {
        header.end = received_at.max(header.start);
        Some(ChangeReason::TimeClamped)
    } else if header.end < header.start {
        header.end = header.start;
        Some(ChangeReason::EndBeforeStart)
    } else {
        None
    }
}

/// The two kinds of message in a context.
#[derive(Clone, Copy)]
enum Kind {
    Resource,
    Scope,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Resource => "Resource",
            Self::Scope => "InstrumentationScope",
        }
    }

    fn layout(self) -> &'static Layout {
        match self {
            Self::Resource => &RESOURCE,
            Self::Scope => &SCOPE,
        }
    }

    fn walk(
        self,
        walker: Walker<'_>,
        message: Reader<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<WalkedContext, WireFault> {
        match self {
            Self::Resource => walker.resource(message, attributes),
            Self::Scope => walker.scope(message, attributes),
        }
    }
}

/// The state of a scan.
///
/// Invariant: `appended` follows the `request_len` bytes of the request in the final buffer.
struct Scan<'r> {
    rules: &'r ScanRules,
    walker: Walker<'r>,
    received_at: UnixNanos,
    request_len: usize,
    appended: Vec<u8>,
    contexts: Vec<Context>,
    /// Bytes that further contexts may take.
    contexts_left: usize,
    spans: Vec<SpanHeader>,
    attributes: Vec<Attribute>,
    rejected: RejectedSpans,
    changed: ChangedSpans,
}

impl<'r> Scan<'r> {
    fn new(rules: &'r ScanRules, received_at: UnixNanos, request_len: usize) -> Self {
        // A good estimate for common spans (900 bytes on the wire); larger ones leave some capacity unused.
        let expected_spans = (request_len / 700).min(4_096);
        Self {
            rules,
            walker: rules.walker(),
            received_at,
            request_len,
            appended: Vec::new(),
            contexts: Vec::new(),
            contexts_left: REQUEST_CONTEXTS_BYTES + REQUEST_CONTEXTS_RATIO * request_len,
            spans: Vec::with_capacity(expected_spans),
            attributes: Vec::with_capacity(expected_spans),
            rejected: RejectedSpans::default(),
            changed: ChangedSpans::default(),
        }
    }

    fn request(&mut self, mut message: Reader<'_>) -> Result<(), InvalidRequest> {
        let fault = InvalidRequest::within("ExportTraceServiceRequest");
        while !message.is_empty() {
            if let (number::RESOURCE_SPANS, field) = message.field().map_err(&fault)? {
                self.resource_spans(field.bytes().map_err(&fault)?)?;
            }
        }
        Ok(())
    }

    fn resource_spans(&mut self, message: Reader<'_>) -> Result<(), InvalidRequest> {
        let spans_before = self.spans.len();
        let attributes_before = self.attributes.len();
        let fault = InvalidRequest::within("ResourceSpans");
        // Fields come in any order, so find the resource before reading the spans.
        let (parts, schema_url) = context_of(message).map_err(&fault)?;
        let (resource, walked) = self.context_message(Kind::Resource, &parts)?;
        let context = Context {
            resource,
            resource_schema_url: schema_url,
            service: walked.service,
            details: walked.details,
            attributes: self.run_since(attributes_before),
            ..Context::default()
        };
        let mut rest = message;
        while !rest.is_empty() {
            if let (number::CHILDREN, field) = rest.field().map_err(&fault)? {
                self.scope_spans(field.bytes().map_err(&fault)?, context, walked.fault)?;
            }
        }
        if self.spans.len() == spans_before {
            self.attributes.truncate(attributes_before);
        }
        Ok(())
    }

    fn scope_spans(
        &mut self,
        message: Reader<'_>,
        context: Context,
        resource_fault: Option<RejectReason>,
    ) -> Result<(), InvalidRequest> {
        let fault = InvalidRequest::within("ScopeSpans");
        let (parts, schema_url) = context_of(message).map_err(&fault)?;
        let attributes_before = self.attributes.len();
        let (scope, walked) = self.context_message(Kind::Scope, &parts)?;
        let of_scope: Vec<Attribute> = self.attributes.drain(attributes_before..).collect();
        let context = Context {
            scope,
            scope_schema_url: schema_url,
            ..context
        };
        let context_bytes = context.stored_bytes();
        let too_many =
            (context_bytes > self.contexts_left).then_some(RejectReason::ContextsTooLarge);
        // A context is stored with its first span: an empty scope costs the client two bytes and must cost nothing
        // here.
        let mut number = None;
        let mut rest = message;
        while !rest.is_empty() {
            let (number::CHILDREN, field) = rest.field().map_err(&fault)? else {
                continue;
            };
            let span = field.bytes().map_err(&fault)?;
            let taken = match resource_fault.or(walked.fault).or(too_many) {
                Some(reason) => Err(reason),
                None => self.span(span, context_bytes),
            };
            match taken {
                Err(reason) => self.rejected.add(reason, 1),
                Ok(header) => {
                    let number = *number.get_or_insert_with(|| {
                        let attributes =
                            joined(&mut self.attributes, context.attributes, &of_scope);
                        self.contexts.push(Context {
                            attributes,
                            ..context
                        });
                        self.contexts_left -= context_bytes;
                        // Fits: each context has a span, and a request has less than 2^32 bytes.
                        u32::try_from(self.contexts.len() - 1).unwrap_or(u32::MAX)
                    });
                    self.spans.push(SpanHeader {
                        context: number,
                        ..header
                    });
                }
            }
        }
        Ok(())
    }

    /// Walks a resource or scope and stores it as one message in the buffer.
    fn context_message(
        &mut self,
        kind: Kind,
        parts: &Parts<'_>,
    ) -> Result<(Slice, WalkedContext), InvalidRequest> {
        let fault = InvalidRequest::within(kind.name());
        let attributes_before = self.attributes.len();
        let (original, original_offset) = match parts.as_slice() {
            [] => return Ok((Slice::default(), WalkedContext::default())),
            [part] => (Cow::Borrowed(part.rest()), part.slice().offset as usize),
            // Protobuf merges repeated messages by concatenating their bytes. Each part must be complete in itself,
            // or a truncated field would continue in the next part.
            parts => {
                for part in parts {
                    kind.walk(self.walker, *part, &mut self.attributes)
                        .map_err(&fault)?;
                }
                self.attributes.truncate(attributes_before);
                let parts: Vec<&[u8]> = parts.iter().map(Reader::rest).collect();
                (Cow::Owned(parts.concat()), self.end_of_buffer())
            }
        };
        let mut walked = kind
            .walk(
                self.walker,
                Reader::new(&original, original_offset),
                &mut self.attributes,
            )
            .map_err(&fault)?;
        let (mut message, mut offset) = (Cow::Borrowed(original.as_ref()), original_offset);
        let mut changes = ChangedSpans::default();
        for broken in [BrokenText::Kept, BrokenText::Replaced] {
            let is_wanted = match broken {
                BrokenText::Kept => walked.rewrite || original.len() > MAX_CONTEXT_BYTES,
                BrokenText::Replaced => walked.fault == Some(RejectReason::InvalidUtf8),
            };
            // A message that is nested too deep cannot be rewritten, and its spans are rejected anyway.
            if !is_wanted || walked.fault == Some(RejectReason::NestedTooDeep) {
                continue;
            }
            let options = RewriteOptions {
                broken,
                most_bytes: MAX_CONTEXT_BYTES,
                received_at: None,
            };
            let rewritten = rewrite(&original, kind.layout(), options);
            (message, offset, changes) = match rewritten.map_err(&fault)? {
                Some(new) => (Cow::Owned(new.bytes), self.end_of_buffer(), new.changes),
                None => (
                    Cow::Borrowed(original.as_ref()),
                    original_offset,
                    ChangedSpans::default(),
                ),
            };
            self.attributes.truncate(attributes_before);
            walked = kind
                .walk(
                    self.rules.walker_of_rewritten(),
                    Reader::new(&message, offset),
                    &mut self.attributes,
                )
                .map_err(&fault)?;
        }
        if walked.fault.is_some() {
            return Ok((Slice::default(), walked));
        }
        self.changed.merge(&changes);
        let slice = Reader::new(&message, offset).slice();
        if let (Cow::Owned(bytes), _) | (_, Cow::Owned(bytes)) = (&message, &original) {
            self.appended.extend_from_slice(bytes);
        }
        Ok((slice, walked))
    }

    /// Scans one span. `context_bytes` is the stored size of its context.
    #[inline]
    fn span(
        &mut self,
        message: Reader<'_>,
        context_bytes: usize,
    ) -> Result<SpanHeader, RejectReason> {
        let attributes_before = self.attributes.len();
        match self.walker.span(message, &mut self.attributes) {
            Ok(WalkedSpan {
                header,
                rewrite: false,
            }) if message.len() + context_bytes <= MAX_SPAN_BYTES && are_likely(&header) => {
                self.finished(header, message.rest(), attributes_before, context_bytes)
            }
            Ok(_) | Err(RejectReason::InvalidUtf8) => {
                self.changed_span(message, attributes_before, context_bytes)
            }
            Err(reason) => {
                self.attributes.truncate(attributes_before);
                Err(reason)
            }
        }
    }

    #[cold]
    fn changed_span(
        &mut self,
        message: Reader<'_>,
        attributes_before: usize,
        context_bytes: usize,
    ) -> Result<SpanHeader, RejectReason> {
        // First keep invalid UTF-8: a limit may remove the attribute that has it.
        match self.rewritten_span(message, BrokenText::Kept, attributes_before, context_bytes) {
            Err(RejectReason::InvalidUtf8) => self.rewritten_span(
                message,
                BrokenText::Replaced,
                attributes_before,
                context_bytes,
            ),
            taken => taken,
        }
    }

    fn rewritten_span(
        &mut self,
        message: Reader<'_>,
        broken: BrokenText,
        attributes_before: usize,
        context_bytes: usize,
    ) -> Result<SpanHeader, RejectReason> {
        self.attributes.truncate(attributes_before);
        let options = RewriteOptions {
            broken,
            most_bytes: MAX_SPAN_BYTES.saturating_sub(context_bytes),
            received_at: Some(self.received_at),
        };
        let rewritten = rewrite(message.rest(), &SPAN, options)?;
        let final_message = match &rewritten {
            Some(rewritten) => Reader::new(&rewritten.bytes, self.end_of_buffer()),
            None => message,
        };
        let walker = self.rules.walker_of_rewritten();
        match walker.span(final_message, &mut self.attributes) {
            Err(reason) => {
                self.attributes.truncate(attributes_before);
                Err(reason)
            }
            Ok(walked) => {
                let span = final_message.rest();
                let header =
                    self.finished(walked.header, span, attributes_before, context_bytes)?;
                if let Some(rewritten) = &rewritten {
                    self.changed.merge(&rewritten.changes);
                    self.appended.extend_from_slice(&rewritten.bytes);
                }
                Ok(header)
            }
        }
    }

    fn finished(
        &mut self,
        mut header: SpanHeader,
        span: &[u8],
        attributes_before: usize,
        context_bytes: usize,
    ) -> Result<SpanHeader, RejectReason> {
        if span.len() + context_bytes > MAX_SPAN_BYTES {
            self.attributes.truncate(attributes_before);
            return Err(RejectReason::SpanTooLarge);
        }
        if let Some(reason) = normalise_times(&mut header, self.received_at) {
            self.changed.add(reason, 1);
        }
        header.hash = xxh3_64(span);
        header.attributes = self.run_since(attributes_before);
        Ok(header)
    }

    fn run_since(&self, start: usize) -> Run {
        run(start, self.attributes.len())
    }

    fn end_of_buffer(&self) -> usize {
        self.request_len + self.appended.len()
    }
}

/// The attributes of a context: those of its resource, which are copied only if its scope has some too.
pub(super) fn joined(all: &mut Vec<Attribute>, of_resource: Run, of_scope: &[Attribute]) -> Run {
    if of_scope.is_empty() {
        return of_resource;
    }
    let before = all.len();
    all.extend_from_within(of_resource.start as usize..of_resource.end as usize);
    all.extend_from_slice(of_scope);
    run(before, all.len())
}

/// A range of attributes. The casts are safe: each attribute takes more than one byte of a buffer below 4 GiB.
pub(super) fn run(start: usize, end: usize) -> Run {
    Run {
        start: u32::try_from(start).unwrap_or(u32::MAX),
        end: u32::try_from(end).unwrap_or(u32::MAX),
    }
}

/// The resource (or scope) and the schema URL of a `ResourceSpans` (or `ScopeSpans`): the field numbers are the same.
fn context_of(mut message: Reader<'_>) -> Result<(Parts<'_>, Slice), WireFault> {
    let mut parts = Parts::new();
    let mut schema_url = Slice::default();
    while !message.is_empty() {
        match message.field()? {
            (number::CONTEXT, field) => parts.push(field.bytes()?),
            (number::CHILDREN, field) => drop(field.bytes()?),
            (number::SCHEMA_URL, field) => schema_url = field.bytes()?.slice(),
            _ => {}
        }
    }
    Ok((parts, schema_url))
}
