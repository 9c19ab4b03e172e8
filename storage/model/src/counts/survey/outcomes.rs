//! Counts traces by their state and by the policy that decided.

use super::SurveyedTrace;
use crate::limits::{MAX_SURVEY_OUTCOMES, OUTCOME_EXAMPLES};
use crate::search::{Cursor, SearchOrder, TraceState};

/// The name of all policies beyond the bound.
const OTHER_POLICIES: &str = "(other)";

/// The traces of one state and policy.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// Their state.
    pub state: TraceState,
    /// Empty if they are open, or if no policy voted.
    pub policy: String,
    /// Their number.
    pub traces: f64,
    /// The number of their spans.
    pub spans: f64,
    /// The number of the failed ones.
    pub failed: f64,
    /// The newest ones, in order.
    pub examples: Vec<Cursor>,
}

impl Outcome {
    #[inline]
    fn add_example(&mut self, place: Cursor) {
        if self
            .examples
            .get(OUTCOME_EXAMPLES - 1)
            .is_none_or(|last| place < *last)
        {
            self.examples.push(place);
            self.examples.sort_unstable();
            self.examples.truncate(OUTCOME_EXAMPLES);
        }
    }
}

/// The outcomes, sorted by state and policy.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Outcomes(Vec<Outcome>);

impl Outcomes {
    /// Lists them.
    pub fn iter(&self) -> impl Iterator<Item = &Outcome> {
        self.0.iter()
    }

    pub(super) fn add<Name: AsRef<str>>(&mut self, trace: &SurveyedTrace<Name>, weight: f64) {
        let outcome = self.of(trace.state, trace.policy.as_ref());
        outcome.traces += weight;
        outcome.spans += weight * f64::from(trace.span_count);
        outcome.failed += if trace.error_count > 0 { weight } else { 0.0 };
        outcome.add_example(SearchOrder::Newest.place(trace.trace_id, trace.start, trace.duration));
    }

    /// Adds an outcome of other traces.
    pub fn merge(&mut self, other: &Outcome) {
        let outcome = self.of(other.state, &other.policy);
        outcome.traces += other.traces;
        outcome.spans += other.spans;
        outcome.failed += other.failed;
        other
            .examples
            .iter()
            .for_each(|place| outcome.add_example(*place));
    }

    fn of(&mut self, state: TraceState, policy: &str) -> &mut Outcome {
        match self
            .0
            .binary_search_by_key(&(state, policy), |one| (one.state, &one.policy))
        {
            Ok(at) => &mut self.0[at],
            Err(_) if self.0.len() >= MAX_SURVEY_OUTCOMES && policy != OTHER_POLICIES => {
                self.of(state, OTHER_POLICIES)
            }
            Err(at) => {
                let policy = policy.to_owned();
                self.0.insert(
                    at,
                    Outcome {
                        state,
                        policy,
                        traces: 0.0,
                        spans: 0.0,
                        failed: 0.0,
                        examples: Vec::new(),
                    },
                );
                &mut self.0[at]
            }
        }
    }
}
