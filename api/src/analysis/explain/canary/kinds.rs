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

impl Record {
    /// The times and failures that have changed much for some kinds, with the certainty that `errors` gives to one test.
    pub(in super::super) fn changes_of_kinds(&self, errors: f64) -> Vec<Change> {
        let (values, mut counts) = (self.values.of_spans(), BTreeMap::<_, usize>::new());
        let traits = self.of_side(AFTER).flat_map(|one| &one.traits);
        for value in traits.filter_map(|(key, text)| values.get(&(key, text))) {
            *counts.entry(*value).or_default() += 1;
        }
        counts.retain(|_, count| *count >= Bar::KIND.canary_traces);
        let mut kinds = Vec::from_iter(counts);
        kinds.sort_by_key(|(_, count)| Reverse(*count));
        let kinds = Vec::from_iter(
            kinds
                .iter()
                .take(MOST_KINDS)
                .map(|(value, _)| self.canary(*value)),
        );
        let keys = self
            .suspect_keys()
            .filter(|key| matches!(key.1, Measure::Time | Measure::Failed));
        keys.flat_map(|key| self.changes_among(&kinds, key, errors + FURTHER_ERRORS))
            .collect()
    }

    fn changes_among(&self, kinds: &[Canary], key: Key, errors: f64) -> Vec<Change> {
        let (all, mut changes, mut affected) = (self.compared(key), Vec::new(), BTreeSet::new());
        let levelled = LazyCell::new(|| self.levelled(key, all.clone()));
        // The narrowest comes first. The plan of a slow customer says nothing more.
        for kind in kinds.iter().rev() {
            if let Some(change) = self.change_of(kind, key, &all, Bar::KIND)
                && self.latest_errors(key, without(kind.narrow(&levelled), &affected)) >= errors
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
        let is_general =
            rest[AFTER].len() < Bar::KIND.canary_traces || self.latest_errors(key, rest) >= LIKELY;
        let general = is_general.then(|| self.change(key, Bar::FAINT)).flatten();
        general.map_or(changes, |change| vec![change])
    }

    /// Scales times so that all roots, paths and operations of GraphQL have the same median in the baseline. A customer who
    /// turns to a slower one has too few earlier requests for weights to make up for that.
    fn levelled(&self, key: Key, mut sides: [Vec<Observation>; 2]) -> [Vec<Observation>; 2] {
        if key.1 != Measure::Time {
            return sides;
        }
        let subject = |one: &Observation| {
            let trace = &self.traces[one.trace];
            let asked = trace.traits.iter().filter(|(key, _)| !names_sender(key));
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
    fn latest_errors(&self, key: Key, [before, mut after]: [Vec<Observation>; 2]) -> f64 {
        after.sort_by_key(|one| Reverse(self.traces[one.trace].planned.found.start));
        let usual = Points::of(self, &before);
        let least = Bar::KIND.canary_traces;
        let lengths = std::iter::successors(Some(after.len()), |length| {
            (*length > least).then(|| least.max(length * 3 / 4))
        });
        let parts = lengths.map(|length| Points::of(self, &after[..length]));
        let worse =
            parts.filter(|last| last.len().min(usual.len()) >= least && last.mean() > usual.mean());
        worse
            .map(|last| last.errors_from(&usual, key.1.scale()))
            .fold(0.0, f64::max)
    }
}

fn without(mut sides: [Vec<Observation>; 2], traces: &BTreeSet<usize>) -> [Vec<Observation>; 2] {
    for side in &mut sides {
        side.retain(|one| !traces.contains(&one.trace));
    }
    sides
}
