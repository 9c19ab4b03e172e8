//! Placeholders for spans that were rejected because their trace had reached a limit.
//!
//! A placeholder is an ordinary span: the header of a rejected one, with a single attribute that names the limit. So the
//! fact that a trace was cut is replicated, stored and deleted with the trace, and nodes of every version can read it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::number;
use super::rewrite::put_attribute;
use super::value::RawValue;
use super::visit::{visit_attributes, visit_spans};
use super::wire::{put_bytes_field, put_fixed64_field, put_varint_field};
use crate::batch::{SpanBatch, SpanHeader, StatusCode};
use crate::tenant_limit::Limit;

/// The attribute of a placeholder. Its value is the name of the limit.
pub const CUT_KEY: &str = "spandrel.cut";

/// The limits that can cut a trace.
pub const SIZE_LIMITS: [Limit; 2] = [Limit::TraceBytes, Limit::TraceSpans];

/// Field numbers that only a placeholder needs.
const SPAN_ID: u32 = 2;
const PARENT_SPAN_ID: u32 = 4;
const SPAN_KIND: u32 = 6;
const STATUS_CODE: u32 = 3;

/// The `Span` message that stands for a span of `batch` which `limit` rejects. It has the ids, name, kind, times and
/// status code of that span.
#[must_use]
pub fn placeholder(batch: &SpanBatch, span: &SpanHeader, limit: Limit) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes_field(&mut out, number::TRACE_ID, &span.trace_id.0);
    put_bytes_field(&mut out, SPAN_ID, &span.span_id.0);
    if !span.parent_span_id.is_zero() {
        put_bytes_field(&mut out, PARENT_SPAN_ID, &span.parent_span_id.0);
    }
    put_bytes_field(&mut out, number::SPAN_NAME, batch.bytes(span.name));
    put_varint_field(&mut out, SPAN_KIND, span.kind as u64);
    put_fixed64_field(&mut out, number::SPAN_START, span.start.0);
    put_fixed64_field(&mut out, number::SPAN_END, span.end.0);
    let (key, name) = (CUT_KEY.as_bytes(), limit.name().as_bytes());
    put_attribute(&mut out, number::SPAN_ATTRIBUTES, key, number::TEXT, name);
    if span.status != StatusCode::Unset {
        let mut status = Vec::new();
        put_varint_field(&mut status, STATUS_CODE, span.status as u64);
        put_bytes_field(&mut out, number::SPAN_STATUS, &status);
    }
    out
}

/// Whether a `KeyValue` message begins with the key of a placeholder.
#[inline]
pub(super) fn is_cut_attribute(pair: &[u8]) -> bool {
    matches!(pair, [0x0a, len, key @ ..] if usize::from(*len) == CUT_KEY.len() && key.starts_with(CUT_KEY.as_bytes()))
}

/// False if some encoded spans certainly have no placeholder. This is much faster than a walk over their attributes.
#[must_use]
pub fn may_have_placeholders(spans: &[u8]) -> bool {
    static KEY: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(CUT_KEY));
    KEY.find(spans).is_some()
}

/// The positions of the placeholders that stand for no missing span: it has arrived after all, or another limit has rejected
/// it too. `spans` gives the id and the kind of each span of a trace, and whether it is a placeholder.
pub fn replaced_placeholders<Key: Ord>(
    spans: impl Iterator<Item = (Key, bool)> + Clone,
) -> BTreeSet<usize> {
    let (mut standing, mut replaced) = (BTreeMap::new(), BTreeSet::new());
    for (position, (key, is_placeholder)) in spans.clone().enumerate() {
        if is_placeholder {
            replaced.extend(standing.insert(key, position));
        }
    }
    let arrived = spans.filter(|(_, is_placeholder)| !is_placeholder);
    replaced.extend(arrived.filter_map(|(key, _)| standing.remove(&key)));
    replaced
}

/// Calls `visit` with the limit of each placeholder in a `TracesData`. Malformed messages have none.
pub fn visit_placeholders(traces: &[u8], visit: &mut dyn FnMut(Limit)) {
    // The code that renders the spans reports malformed ones.
    let _ = visit_spans(traces, &mut |_, span| {
        let _ = visit_attributes(span, &mut |key, value| {
            if let (CUT_KEY, RawValue::Text(name)) = (key, value)
                && let Some(limit) = Limit::named(name)
            {
                visit(limit);
            }
        });
    });
}
