//! Keeps the map true to all spans of a reopened trace, in whatever order they come.
//!
//! The edges of a trace follow from its set of spans. The node that has numbered a span counts the difference that it makes:
//! it withdraws the calls that were wrong, and counts them anew. All replicas apply spans in the same order, so the
//! differences of all nodes add up to the edges of the whole trace.

use std::collections::{BTreeSet, VecDeque};

use spandrel_model::batch::SpanKind;
use spandrel_model::ids::UnixNanos;
use spandrel_model::services::{Correction, EdgeKind, RowKey, Subject, TenantCounter};

use super::relatives::{Edge, Id, Relatives};
use crate::counting::{MapSpan, Name};
use crate::limits::MAX_NESTED_CALLS;
use crate::symbols::{Symbol, Symbols};

/// A span whose edge depends on other spans.
#[derive(Debug)]
struct Call {
    span: MapSpan<u32>,
    /// The edge on which the map has it.
    counted: Option<Edge>,
    /// The call and the edge as which it was counted first. The counters for Prometheus cannot shrink, and keep it there.
    first: Option<(u32, Edge)>,
    is_waiting: bool,
}

#[derive(Debug, Default)]
pub(super) struct Edges {
    relatives: Relatives,
    /// Services, queues and peers. None is ever released.
    names: Symbols<Name>,
    calls: Vec<Call>,
    /// The kinds and numbers of the calls whose edges depend on each id: their own, and the parent's of a server.
    dependents: BTreeSet<(Id, SpanKind, u32)>,
    /// The calls whose edges may have changed, and since when. They wait for further spans, which saves corrections.
    waiting: VecDeque<(u32, UnixNanos)>,
}

impl Edges {
    pub(super) fn memory_bytes(&self) -> usize {
        self.relatives.memory_bytes()
            + usize::try_from(self.names.bytes()).unwrap_or_default()
            + self.calls.capacity() * size_of::<Call>()
            // The nodes of the tree are at least half full.
            + self.dependents.len() * 2 * size_of::<(Id, SpanKind, u32)>()
            + self.waiting.capacity() * size_of::<(u32, UnixNanos)>()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a new span. Returns the number of its call, if it has one.
    pub(super) fn add(&mut self, span: &MapSpan<impl AsRef<[u8]>>, now: UnixNanos) -> Option<u32> {
        let span = span.with_names(|name| self.names.intern(name, &()));
        for id in self.relatives.add(&span).into_iter().flatten() {
            let from_id = self.dependents.range((id, SpanKind::Unspecified, 0)..);
            for (.., number) in from_id.take_while(|dependent| dependent.0 == id) {
                let call = &mut self.calls[*number as usize];
                // An import must not add an error for Prometheus.
                call.span.at.is_current &= call.first.is_none() || span.at.is_current;
                if !std::mem::replace(&mut call.is_waiting, true) {
                    self.waiting.push_back((*number, now));
                }
            }
        }
        let number = u32::try_from(self.calls.len())
            .ok()
            .filter(|_| span.role.has_edge)?;
        self.dependents.insert((span.id, span.kind, number));
        if span.kind == SpanKind::Server {
            self.dependents.insert((span.parent, span.kind, number));
        }
        self.waiting.push_back((number, now));
        self.calls.push(Call {
            span,
            counted: None,
            first: None,
            is_waiting: true,
        });
        Some(number)
    }

    /// Takes it that the spans so far are counted, here or on another node.
    pub(super) fn assume_counted(&mut self) {
        self.settle(|_| true, None);
    }

    /// The same, except for some calls that have waited since a time. An unreadable history lacks them.
    pub(super) fn assume_counted_except(&mut self, open: &[MapSpan<Box<[u8]>>], since: UnixNanos) {
        let calls = (0..).zip(&self.calls).take_while(|_| !open.is_empty());
        let mut known = BTreeSet::from_iter(calls.map(|(number, call)| (call.span.key(), number)));
        let numbers = Vec::from_iter(open.iter().filter_map(|span| {
            let equal = (span.key(), 0)..=(span.key(), u32::MAX);
            let found = known
                .extract_if(equal, |_| true)
                .next()
                .map(|(_, number)| number);
            Some((found.or_else(|| self.add(span, since))?, span.at))
        }));
        self.assume_counted();
        for (number, at) in numbers {
            let call = &mut self.calls[number as usize];
            (call.counted, call.first, call.is_waiting, call.span.at) = (None, None, true, at);
            self.waiting.push_back((number, since));
        }
    }

    /// Counts the changes that have waited since a time which `is_due`.
    pub(super) fn settle(
        &mut self,
        is_due: impl Fn(UnixNanos) -> bool,
        mut counter: Option<&mut TenantCounter<'_>>,
    ) {
        while let Some(&(number, _)) = self.waiting.front().filter(|(_, since)| is_due(*since)) {
            self.waiting.pop_front();
            self.recount(number, &mut counter);
        }
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
    }

    fn recount(&mut self, number: u32, counter: &mut Option<&mut TenantCounter<'_>>) {
        let call = &mut self.calls[number as usize];
        let (span, first, edge) = (call.span, call.first, self.relatives.edge_of(&call.span));
        call.is_waiting = false;
        match std::mem::replace(&mut call.counted, edge) {
            counted if counted == edge => return,
            Some(wrong) => self.count(&span, wrong, Some(Correction::Withdrawn), counter),
            None => {}
        }
        let Some(edge) = edge else { return };
        let first = first.or_else(|| self.take_outer(&span));
        self.count(&span, edge, first.map(|_| Correction::Recounted), counter);
        let (first_call, mut first_edge) = first.unwrap_or((number, edge));
        if edge.has_failed && !std::mem::replace(&mut first_edge.has_failed, true) {
            let mut failed = self.calls[first_call as usize].span;
            failed.at.is_current &= span.at.is_current;
            self.count(&failed, first_edge, Some(Correction::Failed), counter);
        }
        self.calls[number as usize].first = Some((first_call, first_edge));
    }

    /// Takes the first count of a span's call from the client or the consumer that has stood for it.
    fn take_outer(&mut self, span: &MapSpan<u32>) -> Option<(u32, Edge)> {
        let mut spans = self.relatives.outer_spans(span).take(MAX_NESTED_CALLS);
        spans.find_map(|(kind, id)| {
            let (.., outer) = self
                .dependents
                .range((id, kind, 0)..=(id, kind, u32::MAX))
                .next()?;
            self.calls[*outer as usize].first.take()
        })
    }

    fn count(
        &self,
        span: &MapSpan<u32>,
        edge: Edge,
        correction: Option<Correction>,
        counter: &mut Option<&mut TenantCounter<'_>>,
    ) {
        let Some(counter) = counter else { return };
        let name = |number| self.names.get(number).map_or(&[][..], Symbol::borrow);
        let other = match edge.kind {
            EdgeKind::FromService => RowKey::service(name(edge.other)),
            _ => name(edge.other),
        };
        let key = RowKey::of_edge(name(span.service), edge.kind, other);
        let key = correction.map_or(key, |correction| key.corrected(correction));
        counter.count((Subject::Edges, span.at), key, span.nanos, edge.has_failed);
    }
}
