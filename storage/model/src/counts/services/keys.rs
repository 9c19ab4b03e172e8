//! The keys of rows: what their names and flags mean for spans and for edges.

use super::answers::{Grouping, NodeType};
use super::rows::Detail;
use crate::batch::{SpanKind, StatusCode};

/// The name of everything for which a bound has left no row of its own.
pub const OTHER: &str = "(other)";
/// The name of a queue that a span does not name.
pub const UNNAMED: &str = "(unnamed)";
/// The namespace and the environment of spans that were counted without them.
pub const UNKNOWN: &str = "(unknown)";

const KIND: u16 = 0b111;
const EDGE_KIND: u16 = 0b1111;
const STATUS_SHIFT: u16 = 3;
const STATUS: u16 = 0b11 << STATUS_SHIFT;
const CORRECTION_SHIFT: u16 = 10;
const CORRECTION: u16 = 0b11 << CORRECTION_SHIFT;

/// The things that rows count. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Subject {
    /// The names are service, operation, version and scope. The flags have the kind and the status.
    Spans = 0,
    /// The names are the span's service, the other end, the scope or the address of that end, and the service's scope. The
    /// flags have an [`EdgeKind`].
    Edges = 1,
}

/// The other end of an edge, as the service of its span sees it. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum EdgeKind {
    /// A service has called it.
    FromService = 0,
    /// The call has begun the trace.
    FromUser = 1,
    /// The span of the caller is missing.
    FromUnknown = 2,
    /// It has consumed from a queue.
    FromQueue = 3,
    /// It has sent to a queue.
    ToQueue = 4,
    /// It has called a database.
    ToDatabase = 5,
    /// It has called something that sent no span.
    ToExternal = 6,
    /// A message that was sent to one queue has come from another. The row names both queues, and then both addresses.
    Forwarded = 7,
    /// It has answered a call to the host that the row names. This is no edge.
    Alias = 8,
}

/// A change that other spans make to a call or a request which is counted. Sheets only grow, so each has a row beside the one
/// that it corrects. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Correction {
    /// The call has failed. Only the counters for Prometheus take this, because they cannot take the other two.
    Failed = 1,
    /// The call or the request is taken back.
    Withdrawn = 2,
    /// It is counted anew.
    Recounted = 3,
}

/// The key of a row. The first name is always a service, which a bound takes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowKey<'a> {
    /// See [`Subject`]. Rows cut them, and replace bytes that are not UTF-8.
    pub names: [&'a [u8]; 4],
    /// See [`Subject`], the constants of this type, and [`Correction`].
    pub flags: u16,
}

impl<'a> RowKey<'a> {
    /// The flag of a span that counts as a request or a message of its service.
    pub const ENTRY: u16 = 1 << 5;
    /// The flag of a server span that seems to lie inside an entry span.
    pub const NESTED: u16 = 1 << 8;
    /// The flag of a span that has passed a sampler which drops others.
    pub const SAMPLED: u16 = 1 << 9;
    /// The flag of a row that repeats the calls of an edge as their client spans saw them.
    pub const OF_CALLER: u16 = 1 << 12;
    /// The flag of messages that a producer or a consumer may count too, even in another trace. They count only on an edge that
    /// has no others.
    pub const IMPLIED: u16 = 1 << 13;
    /// The flag of middleware that may have answered a request for which there is no entry span.
    pub const PREPARES: u16 = 1 << 14;

    /// The name under which a service counts. One that is itself called [`OTHER`] stays apart from the overflow.
    #[inline]
    #[must_use]
    pub fn service(name: &[u8]) -> &[u8] {
        if name == OTHER.as_bytes() {
            b"\"(other)\""
        } else {
            name
        }
    }

    /// The key of a span.
    #[inline]
    #[must_use]
    pub fn of_span(names: [&'a [u8]; 4], kind: SpanKind, status: StatusCode) -> Self {
        Self::new(names, kind as u16 | (status as u16) << STATUS_SHIFT)
    }

    /// The key of an edge.
    #[inline]
    #[must_use]
    pub fn of_edge(names: [&'a [u8]; 4], kind: EdgeKind) -> Self {
        Self::new(names, kind as u16)
    }

    #[inline]
    fn new(mut names: [&'a [u8]; 4], flags: u16) -> Self {
        names[0] = Self::service(names[0]);
        Self { names, flags }
    }

    /// The key with some flags set or cleared.
    #[inline]
    #[must_use]
    pub fn with(self, flags: u16, are_set: bool) -> Self {
        let flags = if are_set {
            self.flags | flags
        } else {
            self.flags & !flags
        };
        Self { flags, ..self }
    }

    /// The key for a correction of this row.
    #[must_use]
    pub fn corrected(self, correction: Correction) -> Self {
        self.with((correction as u16) << CORRECTION_SHIFT, true)
    }

    /// The key that a row corrects, and how.
    #[inline]
    pub(super) fn correction(self) -> (Self, Option<Correction>) {
        let correction = match (self.flags & CORRECTION) >> CORRECTION_SHIFT {
            0 => None,
            1 => Some(Correction::Failed),
            2 => Some(Correction::Withdrawn),
            _ => Some(Correction::Recounted),
        };
        (self.with(CORRECTION, false), correction)
    }

    /// Whether it has any of these flags.
    #[inline]
    pub(super) fn has(self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    pub(super) fn is_sampled(self) -> bool {
        self.has(Self::SAMPLED)
    }

    /// The room of the row, 0 or 1. Each has its own bounds, so internal spans never displace routes, nor the rows of callers edges.
    pub(super) fn room(self) -> usize {
        self.has(Self::ENTRY | Self::NESTED | Self::OF_CALLER)
            .into()
    }

    /// The key after a bound has taken some names. A name that the span lacks stays empty.
    pub(super) fn folded(mut self, kept: Detail) -> Self {
        let lost = match kept {
            Detail::Nothing => 0..4,
            Detail::Service => 1..4,
            Detail::Scope => 1..3,
            Detail::Full | Detail::Stored => 0..0,
        };
        for name in self.names[lost].iter_mut().filter(|name| !name.is_empty()) {
            *name = OTHER.as_bytes();
        }
        self
    }

    pub(super) fn kind(self) -> SpanKind {
        SpanKind::from_wire(i32::from(self.flags & KIND))
    }

    pub(super) fn status(self) -> StatusCode {
        StatusCode::from_wire(i32::from((self.flags & STATUS) >> STATUS_SHIFT))
    }

    /// The key of a span with its service, the grouped parts and this scope.
    pub(super) fn reduced(self, by: Grouping, scope: &'a [u8]) -> Self {
        let name = |keeps: bool, at: usize| if keeps { self.names[at] } else { &[] };
        Self {
            names: [
                self.names[0],
                name(by.operation, 1),
                name(by.version, 2),
                scope,
            ],
            flags: if by.kind { self.flags & KIND } else { 0 },
        }
    }

    /// The key without the parts that Prometheus has no label for.
    pub(super) fn of_total(self) -> Self {
        Self {
            names: [self.names[0], self.names[1], b"", b""],
            flags: self.flags & (KIND | STATUS),
        }
    }

    /// The kind of an edge; `None` if a later version has written it.
    pub(super) fn edge_kind(self) -> Option<EdgeKind> {
        let all = [
            EdgeKind::FromService,
            EdgeKind::FromUser,
            EdgeKind::FromUnknown,
            EdgeKind::FromQueue,
            EdgeKind::ToQueue,
            EdgeKind::ToDatabase,
            EdgeKind::ToExternal,
            EdgeKind::Forwarded,
            EdgeKind::Alias,
        ];
        all.get(usize::from(self.flags & EDGE_KIND)).copied()
    }

    /// The types and the names of the caller and the callee of an edge.
    pub(super) fn ends(self) -> Option<[(NodeType, &'a [u8]); 2]> {
        let (service, other) = ((NodeType::Service, self.names[0]), self.names[1]);
        Some(match self.edge_kind()? {
            EdgeKind::FromService => [(NodeType::Service, other), service],
            EdgeKind::FromUser => [(NodeType::User, b"user"), service],
            EdgeKind::FromUnknown => [(NodeType::Unknown, b"unknown"), service],
            EdgeKind::FromQueue => [(NodeType::Queue, other), service],
            EdgeKind::ToQueue => [service, (NodeType::Queue, other)],
            EdgeKind::ToDatabase => [service, (NodeType::Database, other)],
            EdgeKind::ToExternal => [service, (NodeType::External, other)],
            EdgeKind::Forwarded => [(NodeType::Queue, self.names[0]), (NodeType::Queue, other)],
            EdgeKind::Alias => return None,
        })
    }

    /// Whether the span of an edge is its caller.
    pub(super) fn is_outgoing(self) -> bool {
        matches!(
            self.edge_kind(),
            Some(EdgeKind::ToQueue | EdgeKind::ToDatabase | EdgeKind::ToExternal)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_with_the_name_of_the_overflow_is_quoted() {
        let name = |service| RowKey::of_edge([service; 4], EdgeKind::FromUser).names[0];
        assert_eq!(name(OTHER.as_bytes()), br#""(other)""#);
        assert_eq!(name(b"shop"), b"shop");
    }
}
