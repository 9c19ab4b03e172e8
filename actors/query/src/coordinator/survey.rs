//! A survey over the cluster. The nodes count the traces of their cells that no moved hour has, and the coordinator counts
//! those of the archives. So all must know the same archives, or the survey is repeated.
//!
//! If a shard has moved during the range, the sums of its holders may overlap or leave a gap. The results of a search do
//! not, because they merge by their ids. So the traces are then listed, unless they are many.

use std::time::Duration;

use async_trait::async_trait;
use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, NodeId, TenantId, UnixNanos};
use spandrel_model::search::{TraceState, add_missing};
use spandrel_model::survey::{DroppedTraces, Survey, SurveyAnswer, SurveyRequest, SurveyedTrace};
use spandrel_runtime::Shared;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use tokio::time::Instant;

use super::gathering::{CellQuery, Failure, Task};
use super::peer::{PeerError, invalid_answer};
use super::released::ReleasedPeer;
use super::{Coordinator, add_missing_part, answer_ms};
use crate::cells::CellsPart;
use crate::cold;
use crate::limits::{COUNT_ATTEMPTS, MAX_LISTED_TRACES};
use crate::message::{decode_survey, encode_survey_request, malformed};
use crate::plan::first_bucket;
use crate::series::edition;

const MOVED_MEANWHILE: &str = "hours moved to the cold tier during the query, so some of their traces may be missing or count twice: repeat the query";

impl Coordinator {
    pub(super) async fn count_traces(
        &self,
        mut request: SurveyRequest,
    ) -> Result<SurveyAnswer, PortError> {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms);
        let _turn = self
            .series_turn(&request.tenant, request.timeout_ms)
            .await?;
        let other_secret =
            self.other_secret((&request.tenant, &request.filter.query), request.range());
        let rules = &self.local().shared.rules;
        request.filter.query =
            rules.with_hashes(&self.state(), &request.tenant, request.filter.query);
        let mut answer = self.count_both_tiers(&request, deadline).await?;
        add_missing_part(&mut answer.receipt, other_secret);
        Ok(answer)
    }

    async fn count_both_tiers(
        &self,
        request: &SurveyRequest,
        deadline: Instant,
    ) -> Result<SurveyAnswer, PortError> {
        let bucket_nanos = self.local().shared.storage.bucket_nanos;
        let first = first_bucket(request.filter.from, bucket_nanos);
        let mut attempts = 0;
        loop {
            let began = Instant::now();
            // The nodes may use all the time that they get, and the archives come after them.
            let tiers = if self.cold.has_moved(first) { 2 } else { 1 };
            let of_nodes = began + deadline.saturating_duration_since(began) / tiers;
            let counted = self.count(request, of_nodes).await?;
            let (mut survey, mut receipt) = (counted.sums, counted.receipt);
            // A trace with spans in the hours of two nodes may count on both.
            let is_split =
                counted.last_split >= Some(Bucket::containing(request.filter.from, bucket_nanos));
            survey.is_approximate |= is_split;
            attempts += 1;
            if let Some(reader) = self.cold.open_from(&request.tenant, first, deadline).await {
                let own = edition(&reader.settings);
                let has_moved = counted.editions.iter().any(|known| *known != own);
                if has_moved
                    && attempts < COUNT_ATTEMPTS
                    && Instant::now() + began.elapsed() < deadline
                {
                    continue;
                }
                let archived = cold::search::survey::survey(&reader, request, first).await;
                survey.merge(archived.survey);
                receipt.add(archived.receipt);
                receipt.add_reasons(
                    self.parts.node,
                    has_moved.then(|| MOVED_MEANWHILE.to_owned()),
                );
            }
            if (is_split || !counted.lacking.is_empty())
                && let Some(listed) = self.count_listed(request, &survey, deadline).await
            {
                survey = listed;
            } else {
                add_missing(&mut receipt.missing, counted.lacking);
            }
            return Ok(SurveyAnswer { survey, receipt });
        }
    }

    /// Counts the results of the search; `None` if `summed` says that they are many, or if some were not reached.
    async fn count_listed(
        &self,
        request: &SurveyRequest,
        summed: &Survey,
        deadline: Instant,
    ) -> Option<Survey> {
        let (mut survey, mut search, mut traces) = (Survey::new(request), request.search(), 0.0);
        search.include_dropped = request.dropped == DroppedTraces::Included;
        for outcome in summed.outcomes.iter() {
            // Only one node has counted the verdicts of a shard.
            if outcome.state == TraceState::Dropped && !search.include_dropped {
                survey.outcomes.merge(outcome);
            } else {
                traces += outcome.traces;
            }
        }
        let deadline = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        while traces <= MAX_LISTED_TRACES && Instant::now() < deadline {
            search.timeout_ms = answer_ms(deadline.saturating_duration_since(Instant::now()));
            let page = self
                .find(search.clone())
                .await
                .ok()
                .filter(|page| page.receipt.is_complete())?;
            page.traces
                .iter()
                .for_each(|found| survey.add(&SurveyedTrace::from(found), 1.0));
            search.cursor = page.next;
            if search.cursor.is_none() {
                return Some(survey);
            }
        }
        None
    }
}

#[async_trait]
impl CellQuery for SurveyRequest {
    type Sums = Survey;

    fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    fn range(&self) -> (UnixNanos, UnixNanos) {
        (self.filter.from, self.filter.to)
    }

    fn no_sums(&self, _: &Shared) -> Result<Survey, PortError> {
        Ok(Survey::new(self))
    }

    fn merge(sums: &mut Survey, other: Survey) -> Result<(), PortError> {
        sums.merge(other);
        Ok(())
    }

    fn is_empty(part: &CellsPart<Survey>) -> bool {
        part.sums.outcomes.iter().next().is_none() && !part.sums.is_approximate
    }

    async fn count_here(&self, task: Task<'_>) -> Result<CellsPart<Survey>, PortError> {
        let request = Self {
            timeout_ms: answer_ms(task.time_left()),
            ..self.clone()
        };
        task.coordinator
            .local()
            .survey(&request, task.cells.clone(), &task.coordinator.cold)
            .await
    }

    async fn count_on_peer(
        &self,
        node: NodeId,
        task: Task<'_>,
    ) -> Result<CellsPart<Survey>, Failure> {
        let Task {
            coordinator,
            cells,
            deadline,
            ..
        } = task;
        let question = Question::Survey(encode_survey_request(
            self,
            cells,
            coordinator.index_of_moves(),
        ));
        let answer = coordinator
            .call(
                node,
                LinkClass::Bulk,
                &self.tenant,
                question,
                task.time_left(),
            )
            .await;
        let counted = match answer.map_err(|error| error.of_question(true)) {
            Ok(Answer::Survey(answer)) => decode_survey(answer, self).map_err(invalid_answer(node)),
            Ok(_) => Err(invalid_answer(node)(malformed("answer")())),
            Err(PeerError::TooOld { .. }) => {
                ReleasedPeer {
                    coordinator,
                    node,
                    part: &cells.part(),
                    deadline,
                }
                .survey(self, cells)
                .await
            }
            Err(error) => Err(error),
        };
        counted.map_err(|error| Failure::OfNode(error.to_string()))
    }
}
