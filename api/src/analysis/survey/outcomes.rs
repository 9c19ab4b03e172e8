//! Counts the traces that each policy has kept and dropped.

use std::collections::BTreeMap;

use spandrel_model::error::PortError;
use spandrel_model::search::{SearchRequest, TraceState};

use super::columns::Columns;
use super::sample::{Sample, Sampled, rounded};
use super::surveyor::Surveyor;
use crate::analysis::budget::Budget;
use crate::dto::{DroppedTraces, OutcomesResponse, PolicyDrops, PolicyOutcome};
use crate::limits::{DROPPED_COLUMNS, OUTCOME_EXAMPLES};

/// Samples kept traces separately: they are few compared with the dropped ones, and a common sample would miss most of
/// them.
pub(crate) async fn outcomes(
    surveyor: &Surveyor<'_>,
    budget: Budget,
) -> Result<OutcomesResponse, PortError> {
    let filter = &surveyor.request.filter;
    let kept = surveyor.sample(filter, budget.half()).await?;
    let with_dropped = SearchRequest {
        include_dropped: true,
        ..surveyor.request.clone()
    };
    let surveyor = Surveyor {
        request: &with_dropped,
        columns: Columns::new(filter.from, filter.to, DROPPED_COLUMNS),
        shared: None,
        ..*surveyor
    };
    let all = surveyor.sample(filter, budget).await?;
    Ok(summed(kept, all))
}

#[derive(Default)]
struct Sum {
    traces: f64,
    spans: f64,
    errors: f64,
    examples: Vec<String>,
}

impl Sum {
    fn add(&mut self, trace: &Sampled) {
        self.traces += trace.stored;
        self.spans += trace.stored * f64::from(trace.found.span_count);
        if trace.has_failed() {
            self.errors += trace.stored;
        }
        if self.examples.len() < OUTCOME_EXAMPLES {
            self.examples.push(trace.found.trace_id.to_string());
        }
    }
}

fn summed(kept: Sample, all: Sample) -> OutcomesResponse {
    let by_policy = |sample: &Sample, state: TraceState| {
        let mut sums: BTreeMap<String, Sum> = BTreeMap::new();
        let traces = sample.traces.iter();
        for trace in traces.filter(|trace| trace.found.state == state) {
            let policy = trace.found.policy.clone();
            sums.entry(policy).or_default().add(trace);
        }
        sums
    };
    let policies = by_policy(&kept, TraceState::Kept);
    let dropped = by_policy(&all, TraceState::Dropped);
    let total = |of: fn(&Sum) -> f64| rounded(dropped.values().map(of).sum());
    let (traces, spans) = (total(|sum| sum.traces), total(|sum| sum.spans));
    let is_estimate = kept.is_cut || all.is_cut;
    let mut receipt = kept.receipt;
    receipt.add(all.receipt);
    OutcomesResponse {
        policies: policies
            .into_iter()
            .map(|(policy, sum)| PolicyOutcome {
                policy,
                traces: rounded(sum.traces),
                spans: rounded(sum.spans),
                errors: rounded(sum.errors),
                examples: sum.examples,
            })
            .collect(),
        dropped: DroppedTraces {
            traces,
            spans,
            by_policy: dropped
                .into_iter()
                .map(|(policy, sum)| PolicyDrops {
                    policy,
                    traces: rounded(sum.traces),
                    spans: rounded(sum.spans),
                })
                .collect(),
        },
        is_estimate,
        receipt: receipt.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample::test_support::{found, sample};
    use super::*;

    #[test]
    fn kept_and_dropped_traces_are_summed_by_policy() {
        let trace = |number, policy: &str, state| {
            let mut found = found(number, 1, 1);
            found.policy = policy.to_owned();
            found.state = state;
            found.error_count = u32::from(policy == "errors");
            (found, 20.0)
        };
        let kept = [
            trace(1, "errors", TraceState::Kept),
            trace(2, "few", TraceState::Kept),
            trace(3, "few", TraceState::Kept),
            trace(4, "", TraceState::Open),
        ];
        let mut all = kept.to_vec();
        all.push(trace(5, "", TraceState::Dropped));
        all.push(trace(6, "health checks", TraceState::Dropped));
        let answer = summed(sample(kept.to_vec()), sample(all));
        let policies = answer.policies.iter();
        let policies: Vec<_> = policies
            .map(|one| (&*one.policy, one.traces, one.spans, one.errors))
            .collect();
        assert_eq!(policies, [("errors", 1, 3, 1), ("few", 2, 6, 0)]);
        assert_eq!(answer.policies[1].examples.len(), 2);
        assert_eq!((answer.dropped.traces, answer.dropped.spans), (2, 6));
        assert_eq!(answer.dropped.by_policy[1].policy, "health checks");
        assert!(!answer.is_estimate);
    }
}
