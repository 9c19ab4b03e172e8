//! Surveys count all traces that a search finds.
//!
//! While an hour is being archived, or no node holds all its terms, the sums of its holders may overlap or leave a gap. The
//! results of a search do not, because they merge by their ids. So the traces are then listed, unless they are many.

pub(crate) mod message;
mod tally;
mod unverified;

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::search::{MissingPart, Receipt, TraceState, add_missing};
use spandrel_model::survey::{DroppedTraces, Survey, SurveyAnswer, SurveyRequest, SurveyedTrace};
use spandrel_runtime::Shared;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use tokio::time::Instant;

use self::message::{decode_survey, encode_survey_request};
use self::tally::count_in;
use super::divided::DividedTraces;
use super::divided::question::DividedQuestion;
use super::search::divided::DividedResults;
use crate::coordinator::{CellQuery, ClusterQuery, Coordinator, Peer, PeerFuture, WRONG_ANSWER};
use crate::coverage::{Gap, Times};
use crate::limits::MAX_LISTED_TRACES;
use crate::store::{Purpose, Reading, Store, WantedDivided};

impl Coordinator {
    pub(crate) async fn count_traces(
        &self,
        request: &SurveyRequest,
        deadline: Instant,
    ) -> Result<SurveyAnswer, PortError> {
        let search = request.search();
        let range = (request.filter.from, request.filter.to);
        let mut fetched = Receipt::empty(range.0, range.1);
        let question = DividedQuestion {
            tenant: &request.tenant,
            range,
            wanted: WantedDivided::of_traces(&request.filter, Purpose::Survey),
        };
        let mut divided = DividedResults::new(DividedTraces::new(range));
        let mut counted = loop {
            let began = Instant::now();
            let third = began + deadline.saturating_duration_since(began) / 3;
            divided.traces.ask(self, &question, third).await;
            let half = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
            divided
                .judge((self, &search), |_, _| true, &mut fetched, half)
                .await;
            let judged = &divided.traces.judged;
            let counted = self.count(&Counting { request, judged }, deadline).await?;
            if !divided.traces.asks_again(&counted.receipt, began, deadline) {
                break counted;
            }
        };
        counted.add_fetched(fetched);
        let (mut survey, mut receipt) = (counted.sums, counted.receipt);
        for found in &divided.matching {
            survey.add(&SurveyedTrace::from(found), 1.0);
        }
        divided.traces.conclude(&mut receipt);
        let unarchived = |part: &mut MissingPart| part.reason == Gap::Unarchived.to_string();
        let is_moving = receipt.missing.extract_if(.., unarchived).count() > 0;
        survey.is_approximate |= is_moving;
        if (is_moving || !counted.lacking.is_empty())
            && let Some(listed) = self.count_listed(request, &survey, deadline).await
        {
            survey = listed;
        } else {
            add_missing(&mut receipt.missing, counted.lacking);
        }
        Ok(SurveyAnswer { survey, receipt })
    }

    /// Counts the results of the search; `None` if `summed` says that they are many, or if some were not reached.
    async fn count_listed(
        &self,
        request: &SurveyRequest,
        summed: &Survey,
        deadline: Instant,
    ) -> Option<Survey> {
        let (mut survey, mut search, mut seen) =
            (Survey::new(request), request.search(), BTreeSet::new());
        let traces: f64 = summed.outcomes.iter().map(|outcome| outcome.traces).sum();
        let deadline = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        while traces <= MAX_LISTED_TRACES && Instant::now() < deadline {
            let page = self
                .find(search.clone(), deadline)
                .await
                .ok()
                .filter(|page| page.receipt.is_complete())?;
            for found in page
                .traces
                .iter()
                .filter(|found| seen.insert(found.trace_id))
            {
                let mut trace = SurveyedTrace::from(found);
                // A verdict does not tell whether its trace has failed.
                if (found.state, request.dropped) == (TraceState::Dropped, DroppedTraces::ByVerdict)
                {
                    trace.error_count = 0;
                }
                survey.add(&trace, 1.0);
            }
            search.cursor = page.next;
            if search.cursor.is_none() {
                return Some(survey);
            }
        }
        None
    }
}

/// The question of a survey.
pub(crate) struct Counting<'a> {
    pub(crate) request: &'a SurveyRequest,
    /// The divided traces, which the coordinator has fetched and counts itself.
    pub(crate) judged: &'a BTreeSet<TraceId>,
}

impl Reading for Counting<'_> {
    type Value = Survey;

    fn tenant(&self) -> &TenantId {
        &self.request.tenant
    }

    fn range(&self) -> Times {
        (self.request.filter.from, self.request.filter.to)
    }

    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value> {
        Box::pin(async move { count_in(store, self.request, self.judged).await })
    }
}

impl ClusterQuery for Counting<'_> {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
            let cells = peer.share.cells.clone().unwrap_or_default();
            let question = Question::Survey(encode_survey_request(
                self,
                &cells,
                peer.share.applied_index,
            ));
            match peer.call(LinkClass::Bulk, question).await? {
                Answer::Survey(answer) => Ok(decode_survey(answer, self.request)?),
                _ => Err(WRONG_ANSWER),
            }
        })
    }
}

impl CellQuery for Counting<'_> {
    fn counts_traces(&self) -> bool {
        true
    }

    fn no_sums(&self, _: &Shared) -> Result<Survey, PortError> {
        Ok(Survey::new(self.request))
    }

    fn merge(sums: &mut Survey, other: Survey) -> Result<(), PortError> {
        sums.merge(other);
        Ok(())
    }
}
