//! Lists the newest finished traces of a range, dropped ones included.

use std::collections::BTreeSet;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::limits::MAX_SEARCH_LIMIT;
use spandrel_model::ports::Query;
use spandrel_model::search::{FoundTrace, Receipt, SearchAnswer, SearchRequest, TraceState};

use super::DoctorRequest;
use crate::analysis::budget::{Budget, in_time};
use crate::limits::SELECTED_STEP_TRACES;

/// The traces to examine.
pub(super) struct Listing {
    /// The newest first.
    pub(super) traces: Vec<TraceId>,
    /// The number of traces that were skipped because more spans may come.
    pub(super) unfinished: usize,
    /// The range has more traces than the limit.
    pub(super) is_limited: bool,
    /// The search ended before the limit and before the start of the range.
    pub(super) is_late: bool,
    pub(super) receipt: Receipt,
}

impl Listing {
    pub(super) async fn search(
        query: &dyn Query,
        request: &DoctorRequest,
        budget: Budget,
    ) -> Result<Self, PortError> {
        let mut listing = Self {
            traces: Vec::new(),
            unfinished: 0,
            is_limited: false,
            is_late: false,
            receipt: Receipt::empty(request.search.filter.from, request.search.filter.to),
        };
        // A trace that a late span has moved can be on two pages.
        let mut seen = BTreeSet::new();
        let mut cursor = None;
        loop {
            // One more trace tells whether the limit leaves any unread.
            let wanted = request.limit - listing.traces.len() + 1;
            let page = SearchRequest {
                limit: wanted.clamp(SELECTED_STEP_TRACES, MAX_SEARCH_LIMIT),
                cursor,
                timeout_ms: budget.left_ms(),
                ..request.search.clone()
            };
            let mut answer = in_time(page.timeout_ms, query.search(page)).await?;
            answer.receipt.accept_expired_drops();
            listing.receipt.add(up_to_cursor(&answer));
            for found in &answer.traces {
                if listing.traces.len() == request.limit {
                    listing.is_limited = true;
                } else if is_unfinished(found, request) {
                    listing.unfinished += 1;
                } else if seen.insert(found.trace_id) {
                    listing.traces.push(found.trace_id);
                }
            }
            let has_more = answer.next.is_some();
            listing.is_limited |= has_more && listing.traces.len() == request.limit;
            let is_stuck = has_more && answer.next == cursor;
            // A search that runs out of time may have no cursor.
            let is_cut_off = budget.is_over() && (has_more || !answer.receipt.is_complete());
            listing.is_late = !listing.is_limited && (is_stuck || is_cut_off);
            cursor = answer.next;
            if cursor.is_none() || listing.is_limited || listing.is_late {
                return Ok(listing);
            }
        }
    }
}

/// A trace that is decided but still runs lacks the spans that have not ended.
fn is_unfinished(found: &FoundTrace, request: &DoctorRequest) -> bool {
    let runs = |until: UnixNanos| found.start.plus(found.duration) > until;
    let finished_by = request.finished_by;
    finished_by.is_some_and(|until| found.state == TraceState::Open || runs(until))
}

/// The receipt of a page, without the older times that it names as missing only because its cursor leads there.
fn up_to_cursor(answer: &SearchAnswer) -> Receipt {
    let mut receipt = answer.receipt.clone();
    if let Some(next) = answer.next.filter(|_| !receipt.missing.is_empty()) {
        receipt
            .missing
            .retain(|part| part.to.0 > next.rank.saturating_add(1));
    }
    receipt
}
