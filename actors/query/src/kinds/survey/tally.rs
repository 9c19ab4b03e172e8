//! A survey of one store. What its census cannot decide is verified like the candidates of a search; a sample of it, if it
//! is much.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::search::{Cursor, FoundTrace};
use spandrel_model::survey::{Survey, SurveyRequest, SurveyedTrace};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use tokio::time::Instant;

use super::unverified::Unverified;
use crate::coverage::{Fault, Gap};
use crate::kinds::search::verify::{Results, verify};
use crate::limits::SURVEY_CREDIT_BYTES;
use crate::paid::Paid;
use crate::store::{Candidate, PlannedSearch, SampledCandidates, Store, Task, TraceSink};

/// A running survey.
struct Tally {
    survey: Survey,
    /// The candidates without and with a known failure.
    unverified: [Unverified; 2],
    /// The matches among the candidates that were verified last.
    matching: Vec<FoundTrace>,
    memory: Paid,
}

/// It leaves out the traces that the coordinator has `judged`.
pub(crate) async fn count_in(
    store: &Arc<Store>,
    asked: &SurveyRequest,
    judged: &BTreeSet<TraceId>,
) -> Result<Survey, PortError> {
    let request = Arc::new(PlannedSearch::for_survey(asked));
    let judged = &store.left_out(judged);
    store.await_lists().await;
    store.await_confirmed().await?;
    let memory = Paid::for_scan(&store.shared, SURVEY_CREDIT_BYTES).map_err(|_| no_memory())?;
    let tally = Tally {
        survey: Survey::new(asked),
        unverified: Default::default(),
        matching: Vec::new(),
        memory,
    };
    let task = Task::new(store, store.census(&request, (asked, judged), tally).await?);
    // The failed ones come first, in at most half of the time.
    let end = store.after_percent(100);
    for (side, deadline) in [
        (1, end - end.saturating_duration_since(Instant::now()) / 2),
        (0, end),
    ] {
        if let Err(Fault::Fatal(error)) = verify_side(&task.until(deadline), &request, side).await {
            return Err(error);
        }
        let tally = &mut *task.state();
        tally.matching.clear();
        if !std::mem::take(&mut tally.unverified[side]).add_to(&mut tally.survey) {
            store.note(Gap::Time);
        }
    }
    store.tolerate(
        verify_sample(&task, &request, (asked, judged)).await,
        &store.starts,
    )?;
    Ok(task.into_state()?.survey)
}

async fn verify_side(
    task: &Task<Tally>,
    request: &Arc<PlannedSearch>,
    side: usize,
) -> Result<(), Fault> {
    loop {
        let mut group = task.state().unverified[side].next_group();
        if group.is_empty() {
            return Ok(());
        }
        if request.include_dropped {
            // The oldest dropped traces are judged by those of their spans that the journal still has.
            group = task
                .step(|tally, store| {
                    tally.survey.is_approximate |= !group.iter().all(|one| store.has_all_of(one));
                    Ok(group)
                })
                .await?;
        }
        verify(task, request, group).await?;
        let tally = &mut *task.state();
        tally.unverified[side].add_matching(&mut tally.matching);
        tally.pay(0)?;
    }
}

/// Counts the traces that no census lists.
async fn verify_sample(
    task: &Task<Tally>,
    request: &Arc<PlannedSearch>,
    (asked, judged): (&SurveyRequest, &BTreeSet<TraceId>),
) -> Result<(), Fault> {
    let Some(mut sample) = SampledCandidates::new(&task.store, request, asked).await? else {
        return Ok(());
    };
    while let Some(mut group) = sample.next().await? {
        group.retain(|(one, _)| !judged.contains(&one.key.trace_id));
        let weights = BTreeMap::from_iter(
            group
                .iter()
                .map(|(one, weight)| (one.key.trace_id, *weight)),
        );
        verify(
            task,
            request,
            group.into_iter().map(|(one, _)| one).collect(),
        )
        .await?;
        let tally = &mut *task.state();
        for found in tally.matching.drain(..) {
            tally
                .survey
                .add(&SurveyedTrace::from(&found), weights[&found.trace_id]);
        }
    }
    // The skipped parts may have matches even if the others have none.
    task.state().survey.is_approximate |= sample.is_sample;
    Ok(())
}

impl TraceSink for Tally {
    fn add_matching(&mut self, trace: &SurveyedTrace<impl AsRef<str>>, weight: f64) {
        self.survey.add(trace, weight);
    }

    fn add_undecided(
        &mut self,
        trace: &SurveyedTrace<impl AsRef<str>>,
        weight: f64,
        candidate: impl FnOnce() -> Candidate,
    ) {
        self.unverified[usize::from(trace.error_count > 0)].add(trace.trace_id, weight, candidate);
    }

    fn note_sample(&mut self) {
        self.survey.is_approximate = true;
    }

    fn pay(&mut self, more: usize) -> Result<(), PortError> {
        let candidates: usize = self.unverified.iter().map(Unverified::memory_bytes).sum();
        self.memory
            .resize(SURVEY_CREDIT_BYTES + candidates + more)
            .map_err(|_| no_memory())
    }
}

impl Results for Tally {
    fn add(&mut self, _: Cursor, found: Option<FoundTrace>) -> bool {
        self.matching.extend(found.map(|found| FoundTrace {
            services: Vec::new(),
            matched_spans: Vec::new(),
            ..found
        }));
        true
    }
}

fn no_memory() -> PortError {
    let message = "no memory left to count these traces: try again, choose a shorter range, or give the node more `--memory`";
    PortError::unavailable("memory", message, PRESSURE_RETRY_MS)
}
