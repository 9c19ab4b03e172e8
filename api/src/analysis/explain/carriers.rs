//! Finds the attribute values that carry a change.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::changes::{Bar, Change};
use super::mix::names_sender;
use super::record::{Observation, Record};
use super::statistics::{CERTAIN, ENOUGH_TRACES, LEAST_TRACES, Points};
use super::values::{Value, ValueId};
use crate::limits::MAX_CARRIER_VALUES;

pub(super) const VERSION: &str = "service.version";
/// People know a process by these keys, so they come first among the values that the same spans have.
const KNOWN_KEYS: [&str; 4] = [VERSION, "k8s.pod.name", "host.name", "service.instance.id"];
/// The share of a change that may remain without its carrier.
const MOST_REMAINING: f64 = 0.25;
const MOST_CARRIERS: usize = 3;
/// The most values of one key that carry a change together.
const MOST_FELLOWS: usize = 8;
/// Values with so many times the traces of other carriers are not named.
const MUCH_WIDER: f64 = 1.5;

impl Record {
    /// The values that a cause names. Those of one list have the same key.
    pub(super) fn named_carriers(
        &self,
        change: &Change,
        sides: &[Vec<Observation>; 2],
    ) -> Vec<Vec<ValueId>> {
        if change.silent.is_some() {
            return Vec::from_iter(change.canary.map(|value| vec![value]));
        }
        let mut carriers = self.carriers(change, sides);
        // A pod that is compared with its own past has its name on both sides.
        if let Some(value) = change.canary.filter(|it| !carriers.contains(it)) {
            carriers.insert(0, value);
        }
        let Some(fellows) = self.fellows(change, sides, carriers.first().copied()) else {
            return carriers.into_iter().map(|value| vec![value]).collect();
        };
        // A release that fails only on some pods, or for some customers, is still to blame.
        let stays = |it: &ValueId| {
            !fellows.contains(it)
                && (change.canary == Some(*it) || self.values.value(*it).key == VERSION)
        };
        let further = carriers.into_iter().find(stays).map(|value| vec![value]);
        [fellows].into_iter().chain(further).collect()
    }

    /// The narrowest comes first.
    pub(super) fn carriers(&self, change: &Change, sides: &[Vec<Observation>; 2]) -> Vec<ValueId> {
        let mut counts = BTreeMap::<ValueId, usize>::new();
        // Every attribute of a new call would set it apart from the requests without it.
        let is_new = sides[0].iter().any(|one| one.spans == 0.0);
        for one in &sides[1] {
            let sets = one
                .sets
                .iter()
                .filter(|set| !is_new || **set != one.sets[2]);
            for value in BTreeSet::from_iter(sets.flat_map(|set| self.values.set(*set))) {
                *counts.entry(*value).or_default() += 1;
            }
        }
        let mut found = Vec::from_iter(
            counts
                .into_iter()
                .filter(|(_, count)| *count >= LEAST_TRACES),
        );
        found.sort_by_key(|(_, count)| Reverse(*count));
        found.truncate(MAX_CARRIER_VALUES);
        found.retain(|(value, _)| self.carries(*value, change, sides));
        found.sort_by_key(|&(value, count)| {
            let value = self.values.value(value);
            (
                count,
                value.owner.service != change.service,
                fame(&value.key),
                &value.key,
                &value.text,
            )
        });
        // A process has many names, and several spans may have the same attribute.
        let (mut processes, mut texts) = (BTreeSet::new(), BTreeSet::new());
        let (first, least) = found.first().copied().unwrap_or_default();
        let of_first = Vec::from_iter(sides[1].iter().filter(|one| self.has(one, first)));
        found.retain(|&(value, count)| {
            // The zone of a faulty pod says nothing more.
            let is_implied = count > least && of_first.iter().all(|one| self.has(one, value));
            let value = self.values.value(value);
            let is_news = value.key == VERSION
                || !is_implied
                    && (!(value.owner.is_resource || names_host(&value.key))
                        || processes.insert(count));
            is_news && texts.insert((&value.key, &value.text))
        });
        if let Some(version) = found
            .iter()
            .position(|(value, _)| self.values.value(*value).key == VERSION)
        {
            found.swap(version, version.min(MOST_CARRIERS - 1));
        }
        found
            .into_iter()
            .take(MOST_CARRIERS)
            .map(|(value, _)| value)
            .collect()
    }

    /// Several pods, versions or customers that carry a change together, the worst first. They include `carrier`, or are
    /// much narrower.
    fn fellows(
        &self,
        change: &Change,
        sides: &[Vec<Observation>; 2],
        carrier: Option<ValueId>,
    ) -> Option<Vec<ValueId>> {
        let sets = sides[1].iter().flat_map(|one| one.sets);
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for number in BTreeSet::from_iter(sets.flat_map(|set| self.values.set(set))) {
            let Value { owner, key, .. } = self.values.value(*number);
            if KNOWN_KEYS.contains(&key.as_str()) || names_sender(key) {
                keys.entry((
                    owner.service != change.service,
                    fame(key),
                    key,
                    owner.service,
                ))
                .or_default()
                .push(*number);
            }
        }
        let groups = keys
            .values()
            .filter_map(|all| self.changed_among(all, change, sides));
        let mut groups = Vec::from_iter(groups);
        if let Some(carrier) = carrier {
            let own = groups
                .iter()
                .find(|group| group.contains(&carrier))
                .cloned();
            groups.insert(0, own.unwrap_or(vec![carrier]));
        }
        let width = |group: &Vec<ValueId>| {
            let inside = sides[1]
                .iter()
                .filter(|one| group.iter().any(|it| self.has(one, *it)));
            inside.map(|one| self.traces[one.trace].weight).sum::<f64>()
        };
        // The versions that a few faulty pods happen to run carry their change too.
        let least = groups.iter().map(width).reduce(f64::min)?;
        groups
            .into_iter()
            .find(|group| width(group) <= MUCH_WIDER * least)
            .filter(|group| group.len() > 1)
    }

    /// The values whose spans have changed, if they are a few and the other spans have not.
    fn changed_among(
        &self,
        values: &[ValueId],
        change: &Change,
        sides: &[Vec<Observation>; 2],
    ) -> Option<Vec<ValueId>> {
        let part = |wanted: &dyn Fn(&Observation) -> bool| {
            let [before, after] = sides
                .each_ref()
                .map(|side| Vec::from_iter(side.iter().copied().filter(wanted)));
            // A new pod has no past of its own.
            [
                if before.len() < LEAST_TRACES {
                    sides[0].clone()
                } else {
                    before
                },
                after,
            ]
        };
        let tested = |own: &_| self.change_between(change.key, own, Bar::SUSPICION);
        let own = values.iter().filter_map(|value| {
            Some((
                tested(&part(&|one| self.has(one, *value)))?.lost_ms(),
                *value,
            ))
        });
        let mut changed = Vec::from_iter(own);
        changed.sort_by(|one, other| other.0.total_cmp(&one.0));
        let changed = Vec::from_iter(changed.into_iter().map(|(_, value)| value));
        let [inside, outside] = [true, false]
            .map(|has| part(&|one| changed.iter().any(|it| self.has(one, *it)) == has));
        let [now, others_were, others] =
            [&inside[1], &outside[0], &outside[1]].map(|side| Points::of(self, side));
        // Chance can hide a change of all in the spans that were always worse, or in a small part of a canary.
        let are_others_well = (now.mean() > others.mean()) == change.has_risen()
            && (change.canary.is_none() || others.len() as f64 >= ENOUGH_TRACES);
        ((2..=MOST_FELLOWS).contains(&changed.len())
            && are_others_well
            && is_confined(change, [&now, &others], others_were.mean()))
        .then_some(changed)
    }

    pub(super) fn has(&self, observation: &Observation, value: ValueId) -> bool {
        observation
            .sets
            .iter()
            .any(|set| self.values.set(*set).binary_search(&value).is_ok())
    }

    fn carries(
        &self,
        value: ValueId,
        change: &Change,
        [before, after]: &[Vec<Observation>; 2],
    ) -> bool {
        let (inside, outside): (Vec<Observation>, _) =
            after.iter().partition(|one| self.has(one, value));
        let ([was, now], [inside, outside]) = (
            change.means,
            [inside, outside].map(|side| Points::of(self, &side)),
        );
        let (early, usual): (Vec<Observation>, _) =
            before.iter().partition(|one| self.has(one, value));
        let [early, usual] = [early, usual].map(|side| Points::of(self, &side));
        if outside.len() >= LEAST_TRACES {
            // Without a customer who is always slow, the others are faster than the mean of all even if they have changed.
            let others_were = if usual.len() >= LEAST_TRACES {
                usual.mean()
            } else {
                was
            };
            return [was, others_were]
                .iter()
                .all(|mean| is_confined(change, [&inside, &outside], *mean));
        }
        // All spans have it now. The baseline may have the beginning of a release.
        early.len() == 0
            || usual.weight() > early.weight()
                && (early.mean() - usual.mean()) / (now - usual.mean()) >= 1.0 - MOST_REMAINING
    }
}

/// Whether some spans clearly differ from the others, and those have nearly kept their mean.
fn is_confined(change: &Change, [inside, others]: [&Points; 2], others_were: f64) -> bool {
    let [was, now] = change.means;
    (others.mean() - others_were) / (now - was) <= MOST_REMAINING
        && inside.errors_from(others, change.key.1.scale()) >= CERTAIN
}

fn fame(key: &str) -> usize {
    KNOWN_KEYS
        .iter()
        .position(|known| *known == key)
        .unwrap_or(KNOWN_KEYS.len())
}

/// Whether an attribute of a span has the address of a process.
fn names_host(key: &str) -> bool {
    key.split(['.', '_'])
        .any(|word| ["host", "server", "url"].contains(&word))
}
