//! The things that a span counts as, and their rows in the table.

use spandrel_model::batch::SpanKind;
use spandrel_model::meaning::Role;
use spandrel_model::services::{Correction, CountedAt, EdgeKind, RowKey, Subject, TenantCounter};

use super::facts::{Facts, mark};
use super::tree::Spans;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Outcome {
    pub(crate) request: Option<Request>,
    /// The edge that leads to its service, and the one that leaves it. A gateway may have one span for both.
    pub(crate) edges: [Option<Edge>; 2],
}

/// A request or a message that a service has handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Request {
    /// The span whose name it has. Often only an inner server knows the route.
    pub(super) named_by: u32,
    pub(super) has_failed: bool,
}

/// The call or the message of a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Edge {
    pub(crate) kind: EdgeKind,
    pub(crate) span: u32,
    /// Its caller, or the sender of its message unless that has an edge to the same queue. Otherwise it is `span`.
    pub(super) other: u32,
    /// The span that names the queue or the peer.
    pub(super) queue: u32,
    pub(crate) has_failed: bool,
}

impl Outcome {
    /// The outcome that a span has counted when it arrived.
    #[inline]
    pub(crate) fn on_arrival(place: u32, span: &Facts) -> Self {
        Self {
            request: span.seems_request().then_some(Request {
                named_by: place,
                has_failed: span.is_error(),
            }),
            edges: [None; 2],
        }
    }

    /// Whether a further span is likely to change it.
    pub(super) fn is_open(&self) -> bool {
        let mut edges = self.edges.iter().flatten();
        edges.any(|edge| {
            matches!(
                edge.kind,
                EdgeKind::FromUnknown | EdgeKind::FromQueue | EdgeKind::ToExternal
            )
        })
    }
}

impl<'a> Spans<'a> {
    /// Replaces the [request](Outcome::request) that a span has counted by another.
    pub(crate) fn correct_request(
        &self,
        span: &Facts,
        operation: impl Fn(u32) -> &'a [u8],
        requests: [Option<Request>; 2],
        counter: &mut TenantCounter<'_>,
    ) {
        for (request, correction) in requests
            .into_iter()
            .zip([Correction::Withdrawn, Correction::Recounted])
        {
            if let Some(Request {
                named_by,
                has_failed,
            }) = request
            {
                let key = span
                    .key(self.names.texts(span.service), operation(named_by))
                    .with(RowKey::ENTRY, true);
                counter.count(
                    (Subject::Spans, span.at),
                    key.corrected(correction),
                    span.nanos,
                    has_failed,
                );
            }
        }
    }

    /// Counts the row of an edge, and those that go with it.
    pub(crate) fn count_edge(
        &self,
        edge: Edge,
        at: CountedAt,
        correction: Option<Correction>,
        counter: &mut TenantCounter<'_>,
    ) {
        let (own, other) = (self.at(edge.span), self.at(edge.other));
        let ([service, _, scope], [caller, _, of_caller]) = (
            self.names.texts(own.service),
            self.names.texts(other.service),
        );
        let mut count = |key: RowKey<'_>, nanos, has_failed| {
            let key = key.with(RowKey::SAMPLED, own.has(mark::SAMPLED));
            counter.count(
                (Subject::Edges, at),
                correction.map_or(key, |it| key.corrected(it)),
                nanos,
                has_failed,
            );
        };
        let [end, of_end, _] = match edge.kind {
            EdgeKind::FromService => [RowKey::service(caller), of_caller, &[]],
            _ => self.names.texts(self.at(edge.queue).target),
        };
        let is_implied = matches!(edge.kind, EdgeKind::FromQueue | EdgeKind::ToQueue)
            && own.may_repeat_messages();
        let key = RowKey::of_edge([service, end, of_end, scope], edge.kind);
        let nanos = if own.counts() { own.nanos } else { other.nanos };
        count(
            key.with(RowKey::IMPLIED, is_implied),
            nanos,
            edge.has_failed,
        );
        if edge.other == edge.span || correction == Some(Correction::Failed) {
            return;
        }
        let [named, address, _] = self.names.texts(other.target);
        if edge.kind == EdgeKind::FromQueue {
            let addresses = [address, of_end].concat();
            let way = match other.role {
                Role::Send => RowKey::of_edge([named, end, &addresses, scope], EdgeKind::Forwarded),
                _ => RowKey::of_edge([caller, end, of_end, of_caller], EdgeKind::ToQueue),
            };
            count(way.with(RowKey::IMPLIED, true), other.nanos, false);
        } else if other.kind == SpanKind::Client && other.counts() {
            count(key.with(RowKey::OF_CALLER, true), other.nanos, false);
            // Any other host may be a gateway to many services.
            if named.get(service.len()) == Some(&b'.')
                && named.starts_with(service)
                && other.role == Role::Call
            {
                let alias = RowKey::of_edge([service, named, &[], scope], EdgeKind::Alias);
                count(alias.with(RowKey::OF_CALLER, true), 0, false);
            }
        }
    }
}
