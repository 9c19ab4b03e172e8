//! What the spans of a trace tell about each other's edges. It does not depend on their order.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::batch::SpanKind;
use spandrel_model::services::EdgeKind;

use crate::counting::{Halves, MapSpan};

pub(super) type Id = [u8; 8];

/// The edge on which the call of a span counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Edge {
    pub(super) kind: EdgeKind,
    /// The number of the other end's name.
    pub(super) other: u32,
    pub(super) has_failed: bool,
}

/// The facts about a span id. Each changes at most twice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Relative {
    /// The numbers of its services. It has none while only children of it have come.
    halves: Halves<u32>,
    /// The kind and the parent of its client or consumer.
    nested: Option<(SpanKind, Id)>,
    /// A server or an inner client has taken the edge of its client.
    is_answered: bool,
    has_inner_consumer: bool,
}

#[derive(Debug, Default)]
pub(super) struct Relatives(HashMap<Id, Relative, FixedState>);

impl Relatives {
    pub(super) fn memory_bytes(&self) -> usize {
        self.0.allocation_size()
    }

    fn get(&self, id: Id) -> Relative {
        self.0.get(&id).copied().unwrap_or_default()
    }

    /// Returns the id if the change was news.
    fn change(&mut self, id: Id, change: impl FnOnce(&mut Relative)) -> Option<Id> {
        let relative = self.0.entry(id).or_default();
        let before = *relative;
        change(relative);
        (*relative != before).then_some(id)
    }

    /// Adds a span, and returns the ids whose facts have changed.
    pub(super) fn add(&mut self, span: &MapSpan<u32>) -> [Option<Id>; 2] {
        let own = self.change(span.id, |own| {
            own.halves.add(span.service, span.kind, span.is_error);
            match span.kind {
                _ if !span.role.is_child => {}
                // Zipkin's libraries give a server span the id of its client span, instead of making it the child.
                SpanKind::Server => own.is_answered = true,
                kind => own.nested = own.nested.or(Some((kind, span.parent))),
            }
        });
        if !span.role.is_child {
            return [own, None];
        }
        let parent = self.change(span.parent, |parent| match span.kind {
            SpanKind::Consumer => parent.has_inner_consumer = true,
            _ => parent.is_answered = true,
        });
        [own, parent]
    }

    /// The edge of a span, unless a child has taken it.
    pub(super) fn edge_of(&self, span: &MapSpan<u32>) -> Option<Edge> {
        let (own, target) = (self.get(span.id), (span.target, false));
        let (kind, (other, has_other_failed)) = match span.kind {
            SpanKind::Server => match own.halves.caller(&self.get(span.parent).halves) {
                Some(caller) => (EdgeKind::FromService, caller),
                None => (EdgeKind::FromUnknown, target),
            },
            SpanKind::Consumer if !own.has_inner_consumer => (EdgeKind::FromQueue, target),
            SpanKind::Client if !own.is_answered => (EdgeKind::ToExternal, target),
            _ => return None,
        };
        Some(Edge {
            kind,
            other,
            has_failed: span.is_error || has_other_failed,
        })
    }

    /// The clients or consumers above a span that may be the same call, innermost first. Parents may form a circle.
    pub(super) fn outer_spans(&self, span: &MapSpan<u32>) -> impl Iterator<Item = (SpanKind, Id)> {
        let (kind, shared) = match span.kind {
            SpanKind::Server => (SpanKind::Client, Some((SpanKind::Client, span.id))),
            kind => (kind, None),
        };
        let above =
            std::iter::successors(Some((kind, span.parent)), |(_, id)| self.get(*id).nested);
        // The children of a shared id belong to its server, and make further calls.
        let is_shared = move |id| kind == SpanKind::Client && self.get(id).halves.has_other();
        shared
            .into_iter()
            .chain(above.take_while(move |outer| outer.0 == kind && !is_shared(outer.1)))
    }
}
