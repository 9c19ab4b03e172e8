//! Makes the two periods comparable: weighs their traces to the same mix, and pairs operations whose names have changed.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::Plan;
use super::record::{Measure, Observation, Record, Trace};
use super::statistics::ENOUGH_TRACES;
use super::{AFTER, BEFORE};
use crate::analysis::spans::Name;

impl Record {
    /// Call it when all traces are added.
    pub(super) fn match_periods(&mut self, plan: &Plan) {
        self.weigh(plan);
        self.set_newcomers_aside();
        self.weigh_traits();
        self.find_releases();
        self.pair_renamed();
        self.find_spreads();
    }

    /// Lets the traces that were read stand for their strata, and gives the baseline the period's mix of root operations.
    fn weigh(&mut self, plan: &Plan) {
        (self.totals, self.strata) = (plan.totals, plan.strata.clone());
        let mut read = vec![0.0; plan.strata.len()];
        for Trace { planned, .. } in &self.traces {
            read[planned.stratum] += planned.found.sent;
            self.strata[planned.stratum].read += 1.0;
        }
        let mut mix = BTreeMap::<_, [f64; 2]>::new();
        for Trace {
            planned,
            root,
            scope,
            sent,
            ..
        } in &mut self.traces
        {
            *sent = planned.found.sent * plan.strata[planned.stratum].sent / read[planned.stratum];
            for scope in [None, Some(*scope)] {
                mix.entry((*root, scope)).or_default()[planned.side] += *sent;
            }
        }
        for trace in &mut self.traces {
            // Environments are told apart, unless the periods share none, as after a release that names them.
            let mut scopes = mix
                .range((trace.root, None)..(trace.root + 1, None))
                .skip(1);
            let sums = mix[&(
                trace.root,
                scopes
                    .any(|(_, sums)| is_in_both(sums))
                    .then_some(trace.scope),
            )];
            if is_in_both(&sums) {
                trace.weight = trace.sent * sums[AFTER] / sums[trace.planned.side];
            }
        }
    }

    /// The operations of a service that cannot be tested alone are tested together: a release may have renamed them, or
    /// their names may have words in place of ids. If they are still too few, their failures are compared for each
    /// request, which finds a new call or a new service that fails.
    fn pair_renamed(&mut self) {
        let mut pools = BTreeMap::<_, (BTreeSet<_>, [Vec<Observation>; 2])>::new();
        for &(place, measure) in self.observations.keys() {
            let is_own = matches!(measure, Measure::Time | Measure::Gap(_) | Measure::Failed);
            if is_own && !self.is_usually_answered(place) && !self.is_tested((place, measure)) {
                let (names, sides) = pools
                    .entry((self.places[place].service, self.places[place].role, measure))
                    .or_default();
                let [before, after] = self.sides((place, measure));
                names.extend(after.first().map(|_| place));
                sides[BEFORE].extend(before);
                sides[AFTER].extend(after);
            }
        }
        for ((service, role, measure), (mut names, mut sides)) in pools {
            let is_enough = |side: &Vec<Observation>| {
                BTreeSet::from_iter(side.iter().map(|one| one.trace)).len() as f64 >= ENOUGH_TRACES
            };
            if measure == Measure::Failed
                && !sides.iter().all(is_enough)
                && sides[AFTER].iter().any(|one| one.sum > 0.0)
            {
                names.retain(|place| {
                    self.sides((*place, measure))[AFTER]
                        .iter()
                        .any(|one| one.sum > 0.0)
                });
                self.add_other_requests(service, &mut sides);
            }
            sides
                .iter_mut()
                .for_each(|side| side.sort_by_key(|one| one.trace));
            if sides.iter().all(is_enough) {
                let only = names.first().copied().filter(|_| names.len() == 1);
                let place = only.unwrap_or_else(|| self.places.of_any_name(service, role));
                self.observations.insert((place, measure), sides.concat());
            }
        }
    }

    /// Adds an observation of no spans for each trace of a service that has none yet; of all services, if it was rare.
    fn add_other_requests(&self, service: Name, sides: &mut [Vec<Observation>; 2]) {
        let mut seen = BTreeSet::from_iter(sides.iter().flatten().map(|one| one.trace));
        let was_rare = (self.traces_with(BEFORE, service) as f64) < ENOUGH_TRACES;
        let entries = self.observations.keys().filter(|key| match key.1 {
            Measure::Outcome => self.places[key.0].service == service,
            Measure::Request => was_rare,
            _ => false,
        });
        for one in entries
            .flat_map(|key| self.sides(*key))
            .flatten()
            .filter(|one| seen.insert(one.trace))
        {
            sides[self.traces[one.trace].planned.side].push(Observation {
                sum: 0.0,
                spans: 0.0,
                impact: 0.0,
                ..one
            });
        }
    }
}

fn is_in_both(sums: &[f64; 2]) -> bool {
    sums[BEFORE].min(sums[AFTER]) > 0.0
}
