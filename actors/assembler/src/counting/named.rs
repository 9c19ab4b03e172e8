//! A span with the names that are counted.

use spandrel_model::batch::{ServiceDetails, Slice, SpanBatch, SpanHeader};
use spandrel_model::limits::UNKNOWN_SERVICE;
use spandrel_model::meaning::{Meaning, Role};
use spandrel_model::otlp::is_imported;
use spandrel_model::services::{
    CountedAt, EdgeKind, Minute, PropagationCheck, RowKey, Subject, TenantCounter, UNNAMED,
    put_address, put_scope,
};

use super::facts::{Facts, mark};
use super::names::{Name, cut};
use crate::symbols::{SharedTexts, Symbol};

/// A span with the texts of its names.
pub(crate) struct Named<'a> {
    pub(crate) span: &'a SpanHeader,
    pub(crate) facts: Facts,
    /// It has the service of the span that was named before it.
    pub(super) repeats_service: bool,
    pub(super) service: [&'a [u8]; 3],
    pub(super) operation: [&'a [u8]; 3],
    pub(super) target: [&'a [u8]; 3],
}

/// The places of a resource and of its names in a batch. All scopes of the resource share them.
type Resource = (Slice, Slice, ServiceDetails);

/// Names the spans of a batch. Consecutive ones often share their resource, which is then read once.
pub(crate) struct Namer<'b> {
    batch: &'b SpanBatch,
    buffer: &'b [u8],
    received: Minute,
    resource: Option<Resource>,
    service: &'b [u8],
    version: &'b [u8],
    is_imported: bool,
    /// The scope of the service, and then the target of the last span.
    room: &'b mut Vec<u8>,
    scope_bytes: usize,
}

impl<'b> Namer<'b> {
    pub(crate) fn new(batch: &'b SpanBatch, room: &'b mut Vec<u8>) -> Self {
        Self {
            batch,
            buffer: &batch.buffer,
            received: Minute::containing(batch.received_at),
            resource: None,
            service: &[],
            version: &[],
            is_imported: false,
            room,
            scope_bytes: 0,
        }
    }

    #[inline]
    pub(crate) fn name<'a>(&'a mut self, span: &'a SpanHeader) -> Named<'a> {
        let (buffer, context) = (self.buffer, self.batch.context(span));
        let resource = (context.resource, context.service, context.details);
        let repeats_service = self.resource.replace(resource) == Some(resource);
        if !repeats_service {
            (self.service, self.version) = (
                cut(self.batch.service(&context)),
                cut(context.details.version.of(buffer)),
            );
            self.is_imported = is_imported(context.resource.of(buffer));
            self.room.clear();
            put_scope(
                self.room,
                [
                    context.details.namespace.of(buffer),
                    context.details.environment.of(buffer),
                ],
            );
            self.scope_bytes = self.room.len();
        }
        self.room.truncate(self.scope_bytes);
        let name_end = put_target(self.room, &span.meaning, buffer, self.service);
        let (room, at) = (
            self.room.as_slice(),
            CountedAt::of_span((span.start, span.end), self.received, self.is_imported),
        );
        Named {
            span,
            facts: Facts::of(span, buffer, context.scope.of(buffer), at),
            repeats_service,
            service: [self.service, self.version, &room[..self.scope_bytes]],
            operation: [cut(span.name.of(buffer)), &[], &[]],
            target: [&room[self.scope_bytes..name_end], &room[name_end..], &[]],
        }
    }
}

impl<'a> Named<'a> {
    /// Counts the span, and its call of a database, which no other span can change.
    #[inline]
    pub(crate) fn count(&self, counter: &mut TenantCounter<'_>) {
        let (facts, [service, _, scope]) = (&self.facts, self.service);
        if !facts.counts() {
            return;
        }
        let is_request = facts.seems_request();
        let key = facts
            .key(self.service, self.operation[0])
            .with(RowKey::ENTRY, is_request);
        let key = key.with(RowKey::NESTED, facts.role == Role::Serve && !is_request);
        let key = key.with(RowKey::PREPARES, facts.may_hide_request());
        counter.count(
            (Subject::Spans, facts.at),
            key,
            facts.nanos,
            facts.is_error(),
        );
        if facts.at.is_current {
            counter.check(
                PropagationCheck::UnknownService,
                service.starts_with(UNKNOWN_SERVICE.as_bytes()),
            );
        }
        if facts.role == Role::Query {
            let key = RowKey::of_edge(
                [service, self.target[0], self.target[1], scope],
                EdgeKind::ToDatabase,
            );
            let key = key.with(RowKey::SAMPLED, facts.has(mark::SAMPLED));
            counter.count(
                (Subject::Edges, facts.at),
                key,
                facts.nanos,
                facts.is_error(),
            );
        }
    }

    /// The texts of its service, its operation and its target.
    pub(crate) fn names(&self) -> [[&'a [u8]; 3]; 3] {
        [self.service, self.operation, self.target]
    }

    pub(crate) fn held(&self) -> HeldSpan {
        HeldSpan {
            span: *self.span,
            facts: self.facts,
            names: self
                .names()
                .map(|texts| Name::own(texts, &SharedTexts::none())),
        }
    }
}

/// A [`Named`] span that outlives its request.
#[derive(Debug)]
pub(crate) struct HeldSpan {
    span: SpanHeader,
    facts: Facts,
    names: [Name; 3],
}

impl HeldSpan {
    pub(crate) fn named(&self) -> Named<'_> {
        let [service, operation, target] = self.names.each_ref().map(Symbol::borrow);
        Named {
            span: &self.span,
            facts: self.facts,
            repeats_service: false,
            service,
            operation,
            target,
        }
    }

    pub(crate) fn text_bytes(&self) -> usize {
        self.names.iter().map(Symbol::text_bytes).sum()
    }
}

/// Appends the name of the other end of a call, and then its address. Returns the end of the name.
#[inline]
fn put_target(out: &mut Vec<u8>, meaning: &Meaning, buffer: &[u8], service: &[u8]) -> usize {
    let name = cut(meaning.name(buffer));
    if name.is_empty() && !meaning.role.has_queue() {
        return out.len();
    }
    let (namespace, host) = (meaning.namespace.of(buffer), meaning.host.of(buffer));
    let mut digits = itoa::Buffer::new();
    let port = if meaning.port == 0 {
        &[]
    } else {
        digits.format(meaning.port).as_bytes()
    };
    out.extend_from_slice(name);
    let address = match meaning.role {
        Role::Query => {
            out.extend((!namespace.is_empty()).then_some(b'/'));
            out.extend_from_slice(cut(namespace));
            [&[], host, port]
        }
        // The instances of a service that the span names may have any ports.
        Role::Call if namespace.is_empty() && name != host => [&[][..]; 3],
        Role::Call => [namespace, &[], port],
        // Nothing says that the unnamed queues of two services are the same.
        _ if name.is_empty() => {
            out.extend_from_slice(UNNAMED.as_bytes());
            [namespace, service, &[]]
        }
        _ => [namespace, host, port],
    };
    let name_end = out.len();
    put_address(out, address);
    name_end
}
