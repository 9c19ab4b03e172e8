//! Explains an operation that fails more often although no measure below it has changed much.

use std::collections::{BTreeMap, BTreeSet};

use super::AFTER;
use super::changes::{Bar, Change};
use super::record::{Key, Measure, Record};
use super::statistics::Points;

/// An origin with this part of an operation's further failures is named, even if greater ones make up half of them.
const NOTABLE_PART: f64 = 0.2;

impl Record {
    /// The origins of the further failures of all operations. An innermost operation without them is a cause itself, because
    /// it has stopped tolerating errors or delays.
    pub(super) fn causes_of_outcomes(&self, bar: Bar) -> Vec<Change> {
        let keys = self
            .observations
            .keys()
            .filter(|key| key.1 == Measure::Outcome);
        let outcomes = Vec::from_iter(keys.filter_map(|key| self.change(*key, bar)));
        if outcomes.is_empty() {
            return outcomes;
        }
        let keys = self.suspect_keys().filter(|key| key.1 == Measure::Failed);
        let rises = Vec::from_iter(keys.filter_map(|key| self.change(key, Bar::ORIGIN)));
        let causes = outcomes.iter().flat_map(|one| {
            self.origins(one.key, &rises).unwrap_or_else(|| {
                let is_innermost = !outcomes.iter().any(|it| self.encloses(one.key, it.key));
                Vec::from_iter(is_innermost.then_some(*one))
            })
        });
        let distinct = BTreeMap::from_iter(causes.map(|one| (one.key, one)));
        distinct.into_values().collect()
    }

    /// The greatest of these rises, if they make up half of the further failures of an operation.
    fn origins(&self, outcome: Key, rises: &[Change]) -> Option<Vec<Change>> {
        let (failed, all) = (self.failed_traces(outcome), self.further_failures(outcome));
        let mut parts = Vec::from_iter(rises.iter().map(|one| {
            let own = self.failed_traces(one.key);
            let shared = own.intersection(&failed).count() as f64 / own.len() as f64;
            (shared * self.further_failures(one.key), *one)
        }));
        parts.sort_by(|one, other| other.0.total_cmp(&one.0));
        let (mut missing, mut origins) = (all / 2.0, Vec::new());
        for (failures, origin) in parts {
            if failures > 0.0 && (missing > 0.0 || failures >= NOTABLE_PART * all) {
                origins.push(origin);
                missing -= failures;
            }
        }
        (missing <= 0.0 && !origins.is_empty()).then_some(origins)
    }

    /// Whether two operations fail together, and the first takes longer in most traces that have both. Their means would not
    /// tell, because a caller may have fast requests that make no call.
    fn encloses(&self, outer: Key, inner: Key) -> bool {
        if self
            .failed_traces(outer)
            .is_disjoint(&self.failed_traces(inner))
        {
            return false;
        }
        let [outer, inner] = [outer, inner].map(|(place, _)| {
            let all = self.all((place, Measure::Parent)).iter();
            BTreeMap::from_iter(all.map(|one| (one.trace, one.value())))
        });
        let votes = outer
            .iter()
            .filter_map(|(trace, ms)| Some(ms.total_cmp(inner.get(trace)?) as i32));
        votes.sum::<i32>() > 0
    }

    /// The numbers of the period's traces in which a key has failed.
    pub(super) fn failed_traces(&self, key: Key) -> BTreeSet<usize> {
        let sides = self.sides(key);
        let failed = sides[AFTER].iter().filter(|one| one.sum > 0.0);
        failed.map(|one| one.trace).collect()
    }

    /// The received traces of the period that would not have failed there in the baseline.
    fn further_failures(&self, key: Key) -> f64 {
        let [before, after] = self.sides(key).map(|side| Points::of(self, &side));
        let share = |side: &Points| side.mean_of(|one| f64::from(one.value > 0.0));
        (share(&after) - share(&before)) * after.weight()
    }
}
