//! Counts the traces that each policy has kept and dropped.

use spandrel_model::error::PortError;
use spandrel_model::search::TraceState;
use spandrel_model::survey::{DroppedTraces, SurveyAnswer, SurveyRequest};

use super::sample::rounded;
use super::surveyor::Surveyor;
use crate::analysis::budget::Budget;
use crate::dto::{self, OutcomesResponse, PolicyDrops, PolicyOutcome};

/// The outcomes in the range of a search without conditions.
pub(crate) async fn outcomes(
    surveyor: &Surveyor<'_>,
    budget: Budget,
) -> Result<OutcomesResponse, PortError> {
    let request = SurveyRequest {
        dropped: DroppedTraces::ByVerdict,
        ..SurveyRequest::of(surveyor.request)
    };
    let SurveyAnswer { survey, receipt } = surveyor.survey(request, budget).await?;
    let of = |state| survey.outcomes.iter().filter(move |one| one.state == state);
    let kept = of(TraceState::Kept).map(|one| PolicyOutcome {
        policy: one.policy.clone(),
        traces: rounded(one.traces),
        spans: rounded(one.spans),
        errors: rounded(one.failed),
        examples: one
            .examples
            .iter()
            .map(|place| place.trace_id.to_string())
            .collect(),
    });
    let dropped = of(TraceState::Dropped).map(|one| PolicyDrops {
        policy: one.policy.clone(),
        traces: rounded(one.traces),
        spans: rounded(one.spans),
    });
    Ok(OutcomesResponse {
        policies: kept.collect(),
        dropped: dto::DroppedTraces {
            traces: rounded(of(TraceState::Dropped).map(|one| one.traces).sum()),
            spans: rounded(of(TraceState::Dropped).map(|one| one.spans).sum()),
            by_policy: dropped.collect(),
        },
        is_estimate: survey.is_approximate,
        receipt: receipt.into(),
    })
}
