//! Makes the two periods comparable: weighs their traces to the same mix, and pairs operations whose names have changed.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::Plan;
use super::record::{Measure, Observation, Record, Trace};
use super::statistics::{ENOUGH_TRACES, Points};
use super::{AFTER, BEFORE};

impl Record {
    /// Call it when all traces are added.
    pub(super) fn match_periods(&mut self, plan: &Plan) {
        self.weigh(plan);
        self.weigh_traits();
        self.pair_renamed();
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
    /// their names may have words in place of ids.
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
        for ((service, role, measure), (names, mut sides)) in pools {
            sides
                .iter_mut()
                .for_each(|side| side.sort_by_key(|one| one.trace));
            if sides
                .iter()
                .all(|side| Points::of(self, side).len() as f64 >= ENOUGH_TRACES)
            {
                let only = names.first().copied().filter(|_| names.len() == 1);
                let place = only.unwrap_or_else(|| self.places.of_any_name(service, role));
                self.observations.insert((place, measure), sides.concat());
            }
        }
    }
}

fn is_in_both(sums: &[f64; 2]) -> bool {
    sums[BEFORE].min(sums[AFTER]) > 0.0
}
