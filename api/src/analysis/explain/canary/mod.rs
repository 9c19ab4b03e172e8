//! Compares a few spans alone, because they hardly move the mean of all: those of a new version, of a pod or zone that
//! carries a small change, and of one customer or operation of GraphQL. Their baseline gets their mix of regions, hosts,
//! customers and roots.

mod kinds;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::carriers::VERSION;
use super::changes::{Bar, Change};
use super::mix::{Member, Mix};
use super::record::{Key, Measure, Observation, Record};
use super::statistics::Points;
use super::values::{SetId, Value, ValueId};
use super::{AFTER, BEFORE};

/// A version is new if its share of its service's traffic has grown by this factor. A rollout may begin in the baseline.
const NEW_FACTOR: usize = 4;
/// The most new versions of one service that are tested.
const MOST_VERSIONS: usize = 4;
/// The most small changes whose carriers are tested.
const MOST_FAINT: usize = 10;

/// The spans of one process in one trace: the number of the trace, and the resource.
pub(super) type Visit = (usize, SetId);

/// The processes that have one value of a resource attribute, or the requests with one trait.
pub(super) struct Canary {
    pub(super) value: ValueId,
    /// Their visits in the period and those of the baseline, each with the factor for the weight of its trace.
    factors: BTreeMap<Visit, f64>,
}

impl Canary {
    /// Leaves only the observations that judge it.
    pub(super) fn narrow(&self, sides: &[Vec<Observation>; 2]) -> [Vec<Observation>; 2] {
        let weighted = |one: &Observation| {
            let factor = *self.factors.get(&(one.trace, one.sets[0]))?;
            Some(Observation { factor, ..*one })
        };
        sides
            .each_ref()
            .map(|side| Vec::from_iter(side.iter().filter_map(weighted)))
    }

    /// The numbers of its traces and of those of its baseline.
    pub(super) fn traces(&self) -> BTreeSet<usize> {
        self.factors.keys().map(|visit| visit.0).collect()
    }
}

impl Record {
    /// Call it when the traces have their weights.
    pub(super) fn find_releases(&mut self) {
        for (&(place, measure), all) in &self.observations {
            if measure == Measure::Outcome {
                let visits = self.visits.entry(self.places[place].service).or_default();
                for one in all.iter().filter(|one| self.traces[one.trace].weight > 0.0) {
                    visits[self.traces[one.trace].planned.side].insert((one.trace, one.sets[0]));
                }
            }
        }
        let of_service = |(service, visits)| {
            let versions = self.new_versions(visits).into_iter();
            (service, versions.map(|it| self.canary(it)).collect())
        };
        let services = self.visits.iter().map(|(name, visits)| (*name, visits));
        self.releases = services.map(of_service).collect();
    }

    /// The most frequent new versions of a service of the baseline, unless all visits of the period have one.
    fn new_versions(&self, visits: &[BTreeSet<Visit>; 2]) -> Vec<ValueId> {
        let mut counts = BTreeMap::<ValueId, [usize; 2]>::new();
        for side in [BEFORE, AFTER] {
            let values = visits[side].iter().flat_map(|one| self.values.set(one.1));
            for version in values.filter(|it| self.values.value(**it).key == VERSION) {
                counts.entry(*version).or_default()[side] += 1;
            }
        }
        let [before, after] = visits.each_ref().map(BTreeSet::len);
        let mut versions = Vec::from_iter(counts);
        versions.retain(|&(_, [was, now])| NEW_FACTOR * was * after < now * before && now < after);
        versions.sort_by_key(|(_, counts)| Reverse(counts[AFTER]));
        let versions = versions.into_iter().take(MOST_VERSIONS);
        versions.map(|(version, _)| version).collect()
    }

    /// A pod or a kind of request is compared with its own past, and a version with the other versions.
    pub(super) fn canary(&self, value: ValueId) -> Canary {
        let Value { owner, key, text } = self.values.value(value);
        if !owner.is_resource {
            let visits = self.visits.values().flatten().flatten();
            let factors = self
                .match_mix(visits.filter(|one| self.traces[one.0].traits.get(key) == Some(text)));
            return Canary { value, factors };
        }
        let has = |visit: &&Visit| self.values.set(visit.1).contains(&value);
        let is_version = key == VERSION;
        let visits = self.visits.get(&owner.service);
        let chosen = visits.into_iter().flat_map(|[before, after]| {
            let usual = before.iter().filter(|one| !(is_version && has(one)));
            usual.chain(after.iter().filter(has))
        });
        let factors = self.match_mix(chosen);
        Canary { value, factors }
    }

    /// The large change of a key in a new version; of several, the one that has lost most time.
    pub(super) fn change_of_release(&self, key: Key, bar: Bar) -> Option<Change> {
        let releases = self.releases.get(&self.places[key.0].service)?;
        let all = (!releases.is_empty()).then(|| self.compared(key))?;
        let changes = releases
            .iter()
            .filter_map(|one| self.change_of(one, key, &all, bar));
        changes.max_by(|one, other| one.lost_ms().total_cmp(&other.lost_ms()))
    }

    /// The small changes that are large in the processes that carry them.
    pub(super) fn changes_of_processes(&self, bar: Bar) -> Vec<Change> {
        let keys = self.suspect_keys();
        let mut faint = Vec::from_iter(keys.filter_map(|key| self.change(key, Bar::FAINT)));
        faint.sort_by(|one, other| other.lost_ms().total_cmp(&one.lost_ms()));
        let of_carrier = |change: &Change| {
            let all = self.compared(change.key);
            let carriers = self.carriers(change, &all).into_iter();
            let mut own = carriers.filter(|value| {
                let owner = self.values.value(*value).owner;
                owner.is_resource && owner.service == change.service
            });
            own.find_map(|value| self.change_of(&self.canary(value), change.key, &all, bar))
        };
        faint
            .iter()
            .take(MOST_FAINT)
            .filter_map(of_carrier)
            .filter(|one| !self.is_rebalanced(one))
            .collect()
    }

    fn change_of(
        &self,
        canary: &Canary,
        key: Key,
        all: &[Vec<Observation>; 2],
        bar: Bar,
    ) -> Option<Change> {
        let own = canary.narrow(all);
        let is_known = Points::of(self, &own[AFTER]).len() >= bar.canary_traces;
        let change = is_known.then(|| self.change_between(key, &own, bar))??;
        change.is_large().then_some(Change {
            canary: Some(canary.value),
            ..change
        })
    }

    /// Gives the visits of the baseline the mix of those of the period, one attribute after the other.
    fn match_mix<'a>(&self, visits: impl Iterator<Item = &'a Visit>) -> BTreeMap<Visit, f64> {
        let mut factors = BTreeMap::from_iter(visits.map(|visit| (*visit, 1.0)));
        let mut keys = BTreeMap::<_, BTreeMap<Visit, &str>>::new();
        for &visit in factors.keys() {
            let trace = &self.traces[visit.0];
            let root = [(None, self.places[trace.root].name.as_str())];
            let traits = trace.traits.iter();
            let traits = traits.map(|(key, text)| (Some((false, key)), text.as_str()));
            let resource = self.values.set(visit.1).iter().map(|value| {
                let value = self.values.value(*value);
                (Some((true, &value.key)), value.text.as_str())
            });
            for (key, text) in root.into_iter().chain(traits).chain(resource) {
                keys.entry(key).or_default().insert(visit, text);
            }
        }
        for values in keys.into_values() {
            let members = values.iter().map(|(visit, value)| {
                let trace = &self.traces[visit.0];
                Member {
                    side: trace.planned.side,
                    value,
                    weight: trace.weight * factors[visit],
                }
            });
            let further = Mix::of(&Vec::from_iter(members)).factors();
            for (visit, further) in values.keys().zip(further) {
                factors.entry(*visit).and_modify(|it| *it *= further);
            }
        }
        factors
    }
}
