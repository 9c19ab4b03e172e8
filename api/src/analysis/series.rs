//! Queries for time series as the native protocols answer them.

use spandrel_model::error::PortError;
use spandrel_model::ids::TenantId;
use spandrel_model::ports::Query;
use spandrel_model::query::Statement;
use spandrel_model::series::SeriesAnswer;

use super::budget::{Budget, in_time};
use super::hints::{self, Hints};
use super::services::counted;
use super::words::resolve_series;
use crate::input::series::{Caching, SeriesInput};
use crate::input::time::{Instant, now};

/// Series with their explanation.
pub(crate) struct ExplainedSeries {
    /// Its notes are among the hints.
    pub(crate) answer: SeriesAnswer,
    /// Nanoseconds between two samples.
    pub(crate) step: u64,
    pub(crate) running_from: Option<Instant>,
    pub(crate) unit: &'static str,
    /// All conditions as TraceQL.
    pub(crate) query: String,
    pub(crate) hints: Hints,
}

impl ExplainedSeries {
    /// Checks the input and computes the series.
    pub(crate) async fn compute(
        query: &dyn Query,
        tenant: TenantId,
        mut input: SeriesInput,
        caching: Caching,
    ) -> Result<Self, PortError> {
        resolve_series(query, &tenant, &mut input).await?;
        let (range, may_lack_unit) = (input.range, input.conditions.may_lack_unit);
        let request = input.into_request(tenant, now(), caching)?;
        let running_from = request.steps.running_from(now()).map(Instant);
        let budget = Budget::new(request.timeout_ms);
        let mut answer = in_time(request.timeout_ms, query.series(request.clone())).await?;
        let mut hints = Hints::default();
        // Without a note and a weight, the series has counted every span itself.
        let is_sampled = answer.is_estimate || !answer.notes.is_empty();
        hints.sentences.append(&mut answer.notes);
        hints
            .sentences
            .extend(counted::note(&request.query).filter(|_| is_sampled));
        hints.extend(hints::for_series(query, &request, &answer, budget).await);
        let (unit, statement) = (request.query.unit(), Statement::Metrics(request.query));
        hints
            .sentences
            .extend(hints::units::for_query(&statement).filter(|_| may_lack_unit));
        hints.sentences.extend(range.hint());
        Ok(Self {
            answer,
            step: request.steps.step,
            running_from,
            unit: unit.as_str(),
            query: statement.to_string(),
            hints,
        })
    }
}
