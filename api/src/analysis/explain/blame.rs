//! Gives gaps and silences to one of their two ends, and ranks the changes.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::meaning::Role;

use super::changes::{Change, FAILURE_MS};
use super::record::{Key, Measure, Record};
use super::statistics::{LEAST_TRACES, Points};
use super::{AFTER, BEFORE};
use crate::analysis::spans::Name;

impl Record {
    /// Sorts services by the time that all their changes cost, and the changes of each by their own.
    pub(super) fn rank(&self, changes: &mut [Change]) {
        self.blame_gaps(changes);
        let mut lost = BTreeMap::<Name, f64>::new();
        for change in changes.iter_mut() {
            self.blame_silence(change);
            *lost.entry(change.service).or_default() += change.lost_ms();
        }
        changes.sort_by(|one, other| {
            let by_service = lost[&other.service]
                .total_cmp(&lost[&one.service])
                .then(one.service.cmp(&other.service));
            by_service.then(other.lost_ms().total_cmp(&one.lost_ms()))
        });
    }

    pub(super) fn is_tested(&self, key: Key) -> bool {
        self.sides(key)
            .iter()
            .all(|side| Points::of(self, side).len() >= LEAST_TRACES)
    }

    /// A starved process or a slow network card delays all edges of its service. So a gap goes to the caller if that
    /// explains more of the changed edges than the callee does.
    fn blame_gaps(&self, changes: &mut [Change]) {
        let ends = |(place, measure): Key| match measure {
            Measure::Gap(caller) => Some([caller, self.places[place].service]),
            _ => None,
        };
        let all = BTreeSet::from_iter(
            self.observations
                .keys()
                .filter_map(|key| ends(*key).filter(|_| self.is_tested(*key))),
        );
        let changed = BTreeSet::from_iter(changes.iter().filter_map(|one| ends(one.key)));
        let guilt = |service| {
            let [changed, all] = [&changed, &all]
                .map(|edges| edges.iter().filter(|ends| ends.contains(&service)).count() as f64);
            changed * changed / all
        };
        for change in changes {
            if let Some([caller, _]) =
                ends(change.key).filter(|[caller, callee]| guilt(*caller) > guilt(*callee))
            {
                change.service = caller;
            }
        }
    }

    /// Unanswered calls go to the service that used to answer them; of several, to the one that has faded most.
    fn blame_silence(&self, change: &mut Change) {
        let (place, measure) = change.key;
        let presence = |callee| {
            let [before, after] = [BEFORE, AFTER]
                .map(|side| self.traces_with(side, self.places[callee].service) as f64);
            after / before
        };
        let callee = match measure {
            Measure::Unanswered => {
                let callees = self
                    .answers(place)
                    .map(|(callee, answers)| (presence(callee), answers.len(), callee));
                callees
                    .min_by(|one, other| one.0.total_cmp(&other.0).then(other.1.cmp(&one.1)))
                    .map(|(.., callee)| callee)
            }
            // One of several subscribers has stopped.
            Measure::Calls(child)
                if self.places[place].role == Role::Send
                    && self.places[child].role.consumes()
                    && !change.has_risen() =>
            {
                change.added_ms = (1.0 - change.means[AFTER] / change.means[BEFORE]) * FAILURE_MS;
                Some(child)
            }
            _ => None,
        };
        if let Some(callee) = callee {
            (change.silent, change.service) = (Some(callee), self.places[callee].service);
        }
    }
}
