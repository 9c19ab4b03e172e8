//! Samples the candidates of a survey that only their spans can decide. They are taken in the order of a hash, so those
//! that are verified when the work ends are a uniform sample of all.

use std::collections::BTreeMap;

use spandrel_model::ids::TraceId;
use spandrel_model::search::FoundTrace;
use spandrel_model::splitmix::mix;
use spandrel_model::survey::{Survey, SurveyedTrace, fingerprint};

use crate::limits::{ENOUGH_VERIFIED, MAX_UNVERIFIED, VERIFIED_TOGETHER};
use crate::store::Candidate;

/// Some candidates, and the progress of their verification.
#[derive(Default)]
pub(crate) struct Unverified {
    /// The number of all candidates.
    offered: u32,
    /// The candidates with the least hashes, each with the number of traces that it stands for.
    waiting: BTreeMap<u64, (Candidate, f64)>,
    /// These numbers for the candidates of the rounds, where they are not 1.
    weights: BTreeMap<TraceId, f64>,
    /// The rest of the running round, sorted by start, because neighbours share pages and frames.
    round: Vec<Candidate>,
    /// The number of candidates in all rounds that have begun.
    taken: u32,
    matching: Vec<FoundTrace>,
    /// The candidates and the matches of the rounds that have ended.
    settled: (u32, usize),
}

impl Unverified {
    pub(crate) fn add(
        &mut self,
        trace_id: TraceId,
        weight: f64,
        candidate: impl FnOnce() -> Candidate,
    ) {
        self.offered = self.offered.saturating_add(1);
        // The sample of the survey goes by the fingerprint itself, and the two choices must be independent.
        let hash = mix(fingerprint(trace_id));
        if self.waiting.len() >= MAX_UNVERIFIED {
            let Some(last) = self.waiting.last_entry().filter(|last| hash < *last.key()) else {
                return;
            };
            last.remove();
        }
        self.waiting.insert(hash, (candidate(), weight));
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        // The nodes of a tree are not full, and names and references lie outside the values.
        2 * ((self.waiting.len() + self.round.len()) * size_of::<Candidate>()
            + self.weights.len() * size_of::<(TraceId, f64)>()
            + self.matching.len() * size_of::<FoundTrace>())
    }

    /// The next candidates; none if enough are verified. Each round is as large as all earlier ones.
    pub(crate) fn next_group(&mut self) -> Vec<Candidate> {
        if self.round.is_empty() && self.matching.len() < ENOUGH_VERIFIED {
            let size = (self.taken as usize).max(VERIFIED_TOGETHER);
            while self.round.len() < size
                && let Some((_, (candidate, weight))) = self.waiting.pop_first()
            {
                self.weights
                    .extend((weight != 1.0).then_some((candidate.key.trace_id, weight)));
                self.round.push(candidate);
                self.taken += 1;
            }
            self.round.sort_unstable_by_key(|candidate| candidate.key);
        }
        self.round
            .split_off(self.round.len().saturating_sub(VERIFIED_TOGETHER))
    }

    /// Takes the matches in the last group.
    pub(crate) fn add_matching(&mut self, matching: &mut Vec<FoundTrace>) {
        self.matching.append(matching);
        if self.round.is_empty() {
            self.settled = (self.taken, self.matching.len());
        }
    }

    /// Counts the matches for all candidates. Returns false if none of them was verified.
    pub(crate) fn add_to(self, survey: &mut Survey) -> bool {
        let (verified, matches) = self.settled;
        survey.is_approximate |= verified < self.offered;
        for found in self.matching.iter().take(matches) {
            survey.add(
                &SurveyedTrace::from(found),
                self.weights.get(&found.trace_id).unwrap_or(&1.0) * f64::from(self.offered)
                    / f64::from(verified),
            );
        }
        verified > 0 || self.offered == 0
    }
}
