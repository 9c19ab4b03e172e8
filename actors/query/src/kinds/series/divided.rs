//! Counts the traces whose parts different nodes would count. None of these knows the weight and the structure of the whole
//! trace, or which spans the parts share. So the coordinator fetches and counts them, and the nodes leave them out.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::search::{Receipt, TraceState};
use spandrel_model::series::SeriesRequest;
use tokio::time::Instant;

use super::selection::{projection, selections};
use super::sums::{Adder, Sums};
use super::{Summing, range_of};
use crate::coordinator::{Coordinator, Counted};
use crate::coverage::Fault;
use crate::kinds::search::continued::{ContinuedTraces, Continuing, by_start};
use crate::kinds::search::fetched::{Fetched, Fetching};
use crate::kinds::trace::Marks;
use crate::store::{SpanSelection, SpanSink, WantedDivided, Weights};

impl Coordinator {
    /// Counts all cells, and each divided trace once.
    pub(super) async fn count_spans(
        &self,
        request: &SeriesRequest,
        deadline: Instant,
    ) -> Result<Counted<Sums>, PortError> {
        let range = range_of(request);
        let count_others = |judged| async move {
            let judged = &judged;
            self.count(&Summing { request, judged }, deadline).await
        };
        // A single node has all parts.
        if self.has_no_peers() {
            return count_others(BTreeSet::new()).await;
        }
        let fetched_by = deadline - deadline.saturating_duration_since(Instant::now()) / 3 * 2;
        let question = Continuing {
            tenant: &request.tenant,
            from: range.0,
            wanted: WantedDivided {
                checked_to: range.1,
                is_of_series: true,
            },
        };
        let mut continued =
            ContinuedTraces::ask_with(self, &question, (range.0, range), fetched_by).await;
        let traces = by_start(std::mem::take(&mut continued.unjudged));
        let fetched = self.count_fetched(request, traces, fetched_by);
        let (sums, judged, receipt) = fetched.await?;
        let mut counted = count_others(judged).await?;
        counted.sums.merge(sums)?;
        counted.add_fetched(receipt);
        continued.conclude(&mut counted.receipt);
        Ok(counted)
    }

    /// Fetches and counts traces. Also returns those that could be read.
    async fn count_fetched(
        &self,
        request: &SeriesRequest,
        traces: Vec<(TraceId, u32)>,
        deadline: Instant,
    ) -> Result<(Sums, BTreeSet<TraceId>, Receipt), PortError> {
        let (selection, aggregations) = selections(request);
        let adder = Adder::new(self.local(), request, &Arc::new(aggregations))?;
        let adder = Arc::new(Mutex::new(adder));
        let projection = projection(&request.query, |_| true);
        let fetching = Fetching {
            coordinator: self,
            tenant: &request.tenant,
            marks: Marks::None,
            span_bytes: 0,
            projection: projection.as_ref(),
            deadline,
        };
        let ((from, to), own) = (range_of(request), Arc::clone(&adder));
        let (mut judged, mut receipt) = (BTreeSet::new(), Receipt::empty(from, to));
        let add = move |id, trace: &Fetched| add(&mut own.lock(), &selection, id, trace);
        fetching
            .all(traces, &mut receipt, add, |id, _| judged.extend([id]))
            .await;
        let empty = Sums::new(&self.local().shared, request)?;
        let sums = std::mem::replace(&mut adder.lock().sums, empty);
        Ok((sums, judged, receipt))
    }
}

fn add(
    adder: &mut Adder,
    selection: &SpanSelection,
    trace_id: TraceId,
    trace: &Fetched,
) -> Result<(), Fault> {
    let weight = match (trace.state, &trace.decision) {
        (TraceState::Dropped, _) => return Ok(()),
        (TraceState::Open, _) if !selection.has_open_traces => return Ok(()),
        (TraceState::Kept, Some(keep)) => selection.weight(keep.probability),
        _ => 1.0,
    };
    let mut rows = trace.spans.rows();
    let selected = selection.select(&mut rows)?;
    let weights = Weights::of_trace(trace_id, weight);
    adder.add_spans(&mut rows, selected, &weights)?;
    adder.add_trace(&trace.spans, &weights, None)
}
