//! Recognises calls that have only moved between the addresses of one service, as a client's load balancer moves them.

use std::collections::BTreeSet;

use super::changes::Change;
use super::places::PlaceId;
use super::record::{Measure, Record};
use super::statistics::Points;
use super::{AFTER, BEFORE};
use crate::analysis::spans::Name;

/// Calls have moved if less than this share of their change remains in the sum over all addresses.
const REMAINING_SHARE: f64 = 0.5;

impl Record {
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
}
