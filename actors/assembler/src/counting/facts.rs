//! The facts that decide whether a span is a request, and on which edges it counts.

use spandrel_model::batch::{SpanHeader, SpanKind, StatusCode};
use spandrel_model::meaning::{Role, Server, has_remote_parent};
use spandrel_model::otlp::link_targets;
use spandrel_model::services::{CountedAt, RowKey};

use super::names::NO_NAME;

/// The bits of [`Facts::marks`]. Most stand for fields of a span's meaning.
pub(super) mod mark {
    pub(crate) const POLL: u16 = 1;
    pub(crate) const PLACEHOLDER: u16 = 1 << 1;
    pub(crate) const UNTIMED: u16 = 1 << 2;
    pub(crate) const SAMPLED: u16 = 1 << 3;
    pub(crate) const LINKS: u16 = 1 << 4;
    pub(crate) const NEEDS_SENDER: u16 = 1 << 5;
    pub(crate) const REMOTE_PARENT: u16 = 1 << 6;
    pub(crate) const LOCAL_PARENT: u16 = 1 << 7;
    /// It is a server whose name has a route or a procedure.
    pub(crate) const ROUTE: u16 = 1 << 8;
}

/// A span in 48 bytes. Its id is in its row.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Facts {
    /// It is 0 for a root.
    pub(crate) parent: u64,
    pub(crate) nanos: u64,
    /// These two are the fields of a [`Server`].
    pub(super) start: u32,
    pub(super) library: u16,
    pub(crate) at: CountedAt,
    /// The numbers of its names.
    pub(crate) service: u32,
    pub(crate) operation: u32,
    pub(crate) target: u32,
    pub(crate) role: Role,
    pub(super) kind: SpanKind,
    status: StatusCode,
    marks: u16,
}

impl Facts {
    /// The facts without the names.
    #[inline]
    pub(super) fn of(span: &SpanHeader, buffer: &[u8], library: &[u8], at: CountedAt) -> Self {
        let (meaning, is_remote) = (&span.meaning, has_remote_parent(span.flags));
        let has_link =
            !meaning.links.is_empty() && link_targets(meaning.links.of(buffer)).next().is_some();
        let serves = meaning.role == Role::Serve;
        let bit = |mark: u16, is_set: bool| u16::from(is_set) * mark;
        Self {
            parent: u64::from_le_bytes(span.parent_span_id.0),
            nanos: span.end.since(span.start),
            start: Server::short_time(span.start.0),
            library: if serves {
                Server::library_of(library)
            } else {
                0
            },
            at,
            service: NO_NAME,
            operation: NO_NAME,
            target: NO_NAME,
            role: meaning.role,
            kind: span.kind,
            status: span.status,
            marks: bit(mark::POLL, meaning.is_poll)
                | bit(mark::PLACEHOLDER, meaning.is_placeholder)
                | bit(mark::UNTIMED, meaning.is_untimed)
                | bit(
                    mark::SAMPLED,
                    meaning.is_sampled(span.trace_state.of(buffer)),
                )
                | bit(mark::ROUTE, serves && span.name.of(buffer).contains(&b'/'))
                | bit(mark::LINKS, has_link)
                | bit(mark::NEEDS_SENDER, meaning.needs_sender(span.kind))
                | bit(mark::REMOTE_PARENT, is_remote == Some(true))
                | bit(mark::LOCAL_PARENT, is_remote == Some(false)),
        }
    }

    /// Whether it has any of these marks.
    #[inline]
    pub(super) fn has(&self, marks: u16) -> bool {
        self.marks & marks != 0
    }

    #[inline]
    pub(crate) fn is_error(&self) -> bool {
        self.status == StatusCode::Error
    }

    /// Whether the statistics count it.
    #[inline]
    pub(super) fn counts(&self) -> bool {
        !self.has(mark::PLACEHOLDER | mark::UNTIMED)
    }

    /// Whether it counts as a request until the other spans of its trace are known.
    #[inline]
    pub(super) fn seems_request(&self) -> bool {
        let serves = match self.role {
            Role::Serve => !self.has(mark::LOCAL_PARENT),
            role => self.kind == SpanKind::Consumer && (role.consumes() || role == Role::Job),
        };
        (serves || self.begins_work()) && self.counts() && !self.has(mark::POLL)
    }

    /// Whether it is a root that stands for work of its service. A lone query is the upkeep of a pool or of a worker.
    #[inline]
    pub(super) fn begins_work(&self) -> bool {
        self.parent == 0
            && !self.has(mark::POLL)
            && !matches!(self.role, Role::Query | Role::Prepare)
    }

    /// Whether it is middleware with no span around it, so that a request which it answers has no entry.
    #[inline]
    pub(super) fn may_hide_request(&self) -> bool {
        (self.role, self.kind) == (Role::Prepare, SpanKind::Server)
            && (self.parent == 0 || self.has(mark::REMOTE_PARENT))
    }

    /// Whether it is a client whose messages may have producers or consumers of their own.
    #[inline]
    pub(super) fn may_repeat_messages(&self) -> bool {
        self.kind == SpanKind::Client && (self.role == Role::Receive || self.has(mark::LINKS))
    }

    /// The key of its row in the statistics.
    #[inline]
    pub(super) fn key<'a>(
        &self,
        [service, version, scope]: [&'a [u8]; 3],
        operation: &'a [u8],
    ) -> RowKey<'a> {
        RowKey::of_span([service, operation, version, scope], self.kind, self.status)
            .with(RowKey::SAMPLED, self.has(mark::SAMPLED))
    }
}
