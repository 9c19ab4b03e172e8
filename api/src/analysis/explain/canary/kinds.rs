//! Compares the requests of each customer and operation of GraphQL with their own past. A fast kind of request that has become
//! slow is lost in the mean of all.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::super::changes::{Bar, Change};
use super::super::mix::names_sender;
use super::super::record::{Key, Measure, Observation, Record};
use super::super::statistics::{LEAST_TRACES, LIKELY, Points};
use super::super::{AFTER, BEFORE};
use super::Canary;

/// The most kinds that are tested.
const MOST_KINDS: usize = 50;
/// Each kind multiplies the tests, and with them the differences by chance.
const FURTHER_ERRORS: f64 = 1.0;
/// Fewer traces say little about their own spread, so their standard errors count only by their share of this number.
const AMPLE_TRACES: usize = 10;
/// The other requests must have this part of the rise of a kind for the change to be one of all.
const SHARED_PART: f64 = 0.1;

impl Record {
    /// The most frequent kinds of the period. The narrowest comes first, because the plan of a slow customer says nothing more.
    /// Those with few traces come last, because they may be the users of that customer.
    pub(in super::super) fn kinds(&self) -> Vec<Canary> {
        let (values, mut counts) = (self.values.of_spans(), BTreeMap::<_, usize>::new());
        let traits = self.of_side(AFTER).flat_map(|one| &one.traits);
        for value in traits.filter_map(|(key, text)| values.get(&(key, text))) {
            *counts.entry(*value).or_default() += 1;
        }
        counts.retain(|_, count| *count >= Bar::KIND.canary_traces);
        let mut kinds = Vec::from_iter(counts);
        kinds.sort_by_key(|(_, count)| Reverse(*count));
        kinds.truncate(MOST_KINDS);
        let ample = kinds.partition_point(|(_, count)| *count >= AMPLE_TRACES);
        kinds[..ample].reverse();
        Vec::from_iter(kinds.iter().map(|(value, _)| self.canary(*value)))
    }

    /// The large changes of a time or of failures for some kinds, with the certainty that `errors` gives to one test.
    pub(in super::super) fn changes_among(
        &self,
        kinds: &[Canary],
        key: Key,
        errors: f64,
    ) -> Vec<Change> {
        let errors = errors + FURTHER_ERRORS;
        let (all, mut changes, mut affected) = (self.compared(key), Vec::new(), BTreeSet::new());
        let levelled = LazyCell::new(|| self.levelled(key, all.clone(), |it| !names_sender(it)));
        for kind in kinds {
            if let Some(change) = self.change_of(kind, key, &all, Bar::KIND)
                && self.errors_of_kind(
                    key,
                    without(kind.narrow(&levelled), &affected),
                    &levelled[BEFORE],
                ) >= errors
            {
                changes.push(change);
                affected.extend(kind.traces());
            }
        }
        if changes.is_empty() {
            return changes;
        }
        // A delay for everyone stands out in the fastest kinds, which are not to blame.
        let rest = without(levelled.clone(), &affected);
        // With logarithms, one long pause does not decide.
        let [was, now] = rest.each_ref().map(|side| {
            Points::of(self, side)
                .mean_of(|one| one.value.ln_1p())
                .exp()
        });
        let is_shared =
            |one: &Change| now - was >= SHARED_PART * (one.means[AFTER] - one.means[BEFORE]);
        let is_general = rest[AFTER].len() < AMPLE_TRACES
            || changes.iter().any(is_shared)
                && self.latest_errors(rest, |sides| self.errors_between(key, sides)) >= LIKELY;
        let general = is_general.then(|| self.change(key, Bar::FAINT)).flatten();
        general.map_or(changes, |change| vec![change])
    }

    /// A short past of its own may have been lucky, so such a kind must also be worse than the `usual` requests of all.
    fn errors_of_kind(&self, key: Key, own: [Vec<Observation>; 2], usual: &[Observation]) -> f64 {
        let is_short = Points::of(self, &own[BEFORE]).len() < AMPLE_TRACES;
        let most = if is_short {
            let plain = |[all, last]: [&Points; 2]| last.errors_from(all, key.1.scale());
            self.latest_errors([usual.to_vec(), own[AFTER].clone()], plain)
        } else {
            f64::MAX
        };
        most.min(self.latest_errors(own, |sides| self.errors_between(key, sides)))
    }

    /// Scales times so that all roots and values of the chosen traits have the same median in the baseline. A customer who
    /// turns to a slower operation has too few earlier requests for weights to make up for that.
    pub(in super::super) fn levelled(
        &self,
        key: Key,
        mut sides: [Vec<Observation>; 2],
        is_chosen: fn(&str) -> bool,
    ) -> [Vec<Observation>; 2] {
        if !matches!(key.1, Measure::Time | Measure::Request) {
            return sides;
        }
        let subject = |one: &Observation| {
            let trace = &self.traces[one.trace];
            let asked = trace.traits.iter().filter(|(key, _)| is_chosen(key));
            (trace.root, Vec::from_iter(asked))
        };
        let mut subjects = BTreeMap::<_, Vec<_>>::new();
        for one in &sides[BEFORE] {
            subjects.entry(subject(one)).or_default().push(*one);
        }
        subjects.retain(|_, own| own.len() >= LEAST_TRACES);
        // Tests compare ln(1 + x), so 1 + x is scaled.
        let median = |own: &[Observation]| 1.0 + Points::of(self, own).quantile(0.5);
        let medians = BTreeMap::from_iter(subjects.into_iter().map(|(it, own)| (it, median(&own))));
        let overall = median(&sides[BEFORE]);
        for one in sides.iter_mut().flatten() {
            if let Some(usual) = medians.get(&subject(one)) {
                one.sum = (one.sum + one.spans) * overall / usual - one.spans;
            }
        }
        sides
    }

    /// The most standard errors by which the period, or one of its last parts, is worse than the baseline. The counts show no
    /// onset for one kind.
    fn latest_errors(
        &self,
        [before, mut after]: [Vec<Observation>; 2],
        test: impl Fn([&Points; 2]) -> f64,
    ) -> f64 {
        after.sort_by_key(|one| Reverse(self.traces[one.trace].planned.found.start));
        let usual = Points::of(self, &before);
        let lengths = std::iter::successors(Some(after.len()), |length| {
            (*length > AMPLE_TRACES).then(|| AMPLE_TRACES.max(length * 3 / 4))
        });
        let errors = |last: Points| {
            let share = last.len().min(AMPLE_TRACES) as f64 / AMPLE_TRACES as f64;
            share * test([&usual, &last])
        };
        let parts = lengths.map(|length| Points::of(self, &after[..length]));
        let worse = parts.filter(|last| last.mean() > usual.mean());
        worse.map(errors).fold(0.0, f64::max)
    }
}

fn without(mut sides: [Vec<Observation>; 2], traces: &BTreeSet<usize>) -> [Vec<Observation>; 2] {
    for side in &mut sides {
        side.retain(|one| !traces.contains(&one.trace));
    }
    sides
}
