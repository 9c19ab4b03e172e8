//! The clients' record: the spans that they sent, the acknowledgements, and the decisions that they saw. Answers are
//! checked against it.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
use prost::Message;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::policy::LINKED;
use spandrel_model::verdict::Verdict;
use xxhash_rust::xxh3::xxh3_64;

/// Hash of a span with its resource and scope: a span must be returned as it was sent.
pub(crate) type Fingerprint = u64;

/// A span that some client sends.
#[derive(Debug, Clone)]
pub(crate) struct SpanRecord {
    pub(crate) is_error: bool,
    /// It has left its client at least once.
    pub(crate) sent: bool,
    /// When it was first acknowledged.
    pub(crate) acked_at: Option<UnixNanos>,
}

/// The decision that was last seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SeenDecision {
    pub(crate) verdict: Verdict,
    pub(crate) decided_at: UnixNanos,
    pub(crate) policy: String,
    /// For a drop: until then only a keep may replace it.
    pub(crate) until: UnixNanos,
}

impl SeenDecision {
    pub(crate) fn is_linked(&self) -> bool {
        self.policy == LINKED
    }
}

/// A trace.
#[derive(Debug, Clone)]
pub(crate) struct TraceRecord {
    pub(crate) tenant: TenantId,
    pub(crate) trace_id: TraceId,
    pub(crate) spans: BTreeMap<Fingerprint, SpanRecord>,
    pub(crate) seen: Option<SeenDecision>,
    /// When the first of its spans left a client.
    pub(crate) first_sent_at: Option<UnixNanos>,
    /// When the last request with its spans left a client, or was answered.
    pub(crate) last_sent_at: Option<UnixNanos>,
    /// Its acknowledged spans when a client last read it.
    pub(crate) read_spans: usize,
}

/// The clients' counts of their requests to one process of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct RequestCounts {
    /// Requests that were not answered yet.
    pub(crate) under_way: u64,
    pub(crate) spans: u64,
    pub(crate) bytes: u64,
    pub(crate) accepted_spans: u64,
    pub(crate) rejected_spans: u64,
    pub(crate) accepted_bytes: u64,
    pub(crate) refused_requests: u64,
    pub(crate) refused_spans: u64,
    pub(crate) refused_bytes: u64,
}

impl TraceRecord {
    /// A trace without spans.
    pub(crate) fn new(tenant: TenantId, trace_id: TraceId) -> Self {
        Self {
            tenant,
            trace_id,
            spans: BTreeMap::new(),
            seen: None,
            first_sent_at: None,
            last_sent_at: None,
            read_spans: 0,
        }
    }

    /// Acknowledged spans that were acknowledged after `since`.
    pub(crate) fn acked_after(&self, since: UnixNanos) -> impl Iterator<Item = Fingerprint> + '_ {
        let acked = self
            .spans
            .iter()
            .filter(move |(_, span)| span.acked_at.is_some_and(|at| at > since));
        acked.map(|(fingerprint, _)| *fingerprint)
    }

    pub(crate) fn is_acked(&self) -> bool {
        self.spans.values().any(|span| span.acked_at.is_some())
    }

    pub(crate) fn has_acked_error(&self) -> bool {
        self.spans
            .values()
            .any(|span| span.is_error && span.acked_at.is_some())
    }
}

/// A span that an answer returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReturnedSpan {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) trace_id: Vec<u8>,
    pub(crate) name: String,
    /// Its trace state has a sampling threshold.
    pub(crate) has_threshold: bool,
}

/// The key of an attribute that is not indexed.
pub(crate) const NOTE: &str = "app.note";
/// The key of the attribute that names the tenant of a span.
pub(crate) const OWNER: &str = "app.owner";

/// The spans of a `TracesData`.
pub(crate) fn returned_spans(bytes: &[u8]) -> Result<Vec<ReturnedSpan>, prost::DecodeError> {
    let data = TracesData::decode(bytes)?;
    let mut returned = Vec::new();
    for ResourceSpans {
        resource,
        scope_spans,
        ..
    } in data.resource_spans
    {
        let resource = resource.unwrap_or_default();
        for ScopeSpans { scope, spans, .. } in scope_spans {
            let scope = scope.unwrap_or_default();
            returned.extend(spans.into_iter().map(|span| ReturnedSpan {
                trace_id: span.trace_id.clone(),
                name: span.name.clone(),
                has_threshold: span.trace_state.contains("th:"),
                fingerprint: fingerprint(&resource, &scope, span),
            }));
        }
    }
    Ok(returned)
}

/// The value of [`NOTE`] with this length.
pub(crate) fn note(bytes: usize) -> String {
    "n".repeat(bytes)
}

pub(crate) fn note_bytes(span: &Span) -> Option<usize> {
    let mut attributes = span.attributes.iter();
    let note = attributes.find(|attribute| attribute.key == NOTE)?;
    match note.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => Some(text.len()),
        _ => None,
    }
}

/// Hashes a span without the order of its attributes and without its trace state, which a sampler changes.
pub(crate) fn fingerprint(
    resource: &Resource,
    scope: &InstrumentationScope,
    mut span: Span,
) -> Fingerprint {
    span.trace_state.clear();
    sort(&mut span.attributes);
    for event in &mut span.events {
        sort(&mut event.attributes);
    }
    let mut resource = resource.clone();
    sort(&mut resource.attributes);
    let mut bytes = resource.encode_length_delimited_to_vec();
    bytes.extend(scope.encode_length_delimited_to_vec());
    bytes.extend(span.encode_length_delimited_to_vec());
    xxh3_64(&bytes)
}

fn sort(attributes: &mut [KeyValue]) {
    attributes.sort_by(|a, b| a.key.cmp(&b.key));
}
