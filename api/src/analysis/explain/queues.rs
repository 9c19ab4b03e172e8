//! Finds backlogs and messages that no consumer takes. A consumer in a trace of its own is joined to its producer by
//! fetching the trace of its first link, for a few messages of each period.

use std::collections::{BTreeMap, BTreeSet};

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

/// The waits of each process from which the shortest one tells the error of its clock.
const WAITS_PER_PROCESS: usize = 5;
/// The least value of Kendall's τ for waits that change steadily.
const STEADY_PAIRS: f64 = 0.7;
/// The variance that each message adds to a ratio of two counts, for those that cross the ends of a period.
const EDGE_VARIANCE: f64 = 0.25;

/// The reason of a longer wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delay {
    Backlog,
    /// The waits differ, but so may the clocks of their processes.
    Unclear,
    /// A wrong clock looks the same.
    Fixed,
}

/// An estimated number of messages.
#[derive(Clone, Copy, Default)]
struct Messages {
    count: f64,
    /// The variance that comes from reading only some traces.
    variance: f64,
}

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

    /// The waits that have grown.
    pub(super) fn longer_waits(&self) -> Vec<(Change, Delay)> {
        let changes = self.waits().filter_map(|key| self.change(key, Bar::CAUSE));
        let judged = changes.filter(Change::is_large).map(|change| {
            // Only a few links were followed.
            let [_, taken] = self.sides((change.key.0, Measure::Taken));
            let traces = change.traces.max(Points::of(self, &taken).weight());
            (Change { traces, ..change }, self.delay(change.key))
        });
        judged.collect()
    }

    fn delay(&self, key: Key) -> Delay {
        let sides = self.sides(key);
        if self.varied_waits(without_clocks(sides.clone())).is_some() {
            return Delay::Backlog;
        }
        // Little is left of the waits of processes that have only a few.
        let processes = BTreeSet::from_iter(sides[AFTER].iter().flat_map(|one| &one.sets[..2]));
        let are_few = sides[AFTER].len() < WAITS_PER_PROCESS * processes.len();
        match self.varied_waits(sides) {
            Some(long) if self.follow_time(&long) => Delay::Backlog,
            Some(_) if are_few => Delay::Unclear,
            _ => Delay::Fixed,
        }
    }

    /// The long waits of the period, if the mean has grown and they differ from each other.
    fn varied_waits(&self, mut sides: [Vec<Observation>; 2]) -> Option<Vec<Observation>> {
        let [before, after] = sides.each_ref().map(|side| Points::of(self, side));
        let least_ms = before.quantile(0.9) + LEAST_BACKLOG_MS;
        sides[AFTER].retain(|one| one.value() > least_ms);
        let long = Points::of(self, &sides[AFTER]);
        let spread = |side: &Points| side.quantile(0.9) - side.quantile(0.1);
        let are_varied = after.mean() - before.mean() >= LEAST_BACKLOG_MS
            && after.errors_from(&before, Scale::Time) >= CERTAIN
            && long.len() >= LEAST_TRACES
            && spread(&long) - spread(&before) >= BACKLOG_SPREAD * long.mean();
        are_varied.then(|| std::mem::take(&mut sides[AFTER]))
    }

    /// Whether waits grow or shrink steadily, by Kendall's test. The clocks of many processes do not drift together.
    fn follow_time(&self, waits: &[Observation]) -> bool {
        let start = |one: &Observation| self.traces[one.trace].planned.found.start;
        let mut score = 0.0;
        for (at, one) in waits.iter().enumerate() {
            for other in &waits[..at] {
                let by_value = one.value().total_cmp(&other.value()) as i8;
                score += f64::from(by_value * start(one).cmp(&start(other)) as i8);
            }
        }
        let (score, count) = (f64::abs(score), waits.len() as f64);
        let pairs = count * (count - 1.0) / 2.0;
        score >= STEADY_PAIRS * pairs
            && score >= CERTAIN * (pairs * (2.0 * count + 5.0) / 9.0).sqrt()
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
        let [was, now] = [BEFORE, AFTER].map(|side| taken[side].count / sent[side].count);
        let [earlier, expected] = [BEFORE, AFTER].map(|side| was * sent[side].count);
        // These are variances of logarithms, if nothing has changed. A consumer may want only some messages, by chance.
        let of_count = |one: Messages| one.variance / one.count.powi(2);
        let of_taken = (of_count(taken[BEFORE]) * earlier / expected)
            .max(taken[AFTER].variance / expected.powi(2));
        let of_choice =
            (EDGE_VARIANCE + (1.0 - was).max(0.0)) * (earlier.recip() + expected.recip());
        let counts = [sent[BEFORE], sent[AFTER], taken[BEFORE]].map(of_count);
        let variance = counts.iter().sum::<f64>() + of_taken + of_choice;
        // Messages beyond those that were sent are of unknown producers, or were sent in batches.
        let was = was.min(1.0);
        let share = 1.0 - now / was;
        let is_missed = was >= LEAST_FACTOR * now
            && share >= CERTAIN * variance.sqrt()
            && usual(&key).all(|one| one.value() <= most_wait_ms);
        is_missed.then(|| Change {
            key,
            means: [0.0, share],
            added_ms: share * FAILURE_MS,
            traces: sent[AFTER].count,
            least_ms: 0.0,
            service: self.places[key.0].service,
            silent: Some(key.0),
            canary: None,
        })
    }

    /// For each period, the messages that these observations stand for.
    fn messages<'a>(
        &self,
        all: impl Iterator<Item = &'a Observation>,
        of: fn(&Observation) -> f64,
    ) -> [Messages; 2] {
        let mut sides = [Messages::default(); 2];
        for one in all {
            let trace = &self.traces[one.trace];
            let side = &mut sides[trace.planned.side];
            side.count += trace.sent * of(one);
            side.variance += trace.sent * (trace.sent - 1.0).max(0.0) * of(one).powi(2);
        }
        sides
    }
}

/// The error of a clock is in all waits of its process, so it vanishes when the shortest one is subtracted.
fn without_clocks(mut sides: [Vec<Observation>; 2]) -> [Vec<Observation>; 2] {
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
    sides
}
