//! Measures how frequent something is among the selected traces and among the others, in all of them or in those of
//! one time.

use spandrel_model::ids::UnixNanos;

use super::strata::effective_size;
use super::trace_set::TraceSet;

/// The traces of one time are judged alone from so many on each side.
const LEAST_TRACES: f64 = 10.0;
/// A value explains little if it raises the odds of being selected by less than this factor.
const TELLING_ODDS: f64 = 3.0;
/// A value that so many of the selected traces of its time have may be their cause, even if all others have it too.
const PREVAILING_SHARE: f64 = 0.8;
/// Time accounts for a difference if less than this share of it remains among the traces of one time.
const REMAINING_SHARE: f64 = 2.0 / 3.0;

/// The traces of a plan. Pairs have the selected traces first.
pub(super) struct Sides {
    pub(super) weights: [Vec<f64>; 2],
    pub(super) starts: Vec<UnixNanos>,
}

/// Some of these traces.
pub(super) struct Part<'a> {
    sides: &'a Sides,
    pub(super) traces: TraceSet,
    /// The effective numbers of traces.
    pub(super) sizes: [f64; 2],
    totals: [f64; 2],
}

impl Sides {
    /// The traces that have a weight.
    pub(super) fn all(&self) -> Part<'_> {
        let has_weight = |at: &usize| self.weights.iter().any(|side| side[*at] > 0.0);
        self.part((0..self.starts.len()).filter(has_weight).collect())
    }

    /// Whether a value only came at the time of the selected traces, as a harmless canary does during an incident.
    pub(super) fn is_coincidence(&self, with_value: TraceSet, with_key: TraceSet) -> bool {
        let starts = || with_value.iter().map(|at| self.starts[at]);
        let time = starts().min()..=starts().max();
        let is_meanwhile = |at: &usize| time.contains(&Some(self.starts[*at]));
        let meanwhile = self.part(with_key.iter().filter(is_meanwhile).collect());
        let [selected, others] = meanwhile.shares(with_value);
        let [all_selected, all_others] = self.part(with_key).shares(with_value);
        meanwhile.sizes.iter().all(|size| *size >= LEAST_TRACES)
            && selected < PREVAILING_SHARE
            && selected * (1.0 - others) < TELLING_ODDS * others * (1.0 - selected)
            && selected - others < REMAINING_SHARE * (all_selected - all_others)
    }

    fn part(&self, traces: TraceSet) -> Part<'_> {
        let size = |side: &Vec<f64>| effective_size(traces.iter().map(|at| side[at]));
        Part {
            sides: self,
            traces,
            sizes: self.weights.each_ref().map(size),
            totals: self.totals(traces),
        }
    }

    fn totals(&self, traces: TraceSet) -> [f64; 2] {
        self.weights
            .each_ref()
            .map(|side| traces.iter().fold(0.0, |sum, at| sum + side[at]))
    }
}

impl Part<'_> {
    /// The shares that these traces have of both its sides.
    pub(super) fn shares(&self, traces: TraceSet) -> [f64; 2] {
        let own = self.sides.totals(traces.intersection(self.traces));
        [0, 1].map(|side| own[side] / self.totals[side].max(f64::MIN_POSITIVE))
    }
}
