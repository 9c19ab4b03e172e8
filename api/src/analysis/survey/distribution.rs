//! Counts traces by start and duration for the heat map.

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::survey::{GridCell, Selector, SurveyAnswer, SurveyRequest, row_bound};

use super::sample::{Sample, rounded};
use super::surveyor::Surveyor;
use crate::analysis::budget::Budget;
use crate::analysis::search::NO_NODE;
use crate::dto::DistributionResponse;
use crate::input::time::{Instant, nanos_to_ms};

/// Counts traces in so many columns. It must include the newest traces, so it shares its sample but uses no shared one.
pub(crate) async fn distribution(
    surveyor: &Surveyor<'_>,
    columns: u32,
    may_sample: bool,
    budget: Budget,
) -> Result<DistributionResponse, PortError> {
    let usual = SurveyRequest::of(surveyor.request);
    let request = SurveyRequest {
        columns,
        examined: usual.examined.filter(|_| may_sample),
        sample: Some(Selector::Failed),
        ..usual
    };
    let mut answer = surveyor.survey(request, budget).await?;
    if !may_sample && answer.survey.is_approximate {
        let reason = "these traces are too many to count exactly: ask for a shorter range, or remove `with(sample=false)`";
        answer.receipt.add_reasons(NO_NODE, [reason.to_owned()]);
    }
    let mut response = response(&answer);
    let sample = Sample::from(answer);
    response.effective_traces = rounded(sample.effective_traces);
    if let Some(shared) = surveyor.shared {
        shared.put(surveyor.request, &Arc::new(sample));
    }
    Ok(response)
}

fn response(SurveyAnswer { survey, receipt }: &SurveyAnswer) -> DistributionResponse {
    let cells = Vec::from_iter(survey.grid.cells());
    let rows = cells.iter().map(|cell| cell.row);
    // Add an empty row on each side, so that no cell is at the edge.
    let lowest = rows.clone().min().unwrap_or(0).saturating_sub(1);
    let rows = rows.max().map_or(0..0, |highest| lowest..highest + 2);
    let numbers = |cell: &GridCell| {
        [
            cell.column.into(),
            (cell.row - lowest).into(),
            rounded(cell.traces),
            rounded(cell.failed),
        ]
    };
    DistributionResponse {
        from: Instant(receipt.from),
        to: Instant(receipt.to),
        column_ms: nanos_to_ms(survey.grid.column_nanos()),
        rows_ms: rows.map(|row| nanos_to_ms(row_bound(row))).collect(),
        cells: cells.iter().map(numbers).collect(),
        traces: rounded(cells.iter().map(|cell| cell.traces).sum()),
        failed: rounded(cells.iter().map(|cell| cell.failed).sum()),
        slow_ms: nanos_to_ms(survey.durations.slow_nanos()),
        is_estimate: survey.is_weighted || survey.is_approximate,
        effective_traces: 0,
        read_share: survey.read_share(),
        receipt: receipt.clone().into(),
    }
}
