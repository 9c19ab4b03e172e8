//! Chooses the traces of a sample whose spans are read, and weighs them afterwards.

use std::cmp::Reverse;

use spandrel_model::survey::SampledTrace;

use super::super::sample::Sample;
use super::roots::Roots;
use super::strata::{Candidate, Stratum, allot, stratify};
use super::trace_set::TraceSet;
use crate::limits::{LARGE_TRACE_READS, MAX_DIFFERENCE_READS, MIN_REPEATS, SELECTED_READS};

/// The set that a trace belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Selected = 0,
    Others = 1,
}

/// The traces to read.
///
/// Invariant: they are distinct, and at most [`MAX_DIFFERENCE_READS`].
#[derive(Default)]
pub(super) struct Plan {
    /// The strata take turns, so that all are read even if the time is short.
    pub(super) traces: Vec<Planned>,
    pub(super) roots: Roots,
    /// The number of selected traces that have failed, if the sample has every selected trace.
    pub(super) exact_failures: Option<usize>,
    /// The nodes have not examined all traces.
    pub(super) is_approximate: bool,
    stratum_weights: Vec<f64>,
}

/// A trace to read.
pub(super) struct Planned {
    pub(super) found: SampledTrace,
    pub(super) root: usize,
    /// `None` for a trace that is read only for its loops or its root. It stands for no others.
    pub(super) side: Option<Side>,
    stratum: Option<usize>,
    weight: f64,
    turn: usize,
}

impl Planned {
    fn new(candidate: Candidate<'_>, turn: usize) -> Self {
        Self {
            found: candidate.found.clone(),
            root: candidate.root,
            side: None,
            stratum: None,
            weight: candidate.weight,
            turn,
        }
    }

    pub(super) fn is_selected_failure(&self) -> bool {
        self.side == Some(Side::Selected) && self.found.has_failed()
    }
}

impl Plan {
    pub(super) fn new(sample: &Sample) -> Self {
        let mut plan = Self {
            is_approximate: sample.is_approximate,
            ..Self::default()
        };
        let mut sides = [Vec::new(), Vec::new()];
        for trace in &sample.traces {
            let side = if trace.is_selected {
                Side::Selected
            } else {
                Side::Others
            };
            sides[side as usize].push(Candidate {
                found: &trace.found,
                root: plan.roots.add(trace, side),
                weight: trace.found.sent,
            });
        }
        let [selected, others] = &sides;
        let is_whole = selected.iter().all(|one| (one.weight - 1.0).abs() < 1e-9);
        let failed = selected.iter().filter(|one| one.found.has_failed());
        plan.exact_failures = (is_whole && !sample.is_approximate).then(|| failed.count());
        plan.add_selected(selected);
        plan.add_others(others);
        plan.add_unread_roots(selected);
        plan.add_large(sides.concat());
        plan.traces.sort_by_key(|one| one.turn);
        plan
    }

    /// The weight of each trace, if those that were read stand for their whole stratum.
    pub(super) fn weights(&self, read: TraceSet) -> Vec<f64> {
        let mut weights = vec![0.0; self.traces.len()];
        for (stratum, whole) in self.stratum_weights.iter().enumerate() {
            let members = || {
                read.iter()
                    .filter(|at| self.traces[*at].stratum == Some(stratum))
            };
            let part: f64 = members().map(|at| self.traces[at].weight).sum();
            members().for_each(|at| weights[at] = self.traces[at].weight * whole / part);
        }
        weights
    }

    /// The weight of each trace on each side, such that a root operation weighs as much among the others as among the
    /// selected traces. An operation that was read on one side only has no weight.
    pub(super) fn within_roots(&self, weights: &[f64]) -> [Vec<f64>; 2] {
        let sums = self.by_root(weights);
        [Side::Selected, Side::Others].map(|side| {
            let scaled = |(trace, weight): (&Planned, &f64)| {
                let sums = sums[trace.root];
                if trace.side == Some(side) && sums.iter().all(|sum| *sum > 0.0) {
                    weight * sums[Side::Selected as usize] / sums[side as usize]
                } else {
                    0.0
                }
            };
            self.traces.iter().zip(weights).map(scaled).collect()
        })
    }

    fn by_root(&self, weights: &[f64]) -> Vec<[f64; 2]> {
        let mut sums = vec![[0.0; 2]; self.roots.all.len()];
        for (trace, weight) in self.traces.iter().zip(weights) {
            if let Some(side) = trace.side {
                sums[trace.root][side as usize] += weight;
            }
        }
        sums
    }

    /// Adds selected traces that have a failure to name, or others to be compared with.
    fn add_selected(&mut self, selected: &[Candidate<'_>]) {
        let is_useful = |one: &Candidate<'_>| {
            one.found.has_failed() || self.roots.traces(one.root, Side::Others) > 0.0
        };
        // A stratum takes up to two reads, so at least half of them go by weight.
        let mut strata = stratify(
            selected.iter().copied().filter(is_useful),
            SELECTED_READS / 4,
        );
        let firsts: Vec<_> = strata
            .iter_mut()
            .filter_map(Stratum::split_first_failure)
            .collect();
        strata.extend(firsts);
        self.add(strata, Side::Selected, SELECTED_READS);
    }

    /// Adds other traces with the same mix of root operations.
    fn add_others(&mut self, others: &[Candidate<'_>]) {
        let planned = self.by_root(&self.weights((0..self.traces.len()).collect()));
        let scaled = others.iter().map(|one| Candidate {
            weight: one.weight * planned[one.root][Side::Selected as usize]
                / self.roots.traces(one.root, Side::Others),
            ..*one
        });
        let reads = MAX_DIFFERENCE_READS - LARGE_TRACE_READS - SELECTED_READS;
        let strata = stratify(scaled.filter(|one| one.weight > 0.0), reads * 3 / 4);
        self.add(strata, Side::Others, reads);
    }

    fn add(&mut self, mut strata: Vec<Stratum<'_>>, side: Side, reads: usize) {
        allot(&mut strata, reads);
        for stratum in strata {
            let number = self.stratum_weights.len();
            self.stratum_weights.push(stratum.weight);
            self.traces.extend(
                stratum
                    .chosen(number)
                    .enumerate()
                    .map(|(turn, one)| Planned {
                        side: Some(side),
                        stratum: Some(number),
                        ..Planned::new(one, turn)
                    }),
            );
        }
    }

    /// Adds a trace of each listed operation that has none, which shows whether that is a root at all.
    fn add_unread_roots(&mut self, selected: &[Candidate<'_>]) {
        for root in self.roots.listed() {
            if self.traces.len() < MAX_DIFFERENCE_READS
                && self.traces.iter().all(|one| one.root != root)
            {
                let oldest = selected
                    .iter()
                    .filter(|one| one.root == root)
                    .min_by_key(|one| one.found.start);
                self.traces.extend(oldest.map(|one| Planned::new(*one, 0)));
            }
        }
    }

    /// Adds traces with enough spans for a loop: the largest of each root operation, then those at its quartiles.
    fn add_large(&mut self, mut all: Vec<Candidate<'_>>) {
        all.retain(|one| one.found.span_count as usize > MIN_REPEATS);
        all.sort_by_key(|one| (one.root, Reverse(one.found.span_count), one.found.trace_id));
        let mut by_root: Vec<_> = all.chunk_by(|one, other| one.root == other.root).collect();
        by_root.sort_by_key(|traces| Reverse(traces[0].found.span_count));
        for (turn, quarters) in [0, 2, 3, 1].into_iter().enumerate() {
            for traces in &by_root {
                let one = traces[traces.len() * quarters / 4];
                let is_same = |known: &Planned| known.found.trace_id == one.found.trace_id;
                if self.traces.len() < MAX_DIFFERENCE_READS && !self.traces.iter().any(is_same) {
                    self.traces.push(Planned::new(one, turn));
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
