//! Counts the divided traces of a series. No node knows the weight and the structure of such a trace, or which spans its
//! parts share.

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
use crate::kinds::divided::question::DividedQuestion;
use crate::kinds::divided::{DividedTraces, Fetched, Fetching};
use crate::kinds::trace::Marks;
use crate::store::{Purpose, SpanSelection, SpanSink, WantedDivided, Weights};

impl Coordinator {
    /// Counts all cells, and each divided trace once.
    pub(super) async fn count_spans(
        &self,
        request: &SeriesRequest,
        deadline: Instant,
    ) -> Result<Counted<Sums>, PortError> {
        let range = range_of(request);
        // A single node has all parts.
        if self.has_no_peers() {
            let judged = &BTreeSet::new();
            return self.count(&Summing { request, judged }, deadline).await;
        }
        let question = DividedQuestion {
            tenant: &request.tenant,
            range,
            wanted: WantedDivided {
                from: range.0,
                checked_to: range.1,
                purpose: Purpose::Series,
            },
        };
        let mut divided = DividedTraces::new(range);
        let mut fetched = Vec::new();
        let mut counted = loop {
            let began = Instant::now();
            let third = began + deadline.saturating_duration_since(began) / 3;
            divided.ask(self, &question, third).await;
            if divided.has_waiting() {
                fetched.push(self.count_fetched(request, &mut divided, third).await?);
            }
            let judged = &divided.judged;
            let counted = self.count(&Summing { request, judged }, deadline).await?;
            if !divided.asks_again(&counted.receipt, began, deadline) {
                break counted;
            }
        };
        for (sums, receipt) in fetched {
            counted.sums.merge(sums)?;
            counted.add_fetched(receipt);
        }
        divided.conclude(&mut counted.receipt);
        Ok(counted)
    }

    async fn count_fetched(
        &self,
        request: &SeriesRequest,
        divided: &mut DividedTraces,
        deadline: Instant,
    ) -> Result<(Sums, Receipt), PortError> {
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
        let mut receipt = Receipt::empty(from, to);
        let add = move |id, trace: &Fetched| add(&mut own.lock(), &selection, id, trace);
        divided
            .judge(fetching, |_, _| true, &mut receipt, add, drop)
            .await;
        let empty = Sums::new(&self.local().shared, request)?;
        let sums = std::mem::replace(&mut adder.lock().sums, empty);
        Ok((sums, receipt))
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
