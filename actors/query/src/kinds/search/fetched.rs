//! Evaluates a search on the spans that a fetch returns.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::otlp::visit_spans;
use spandrel_model::ports::{TraceAnswer, TraceLookup};
use spandrel_model::search::{ColdReads, FoundTrace, Receipt, SearchRequest, TraceState};
use spandrel_runtime::{Stage, StoredTraces, TraceSpans, describe};
use tokio::time::{Instant, timeout_at};

use super::evaluation::left_of;
use crate::coordinator::Coordinator;
use crate::coverage::{Fault, Gap};
use crate::kinds::trace::{Fetch, Marks};
use crate::limits::{
    COLD_BESIDE_HOT_MS, DIVIDED_FETCHES_AT_ONCE, EVALUATION_BYTES_PER_SPAN, MAX_EVALUATION_BYTES,
};
use crate::paid::Paid;
use crate::store::{PlannedSearch, WholeTrace};

pub(crate) const NOT_FETCHED: &str = "some traces have spans in several places that were not read together, so they may be missing or have the figures of one part";

/// Fetches traces, each with the number of spans that some holder knows of. `take` gets the result of each, or `None` if it
/// does not match. The receipt says if some cannot be read.
pub(crate) async fn judge_all(
    (coordinator, request): (&Coordinator, &SearchRequest),
    traces: Vec<(TraceId, u32)>,
    receipt: &mut Receipt,
    deadline: Instant,
    mut take: impl FnMut(TraceId, Option<FoundTrace>),
) {
    if traces.is_empty() {
        return;
    }
    let deadline = deadline.max(Instant::now() + Duration::from_millis(COLD_BESIDE_HOT_MS));
    let search = Arc::new(PlannedSearch::new(request.clone()));
    let fetches = traces.into_iter().map(|(trace_id, spans)| {
        let (search, mut reads) = (&search, ColdReads::default());
        async move {
            if Instant::now() >= deadline {
                return (trace_id, Err(Gap::Time.into()), reads);
            }
            let judged = timeout_at(
                deadline,
                Box::pin(judge_fetched(
                    coordinator,
                    search,
                    trace_id,
                    spans,
                    &mut reads,
                )),
            )
            .await;
            (trace_id, judged.unwrap_or(Err(Gap::Time.into())), reads)
        }
    });
    let mut fetches = stream::iter(Vec::from_iter(fetches)).buffered(DIVIDED_FETCHES_AT_ONCE);
    while let Some((trace_id, judged, reads)) = fetches.next().await {
        if reads.requests > 0 {
            // The search has counted these archives.
            let reads = ColdReads {
                archives: 0,
                ..reads
            };
            receipt.cold = Some(receipt.cold.unwrap_or_default().plus(reads));
        }
        match judged {
            Ok(found) => take(trace_id, found),
            Err(error) => {
                tracing::debug!(trace = %trace_id, %error, "a divided trace was not fetched");
                receipt.add_reasons(coordinator.parts.node, [NOT_FETCHED.to_owned()]);
            }
        }
    }
}

async fn judge_fetched(
    coordinator: &Coordinator,
    search: &Arc<PlannedSearch>,
    trace_id: TraceId,
    known_spans: u32,
    reads: &mut ColdReads,
) -> Result<Option<FoundTrace>, Fault> {
    let shared = Arc::clone(&coordinator.local().shared);
    let fetched =
        coordinator.fetch_counting(Fetch::whole(&search.tenant, trace_id), Marks::Shown, reads);
    let TraceLookup::Found(mut answer) = fetched.await? else {
        return Ok(None);
    };
    let mut paid = Paid::new(&shared.pool);
    let spans = read_spans(&mut answer, search, &mut paid, trace_id).await?;
    // A late keep lacks the spans in the journal of a node that is down.
    let is_short = spans.len() < answer.span_count as usize
        && answer.state == TraceState::Kept
        && !coordinator.reaches_all();
    if is_short || (!answer.is_complete() && spans.len() < known_spans as usize) {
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
