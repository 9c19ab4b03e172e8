//! Reads traces for the examination, a few at a time, and says in the receipt what was left out.

use futures_util::stream::{self, StreamExt};
use spandrel_model::amount::counted;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::ports::{Admin, Query, TraceLookup, TraceReader};
use spandrel_model::search::{MissingPart, Receipt, SearchRequest, TraceState, add_missing};

use super::examination::Examination;
use super::listing::Listing;
use super::spans::TraceSpans;
use crate::analysis::budget::Budget;
use crate::analysis::distinct::DistinctReader;
use crate::analysis::hints::deleted_drops;
use crate::analysis::slots::{Analysis, AnalysisSlots, offloaded};
use crate::dto::Finding;
use crate::input::query::RangeInput;
use crate::limits::TRACES_READ_AT_ONCE;

/// The traces that the doctor is to examine.
#[derive(Debug)]
pub(crate) struct DoctorRequest {
    /// The search for them, with the time limit of the whole examination.
    pub(crate) search: SearchRequest,
    /// The range as it was given.
    pub(crate) range: RangeInput,
    /// Most traces.
    pub(crate) limit: usize,
    /// Traces that are open or end after this instant are skipped. `None` if all programs have sent everything.
    pub(crate) finished_by: Option<UnixNanos>,
}

/// The answer of the doctor, for any protocol.
pub(crate) struct Diagnosis {
    pub(crate) examined_traces: u32,
    pub(crate) is_sample: bool,
    pub(crate) findings: Vec<Finding>,
    pub(crate) hints: Vec<String>,
    pub(crate) receipt: Receipt,
}

/// Examines the newest traces of a range. `admin` names this node in the receipt.
pub(crate) async fn diagnose(
    query: &dyn Query,
    admin: &dyn Admin,
    slots: &AnalysisSlots,
    request: &DoctorRequest,
) -> Result<Diagnosis, PortError> {
    let budget = Budget::new(request.search.timeout_ms);
    let _turn = slots.long_turn(budget.half()).await?;
    let analysis = slots.begin(Examination::default()).await?;
    let listing = Listing::search(query, request, budget.half()).await?;
    let mut reading = Reading {
        unread: listing.traces.len(),
        unfinished: listing.unfinished,
        ..Reading::default()
    };
    let traces = listing.traces;
    let analysis = reading.examine(query, request, traces, analysis, budget);
    let outcome = analysis.await?.finish(Examination::finish).await?;
    if let Some(error) = &reading.first_error
        && outcome.examined_traces == 0
    {
        return Err(error.clone());
    }
    let is_late = listing.is_late || reading.unread > 0;
    let mut receipt = listing.receipt;
    let mut hints = reading.hints();
    hints.extend(outcome.hints);
    hints.extend(request.range.hint());
    if !listing.is_limited {
        hints.extend(deleted_drops(&request.search, &receipt));
    }
    let gaps = Vec::from_iter(reading.gaps(is_late).chain(outcome.gaps));
    if !gaps.is_empty() {
        receipt.add_reasons(admin.status().await.node, gaps);
    }
    add_missing(&mut receipt.missing, reading.missing);
    Ok(Diagnosis {
        examined_traces: outcome.examined_traces,
        is_sample: listing.is_limited || is_late,
        findings: outcome.findings,
        hints,
        receipt,
    })
}

/// The result of fetching a trace.
enum Fetched {
    Whole(Box<TraceSpans>),
    Open,
    /// Spans on these nodes could not be read.
    Partly(Vec<MissingPart>),
    /// It was deleted after the search.
    Deleted,
}

/// The numbers of listed traces that were not examined.
#[derive(Default)]
struct Reading {
    /// The time was over before their turn.
    unread: usize,
    unfinished: usize,
    deleted: usize,
    partial: usize,
    missing: Vec<MissingPart>,
    failed: usize,
    first_error: Option<PortError>,
}

impl Reading {
    /// Examines the traces in their order, up to the deadline.
    async fn examine(
        &mut self,
        query: &dyn Query,
        request: &DoctorRequest,
        traces: Vec<TraceId>,
        mut analysis: Analysis<Examination>,
        budget: Budget,
    ) -> Result<Analysis<Examination>, PortError> {
        let fetches = stream::iter(traces).map(|trace_id| fetch(query, request, trace_id));
        let mut fetches = fetches.buffered(TRACES_READ_AT_ONCE);
        while !budget.is_over()
            && let Ok(Some(fetched)) =
                tokio::time::timeout_at(budget.deadline(), fetches.next()).await
        {
            self.unread -= 1;
            match fetched {
                Ok(Fetched::Whole(trace)) => {
                    analysis = analysis.step(move |state| state.add(*trace)).await?;
                }
                Ok(Fetched::Open) => self.unfinished += 1,
                Ok(Fetched::Deleted) => self.deleted += 1,
                Ok(Fetched::Partly(missing)) => {
                    self.partial += 1;
                    // The parts of the first trace name the nodes. Those of all would only repeat them.
                    if self.missing.is_empty() {
                        self.missing = missing;
                    }
                }
                Err(error) => {
                    self.failed += 1;
                    self.first_error.get_or_insert(error);
                }
            }
        }
        Ok(analysis)
    }

    fn hints(&self) -> Vec<String> {
        let unfinished = traces(self.unfinished).map(|traces| {
            format!("{traces} skipped as unfinished; `settled` includes them, for programs that have sent everything")
        });
        let deleted = traces(self.deleted).map(|traces| format!("{traces} deleted meanwhile"));
        unfinished.into_iter().chain(deleted).collect()
    }

    fn gaps(&self, is_late: bool) -> impl Iterator<Item = String> + use<> {
        let late = "not all traces were examined in time: lower `limit`, or raise `timeoutMs`";
        let partial = traces(self.partial);
        let failed = traces(self.failed).zip(self.first_error.as_ref());
        let gaps = [
            is_late.then(|| late.to_owned()),
            partial
                .map(|traces| format!("{traces} not examined, because only a part could be read")),
            failed.map(|(traces, error)| format!("{traces} not examined: {}", error.message)),
        ];
        gaps.into_iter().flatten()
    }
}

fn traces(count: usize) -> Option<String> {
    (count > 0).then(|| counted(count, "trace", "traces"))
}

/// Reads a trace a piece at a time. The caller drops this future at its deadline.
async fn fetch(
    query: &dyn Query,
    request: &DoctorRequest,
    trace_id: TraceId,
) -> Result<Fetched, PortError> {
    let tenant = &request.search.tenant;
    let TraceLookup::Found(answer) = query.trace(tenant, trace_id).await? else {
        return Ok(Fetched::Deleted);
    };
    if !answer.is_complete() {
        return Ok(Fetched::Partly(answer.missing));
    }
    if answer.state == TraceState::Open && request.finished_by.is_some() {
        return Ok(Fetched::Open);
    }
    let mut trace = TraceSpans::new(trace_id);
    let mut reader = DistinctReader::new(answer.reader);
    while !trace.is_too_large()
        && let Some(piece) = reader.next().await?
    {
        trace = offloaded(move || {
            trace.add(&piece)?;
            Ok(trace)
        })
        .await?;
    }
    trace.is_cut |= !reader.into_cuts().names().is_empty();
    Ok(Fetched::Whole(Box::new(trace)))
}
