//! Asks the nodes for surveys, unless a shared sample has the answer.

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ports::Query;
use spandrel_model::search::{Receipt, SearchRequest};
use spandrel_model::survey::{Selector, SurveyAnswer, SurveyRequest};

use super::outliers::Outliers;
use super::sample::Sample;
use super::selection::{Selection, narrow};
use super::shared::SharedSamples;
use crate::analysis::budget::{Budget, in_time};
use crate::limits::MIN_EXAMINED_TRACES;

/// Surveys the traces that a search finds.
pub(crate) struct Surveyor<'a> {
    pub(crate) query: &'a dyn Query,
    /// The search. Its limit, order, cursor and spans per set are ignored.
    pub(crate) request: &'a SearchRequest,
    /// Samples of other queries, in which the failed traces are selected; `None` to always draw a new one.
    pub(crate) shared: Option<&'a SharedSamples>,
}

impl Surveyor<'_> {
    /// A sample of the selected traces and of the others.
    pub(super) async fn selected(
        &self,
        selection: &Selection,
        budget: Budget,
    ) -> Result<Arc<Sample>, PortError> {
        if *selection != Selection::Outliers {
            return self.drawn(selection, budget).await;
        }
        Ok(Arc::new(self.outliers(budget).await?.0))
    }

    /// A sample in which the slow traces of each operation are selected, and their thresholds.
    pub(super) async fn outliers(&self, budget: Budget) -> Result<(Sample, Outliers), PortError> {
        let mut sample = Arc::unwrap_or_clone(self.drawn(&Selection::Failed, budget.half()).await?);
        let outliers = Outliers::select(self, &mut sample, budget).await?;
        Ok((sample, outliers))
    }

    /// A sample for a selection that the nodes can make.
    async fn drawn(&self, selection: &Selection, budget: Budget) -> Result<Arc<Sample>, PortError> {
        if let Some(known) = self.known().filter(|_| *selection == Selection::Failed) {
            return Ok(known);
        }
        let (selector, of_threshold) = match selection.selector() {
            Some(selector) => (
                narrow(&self.request.filter, selector).map(|_| selector)?,
                None,
            ),
            None => {
                let (least, receipt) = self.slow_nanos(budget.half()).await?;
                (Selector::at_least(least), Some(receipt))
            }
        };
        let request = SurveyRequest {
            sample: Some(selector),
            ..SurveyRequest::of(self.request)
        };
        let mut sample = Sample::from(self.survey(request, budget).await?);
        if let Some(receipt) = of_threshold {
            sample.receipt.add(receipt);
        }
        Ok(Arc::new(sample))
    }

    /// The least duration of the slowest 5 percent, with the receipt of their count.
    pub(super) async fn slow_nanos(&self, budget: Budget) -> Result<(u64, Receipt), PortError> {
        if let Some(known) = self.known() {
            return Ok((known.slow_nanos, known.receipt.clone()));
        }
        let answer = self.survey(SurveyRequest::of(self.request), budget).await?;
        Ok((answer.survey.durations.slow_nanos(), answer.receipt))
    }

    pub(super) async fn survey(
        &self,
        request: SurveyRequest,
        budget: Budget,
    ) -> Result<SurveyAnswer, PortError> {
        let timeout_ms = budget.left_ms();
        in_time(
            timeout_ms,
            self.query.survey(SurveyRequest {
                timeout_ms,
                examined: request
                    .examined
                    .map(|traces| traces.max(MIN_EXAMINED_TRACES)),
                ..request
            }),
        )
        .await
    }

    /// The shared sample of an earlier query.
    fn known(&self) -> Option<Arc<Sample>> {
        self.shared.and_then(|shared| shared.get(self.request))
    }
}
