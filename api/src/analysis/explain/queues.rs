//! Finds backlogs and messages that no consumer takes. A consumer in a trace of its own is joined to its producer by
//! fetching the trace of its first link, for a few messages of each period.

use std::collections::BTreeMap;

use bytes::Bytes;
use spandrel_model::ids::TraceId;
use spandrel_model::meaning::Role;
use spandrel_model::otlp::{link_target, linked_span, links_of};

use super::changes::{Bar, Change, FAILURE_MS, LEAST_FACTOR};
use super::measure::{Measured, spans_of};
use super::places::PlaceId;
use super::record::{Key, Measure, Observation, Record};
use super::statistics::{CERTAIN, LEAST_TRACES, Points, Scale};
use super::values::Owner;
use super::{AFTER, BEFORE, ExplainRequest};
use crate::analysis::outline::Step;
use crate::input::time::nanos_to_ms;
use crate::limits::MAX_FOLLOWED_LINKS;

/// The milliseconds by which the mean wait must have grown, apart from what clocks can add.
const LEAST_BACKLOG_MS: f64 = 100.0;
/// The share of their length by which long waits must differ from each other. A clock that leaps adds the same to all.
const BACKLOG_SPREAD: f64 = 0.25;
/// The share of a period that messages may usually wait, if their numbers are to be compared.
const SHORT_WAIT: f64 = 0.1;

/// A message that a consumer has taken, and the span that has sent it.
#[derive(Clone, Copy)]
pub(super) struct Handover {
    pub(super) sender: TraceId,
    sender_span: u64,
    side: usize,
    consumer: PlaceId,
    /// The start of the consumer by its own clock, in nanoseconds since 1970.
    start: u64,
    taken: Observation,
}

impl Record {
    /// Remembers the first linked message of a trace that was just observed. One consumer gets at most half of the room.
    pub(super) fn note_handover(&mut self, trace: &Measured<'_>, side: usize) -> Option<()> {
        let at = (0..trace.contexts.len()).find(|at| trace.linked_messages(*at) > 0)?;
        let (context, number) = (trace.contexts[at], self.traces.len());
        let earlier = self.handovers.iter().filter(|one| one.side == side);
        let own = earlier.clone().filter(|one| one.consumer == context.place);
        if earlier.count() >= MAX_FOLLOWED_LINKS || own.count() >= MAX_FOLLOWED_LINKS / 2 {
            return None;
        }
        let link = links_of(context.message).next()?;
        let taken = self.all((context.place, Measure::Taken)).last();
        self.handovers.push(Handover {
            sender: link_target(link)?,
            sender_span: u64::from_be_bytes(linked_span(link).try_into().ok()?),
            side,
            consumer: context.place,
            start: trace.waits.steps[at].span.start,
            taken: *taken.filter(|one| one.trace == number)?,
        });
        Some(())
    }

    /// Measures the wait of a message. `pieces` has the trace of its sender.
    pub(super) fn add_sender(&mut self, handover: Handover, pieces: &[Bytes]) -> Option<()> {
        let (spans, messages) = spans_of(pieces)?;
        self.spans += messages.len();
        let steps = spans.waits().steps;
        let is_sender =
            |one: &&Step<'_>| one.span.id == handover.sender_span && one.span.role == Role::Send;
        let sender = steps.iter().find(is_sender)?;
        let (resource, message) = *messages.get(sender.index)?;
        let producer = self.places.number(sender, message)?;
        let owner = Owner {
            service: self.places[producer].service,
            is_resource: true,
        };
        let mut wait = Observation {
            sum: nanos_to_ms(handover.start.saturating_sub(sender.span.end)),
            spans: 1.0,
            impact: 1.0,
            ..handover.taken
        };
        wait.sets[1] = self.values.set_of(owner, resource);
        let key = (handover.consumer, Measure::Wait(producer));
        self.observations.entry(key).or_default().push(wait);
        Some(())
    }

    fn waits(&self) -> impl Iterator<Item = Key> {
        let keys = self.observations.keys().copied();
        keys.filter(|key| matches!(key.1, Measure::Wait(_)))
    }

    /// The waits that have grown, and whether that is a backlog. Otherwise a wrong clock would look the same.
    pub(super) fn longer_waits(&self) -> Vec<(Change, bool)> {
        let changes = self.waits().filter_map(|key| self.change(key, Bar::CAUSE));
        let judged = changes.filter(Change::is_large).map(|change| {
            // Only a few links were followed.
            let [_, taken] = self.sides((change.key.0, Measure::Taken));
            let traces = change.traces.max(Points::of(self, &taken).weight());
            (Change { traces, ..change }, self.is_backlog(change.key))
        });
        judged.collect()
    }

    /// The error of a clock is in all waits of its process, so it vanishes when the shortest one is subtracted.
    fn is_backlog(&self, key: Key) -> bool {
        let mut sides = self.sides(key);
        for (side, end) in [(BEFORE, 0), (BEFORE, 1), (AFTER, 0), (AFTER, 1)] {
            let mut shortest = BTreeMap::new();
            for one in &sides[side] {
                let least = shortest.entry(one.sets[end]).or_insert(f64::MAX);
                *least = one.value().min(*least);
            }
            for one in &mut sides[side] {
                one.sum = (one.sum - shortest[&one.sets[end]] * one.spans).max(0.0);
            }
        }
        let [before, after] = sides.each_ref().map(|side| Points::of(self, side));
        let least_ms = before.quantile(0.9) + LEAST_BACKLOG_MS;
        sides[AFTER].retain(|one| one.value() > least_ms);
        let long = Points::of(self, &sides[AFTER]);
        let spread = |side: &Points| side.quantile(0.9) - side.quantile(0.1);
        after.mean() - before.mean() >= LEAST_BACKLOG_MS
            && after.errors_from(&before, Scale::Time) >= CERTAIN
            && long.len() >= LEAST_TRACES
            && spread(&long) - spread(&before) >= BACKLOG_SPREAD * long.mean()
    }

    /// The linked consumers that take a smaller share of the messages of their producers.
    pub(super) fn missed_messages(&self, request: &ExplainRequest) -> Vec<Change> {
        let keys = Vec::from_iter(self.waits());
        let most_wait_ms = SHORT_WAIT * 1e3 * request.seconds(AFTER).min(request.seconds(BEFORE));
        keys.chunk_by(|one, other| one.0 == other.0)
            .filter_map(|own| self.missed(own, most_wait_ms))
            .collect()
    }

    /// `waits` has the keys of one consumer.
    fn missed(&self, waits: &[Key], most_wait_ms: f64) -> Option<Change> {
        let usual = |key: &Key| {
            let all = self.all(*key).iter();
            all.filter(|one| self.traces[one.trace].planned.side == BEFORE)
        };
        let waits = Vec::from_iter(waits.iter().filter(|key| usual(key).next().is_some()));
        let key = **waits.iter().max_by_key(|key| usual(key).count())?;
        let producers = waits.iter().filter_map(|key| match key.1 {
            Measure::Wait(producer) => Some(self.all((producer, Measure::Unanswered))),
            _ => None,
        });
        let sent = self.messages(producers.flatten(), |one| one.spans);
        let taken = self.messages(self.all((key.0, Measure::Taken)).iter(), |one| one.sum);
        let [was, now] = [BEFORE, AFTER].map(|side| taken[side].0 / sent[side].0);
        // The variance of the logarithm of a count is one divided by the traces that tell it.
        let counts = [sent[BEFORE], sent[AFTER], taken[BEFORE]].map(|(_, traces)| traces);
        let expected = taken[AFTER].1.max(counts[2] * counts[1] / counts[0]);
        let variance: f64 = counts.iter().chain([&expected]).map(|it| it.recip()).sum();
        let share = 1.0 - now / was;
        let is_missed = was >= LEAST_FACTOR * now
            && share >= CERTAIN * variance.sqrt()
            && usual(&key).all(|one| one.value() <= most_wait_ms);
        is_missed.then(|| Change {
            key,
            means: [0.0, share],
            added_ms: share * FAILURE_MS,
            traces: sent[AFTER].0,
            least_ms: 0.0,
            service: self.places[key.0].service,
            silent: Some(key.0),
        })
    }

    /// For each period, the messages that these observations stand for, and the number of observations.
    fn messages<'a>(
        &self,
        all: impl Iterator<Item = &'a Observation>,
        of: fn(&Observation) -> f64,
    ) -> [(f64, f64); 2] {
        let mut sides = [(0.0, 0.0); 2];
        for one in all {
            let trace = &self.traces[one.trace];
            let (messages, read) = &mut sides[trace.planned.side];
            (*messages, *read) = (*messages + trace.sent * of(one), *read + 1.0);
        }
        sides
    }
}
