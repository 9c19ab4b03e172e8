//! Evaluates a search on the spans that a fetch returns.

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::otlp::visit_spans;
use spandrel_model::ports::{TraceAnswer, TraceLookup};
use spandrel_model::search::{ColdReads, FoundTrace, TraceState};
use spandrel_runtime::{Stage, TraceSpans, describe};

use super::evaluation::left_of;
use crate::coordinator::Coordinator;
use crate::coverage::{Fault, Gap};
use crate::kinds::trace::Marks;
use crate::limits::{EVALUATION_BYTES_PER_SPAN, MAX_EVALUATION_BYTES};
use crate::paid::Paid;
use crate::store::{PlannedSearch, WholeTrace};

/// The result for a whole trace, or `None` if it does not match. Some holder knows of `known_spans` spans.
pub(crate) async fn judge_fetched(
    coordinator: &Coordinator,
    search: &Arc<PlannedSearch>,
    trace_id: TraceId,
    known_spans: u32,
    reads: &mut ColdReads,
) -> Result<Option<FoundTrace>, Fault> {
    let shared = Arc::clone(&coordinator.local().shared);
    let fetched = coordinator.fetch_counting(&search.tenant, trace_id, Marks::Shown, reads);
    let TraceLookup::Found(mut answer) = fetched.await? else {
        return Ok(None);
    };
    let mut paid = Paid::new(&shared.pool);
    let spans = read_spans(&mut answer, search, &mut paid, trace_id).await?;
    if !answer.is_complete() && spans.len() < known_spans as usize {
        return Err(Gap::Damaged.into());
    }
    if answer.state == TraceState::Dropped && !search.include_dropped {
        return Ok(None);
    }
    let (state, extent, decision) = (answer.state, answer.extent, answer.decision);
    let (search, node) = (Arc::clone(search), Arc::clone(&shared));
    let judge = move || {
        let _paid = paid;
        let Some(mut found) = describe(&node, &search.tenant, spans.clone()) else {
            return Ok(None);
        };
        if let Some(extent) = extent {
            (found.start, found.duration) = (extent.start, extent.end.since(extent.start));
        }
        (found.state, found.policy, found.probability) = match decision {
            Some(decision) => (state, decision.policy, decision.probability),
            None => (state, String::new(), 1.0),
        };
        if !search
            .plan
            .admits((found.start, found.start.plus(found.duration)))
        {
            return Ok(None);
        }
        Ok(left_of(&search, &spans, Some(&found))?.map(|left| left.added_to(found)))
    };
    shared.block(Stage::Query, judge).await
}

async fn read_spans(
    answer: &mut TraceAnswer,
    search: &PlannedSearch,
    paid: &mut Paid,
    trace_id: TraceId,
) -> Result<TraceSpans, Fault> {
    let span_bytes = EVALUATION_BYTES_PER_SPAN + search.query().bytes_per_span();
    let mut whole = WholeTrace::default();
    while let Some(piece) = answer.reader.next().await? {
        visit_spans(&piece, &mut |context, span| whole.push(context, span))
            .map_err(|error| PortError::internal(error.to_string()))?;
        let bytes = whole.memory_bytes(span_bytes);
        if bytes > MAX_EVALUATION_BYTES || !paid.covers(bytes) {
            return Err(Gap::TooLarge(trace_id).into());
        }
    }
    Ok(whole.spans)
}
