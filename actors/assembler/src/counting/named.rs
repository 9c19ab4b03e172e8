//! A span with the names that are counted.

use spandrel_model::batch::{SpanBatch, SpanHeader};
use spandrel_model::limits::UNKNOWN_SERVICE;
use spandrel_model::meaning::{Meaning, Role};
use spandrel_model::otlp::is_imported;
use spandrel_model::services::{
    CountedAt, EdgeKind, Minute, PropagationCheck, RowKey, Subject, TenantCounter, UNNAMED,
    put_address, put_scope,
};

use super::facts::{Facts, mark};
use super::names::{Name, cut};
use crate::symbols::Symbol;

/// A span with the texts of its names.
pub(crate) struct Named<'a> {
    pub(crate) span: &'a SpanHeader,
    pub(crate) facts: Facts,
    pub(super) service: [&'a [u8]; 3],
    pub(super) operation: [&'a [u8]; 3],
    pub(super) target: [&'a [u8]; 3],
}

impl<'a> Named<'a> {
    /// `room` takes the names that have several parts.
    #[inline]
    pub(crate) fn of(batch: &'a SpanBatch, span: &'a SpanHeader, room: &'a mut Vec<u8>) -> Self {
        let context = batch.context(span);
        let (service, details) = (cut(batch.service(&context)), context.details);
        let (received, is_imported) = (
            Minute::containing(batch.received_at),
            is_imported(batch.bytes(context.resource)),
        );
        let at = CountedAt::of_span((span.start, span.end), received, is_imported);
        room.clear();
        let name_bytes = put_target(room, &span.meaning, &batch.buffer, service);
        let target_bytes = room.len();
        put_scope(
            room,
            [
                batch.bytes(details.namespace),
                batch.bytes(details.environment),
            ],
        );
        let (target, scope) = room.split_at(target_bytes);
        let (name, address) = target.split_at(name_bytes);
        Self {
            span,
            facts: Facts::of(span, batch.bytes(span.trace_state), at),
            service: [service, cut(batch.bytes(details.version)), scope],
            operation: [cut(batch.bytes(span.name)), &[], &[]],
            target: [name, address, &[]],
        }
    }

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
            names: self.names().map(|texts| Name::own(texts, &())),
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
            service,
            operation,
            target,
        }
    }

    pub(crate) fn text_bytes(&self) -> usize {
        self.names.iter().map(Symbol::text_bytes).sum()
    }
}

/// Writes the name of the other end of a call into an empty buffer, and then its address. Returns the length of the name.
#[inline]
fn put_target(out: &mut Vec<u8>, meaning: &Meaning, buffer: &[u8], service: &[u8]) -> usize {
    let name = cut(meaning.name(buffer));
    if name.is_empty() && !meaning.role.has_queue() {
        return 0;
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
    let name_bytes = out.len();
    put_address(out, address);
    name_bytes
}
