//! OTLP: the wire-format scanner, the attribute rules, and writing `TracesData` back.
//!
//! The hot path never decodes a span: it walks the wire format once, checks all of its structure, reads the header
//! and the attributes of interest, and leaves the span where it lies. docs/reference/ingest.md says what is accepted,
//! changed and rejected. What is *not* checked: UTF-8 of text that nobody compares (`text.rs` mends it for readers), and
//! the ids of links.
//!
//! The scanner accepts all requests that prost accepts, and two kinds more: those with a malformed span, which is
//! rejected alone, and those with text that is not UTF-8. Checking all text would cost 0.35 to 0.8 us a span. Counts of
//! dropped items and numbers of enums are not checked either.

pub(crate) mod cut;
mod imported;
pub(crate) mod parts;
mod placeholder;
pub(crate) mod report;
mod rescan;
pub(crate) mod rewrite;
mod rules;
mod scan;
pub(crate) mod scoped;
mod text;
mod threshold;
mod times;
pub(crate) mod value;
mod visit;
mod walk;
pub(crate) mod wire;
mod writer;

pub use imported::{is_imported, marked_as_imported};
pub(crate) use parts::meaning_of;
pub use parts::{
    RawSpan, bare_links, link_target, link_targets, linked_span, linked_traces, links_of,
    service_of,
};
pub use placeholder::{
    CUT_KEY, SIZE_LIMITS, may_have_placeholders, placeholder, replaced_placeholders,
    visit_placeholders,
};
pub use report::{ChangeReason, ChangedSpans, InvalidRequest, RejectReason, RejectedSpans};
pub use rescan::rescan;
pub use rewrite::CHANGED_KEY;
pub use rules::ScanRules;
pub use scan::{Scanned, scan_request};
pub use scoped::{span_start, visit_context_scopes, visit_span_scopes};
pub use text::with_valid_text;
pub use threshold::with_sampling_threshold;
pub use times::in_nanos;
pub use value::RawValue;
pub(crate) use value::Value;
pub use visit::{
    visit_all_attributes, visit_attribute, visit_attributes, visit_context_attributes,
    visit_event_attributes, visit_link_attributes, visit_resource_attributes, visit_spans,
};
pub use wire::{WireFault, split_field};
pub use writer::{RawContext, TracesDataWriter};

/// Field numbers of OTLP's messages (opentelemetry-proto 1.x, `trace.proto`, `resource.proto`, `common.proto`).
pub(crate) mod number {
    /// `TracesData.resource_spans` and `ExportTraceServiceRequest.resource_spans`.
    pub(crate) const RESOURCE_SPANS: u32 = 1;
    /// `ResourceSpans.resource` and `ScopeSpans.scope`.
    pub(crate) const CONTEXT: u32 = 1;
    /// `ResourceSpans.scope_spans` and `ScopeSpans.spans`.
    pub(crate) const CHILDREN: u32 = 2;
    /// `ResourceSpans.schema_url` and `ScopeSpans.schema_url`.
    pub(crate) const SCHEMA_URL: u32 = 3;
    /// `Resource.attributes`.
    pub(crate) const RESOURCE_ATTRIBUTES: u32 = 1;
    /// `Span.trace_id`.
    pub(crate) const TRACE_ID: u32 = 1;
    /// `Span.trace_state`.
    pub(crate) const TRACE_STATE: u32 = 3;
    /// `Span.name`.
    pub(crate) const SPAN_NAME: u32 = 5;
    /// `Span.start_time_unix_nano`.
    pub(crate) const SPAN_START: u32 = 7;
    /// `Span.end_time_unix_nano`.
    pub(crate) const SPAN_END: u32 = 8;
    /// `Span.attributes`.
    pub(crate) const SPAN_ATTRIBUTES: u32 = 9;
    /// `Span.events`.
    pub(crate) const SPAN_EVENTS: u32 = 11;
    /// `Span.Event.time_unix_nano`.
    pub(crate) const EVENT_TIME: u32 = 1;
    /// `Span.Event.name`.
    pub(crate) const EVENT_NAME: u32 = 2;
    /// `Span.Event.attributes`.
    pub(crate) const EVENT_ATTRIBUTES: u32 = 3;
    /// `Span.links`.
    pub(crate) const SPAN_LINKS: u32 = 13;
    /// `Span.Link.trace_id`.
    pub(crate) const LINK_TRACE_ID: u32 = 1;
    /// `Span.Link.span_id`.
    pub(crate) const LINK_SPAN_ID: u32 = 2;
    /// `Span.Link.attributes`.
    pub(crate) const LINK_ATTRIBUTES: u32 = 4;
    /// `InstrumentationScope.name`.
    pub(crate) const SCOPE_NAME: u32 = 1;
    /// `InstrumentationScope.version`.
    pub(crate) const SCOPE_VERSION: u32 = 2;
    /// `InstrumentationScope.attributes`.
    pub(crate) const SCOPE_ATTRIBUTES: u32 = 3;
    /// `Span.status`.
    pub(crate) const SPAN_STATUS: u32 = 15;
    /// `Status.message`.
    pub(crate) const STATUS_MESSAGE: u32 = 2;
    /// `KeyValue.key`.
    pub(crate) const KEY: u32 = 1;
    /// `KeyValue.value`.
    pub(crate) const VALUE: u32 = 2;
    /// `AnyValue.string_value`.
    pub(crate) const TEXT: u32 = 1;
    /// `AnyValue.int_value`.
    pub(crate) const INT: u32 = 3;
    /// `AnyValue.array_value`.
    pub(crate) const ARRAY: u32 = 5;
    /// `AnyValue.kvlist_value`.
    pub(crate) const MAP: u32 = 6;
    /// `AnyValue.bytes_value`.
    pub(crate) const BYTES: u32 = 7;
    /// `ArrayValue.values` and `KeyValueList.values`.
    pub(crate) const ENTRIES: u32 = 1;
}

/// The attribute of a resource that names the service.
pub(crate) const SERVICE_NAME: &[u8] = b"service.name";
