//! Finds the measures whose change is certain and large.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::limits::EXPORT_DELAY_NANOS;
use spandrel_model::meaning::Role;

use super::places::PlaceId;
use super::record::{Key, Measure, Observation, Record};
use super::slower_root::MUCH_SLOWER;
use super::statistics::{
    CERTAIN, ENOUGH_TRACES, LEAST_TRACES, LIKELY, Point, Points, Scale, ratio,
};
use super::values::ValueId;
use super::{AFTER, BEFORE};
use crate::analysis::spans::Name;
use crate::input::time::nanos_to_ms;

/// The factor by which a time or a number of calls must change.
pub(super) const LEAST_FACTOR: f64 = 1.5;
/// A time must add so many milliseconds to a request, or this share of its earlier duration.
pub(super) const LEAST_ADDED_MS: f64 = 20.0;
const LEAST_ADDED_SHARE: f64 = 0.2;
/// So many more calls count with few traces too. Otherwise the paths that requests take change in bursts.
const LOOP_CALLS: f64 = 5.0;
/// The rise of a share of failed or unanswered calls.
pub(super) const LEAST_RISE: f64 = 0.02;
/// A failed request counts as at least so much lost time.
pub(super) const FAILURE_MS: f64 = 1_000.0;
/// Calls have only moved if less than this share of their change remains in the sum over all addresses.
const REMAINING_SHARE: f64 = 0.5;

/// The least size of a change.
#[derive(Clone, Copy)]
pub(super) struct Bar {
    /// The standard errors between the means.
    errors: f64,
    /// The factor between the times.
    pub(super) factor: f64,
    /// The rise of a share.
    rise: f64,
    /// The traces from which a few processes are tested alone. The first requests of a new one may find cold caches.
    pub(super) canary_traces: usize,
}

impl Bar {
    pub(super) const CAUSE: Self = Self {
        errors: CERTAIN,
        factor: LEAST_FACTOR,
        rise: LEAST_RISE,
        canary_traces: 10,
    };
    pub(super) const SUSPICION: Self = Self {
        errors: LIKELY,
        canary_traces: LEAST_TRACES,
        ..Self::CAUSE
    };
    /// The size of a change for one kind of request. Its certainty has a test of its own.
    pub(super) const KIND: Self = Self {
        errors: Self::FAINT.errors,
        factor: 2.0,
        canary_traces: 5,
        ..Self::CAUSE
    };
    pub(super) const SLIGHT: Self = Self {
        factor: 1.1,
        ..Self::CAUSE
    };
    /// Such a change is probably no chance, although it is small.
    pub(super) const NOTICEABLE: Self = Self {
        errors: LIKELY,
        ..Self::SLIGHT
    };
    /// Such a change is worth a search for the processes that carry it.
    pub(super) const FAINT: Self = Self {
        errors: 2.0,
        rise: LEAST_RISE / 4.0,
        ..Self::SLIGHT
    };
    /// The size of a change in a part of the time that is worth a comparison of its own.
    pub(super) const LEAD: Self = Self {
        factor: MUCH_SLOWER,
        ..Self::FAINT
    };
    /// Such a rise may lie behind the failures of a request, which may make many calls.
    pub(super) const ORIGIN: Self = Self {
        rise: 0.0,
        ..Self::FAINT
    };
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Change {
    pub(super) key: Key,
    pub(super) means: [f64; 2],
    /// The time that it adds to each trace that has the key.
    pub(super) added_ms: f64,
    /// The number of those traces.
    pub(super) traces: f64,
    /// The time that it must add to be large.
    pub(super) least_ms: f64,
    /// The service that is blamed.
    pub(super) service: Name,
    /// The place that has stopped answering.
    pub(super) silent: Option<PlaceId>,
    /// The figures are those of the processes or requests with this value alone.
    pub(super) canary: Option<ValueId>,
}

impl Change {
    pub(super) fn lost_ms(&self) -> f64 {
        self.added_ms * self.traces
    }

    pub(super) fn is_large(&self) -> bool {
        self.added_ms >= self.least_ms
    }

    pub(super) fn has_risen(&self) -> bool {
        self.means[AFTER] > self.means[BEFORE]
    }
}

impl Measure {
    pub(super) fn scale(self) -> Scale {
        match self {
            Self::Time | Self::Gap(_) | Self::Wait(_) | Self::Parent | Self::Request => Scale::Time,
            Self::Calls(_) | Self::Taken | Self::Answer(_) => Scale::Calls,
            Self::Unanswered => Scale::Share,
            Self::Failed | Self::Outcome => Scale::Failures,
        }
    }
}

impl Record {
    /// The large changes, and the places whose children only have other names now.
    pub(super) fn changes(&self, bar: Bar) -> (Vec<Change>, BTreeSet<PlaceId>) {
        let change = |key| match self.change(key, bar) {
            Some(change) if change.is_large() => Some(change),
            small => self.change_of_release(key, bar).or(small),
        };
        let mut changes = Vec::from_iter(self.suspect_keys().filter_map(change));
        changes.retain(|one| !self.is_rebalanced(one));
        keep_large(&mut changes);
        let by_place = changes.chunk_by(|one, other| one.key.0 == other.key.0);
        let renamed = BTreeSet::from_iter(
            by_place
                .filter(|own| self.is_rearranged(own))
                .map(|own| own[0].key.0),
        );
        changes.retain(|one| one.key.1.scale() != Scale::Calls || !renamed.contains(&one.key.0));
        if changes.is_empty() {
            changes = self.changes_of_processes(bar);
        }
        if changes.is_empty() {
            changes = self.causes_of_outcomes(bar);
        }
        (changes, renamed)
    }

    /// The keys whose changes lie at an origin.
    pub(super) fn suspect_keys(&self) -> impl Iterator<Item = Key> {
        self.observations
            .keys()
            .copied()
            .filter(|&(place, measure)| match measure {
                Measure::Time | Measure::Failed => !self.is_usually_answered(place),
                Measure::Gap(_) | Measure::Unanswered | Measure::Calls(_) => true,
                _ => false,
            })
    }

    /// If the answer to such a call is lost, the call has the callee's time and failures.
    pub(super) fn is_usually_answered(&self, place: PlaceId) -> bool {
        self.places[place].role != Role::Send
            && self.answers(place).next().is_some()
            && self.means((place, Measure::Unanswered))[BEFORE] <= 0.5
    }

    /// The change of a key, if it reaches the bar.
    pub(super) fn change(&self, key: Key, bar: Bar) -> Option<Change> {
        self.change_between(key, &self.compared(key), bar)
    }

    pub(super) fn change_between(
        &self,
        key: Key,
        sides: &[Vec<Observation>; 2],
        bar: Bar,
    ) -> Option<Change> {
        let points = sides.each_ref().map(|side| Points::of(self, side));
        let ([before, after], scale) = (&points, key.1.scale());
        let added_ms = self.added_ms(key, &points, bar).filter(|ms| *ms > 0.0)?;
        // A low bar only chooses what is tested further.
        let is_clear = after.errors_from(before, scale) >= bar.errors
            && (bar.errors < LIKELY || self.errors_between(key, [before, after]) >= bar.errors);
        is_clear.then(|| Change {
            key,
            means: [before.mean(), after.mean()],
            added_ms,
            traces: after.weight(),
            least_ms: match scale {
                Scale::Time => least_ms(before.mean_of(|one| one.request_ms)),
                _ => 0.0,
            },
            service: self.places[key.0].service,
            silent: None,
            canary: None,
        })
    }

    /// The time that a change adds to each of its traces; `None` if the means differ too little.
    fn added_ms(&self, key: Key, sides: &[Points; 2], bar: Bar) -> Option<f64> {
        let mean_of = |of: fn(&Point) -> f64| sides.each_ref().map(|side| side.mean_of(of));
        let ([before, after], [was, now]) = (sides, mean_of(|one| one.value));
        let ([usual_ms, request_ms], [usual_batch, batch]) =
            (mean_of(|one| one.request_ms), mean_of(|one| one.batch));
        // The work of a consumer may be the same for each batch, or for each message.
        let role = self.places[key.0].role;
        let grows = (role == Role::Work || role.consumes()) && !matches!(key.1, Measure::Wait(_));
        let scaled = was * if grows { batch / usual_batch } else { 1.0 };
        let (least, most) = (was.min(scaled), was.max(scaled));
        match key.1.scale() {
            // The added millisecond keeps tiny spans from counting as doubled.
            Scale::Time => (now + 1.0 >= bar.factor * (most + 1.0))
                .then(|| after.mean_of(|one| (one.value - was) * one.impact)),
            Scale::Calls => {
                let is_known = before.len().min(after.len()) as f64 >= ENOUGH_TRACES
                    || now - was >= LOOP_CALLS;
                let share = (now - was).abs() / now.max(was).max(1.0);
                (is_known && (now >= LEAST_FACTOR * most || least >= LEAST_FACTOR * now))
                    .then_some(share * usual_ms.max(request_ms))
            }
            Scale::Share | Scale::Failures => (now - was >= bar.rise).then(|| {
                let impact = after.mean_of(|one| ratio(one.impact, one.spans)) / now;
                (now - was) * impact.min(1.0) * request_ms.max(FAILURE_MS)
            }),
        }
    }

    /// The observations from which a change was found.
    pub(super) fn sides_of(&self, change: &Change) -> [Vec<Observation>; 2] {
        let all = self.compared(change.key);
        let narrow = |value| self.canary(value).narrow(&all);
        change.canary.map(narrow).unwrap_or(all)
    }

    /// The observations that the test of a key uses.
    pub(super) fn compared(&self, (place, measure): Key) -> [Vec<Observation>; 2] {
        let is_of_children = matches!(measure, Measure::Calls(_));
        let mut sides = self.sides((
            place,
            if is_of_children {
                Measure::Parent
            } else {
                measure
            },
        ));
        if is_of_children {
            for parent in sides.iter_mut().flatten() {
                parent.sum = self.children_of(parent, (place, measure));
            }
        }
        if self.places[place].role == Role::Send
            && (is_of_children || measure == Measure::Unanswered)
        {
            // A message that is younger than the usual wait may still be in its queue.
            let least_age = self
                .answers(place)
                .map(|(_, answers)| longest_ms(answers))
                .fold(0.0, f64::max);
            let age = |one: &Observation| {
                self.now
                    .minus(EXPORT_DELAY_NANOS)
                    .since(self.traces[one.trace].planned.found.start)
            };
            sides
                .iter_mut()
                .for_each(|side| side.retain(|one| nanos_to_ms(age(one)) >= least_age));
        }
        sides
    }

    /// The number of calls that a key counts below the spans of an observation.
    fn children_of(&self, parent: &Observation, key: Key) -> f64 {
        let (children, process) = (self.all(key), |one: &Observation| (one.trace, one.sets[0]));
        children
            .binary_search_by_key(&process(parent), process)
            .map_or(0.0, |at| children[at].sum)
    }

    fn means(&self, key: Key) -> [f64; 2] {
        self.sides(key).map(|side| Points::of(self, &side).mean())
    }

    /// Whether a change in the number of calls to one address is made up for by the other addresses of its service.
    pub(super) fn is_rebalanced(&self, change: &Change) -> bool {
        let (parent, Measure::Calls(call)) = change.key else {
            return false;
        };
        let callees = self.callees(call);
        let is_alike = |measure: &Measure| {
            matches!(*measure, Measure::Calls(other)
                if self.places[other].template == self.places[call].template
                    && self.places[other].role == self.places[call].role
                    && self.callees(other) == callees)
        };
        let alike = Vec::from_iter(self.measures(parent).filter(is_alike));
        if callees.is_empty() || alike.len() < 2 {
            return false;
        }
        let [was, now] = self.sides_of(change).map(|mut side| {
            for one in &mut side {
                let calls = alike.iter().map(|it| self.children_of(one, (parent, *it)));
                one.sum = calls.sum();
            }
            Points::of(self, &side).mean()
        });
        (now - was) / (change.means[AFTER] - change.means[BEFORE]) < REMAINING_SHARE
    }

    /// The services that have served the calls of a place, in either period.
    fn callees(&self, call: PlaceId) -> BTreeSet<Name> {
        let callees = self.measures(call).filter_map(|measure| match measure {
            Measure::Answer(callee) if !self.places[callee].role.consumes() => {
                Some(self.places[callee].service)
            }
            _ => None,
        });
        callees.collect()
    }

    /// Whether the changes of a place are those of a release that adds or renames spans, and takes no longer.
    fn is_rearranged(&self, changes: &[Change]) -> bool {
        let calls = changes.iter().filter_map(|one| match one.key.1 {
            Measure::Calls(child) => Some((self.places[child].role, one.means)),
            _ => None,
        });
        let (more, fewer): (Vec<_>, Vec<_>) = calls.partition(|(_, [was, now])| now > was);
        let vanished: f64 = fewer.iter().map(|(_, [was, now])| was - now).sum();
        let is_harmless = |&(role, [was, now]): &(Role, [f64; 2])| {
            was == 0.0 && (role == Role::Work && now < LOOP_CALLS || now < LEAST_FACTOR * vanished)
        };
        let [before, after] = self
            .sides((changes[0].key.0, Measure::Parent))
            .map(|side| Points::of(self, &side));
        let is_slower = after.mean() - before.mean()
            >= least_ms(before.mean_of(|one| one.request_ms))
            && after.errors_from(&before, Scale::Time) >= CERTAIN;
        !more.is_empty() && more.iter().all(is_harmless) && !is_slower
    }
}

fn least_ms(request_ms: f64) -> f64 {
    LEAST_ADDED_MS.min(LEAST_ADDED_SHARE * request_ms)
}

/// The 99th percentile of the times by which answers had ended.
fn longest_ms(mut answers: Vec<Observation>) -> f64 {
    answers.sort_by(|one, other| other.request_ms.total_cmp(&one.request_ms));
    answers
        .get(answers.len() / 100)
        .map_or(0.0, |one| one.request_ms)
}

/// A starved process is a little slower in each of its spans, so the small changes of a service's own times count together.
fn keep_large(changes: &mut Vec<Change>) {
    let is_part = |one: &Change| one.key.1 == Measure::Time && !one.is_large();
    let mut together = BTreeMap::<Name, (f64, f64)>::new();
    for one in changes.iter().filter(|one| is_part(one)) {
        let (lost, needed) = together.entry(one.service).or_default();
        *lost += one.lost_ms();
        *needed = needed.max(one.least_ms * one.traces);
    }
    changes.retain(|one| {
        one.is_large() || is_part(one) && together[&one.service].0 >= together[&one.service].1
    });
}
