//! Verifies the candidates of a survey that only their spans can decide. They are taken in the order of a hash, so those
//! that are verified when the work ends are a uniform sample of all.

use std::collections::BTreeMap;

use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::search::{FoundTrace, TraceState};
use spandrel_model::splitmix::mix;
use spandrel_model::survey::{Survey, SurveyedTrace, fingerprint};
use tokio::time::Instant;

use super::count::Count;
use super::{Steps, in_time};
use crate::limits::{ENOUGH_VERIFIED, MAX_UNVERIFIED, VERIFIED_TOGETHER};
use crate::sources::{Candidate, Origin};
use crate::verify::Verification;

/// Some candidates, and the progress of their verification.
#[derive(Default)]
pub(super) struct Unverified {
    /// The number of all candidates.
    offered: u32,
    /// The candidates with the least hashes.
    waiting: BTreeMap<u64, Candidate>,
    /// The rest of the running round, sorted by start, because neighbours share pages and frames.
    round: Vec<Candidate>,
    /// The number of candidates in all rounds that have begun.
    taken: u32,
    matching: Vec<FoundTrace>,
    /// The candidates and the matches of the rounds that have ended.
    settled: (u32, usize),
}

impl Unverified {
    pub(super) fn add(&mut self, trace_id: TraceId, candidate: impl FnOnce() -> Candidate) {
        self.offered = self.offered.saturating_add(1);
        // The sample of the survey goes by the fingerprint itself, and the two choices must be independent.
        let hash = mix(fingerprint(trace_id));
        if self.waiting.len() >= MAX_UNVERIFIED {
            let Some(last) = self.waiting.last_entry().filter(|last| hash < *last.key()) else {
                return;
            };
            last.remove();
        }
        self.waiting.insert(hash, candidate());
    }

    pub(super) fn memory_bytes(&self) -> usize {
        // The nodes of a tree are not full, and names and references lie outside the values.
        2 * ((self.waiting.len() + self.round.len()) * size_of::<Candidate>()
            + self.matching.len() * size_of::<FoundTrace>())
    }

    /// The next candidates; none if enough are verified. Each round is as large as all earlier ones.
    fn next_group(&mut self) -> Vec<Candidate> {
        if self.round.is_empty() && self.matching.len() < ENOUGH_VERIFIED {
            let size = (self.taken as usize).max(VERIFIED_TOGETHER);
            while self.round.len() < size
                && let Some((_, candidate)) = self.waiting.pop_first()
            {
                self.round.push(candidate);
                self.taken += 1;
            }
            self.round.sort_unstable_by_key(|candidate| candidate.key);
        }
        self.round
            .split_off(self.round.len().saturating_sub(VERIFIED_TOGETHER))
    }

    /// Counts the matches for all candidates. Returns false if none of them was verified.
    fn add_to(self, survey: &mut Survey) -> bool {
        let (verified, matches) = self.settled;
        survey.is_approximate |= verified < self.offered;
        for found in self.matching.iter().take(matches) {
            survey.add(
                &SurveyedTrace::from(found),
                f64::from(self.offered) / f64::from(verified),
            );
        }
        verified > 0 || self.offered == 0
    }
}

impl Steps<'_> {
    /// Verifies and counts the candidates; the failed ones first, in at most half of the time. Returns false if the time
    /// did not suffice for a sample.
    pub(super) async fn verify(&self) -> Result<bool, PortError> {
        let halfway = Instant::now() + self.deadline.saturating_duration_since(Instant::now()) / 2;
        let mut is_counted = true;
        for (side, deadline) in [(1, halfway), (0, self.deadline)] {
            if self.count.lock().unverified[side].offered > 0 {
                in_time(
                    self.until(deadline)
                        .repeat(side, |side, count| count.verify_group(*side))
                        .await,
                )?;
                let mut count = self.count.lock();
                is_counted &= std::mem::take(&mut count.unverified[side]).add_to(&mut count.survey);
            }
        }
        Ok(is_counted)
    }
}

impl Count {
    /// Returns false if no candidates were left to verify.
    fn verify_group(&mut self, side: usize) -> Result<bool, PortError> {
        let candidates = &mut self.unverified[side];
        let group = candidates.next_group();
        if group.is_empty() {
            return Ok(false);
        }
        let (storage, tenant) = (&self.shared.storage, &self.request.tenant);
        // The oldest dropped traces are judged by those of their spans that the journal still has.
        self.survey.is_approximate |= group.iter().any(|one| match &one.origin {
            Origin::Unverified(trace) if trace.state == TraceState::Dropped => {
                let shard = storage.shard(tenant, trace.trace_id);
                trace
                    .references
                    .iter()
                    .any(|lsn| !matches!(storage.journal.locate(shard, *lsn), Ok(Some(_))))
            }
            _ => false,
        });
        let mut group = Verification::new(&self.shared, &self.request, group, &mut self.inspected)?;
        while group.next_place().is_some() {
            let found = group.take(&mut self.inspected);
            candidates.matching.extend(found.map(|found| FoundTrace {
                services: Vec::new(),
                matched_spans: Vec::new(),
                ..found
            }));
        }
        if candidates.round.is_empty() {
            candidates.settled = (candidates.taken, candidates.matching.len());
        }
        Ok(true)
    }
}
