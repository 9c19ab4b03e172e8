//! Finds the parent of each span, as the drawn tree does (`spandrel_model::span_tree`). The order of the spans changes
//! nothing.
//!
//! Zipkin's libraries give a server span the id of its client span, instead of making it the child, and may send a span in parts.

use spandrel_model::batch::SpanKind;
use spandrel_model::meaning::{Role, Server, nest_servers};

use super::facts::{Facts, mark};
use super::names::Name;
use crate::entry::Row;
use crate::limits::MAX_SPANS_OF_ID;
use crate::symbols::Symbols;

/// The spans of a trace. A span is known by its place among them.
#[derive(Clone, Copy)]
pub(crate) struct Spans<'a> {
    pub(crate) rows: &'a [Row],
    pub(crate) facts: &'a [Facts],
    pub(crate) names: &'a Symbols<Name>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Parent {
    #[default]
    None,
    /// It has not arrived, several services claim its id, or it descends from the span.
    Unknown,
    Span(u32),
    /// The span is only a further part of this one.
    Whole(u32),
}

/// The parents of the spans of a trace, which form no circle.
pub(crate) struct Tree {
    pub(super) parents: Vec<Parent>,
    /// Each span follows its parent.
    pub(super) order: Vec<u32>,
}

impl Spans<'_> {
    #[inline]
    pub(super) fn at(&self, span: u32) -> &Facts {
        &self.facts[span as usize]
    }

    /// Whether two spans are of the same service. Zipkin's libraries may name the scope on some spans only.
    #[inline]
    pub(crate) fn share_service(&self, one: u32, other: u32) -> bool {
        let (one, other) = (self.at(one).service, self.at(other).service);
        one == other || {
            let (one, other) = (self.names.texts(one), self.names.texts(other));
            one[0] == other[0] && (one[2].is_empty() || other[2].is_empty() || one[2] == other[2])
        }
    }

    pub(crate) fn tree(&self) -> Tree {
        let mut ids = Vec::with_capacity(self.facts.len());
        for (span, row) in (0..).zip(&self.rows[..self.facts.len()]) {
            ids.push((u64::from_le_bytes(row.span_id), span));
        }
        ids.sort_unstable_by(|one, other| {
            one.0
                .cmp(&other.0)
                .then_with(|| self.rank(one.1).cmp(&self.rank(other.1)))
        });
        let mut parents = vec![Parent::None; ids.len()];
        for twins in ids.chunk_by(|one, other| one.0 == other.0) {
            for &(_, span) in twins {
                let of_twins = if twins.len() > 1 {
                    self.twin_above(span, twins)
                } else {
                    None
                };
                parents[span as usize] = of_twins.unwrap_or_else(|| self.named_parent(span, &ids));
            }
        }
        nest_servers(self.servers(), |inner, outer| {
            parents[inner.place as usize] = Parent::Span(outer.place)
        });
        Tree::ordered(parents, &ids)
    }

    #[inline]
    pub(super) fn id(&self, span: u32) -> u64 {
        u64::from_le_bytes(self.rows[span as usize].span_id)
    }

    fn servers(&self) -> impl Iterator<Item = Server> + Clone {
        let called = (0..)
            .zip(self.facts)
            .filter(|(_, it)| it.role == Role::Serve && it.parent != 0 && it.counts());
        called.map(|(place, it)| Server {
            place,
            id: self.id(place),
            family: (it.parent, it.service),
            library: it.library,
            start: it.start,
            nanos: it.nanos,
        })
    }

    /// Orders the spans of one id. Of equally good parents the first is taken.
    fn rank(&self, span: u32) -> impl Ord {
        let it = self.at(span);
        (
            !it.counts(),
            it.kind != SpanKind::Client,
            it.role == Role::Work,
            !it.is_error(),
            self.rows[span as usize].hash,
        )
    }

    /// The span with the same id of which this one is a part, or the client half of a server.
    #[cold]
    fn twin_above(&self, span: u32, twins: &[(u64, u32)]) -> Option<Parent> {
        let (own, twins) = (
            self.at(span),
            twins.iter().take(MAX_SPANS_OF_ID).map(|twin| twin.1),
        );
        let is_whole = |twin: &u32| {
            own.has(mark::UNTIMED)
                && self.share_service(span, *twin)
                && (own.role == Role::Work || own.kind == self.at(*twin).kind)
        };
        let whole = twins
            .clone()
            .take_while(|twin| *twin != span)
            .find(is_whole);
        let clients = twins
            .filter(|twin| (own.kind, self.at(*twin).kind) == (SpanKind::Server, SpanKind::Client));
        whole
            .map(Parent::Whole)
            .or_else(|| self.first_of_one_service(clients))
    }

    #[inline]
    fn named_parent(&self, span: u32, ids: &[(u64, u32)]) -> Parent {
        let id = self.at(span).parent;
        if id == 0 {
            return Parent::None;
        }
        match &ids[ids.partition_point(|it| it.0 < id)..] {
            // Another version of the span would pass for its caller.
            _ if id == self.id(span) => Parent::Unknown,
            from_id @ [_, second, ..] if second.0 == id => self.shared_parent(span, from_id),
            [first, ..] if first.0 == id => Parent::Span(first.1),
            _ => Parent::Unknown,
        }
    }

    /// The children of a shared id belong to the span of their own service, and otherwise to the server.
    #[cold]
    fn shared_parent(&self, span: u32, from_id: &[(u64, u32)]) -> Parent {
        let twins = from_id
            .iter()
            .take(MAX_SPANS_OF_ID)
            .take_while(|it| it.0 == from_id[0].0)
            .map(|it| it.1);
        let fit = |twin: u32| {
            (
                self.share_service(span, twin),
                self.at(twin).kind == SpanKind::Server,
            )
        };
        let best = twins.clone().map(fit).max();
        self.first_of_one_service(twins.filter(|twin| Some(fit(*twin)) == best))
            .unwrap_or(Parent::Unknown)
    }

    fn first_of_one_service(&self, mut spans: impl Iterator<Item = u32>) -> Option<Parent> {
        let first = spans.next()?;
        let is_certain = spans.all(|other| self.share_service(first, other));
        Some(if is_certain {
            Parent::Span(first)
        } else {
            Parent::Unknown
        })
    }
}

impl Tree {
    /// Walks up from each span in the order of the ids. A walk that meets itself breaks its circle there.
    fn ordered(mut parents: Vec<Parent>, ids: &[(u64, u32)]) -> Self {
        let (mut order, mut walks) = (Vec::with_capacity(ids.len()), vec![None; ids.len()]);
        for &(_, start) in ids {
            let (before, mut span) = (order.len(), start);
            while walks[span as usize].is_none() {
                walks[span as usize] = Some(start);
                order.push(span);
                match parents[span as usize] {
                    Parent::Span(parent) if walks[parent as usize] == Some(start) => {
                        parents[span as usize] = Parent::Unknown
                    }
                    Parent::Span(parent) => span = parent,
                    _ => {}
                }
            }
            order[before..].reverse();
        }
        Self { parents, order }
    }

    /// The ancestors of a span, the nearest first.
    pub(crate) fn above(&self, span: u32) -> impl Iterator<Item = u32> {
        let parent = |span: &u32| match self.parents[*span as usize] {
            Parent::Span(parent) => Some(parent),
            _ => None,
        };
        std::iter::successors(parent(&span), parent)
    }
}
