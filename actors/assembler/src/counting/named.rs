//! A span with the names that are counted, and its part in the edges of the map.

use spandrel_model::batch::{SpanBatch, SpanHeader, SpanKind, StatusCode};
use spandrel_model::limits::UNKNOWN_SERVICE;
use spandrel_model::otlp::is_imported;
use spandrel_model::services::{
    CountedAt, EdgeKind, Minute, PropagationCheck, RowKey, Subject, TargetKind, TenantCounter,
    UNNAMED,
};

use super::calls::Name;

/// A span with the names that are counted.
pub(crate) struct Named<'a> {
    pub(crate) span: &'a SpanHeader,
    pub(crate) service: &'a [u8],
    operation: &'a [u8],
    version: &'a [u8],
    /// The queue, the database or the peer.
    pub(crate) target: &'a [u8],
    pub(crate) at: CountedAt,
}

/// The part of a span in edges that depend on other spans.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Role {
    /// It has such an edge.
    pub(crate) has_edge: bool,
    /// It takes the edge of its parent.
    pub(crate) is_child: bool,
}

/// A span as far as the map needs it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MapSpan<Text> {
    pub(crate) id: [u8; 8],
    pub(crate) parent: [u8; 8],
    pub(crate) kind: SpanKind,
    pub(crate) role: Role,
    pub(crate) service: Text,
    /// The queue or the peer, if its edge depends on other spans.
    pub(crate) target: Text,
    pub(crate) at: CountedAt,
    pub(crate) nanos: u64,
    pub(crate) is_error: bool,
}

impl<Text> MapSpan<Text> {
    /// Tells it from the other spans of its trace.
    pub(crate) fn key(&self) -> ([u8; 8], SpanKind, u64) {
        (self.id, self.kind, self.nanos)
    }
}

impl<Text: AsRef<[u8]>> MapSpan<Text> {
    pub(crate) fn with_names<New>(&self, mut new: impl FnMut(&[u8]) -> New) -> MapSpan<New> {
        MapSpan {
            id: self.id,
            parent: self.parent,
            kind: self.kind,
            role: self.role,
            service: new(Name::cut(self.service.as_ref())),
            target: new(Name::cut(self.target.as_ref())),
            at: self.at,
            nanos: self.nanos,
            is_error: self.is_error,
        }
    }
}

impl<'a> Named<'a> {
    /// `room` takes the name of a database.
    #[inline]
    pub(crate) fn of(
        batch: &'a SpanBatch,
        span: &'a SpanHeader,
        room: &'a mut Vec<u8>,
    ) -> Option<Self> {
        let context = batch.contexts.get(span.context as usize)?;
        let (received, is_imported) = (
            Minute::containing(batch.received_at),
            is_imported(batch.bytes(context.resource)),
        );
        Some(Self {
            span,
            service: batch.service(context),
            operation: batch.bytes(span.name),
            version: batch.bytes(context.version),
            target: target_name(batch, span, room),
            at: CountedAt::of_span((span.start, span.end), received, is_imported),
        })
    }

    pub(crate) fn is_error(&self) -> bool {
        self.span.status == StatusCode::Error
    }

    /// Counts the span, and its edge if no other span can change that.
    #[inline]
    pub(crate) fn count(&self, counter: &mut TenantCounter<'_>) {
        let span = self.span;
        if span.target.is_placeholder {
            return;
        }
        let (nanos, is_error) = (span.end.since(span.start), self.is_error());
        let key = RowKey::of_span([self.service, self.operation, self.version], span);
        counter.count((Subject::Spans, self.at), key, nanos, is_error);
        if self.at.is_current {
            let is_unnamed = self.service.starts_with(UNKNOWN_SERVICE.as_bytes());
            counter.check(PropagationCheck::UnknownService, is_unnamed);
        }
        let edge = match (span.kind, span.target.kind) {
            (SpanKind::Producer, _) => EdgeKind::ToQueue,
            (SpanKind::Client, TargetKind::Database) => EdgeKind::ToDatabase,
            (SpanKind::Server, _) if span.parent_span_id.is_zero() => EdgeKind::FromUser,
            _ => return,
        };
        let key = RowKey::of_edge(self.service, edge, self.target);
        counter.count((Subject::Edges, self.at), key, nanos, is_error);
    }

    #[inline]
    pub(crate) fn role(&self) -> Role {
        let (span, has_parent) = (self.span, !self.span.parent_span_id.is_zero());
        let (has_edge, is_child) = match span.kind {
            _ if span.target.is_placeholder => (false, false),
            SpanKind::Server => (has_parent, has_parent),
            SpanKind::Client if span.target.kind == TargetKind::Database => (false, false),
            SpanKind::Client => (span.target.kind == TargetKind::Peer, has_parent),
            SpanKind::Consumer => (!span.target.is_poll, has_parent),
            _ => (false, false),
        };
        Role { has_edge, is_child }
    }

    pub(crate) fn for_map(&self) -> MapSpan<&'a [u8]> {
        let (span, role) = (self.span, self.role());
        let has_target = role.has_edge && span.kind != SpanKind::Server;
        MapSpan {
            id: span.span_id.0,
            parent: span.parent_span_id.0,
            kind: span.kind,
            role,
            service: self.service,
            target: if has_target { self.target } else { &[] },
            at: self.at,
            nanos: span.end.since(span.start),
            is_error: self.is_error(),
        }
    }

    pub(crate) fn held(&self) -> HeldSpan {
        let names = [self.service, self.operation, self.version, self.target].map(Name::cut);
        HeldSpan {
            span: *self.span,
            names: names.concat().into(),
            lengths: names.map(<[u8]>::len),
            at: self.at,
        }
    }
}

/// A [`Named`] span that outlives its request.
#[derive(Debug)]
pub(crate) struct HeldSpan {
    span: SpanHeader,
    names: Box<[u8]>,
    lengths: [usize; 4],
    at: CountedAt,
}

impl HeldSpan {
    pub(crate) fn named(&self) -> Named<'_> {
        let mut rest = &*self.names;
        let [service, operation, version, target] = self
            .lengths
            .map(|length| rest.split_off(..length).unwrap_or_default());
        Named {
            span: &self.span,
            service,
            operation,
            version,
            target,
            at: self.at,
        }
    }

    pub(crate) fn text_bytes(&self) -> usize {
        self.names.len()
    }
}

/// The name of the other end of a span's call.
fn target_name<'a>(batch: &'a SpanBatch, span: &SpanHeader, room: &'a mut Vec<u8>) -> &'a [u8] {
    let name = batch.bytes(span.target.name);
    match span.kind {
        SpanKind::Producer | SpanKind::Consumer if name.is_empty() => UNNAMED.as_bytes(),
        _ if span.target.namespace.is_empty() => name,
        _ => {
            room.clear();
            room.extend_from_slice(Name::cut(name));
            room.push(b'/');
            room.extend_from_slice(Name::cut(batch.bytes(span.target.namespace)));
            room
        }
    }
}
