//! Explains a root operation that is slower although no measure below it has changed much.

use spandrel_model::meaning::Role;

use super::changes::{Bar, Change, LEAST_ADDED_MS};
use super::record::{Key, Measure, Record};
use super::statistics::{Points, Scale};
use super::{AFTER, BEFORE};

/// The factor by which a root operation must be slower for smaller changes to count, and the least share of each.
pub(super) const MUCH_SLOWER: f64 = 1.3;
const LEAST_PART: f64 = 0.05;

impl Change {
    pub(super) fn is_much_slower(&self) -> bool {
        self.means[AFTER] >= MUCH_SLOWER * self.means[BEFORE]
    }
}

impl Record {
    /// The durations of the root operations, except those that only wait for messages.
    pub(super) fn root_keys(&self) -> impl Iterator<Item = Key> {
        let keys = self.observations.keys().copied();
        keys.filter(|key| key.1 == Measure::Request && self.places[key.0].role != Role::Receive)
    }

    /// The root operation that has lost most time, even if it is only slightly slower.
    pub(super) fn slower_root(&self) -> Option<Change> {
        let changes = self
            .root_keys()
            .filter_map(|key| self.change(key, Bar::SLIGHT));
        let counts = |one: &Change| {
            one.added_ms >= LEAST_ADDED_MS
                || self
                    .change(one.key, Bar::CAUSE)
                    .is_some_and(|it| it.is_large())
        };
        changes.filter(counts).max_by(|one, other| {
            let by_factor = one.is_much_slower().cmp(&other.is_much_slower());
            by_factor.then(one.lost_ms().total_cmp(&other.lost_ms()))
        })
    }

    /// The causes of a much slower root, if the `known` ones make up less than half of its loss. They are the small changes
    /// that fill that half, or else the innermost span that is slower as a whole, as when its calls no longer run in parallel.
    pub(super) fn parts_of(&self, root: &Change, known: &[Change]) -> Vec<Change> {
        let is_below = |key: &Key| {
            self.all(*key)
                .iter()
                .any(|one| self.traces[one.trace].root == root.key.0)
        };
        let delays = known
            .iter()
            .filter(|one| one.key.1.scale() != Scale::Failures && is_below(&one.key));
        let known_ms: f64 = delays.map(Change::lost_ms).sum();
        let missing_ms = root.lost_ms() / 2.0 - known_ms;
        if !root.is_much_slower() || missing_ms <= 0.0 {
            return Vec::new();
        }
        let times = self.suspect_keys().filter(|key| {
            key.1.scale() == Scale::Time && is_below(key) && known.iter().all(|one| one.key != *key)
        });
        let mut parts = Vec::from_iter(times.filter_map(|key| self.change(key, Bar::SLIGHT)));
        parts.retain(|one| one.lost_ms() >= LEAST_PART * root.lost_ms());
        if parts.iter().map(Change::lost_ms).sum::<f64>() >= missing_ms {
            return parts;
        }
        // The spans around a known delay are slower as a whole too, and so are those around a few calls that time out.
        let [was, now] = self
            .sides(root.key)
            .map(|side| Points::of(self, &side).quantile(0.5));
        if known_ms >= LEAST_PART * root.lost_ms() || !known.is_empty() && now < MUCH_SLOWER * was {
            return Vec::new();
        }
        let parents = self
            .observations
            .keys()
            .filter(|key| key.1 == Measure::Parent && is_below(key));
        let wholes = parents.filter_map(|key| self.change(*key, Bar::CAUSE));
        let wholes = wholes.filter(|one| 2.0 * one.lost_ms() >= root.lost_ms());
        Vec::from_iter(wholes.min_by(|one, other| one.means[AFTER].total_cmp(&other.means[AFTER])))
    }
}
