//! Stratified sampling: traces that look alike in their summaries form a stratum, and some of each stratum are read.
//! A rare kind of failure is then not missed among frequent ones, and counts vary little.

use std::collections::BTreeMap;

use spandrel_model::survey::SampledTrace;

use super::super::sample::rounded;

/// Kish's effective sample size: unequal weights tell as much as fewer traces.
pub(crate) fn effective_size(weights: impl Iterator<Item = f64>) -> f64 {
    let (sum, squares) = weights.fold((0.0, 0.0), |(sum, squares), one| {
        (sum + one, squares + one * one)
    });
    if squares > 0.0 {
        sum * sum / squares
    } else {
        0.0
    }
}

/// A trace that may be read.
#[derive(Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) found: &'a SampledTrace,
    pub(crate) root: usize,
    pub(crate) weight: f64,
}

/// Similar traces in the order of their starts, and how many of them are read.
pub(crate) struct Stratum<'a> {
    pub(crate) members: Vec<Candidate<'a>>,
    pub(crate) weight: f64,
    reads: usize,
}

impl<'a> Stratum<'a> {
    fn new(mut members: Vec<Candidate<'a>>) -> Self {
        members.sort_by_key(|one| (one.found.start, one.found.trace_id));
        Self {
            weight: members.iter().map(|one| one.weight).sum(),
            members,
            reads: 1,
        }
    }

    /// Takes the earliest trace out if it has failed. It tells when the failure began, and stands only for itself.
    pub(crate) fn split_first_failure(&mut self) -> Option<Self> {
        (self.members.len() > 1 && self.members[0].found.has_failed()).then(|| {
            let first = self.members.remove(0);
            self.weight -= first.weight;
            Self::new(vec![first])
        })
    }

    /// The traces to read: one from each of as many equal parts. The position differs between parts, and by `seed`.
    /// Otherwise periodic traces would be in all parts or in none.
    pub(crate) fn chosen(&self, seed: usize) -> impl Iterator<Item = Candidate<'a>> {
        (0..self.reads).map(move |part| {
            let [start, end] = [part, part + 1].map(|at| at * self.members.len() / self.reads);
            // Multiples of the golden ratio, in units of 2^-16, are distributed evenly.
            let place = (part + seed + 1) * 40_503 % (1 << 16);
            self.members[start + (((end - start) * place) >> 16)]
        })
    }
}

/// Sorts traces into at most `most` strata. The lightest ones share the last.
pub(crate) fn stratify<'a>(
    candidates: impl Iterator<Item = Candidate<'a>>,
    most: usize,
) -> Vec<Stratum<'a>> {
    let mut alike: BTreeMap<_, Vec<Candidate<'a>>> = BTreeMap::new();
    for one in candidates {
        let failure = one
            .found
            .has_failed()
            .then_some((one.found.error_count, one.found.span_count.checked_ilog2()));
        // Tail sampling keeps many slow traces that stand for few, which must not take all reads.
        let rarity = rounded(one.found.sent / one.found.stored).max(1).ilog(4);
        alike
            .entry((one.root, failure, rarity))
            .or_default()
            .push(one);
    }
    let mut strata: Vec<Stratum<'a>> = alike.into_values().map(Stratum::new).collect();
    strata.sort_by(|one, other| other.weight.total_cmp(&one.weight));
    if strata.len() > most {
        let rest = strata
            .drain(most - 1..)
            .flat_map(|one| one.members)
            .collect();
        strata.push(Stratum::new(rest));
    }
    strata
}

/// Shares out reads in proportion to the weights. They include those that the strata already have.
pub(crate) fn allot(strata: &mut [Stratum<'_>], reads: usize) {
    let given = strata.iter().map(|one| one.reads).sum();
    allot_among(strata, reads.saturating_sub(given), |_| true);
}

/// Shares out further reads among some strata.
pub(crate) fn allot_among(
    strata: &mut [Stratum<'_>],
    reads: usize,
    is_wanted: fn(&Stratum<'_>) -> bool,
) {
    let need = |one: &Stratum<'_>| one.weight / one.reads as f64;
    for _ in 0..reads {
        let open = strata
            .iter_mut()
            .filter(|one| one.reads < one.members.len() && is_wanted(one));
        match open.max_by(|one, other| need(one).total_cmp(&need(other))) {
            Some(neediest) => neediest.reads += 1,
            None => return,
        }
    }
}
