//! Chooses the traces of both samples whose spans are read.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::survey::{SampledTrace, fingerprint};

use super::choice::Sample;
use crate::analysis::survey::differences::strata::{Candidate, allot, allot_among, stratify};
use crate::limits::EXPLAINED_TRACES;

/// Each stratum is read at least once, and the other reads go by weight.
const MOST_STRATA: usize = EXPLAINED_TRACES / 2;
/// The share of the reads that goes by the square roots of the weights, so that rare operations and failures can be tested.
const EVEN_SHARE: f64 = 0.4;
/// So many reads go to failed traces first. Only those that are read count as evidence, however rare they are.
const FAILURE_READS: usize = EXPLAINED_TRACES / 8;
/// Traces that take so many times as long as the mean of their root operation are a stratum. Otherwise a few would sway it.
const SLOW_FACTOR: f64 = 2.0;

/// The traces to read.
#[derive(Default)]
pub(super) struct Plan {
    /// They are distinct. Periods and strata take turns, so that any beginning of the list stands for all.
    pub(super) traces: Vec<Planned>,
    pub(super) strata: Vec<Stratum>,
    pub(super) totals: [f64; 2],
}

/// The traces of a sample that look alike before they are read.
#[derive(Clone, Copy)]
pub(super) struct Stratum {
    /// The number of received traces that they stand for.
    pub(super) sent: f64,
    pub(super) members: f64,
    pub(super) read: f64,
}

#[derive(Clone)]
pub(super) struct Planned {
    pub(super) found: SampledTrace,
    pub(super) side: usize,
    pub(super) stratum: usize,
    /// The share of its stratum's reads that come before it.
    turn: f64,
}

impl Plan {
    pub(super) fn new(mut samples: [Sample; 2]) -> Self {
        // A span that arrives between the surveys may move its trace to the other period, or give it another root.
        let mut seen = BTreeSet::new();
        for traces in samples.iter_mut().flat_map(Sample::values_mut) {
            traces.retain(|one| seen.insert(one.trace_id));
        }
        let mut plan = Self::default();
        for (side, sample) in samples.iter().enumerate() {
            plan.add(side, sample);
        }
        plan.traces
            .sort_by_key(|one| fingerprint(one.found.trace_id));
        plan.traces
            .sort_by(|one, other| one.turn.total_cmp(&other.turn));
        plan
    }

    fn add(&mut self, side: usize, sample: &Sample) {
        let mut strata = stratify(candidates(sample).into_iter(), MOST_STRATA);
        let (first, roots) = (
            self.strata.len(),
            strata.iter().map(|one| one.weight.sqrt()).sum::<f64>(),
        );
        self.totals[side] = strata.iter().fold(0.0, |sum, one| sum + one.weight);
        for stratum in &mut strata {
            let sent = stratum.weight;
            self.strata.push(Stratum {
                sent,
                members: stratum.members.len() as f64,
                read: 0.0,
            });
            stratum.weight =
                (1.0 - EVEN_SHARE) * sent / self.totals[side] + EVEN_SHARE * sent.sqrt() / roots;
        }
        allot_among(&mut strata, FAILURE_READS, |one| {
            one.members[0].found.has_failed()
        });
        allot(&mut strata, EXPLAINED_TRACES);
        for (stratum, members) in (first..).zip(&strata) {
            let mut chosen = Vec::from_iter(members.chosen(stratum));
            chosen.sort_by_key(|one| fingerprint(one.found.trace_id));
            self.traces
                .extend(chosen.iter().enumerate().map(|(at, one)| Planned {
                    found: one.found.clone(),
                    side,
                    stratum,
                    turn: at as f64 / chosen.len() as f64,
                }));
        }
    }
}

/// Their `root` also tells slow traces apart, and dropped ones that stand for many more than kept ones do.
fn candidates(sample: &Sample) -> Vec<Candidate<'_>> {
    let (mut numbers, mut candidates) = (BTreeMap::new(), Vec::new());
    for ([service, name], traces) in sample {
        let nanos: f64 = traces
            .iter()
            .map(|one| one.sent * one.duration as f64)
            .sum();
        let slow_nanos = SLOW_FACTOR * nanos / traces.iter().map(|one| one.sent).sum::<f64>();
        for found in traces {
            let (class, next) = (
                (
                    found.duration as f64 > slow_nanos,
                    found.stored.log(4.0).floor().to_bits(),
                ),
                numbers.len(),
            );
            let root = *numbers.entry((service, name, class)).or_insert(next);
            candidates.push(Candidate {
                found,
                root,
                weight: found.sent,
            });
        }
    }
    candidates
}
