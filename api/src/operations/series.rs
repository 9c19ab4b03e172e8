//! Time series.

use spandrel_model::ids::TenantId;

use super::{Backend, Operation, Route};
use crate::analysis::series::ExplainedSeries;
use crate::dto::SeriesResponse;
use crate::input::series::SeriesInput;
use crate::input::time::nanos_to_ms;
use crate::server::error::ApiError;
use crate::wire::query::converted;

impl Operation for SeriesInput {
    const ROUTE: Route = Route::get("series", "/v1/query/series", "series");
    type Found = ExplainedSeries;
    type Response = SeriesResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<ExplainedSeries, ApiError> {
        Ok(ExplainedSeries::compute(node.query(), tenant, self, node.caching).await?)
    }
}

impl From<ExplainedSeries> for SeriesResponse {
    fn from(series: ExplainedSeries) -> Self {
        Self {
            series: converted(series.answer.series),
            step_ms: nanos_to_ms(series.step),
            running_from: series.running_from,
            unit: series.unit.to_owned(),
            is_estimate: series.answer.is_estimate,
            read_share: series.answer.read_share,
            query: series.query,
            hints: series.hints.sentences,
            suggestions: series.hints.suggestions,
            receipt: series.answer.receipt.into(),
        }
    }
}
