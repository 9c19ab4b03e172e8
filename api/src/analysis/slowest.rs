//! Searches for the slowest traces.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::limits::MAX_SEARCH_LIMIT;
use spandrel_model::ports::Query;
use spandrel_model::search::{Cursor, FoundTrace, Receipt, SearchAnswer, SearchRequest};

use super::budget::{Budget, in_time};
use crate::limits::SLOWEST_STEP_TRACES;

/// The place of a trace among the slowest.
type Place = (Reverse<u64>, TraceId);

/// Reads all traces, newest first, but only those that may still be among the slowest: each step raises the least
/// duration. So few are read even of many, and nodes need not know this order. The cursor has the duration of the
/// last trace as its start.
pub(super) async fn slowest(
    query: &dyn Query,
    request: &SearchRequest,
) -> Result<SearchAnswer, PortError> {
    let budget = Budget::new(request.timeout_ms);
    let after: Option<Place> = request
        .cursor
        .map(|cursor| (Reverse(cursor.start.0), cursor.trace_id));
    let mut step = SearchRequest {
        cursor: None,
        limit: request.limit.clamp(SLOWEST_STEP_TRACES, MAX_SEARCH_LIMIT),
        ..request.clone()
    };
    let most = after.map(|(Reverse(last), _)| last);
    let within = |least| request.filter.query.clone().within_duration(least, most);
    step.filter.query = within(None);
    let mut receipt = Receipt::empty(request.filter.from, request.filter.to);
    let mut found: BTreeMap<Place, FoundTrace> = BTreeMap::new();
    loop {
        step.timeout_ms = budget.left_ms();
        let answer = in_time(step.timeout_ms, query.search(step.clone())).await?;
        let is_complete = answer.receipt.complete;
        receipt.add(answer.receipt);
        for trace in answer.traces {
            let place = (Reverse(trace.duration), trace.trace_id);
            if after.is_none_or(|after| place > after) {
                found.insert(place, trace);
            }
        }
        while found.len() > request.limit {
            found.pop_last();
        }
        let last = found.last_key_value().map(|(place, _)| *place);
        let last = last.filter(|_| found.len() == request.limit);
        if let Some((Reverse(least), _)) = last {
            step.filter.query = within(Some(least));
        }
        let has_moved = answer.next != step.cursor;
        step.cursor = answer.next;
        // A search that ends early for lack of time says so in its receipt.
        let is_over = budget.is_over() && !is_complete;
        if answer.next.is_none() || !has_moved || is_over {
            return Ok(SearchAnswer {
                traces: found.into_values().collect(),
                next: last.map(|(Reverse(duration), trace_id)| Cursor {
                    start: UnixNanos(duration),
                    trace_id,
                }),
                receipt,
            });
        }
    }
}
