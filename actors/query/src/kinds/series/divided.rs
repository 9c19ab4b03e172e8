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
use crate::kinds::search::continued::{ContinuedTraces, Continuing};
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
        let mut judged = BTreeSet::new();
        // A single node has all parts, and one of 0.2 would leave no trace out.
        if self.has_no_peers() || self.has_older_member() {
            let question = Summing {
                request,
                judged: &judged,
            };
            let mut counted = self.count(&question, deadline).await?;
            counted.receipt.may_lack_drops =
                self.has_older_member() && self.has_scattered_drops(range_of(request).1);
            return Ok(counted);
        }
        let (range, third) = (
            range_of(request),
            deadline.saturating_duration_since(Instant::now()) / 3,
        );
        let question = Continuing {
            tenant: &request.tenant,
            from: range.0,
            wanted: WantedDivided {
                include_dropped: false,
                checked_to: range.1,
                is_of_series: true,
            },
            needs_parts: true,
        };
        let mut continued =
            ContinuedTraces::ask_with(self, &question, (range.0, range), deadline - 2 * third)
                .await;
        let traces = Vec::from_iter(
            std::mem::take(&mut continued.unjudged)
                .into_keys()
                .map(|id| (id, u32::MAX)),
        );
        let (shared, (selection, aggregations)) =
            (&self.local().shared, selections(&request.query));
        let adder = Arc::new(Mutex::new(Adder::new(
            self.local(),
            request,
            &Arc::new(aggregations),
        )?));
        let (own, mut receipt) = (Arc::clone(&adder), Receipt::empty(range.0, range.1));
        let projection = projection(&request.query, |_| true);
        let fetching = Fetching {
            coordinator: self,
            tenant: &request.tenant,
            marks: Marks::None,
            span_bytes: 0,
            projection: projection.as_ref(),
            deadline: deadline - 2 * third,
        };
        let add = move |id, trace: &Fetched| add(&mut own.lock(), &selection, id, trace);
        fetching
            .all(traces, &mut receipt, add, |id, _| judged.extend([id]))
            .await;

        let mut counted = self
            .count(
                &Summing {
                    request,
                    judged: &judged,
                },
                deadline,
            )
            .await?;
        let own = std::mem::replace(&mut adder.lock().sums, Sums::new(shared, request)?);
        counted.sums.merge(own)?;
        counted.add_fetched(receipt);
        continued.conclude(&mut counted.receipt);
        Ok(counted)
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
    let weights = Weights {
        of_rows: vec![weight; trace.spans.len()],
        factor: 1.0,
        traces: &|_| trace_id,
    };
    adder.add_spans(&mut rows, &selected, weights)?;
    adder.add_trace(&trace.spans, trace_id, weight)
}
