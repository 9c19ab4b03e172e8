//! Spans on their way through a node: the bytes as received, and the fields that the scanner read from them.
//!
//! Strings are not copied: all of them are slices of one buffer. Copy what must outlive the commit, because a slice
//! keeps the whole request in memory.

use std::sync::Arc;

use bytes::Bytes;

use crate::ids::{SpanId, TenantId, TraceId, UnixNanos};
use crate::limits::UNKNOWN_SERVICE;
use crate::meaning::Meaning;
use crate::otlp::RawContext;

/// A range of bytes of [`SpanBatch::buffer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Slice {
    /// First byte.
    pub offset: u32,
    /// Number of bytes.
    pub len: u32,
}

impl Slice {
    /// The bytes, or nothing when the range is not inside `buffer`.
    #[must_use]
    pub fn of(self, buffer: &[u8]) -> &[u8] {
        let start = self.offset as usize;
        buffer
            .get(start..start.saturating_add(self.len as usize))
            .unwrap_or_default()
    }

    /// True when it has no bytes.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len == 0
    }
}

/// A range of entries of [`SpanBatch::attributes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Run {
    /// First entry.
    pub start: u32,
    /// One past the last entry.
    pub end: u32,
}

/// `SpanKind` of OTLP; numbers outside 0 to 5 are read as `Unspecified`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(u8)]
pub enum SpanKind {
    /// Not given.
    #[default]
    Unspecified = 0,
    /// Inside an application.
    Internal = 1,
    /// The server's side of a call.
    Server = 2,
    /// The client's side of a call.
    Client = 3,
    /// Puts a message on a queue.
    Producer = 4,
    /// Takes a message from a queue.
    Consumer = 5,
}

impl SpanKind {
    /// From OTLP's number.
    #[must_use]
    pub fn from_wire(number: i32) -> Self {
        match number {
            1 => Self::Internal,
            2 => Self::Server,
            3 => Self::Client,
            4 => Self::Producer,
            5 => Self::Consumer,
            _ => Self::Unspecified,
        }
    }

    /// The lowercase word that Spandrel's API and Tempo's use.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unspecified => "unspecified",
            Self::Internal => "internal",
            Self::Server => "server",
            Self::Client => "client",
            Self::Producer => "producer",
            Self::Consumer => "consumer",
        }
    }
}

/// `Status.StatusCode` of OTLP; numbers outside 0 to 2 are read as `Unset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(u8)]
pub enum StatusCode {
    /// The default.
    #[default]
    Unset = 0,
    /// Marked as a success by the application.
    Ok = 1,
    /// An error.
    Error = 2,
}

impl StatusCode {
    /// From OTLP's number.
    #[must_use]
    pub fn from_wire(number: i32) -> Self {
        match number {
            1 => Self::Ok,
            2 => Self::Error,
            _ => Self::Unset,
        }
    }

    /// The lowercase word that Spandrel's API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unset => "unset",
            Self::Ok => "ok",
            Self::Error => "error",
        }
    }
}

/// The value of an attribute of interest. An array gives one value per element. Maps and bytes are neither compared
/// nor indexed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum AttributeValue {
    /// UTF-8 text (checked).
    Text(Slice),
    /// A 64-bit integer.
    Int(i64),
    /// A double.
    Double(f64),
    /// A boolean.
    Bool(bool),
    /// The whole `KeyValue` message, whatever its value: for the keys that
    /// [`Interests::with_whole`](crate::interest::Interests::with_whole) has named.
    Message(Slice),
}

/// One attribute whose key is in the [`Interests`](crate::interest::Interests) of the scan.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Attribute {
    /// Index of the key in the interests.
    pub key: u16,
    /// Its value.
    pub value: AttributeValue,
}

/// The texts that tell services of one name apart. They are not checked for UTF-8, and are empty when absent.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct ServiceDetails {
    /// `service.version`
    pub version: Slice,
    /// `service.namespace`
    pub namespace: Slice,
    /// `deployment.environment.name`, or its older key.
    pub environment: Slice,
}

/// A resource and an instrumentation scope, as one `(ResourceSpans, ScopeSpans)` pair of the request gave them.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Context {
    /// The bytes of the `Resource` message (all occurrences, concatenated: protobuf merges them).
    pub resource: Slice,
    /// `ResourceSpans.schema_url`.
    pub resource_schema_url: Slice,
    /// The bytes of the `InstrumentationScope` message.
    pub scope: Slice,
    /// `ScopeSpans.schema_url`.
    pub scope_schema_url: Slice,
    /// Text of the resource's `service.name`; empty when absent.
    pub service: Slice,
    /// The other texts of the resource that describe its service.
    pub details: ServiceDetails,
    /// The attributes of interest of the resource, and those of the scope that have listed keys.
    pub attributes: Run,
}

impl Context {
    /// Bytes that are stored for it.
    #[inline]
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        let parts = [
            self.resource,
            self.resource_schema_url,
            self.scope,
            self.scope_schema_url,
        ];
        parts.iter().map(|part| part.len as usize).sum()
    }
}

/// The header of a span, as the scanner read it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SpanHeader {
    /// The trace.
    pub trace_id: TraceId,
    /// The span.
    pub span_id: SpanId,
    /// The parent; zero for a root.
    pub parent_span_id: SpanId,
    /// Index into [`SpanBatch::contexts`].
    pub context: u32,
    /// The bytes of the `Span` message, after the attribute rules were applied.
    pub span: Slice,
    /// The name (checked UTF-8).
    pub name: Slice,
    /// `trace_state`, verbatim.
    pub trace_state: Slice,
    /// Start time as the client sent it.
    pub start: UnixNanos,
    /// End time as the client sent it, but never before `start`: an earlier end is raised to the start here, and
    /// counted.
    pub end: UnixNanos,
    /// Kind.
    pub kind: SpanKind,
    /// Status code.
    pub status: StatusCode,
    /// OTLP's `flags`: the W3C trace flags and more.
    pub flags: u32,
    /// XXH3-64 of the bytes of `span`, seed 0. Together with the ids it is the key that identifies duplicates.
    pub hash: u64,
    /// The span's attributes of interest, and those of its events and links that have listed keys.
    pub attributes: Run,
    /// Its role, and the other end of its call.
    pub meaning: Meaning,
}

/// Spans of one tenant that arrived in one request.
///
/// Invariants: every slice is inside `buffer`, every range of attributes inside `attributes`, every context index
/// inside `contexts`; no trace id and no span id is zero.
#[derive(Debug, Clone)]
pub struct SpanBatch {
    /// The tenant that sent the spans.
    pub tenant: TenantId,
    /// When the node received them, by its own clock.
    pub received_at: UnixNanos,
    /// The bytes that every slice refers to.
    pub buffer: Bytes,
    /// Resources and scopes.
    pub contexts: Vec<Context>,
    /// The spans, in the order of the request.
    pub spans: Vec<SpanHeader>,
    /// Attributes of interest of spans and resources.
    pub attributes: Vec<Attribute>,
}

impl Context {
    /// Its messages, which are in `buffer`.
    #[must_use]
    pub fn of<'b>(&self, buffer: &'b [u8]) -> RawContext<'b> {
        RawContext {
            resource: self.resource.of(buffer),
            resource_schema_url: self.resource_schema_url.of(buffer),
            scope: self.scope.of(buffer),
            scope_schema_url: self.scope_schema_url.of(buffer),
        }
    }
}

impl SpanBatch {
    /// The bytes of a slice.
    #[must_use]
    pub fn bytes(&self, slice: Slice) -> &[u8] {
        slice.of(&self.buffer)
    }

    /// The text of a slice; empty when it is not UTF-8.
    #[must_use]
    pub fn text(&self, slice: Slice) -> &str {
        std::str::from_utf8(slice.of(&self.buffer)).unwrap_or_default()
    }

    /// The name of a context's service, or the default for one without a name.
    #[must_use]
    pub fn service(&self, context: &Context) -> &[u8] {
        match self.bytes(context.service) {
            b"" => UNKNOWN_SERVICE.as_bytes(),
            name => name,
        }
    }

    /// The context of a span.
    #[inline]
    #[must_use]
    pub fn context(&self, span: &SpanHeader) -> Context {
        self.contexts
            .get(span.context as usize)
            .copied()
            .unwrap_or_default()
    }

    /// Bytes that these spans take when stored in this order: a context is stored again whenever it differs from that
    /// of the span before.
    pub fn stored_bytes<'a>(&self, spans: impl IntoIterator<Item = &'a SpanHeader>) -> usize {
        let (mut bytes, mut context) = (0, None);
        for span in spans {
            bytes += span.span.len as usize;
            if context.replace(span.context) != Some(span.context) {
                bytes += self.context(span).stored_bytes();
            }
        }
        bytes
    }

    /// The services of the spans that meet a condition, each with a number of spans. A service can occur several times.
    pub fn count_by_service(&self, is_counted: impl Fn(&SpanHeader) -> bool) -> Vec<(&str, u64)> {
        let mut counts = vec![0; self.contexts.len()];
        for span in self.spans.iter().filter(|span| is_counted(span)) {
            if let Some(count) = counts.get_mut(span.context as usize) {
                *count += 1;
            }
        }
        let services = self
            .contexts
            .iter()
            .map(|context| std::str::from_utf8(self.service(context)).unwrap_or(UNKNOWN_SERVICE));
        let counted = services.zip(counts).filter(|(_, count)| *count > 0);
        counted.collect()
    }

    /// The attributes in a range.
    #[must_use]
    pub fn attributes(&self, run: Run) -> &[Attribute] {
        self.attributes
            .get(run.start as usize..run.end as usize)
            .unwrap_or_default()
    }
}

/// A distinct combination of service, operation, span kind and status within a trace. It answers conditions on the
/// service, operation and status of one span exactly, without reading spans.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpanClass {
    /// `service.name`; the placeholder `unknown_service` when absent.
    pub service: Arc<str>,
    /// The span's name.
    pub operation: Arc<str>,
    /// The span's kind.
    pub kind: SpanKind,
    /// The span's status.
    pub status: StatusCode,
}
