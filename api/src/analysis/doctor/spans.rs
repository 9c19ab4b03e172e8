//! Reduces the spans of a trace to the facts that the checks need. Queues, peers and polls are those of the scanner.

use std::hash::{DefaultHasher, Hasher};
use std::num::NonZeroU64;

use bytes::Bytes;
use spandrel_model::batch::{Context, Slice, SpanBatch, SpanHeader, SpanKind, StatusCode};
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::limits::MIN_TIME_NANOS;
use spandrel_model::otlp::{
    InvalidRequest, RawSpan, RawValue, link_targets, rescan, visit_attributes, visit_spans,
};
use spandrel_model::services::TargetKind;

use super::names::{Name, Names};
use crate::limits::MAX_EXAMINED_SPANS;

/// The hash of a peer's name or of a URL's path. These are only compared, and paths are often all distinct.
pub(super) type Key = NonZeroU64;

/// One span.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    pub(super) id: u64,
    /// Zero for a root.
    pub(super) parent_id: u64,
    /// Nanoseconds since 1970, as sent.
    pub(super) start: u64,
    /// Never before the start.
    pub(super) end: u64,
    pub(super) service: Name,
    /// The queue of a consumer; the empty name for other spans.
    pub(super) queue: Name,
    /// The peer that a client calls.
    pub(super) peer: Option<Key>,
    /// The path that a client calls or a root server span answers.
    pub(super) path: Option<Key>,
    pub(super) kind: SpanKind,
    pub(super) has_failed: bool,
    pub(super) has_link: bool,
    pub(super) is_poll: bool,
    /// A consumer that fetches messages. The links are often on its children.
    pub(super) is_receive: bool,
}

impl Facts {
    /// Whether the start is a time of this age, and not zero or in another unit.
    pub(super) fn has_time(&self) -> bool {
        self.start >= MIN_TIME_NANOS
    }
}

/// The spans of a trace, added a piece at a time.
#[derive(Debug)]
pub(super) struct TraceSpans {
    pub(super) trace_id: TraceId,
    pub(super) facts: Vec<Facts>,
    pub(super) names: Names,
    /// A limit has rejected spans of it.
    pub(super) is_cut: bool,
    /// It has more spans or names than are examined, so `facts` lacks some.
    pub(super) is_too_large: bool,
}

impl TraceSpans {
    pub(super) fn new(trace_id: TraceId) -> Self {
        Self {
            trace_id,
            facts: Vec::new(),
            names: Names::default(),
            is_cut: false,
            is_too_large: false,
        }
    }

    /// Adds the spans of an encoded `TracesData`.
    pub(super) fn add(&mut self, tenant: TenantId, piece: Bytes) -> Result<(), InvalidRequest> {
        let batch = scanned(tenant, piece)?;
        for span in &batch.spans {
            self.is_cut |= span.target.is_placeholder;
            match self.facts_of(&batch, span) {
                Some(facts) if self.facts.len() < MAX_EXAMINED_SPANS => self.facts.push(facts),
                _ => {
                    self.is_too_large = true;
                    break;
                }
            }
        }
        Ok(())
    }

    fn facts_of(&mut self, batch: &SpanBatch, span: &SpanHeader) -> Option<Facts> {
        let (message, target) = (batch.bytes(span.span), span.target);
        // The scanner replaces unlikely times, which would hide a clock that is far off.
        let sent = RawSpan::read(message);
        let service = String::from_utf8_lossy(batch.service(&batch.context(span)));
        let queue = match span.kind {
            SpanKind::Consumer => batch.text(target.name),
            _ => "",
        };
        let has_path = match span.kind {
            SpanKind::Client => target.kind != TargetKind::Database,
            SpanKind::Server => span.parent_span_id.is_zero(),
            _ => false,
        };
        let is_call = target.kind == TargetKind::Peer;
        Some(Facts {
            id: u64::from_be_bytes(span.span_id.0),
            parent_id: u64::from_be_bytes(span.parent_span_id.0),
            start: sent.start,
            end: sent.end.max(sent.start),
            service: self.names.number(&service)?,
            queue: self.names.number(queue)?,
            peer: is_call.then(|| name_key(batch.text(target.name))),
            path: has_path.then(|| path_key(message)).flatten(),
            kind: span.kind,
            has_failed: span.status == StatusCode::Error,
            has_link: link_targets(batch.bytes(target.links)).next().is_some(),
            is_poll: target.is_poll,
            is_receive: span.kind == SpanKind::Consumer && is_receive(message),
        })
    }
}

/// Scans stored spans. Unlike the scan of a request, this applies no limits, so it leaves no span out.
fn scanned(tenant: TenantId, piece: Bytes) -> Result<SpanBatch, InvalidRequest> {
    let slice = |part: &[u8]| {
        let offset = part.as_ptr().addr().wrapping_sub(piece.as_ptr().addr());
        match (u32::try_from(offset), u32::try_from(part.len())) {
            (Ok(offset), Ok(len @ 1..)) => Slice { offset, len },
            _ => Slice::default(),
        }
    };
    let (mut contexts, mut spans) = (Vec::<Context>::new(), Vec::new());
    visit_spans(&piece, &mut |context, span| {
        let resource = slice(context.resource);
        if contexts.last().is_none_or(|last| last.resource != resource) {
            contexts.push(Context {
                resource,
                ..Context::default()
            });
        }
        let context = u32::try_from(contexts.len() - 1).unwrap_or(u32::MAX);
        spans.push((context, slice(span)));
    })?;
    let (spans, interests) = (spans.into_iter(), Interests::default());
    rescan(piece, tenant, UnixNanos(0), contexts, spans, &interests)
}

/// The key of a service or a peer. Letter case is ignored, as in the names of hosts.
pub(super) fn name_key(name: &str) -> Key {
    key(b'n', &name.to_ascii_lowercase())
}

fn key(class: u8, text: &str) -> Key {
    let mut hasher = DefaultHasher::new();
    hasher.write_u8(class);
    hasher.write(text.as_bytes());
    Key::MIN | hasher.finish()
}

/// Calls `visit` with each attribute of a span that is text.
fn visit_texts<'a>(span: &'a [u8], mut visit: impl FnMut(&str, &'a str)) {
    // The scanner has already refused malformed spans.
    let _ = visit_attributes(span, &mut |key, value| {
        if let RawValue::Text(text) = value {
            visit(key, text);
        }
    });
}

fn path_key(span: &[u8]) -> Option<Key> {
    let mut path = None;
    visit_texts(span, |key, text| {
        if matches!(key, "url.path" | "http.target" | "url.full" | "http.url") {
            path = path.or_else(|| path_of(text));
        }
    });
    path.map(|path| key(b'p', path))
}

/// The path of an absolute or relative URL. `/` is none, because every host has it.
fn path_of(url: &str) -> Option<&str> {
    let url = url.split(['?', '#']).next()?;
    let path = if url.starts_with('/') {
        url
    } else {
        let (_, rest) = url.split_once("://")?;
        &rest[rest.find('/')?..]
    };
    (path != "/").then_some(path)
}

fn is_receive(span: &[u8]) -> bool {
    let mut is_receive = false;
    visit_texts(span, |key, text| {
        is_receive |= text == "receive" && key.starts_with("messaging.operation");
    });
    is_receive
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_no_host_and_no_query() {
        for (url, path) in [
            ("https://pay:8443/charges/7?to=/x#y", Some("/charges/7")),
            ("/charges?next=http://a/b", Some("/charges")),
            ("/proxy/http://a/b", Some("/proxy/http://a/b")),
            ("http://pay/", None),
            ("http://pay?x=/y", None),
            ("*", None),
            ("", None),
        ] {
            assert_eq!(path_of(url), path, "{url}");
        }
    }
}
