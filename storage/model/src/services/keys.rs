//! The keys of rows: what their names and flags mean for spans and for edges.

use super::answers::{MapNode, NodeType};
use crate::batch::{SpanHeader, SpanKind, StatusCode};

/// The name of everything for which a bound has left no row of its own.
pub const OTHER: &str = "(other)";
/// The name of a queue that a span does not name.
pub const UNNAMED: &str = "(unnamed)";

const KIND: u8 = 0b111;
const STATUS_SHIFT: u8 = 3;
const STATUS: u8 = 0b11 << STATUS_SHIFT;
const ENTRY: u8 = 1 << 5;
const CORRECTION_SHIFT: u8 = 3;

/// The things that rows count. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Subject {
    /// The names are service, operation and version. The flags are kind, status, and the mark of entry spans.
    Spans = 0,
    /// The names are the span's service and the other end. The flags are an [`EdgeKind`], and perhaps a [`Correction`].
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
}

/// A change that a late span makes to a call which is counted. Sheets only grow, so each has a row beside that of its edge.
/// The numbers are stored. Nodes of 0.2 copy these rows, and leave them out of their answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Correction {
    /// The call has failed. Only the counters for Prometheus take this, because they cannot take the other two.
    Failed = 1,
    /// The map takes the call back.
    Withdrawn = 2,
    /// The map counts the call anew.
    Recounted = 3,
}

/// The key of a row. The first name is always a service, which a bound takes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowKey<'a> {
    /// See [`Subject`]. Rows cut them, and replace bytes that are not UTF-8.
    pub names: [&'a [u8]; 3],
    /// See [`Subject`].
    pub flags: u8,
}

impl<'a> RowKey<'a> {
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

    /// The key of a span, with the names of its service, operation and version. An entry span is a server, a consumer or
    /// a root, but no poll.
    #[inline]
    #[must_use]
    pub fn of_span(names: [&'a [u8]; 3], span: &SpanHeader) -> Self {
        let serves = matches!(span.kind, SpanKind::Server | SpanKind::Consumer);
        let is_entry = (serves || span.parent_span_id.is_zero()) && !span.target.is_poll;
        let entry = if is_entry { ENTRY } else { 0 };
        Self {
            names: [Self::service(names[0]), names[1], names[2]],
            flags: span.kind as u8 | (span.status as u8) << STATUS_SHIFT | entry,
        }
    }

    /// The key of an edge.
    #[must_use]
    pub fn of_edge(service: &'a [u8], kind: EdgeKind, other: &'a [u8]) -> Self {
        Self {
            names: [Self::service(service), other, b""],
            flags: kind as u8,
        }
    }

    /// The key for a correction of an edge.
    #[must_use]
    pub fn corrected(self, correction: Correction) -> Self {
        let flags = self.flags | (correction as u8) << CORRECTION_SHIFT;
        Self { flags, ..self }
    }

    /// The key of an edge, and the correction that this row makes to it.
    pub(super) fn edge(self) -> (Self, Option<Correction>) {
        let correction = match self.flags >> CORRECTION_SHIFT {
            1 => Correction::Failed,
            2 => Correction::Withdrawn,
            3 => Correction::Recounted,
            _ => return (self, None),
        };
        let flags = self.flags & KIND;
        (Self { flags, ..self }, Some(correction))
    }

    pub(super) fn kind(self) -> SpanKind {
        SpanKind::from_wire(i32::from(self.flags & KIND))
    }

    pub(super) fn status(self) -> StatusCode {
        StatusCode::from_wire(i32::from((self.flags & STATUS) >> STATUS_SHIFT))
    }

    pub(super) fn is_entry(self) -> bool {
        self.flags & ENTRY != 0
    }

    /// The key of a span with its service and the named parts only.
    pub(super) fn reduced(self, operation: bool, version: bool, kind: bool) -> Self {
        let name = |keeps: bool, at: usize| if keeps { self.names[at] } else { &[] };
        Self {
            names: [self.names[0], name(operation, 1), name(version, 2)],
            flags: if kind { self.flags & KIND } else { 0 },
        }
    }

    /// The key of a span without the parts that Prometheus has no label for.
    pub(super) fn of_total(self) -> Self {
        Self {
            flags: self.flags & (KIND | STATUS),
            ..self.reduced(true, false, true)
        }
    }

    /// The caller and the callee of an edge; `None` if the flags are no [`EdgeKind`].
    pub(super) fn ends(self) -> Option<(MapNode, MapNode)> {
        let node = |node_type, name: &[u8]| MapNode {
            node_type,
            name: String::from_utf8_lossy(name).into_owned(),
        };
        let (service, other) = (node(NodeType::Service, self.names[0]), self.names[1]);
        Some(match EdgeKind::from_number(self.flags)? {
            EdgeKind::FromService => (node(NodeType::Service, other), service),
            EdgeKind::FromUser => (node(NodeType::User, b"user"), service),
            EdgeKind::FromUnknown => (node(NodeType::Unknown, b"unknown"), service),
            EdgeKind::FromQueue => (node(NodeType::Queue, other), service),
            EdgeKind::ToQueue => (service, node(NodeType::Queue, other)),
            EdgeKind::ToDatabase => (service, node(NodeType::Database, other)),
            EdgeKind::ToExternal => (service, node(NodeType::External, other)),
        })
    }
}

impl EdgeKind {
    fn from_number(number: u8) -> Option<Self> {
        let all = [
            Self::FromService,
            Self::FromUser,
            Self::FromUnknown,
            Self::FromQueue,
            Self::ToQueue,
            Self::ToDatabase,
            Self::ToExternal,
        ];
        all.into_iter().find(|kind| *kind as u8 == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_with_the_name_of_the_overflow_is_quoted() {
        let name = |service| RowKey::of_edge(service, EdgeKind::FromUser, b"").names[0];
        assert_eq!(name(OTHER.as_bytes()), br#""(other)""#);
        assert_eq!(name(b"shop"), b"shop");
    }
}
