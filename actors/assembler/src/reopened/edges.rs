//! Keeps requests and the map true to all spans of a reopened trace, in whatever order they come.
//!
//! Both follow from the set of spans. The node that has numbered a span counts the difference that it makes: it withdraws
//! what was wrong, and counts it anew. All replicas apply spans in the same order, so the differences of all nodes add up to
//! the whole trace.

use std::collections::{BTreeSet, VecDeque};

use spandrel_model::ids::UnixNanos;
use spandrel_model::services::{Correction, CountedAt, TenantCounter};

use super::first_counts::FirstCounts;
use crate::counting::{Edge, Facts, Name, Named, Outcome, Relations, Spans};
use crate::entry::{NO_CLASS, Row};
use crate::symbols::{SharedTexts, Symbols};

/// Invariants: `rows` and `facts` have each span, in the order of arrival; `counted` has the first of them.
#[derive(Debug, Default)]
pub(crate) struct Edges {
    rows: Vec<Row>,
    facts: Vec<Facts>,
    /// No name is ever released.
    names: Symbols<Name>,
    counted: Vec<Outcome>,
    first: FirstCounts,
    /// The number of spans that are counted, here or on another node, although `counted` may not have them yet.
    assumed: usize,
    /// The numbers of spans that it had at some times. New spans wait for further ones, which saves corrections.
    waiting: VecDeque<(usize, UnixNanos)>,
}

impl Edges {
    pub(super) fn memory_bytes(&self) -> usize {
        self.rows.capacity() * size_of::<Row>()
            + self.facts.capacity() * size_of::<Facts>()
            + usize::try_from(self.names.bytes()).unwrap_or_default()
            + self.counted.capacity() * size_of::<Outcome>()
            + self.first.memory_bytes()
            + self.waiting.capacity() * size_of::<(usize, UnixNanos)>()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn spans(&self) -> &[Facts] {
        &self.facts
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.rows.iter().map(|row| row.hash())
    }

    pub(super) fn add(&mut self, named: &Named<'_>, now: UnixNanos) {
        self.push(
            Row::new(named.span.span_id, named.span.hash, NO_CLASS),
            named.facts,
            named.names(),
            now,
        );
    }

    /// Adds a new span with the texts of its service, its operation and its target.
    pub(crate) fn push(
        &mut self,
        row: Row,
        mut facts: Facts,
        names: [[&[u8]; 3]; 3],
        now: UnixNanos,
    ) {
        [facts.service, facts.operation, facts.target] =
            names.map(|texts| self.names.hold(texts, &SharedTexts::none()));
        self.rows.push(row);
        self.facts.push(facts);
        self.waiting.pop_back_if(|(_, since)| *since == now);
        self.waiting.push_back((self.rows.len(), now));
    }

    /// Takes it that the spans so far are counted.
    pub(super) fn assume_counted(&mut self) {
        (self.assumed, self.waiting) = (self.rows.len(), VecDeque::new());
    }

    /// The same for the spans that were just read, except for those that an entry has left to count.
    pub(super) fn assume_counted_except(&mut self, left: &Self) {
        let Some(&(_, since)) = left.waiting.back() else {
            return self.assume_counted();
        };
        let hashes = BTreeSet::from_iter(left.hashes());
        let read = self.rows.iter().copied().zip(self.facts.iter().copied());
        (self.rows, self.facts) = read
            .filter(|(row, _)| !hashes.contains(&row.hash()))
            .unzip();
        self.assume_counted();
        for (row, facts) in left.rows.iter().zip(&left.facts) {
            let names =
                [facts.service, facts.operation, facts.target].map(|name| left.names.texts(name));
            self.push(*row, *facts, names, since);
        }
    }

    /// Counts the spans that have waited since a time which `is_due`, and corrects the earlier ones. Returns whether there were any.
    pub(super) fn settle(
        &mut self,
        is_due: impl Fn(UnixNanos) -> bool,
        counter: &mut TenantCounter<'_>,
    ) -> bool {
        let due = std::iter::from_fn(|| self.waiting.pop_front_if(|(_, since)| is_due(*since)));
        let Some((due, _)) = due.last() else {
            return false;
        };
        if self.assumed > self.counted.len() {
            self.recount(self.assumed, self.assumed, None);
        }
        self.recount(due, self.facts.len(), Some(counter));
        true
    }

    /// Makes the first `due` spans count as the first `known` ones say.
    fn recount(&mut self, due: usize, known: usize, counter: Option<&mut TenantCounter<'_>>) {
        let spans = Spans {
            rows: &self.rows,
            facts: &self.facts[..known],
            names: &self.names,
        };
        let (new, tree) = (&self.facts[self.counted.len()..due], spans.tree());
        let relations = Relations::new(spans, &tree);
        let outcomes = (0..).take(due).map(|span| relations.outcome(span));
        let mut before = std::mem::replace(&mut self.counted, outcomes.collect());
        before.extend(
            (0..)
                .skip(before.len())
                .zip(new)
                .map(|(span, facts)| Outcome::on_arrival(span, facts)),
        );
        let changes = self.first.follow(spans, &tree, [&before, &self.counted]);
        let Some(counter) = counter else { return };
        // An import must not move the counters for Prometheus.
        let is_current = new.iter().any(|span| span.at.is_current);
        let mut count = |edge: Edge, correction: Option<Correction>| {
            let at = spans.facts[edge.span as usize].at;
            spans.count_edge(
                edge,
                CountedAt {
                    is_current: at.is_current && is_current,
                    ..at
                },
                correction,
                counter,
            );
        };
        changes
            .into_iter()
            .for_each(|(edge, correction)| count(edge, correction));
        for ((span, before), after) in spans.facts.iter().zip(&before).zip(&self.counted) {
            if before.request != after.request {
                spans.correct_request(
                    span,
                    |span| spans.names.texts(spans.facts[span as usize].operation)[0],
                    [before.request, after.request],
                    counter,
                );
            }
        }
    }
}
