//! Pages through the selected traces. The store cannot tell outliers, so its results are filtered here.

use spandrel_model::error::PortError;
use spandrel_model::limits::MAX_SEARCH_LIMIT;
use spandrel_model::ports::Query;
use spandrel_model::search::{Receipt, SearchAnswer, SearchRequest};
use spandrel_model::survey::Selector;

use super::outliers::Outliers;
use super::selection::{Selection, narrow};
use super::surveyor::Surveyor;
use crate::analysis::budget::{Budget, in_time};
use crate::limits::SELECTED_STEP_TRACES;

/// A page of selected traces.
pub(crate) struct SelectedPage {
    pub(crate) answer: SearchAnswer,
    /// The least duration of the slowest traces in nanoseconds, which all further pages must use.
    pub(crate) min_duration: Option<u64>,
}

/// Finds selected traces. `min_duration` is the threshold that the first page determined for slow traces.
pub(crate) async fn search_selected(
    surveyor: &Surveyor<'_>,
    selection: &Selection,
    min_duration: Option<u64>,
    budget: Budget,
) -> Result<SelectedPage, PortError> {
    let (mut surveyed, mut outliers) = (None, None);
    let (selector, min_duration) = match selection.selector() {
        Some(selector) => (selector, None),
        None if *selection == Selection::Outliers => {
            let (sample, found) = surveyor.outliers(budget.half()).await?;
            let Some(least) = outliers.insert(found).least_nanos() else {
                let answer = SearchAnswer {
                    receipt: sample.receipt,
                    ..SearchAnswer::default()
                };
                return Ok(SelectedPage {
                    answer,
                    min_duration: None,
                });
            };
            surveyed = Some(sample.receipt);
            (Selector::at_least(least), None)
        }
        None => {
            let least = match min_duration {
                Some(least) => least,
                None => {
                    let (least, receipt) = surveyor.slow_nanos(budget.half()).await?;
                    surveyed = Some(receipt);
                    least
                }
            };
            (Selector::at_least(least), Some(least))
        }
    };
    let mut answer = page(surveyor.query, surveyor.request, selector, outliers, budget).await?;
    if let Some(receipt) = surveyed {
        answer.receipt.add(receipt);
    }
    Ok(SelectedPage {
        answer,
        min_duration,
    })
}

async fn page(
    query: &dyn Query,
    request: &SearchRequest,
    selector: Selector,
    mut outliers: Option<Outliers>,
    budget: Budget,
) -> Result<SearchAnswer, PortError> {
    let limit = request.limit;
    let mut request = SearchRequest {
        filter: narrow(&request.filter, selector)?,
        ..request.clone()
    };
    if outliers.is_some() {
        request.limit = limit.clamp(SELECTED_STEP_TRACES, MAX_SEARCH_LIMIT);
    }
    let mut page = SearchAnswer {
        receipt: Receipt::empty(request.filter.from, request.filter.to),
        ..SearchAnswer::default()
    };
    loop {
        request.timeout_ms = budget.left_ms();
        let search = query.search(request.clone());
        let mut answer = in_time(request.timeout_ms, search).await?;
        // The client goes on after a step that has stopped early. A further step here would leave its gap in the receipt.
        let is_stopped = !answer.receipt.is_complete() && answer.traces.len() < request.limit;
        // The rest of the time may have been too short to move the cursor, so the next page repeats this step.
        if is_stopped && answer.next.is_none() && answer.traces.is_empty() && page.next.is_some() {
            return Ok(page);
        }
        if let Some(outliers) = &mut outliers {
            outliers
                .filter(query, &request, &mut answer, budget)
                .await?;
        }
        page.receipt.add(answer.receipt);
        page.next = answer.next;
        let mut fitting = answer.traces.into_iter();
        let room = limit - page.traces.len();
        page.traces.extend(fitting.by_ref().take(room));
        if fitting.next().is_some() {
            page.next = page.traces.last().map(|last| request.order.place_of(last));
        }
        let has_moved = answer.next != request.cursor;
        request.cursor = answer.next;
        let is_full = page.traces.len() >= limit;
        if is_full || is_stopped || answer.next.is_none() || !has_moved || budget.is_over() {
            return Ok(page);
        }
    }
}
