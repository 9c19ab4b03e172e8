//! The flow of a trace: the traces that links join with it, and the waits between them.
//!
//! Upstream lie the targets of a trace's links, downstream the traces that link to it. The walk never turns around, so a
//! batch brings in no siblings.

mod digest;
mod handovers;
mod walk;

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::{Admin, Query};
use spandrel_model::search::Receipt;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

use self::handovers::handovers;
use self::walk::{Member, Walk, Walked};
use super::budget::Budget;
use super::read::LookupError;
use super::slots::offloaded;
use crate::dto::{FlowTrace, Handover};
use crate::input::time::{Instant, nanos_to_ms};
use crate::limits::{DEFAULT_RETRY_MS, MAX_FLOWS};

/// The trace whose flow is wanted, and the bounds of the walk.
#[derive(Debug, Clone)]
pub(crate) struct FlowRequest {
    pub(crate) tenant: TenantId,
    pub(crate) trace_id: TraceId,
    /// Most links between the trace and another one.
    pub(crate) depth: i32,
    /// Most traces, including the requested one.
    pub(crate) limit: usize,
    /// Search dropped traces downstream too. Upstream they are always fetched.
    pub(crate) include_dropped: bool,
    pub(crate) timeout_ms: u64,
}

/// A flow, with the fields of its response.
pub(crate) struct Flow {
    pub(crate) traces: Vec<FlowTrace>,
    pub(crate) handovers: Vec<Handover>,
    pub(crate) is_cut: bool,
    pub(crate) receipt: Receipt,
}

/// Limits the number of concurrent flows. They mostly wait for searches, so they do not take the slots of outlines.
#[derive(Debug, Clone)]
pub(crate) struct FlowSlots(Arc<Semaphore>);

impl Default for FlowSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_FLOWS)))
    }
}

impl FlowSlots {
    /// Waits for a slot and walks the flow.
    ///
    /// # Errors
    /// If the requested trace cannot be read. The receipt names all later failures.
    pub(crate) async fn flow(
        &self,
        query: &dyn Query,
        admin: &dyn Admin,
        request: &FlowRequest,
    ) -> Result<Flow, LookupError> {
        let budget = Budget::new(request.timeout_ms);
        let slot = Arc::clone(&self.0).acquire_owned();
        let Ok(Ok(slot)) = timeout_at(budget.half().deadline(), slot).await else {
            let message = "too many flows are being read; try again in a moment";
            return Err(PortError::unavailable("busy", message, DEFAULT_RETRY_MS).into());
        };
        let walk = Walk::begin(query, request, budget).await?;
        let walked = walk.finish(admin).await;
        let answer = move || {
            let flow = Flow::of(walked);
            drop(slot);
            Ok(flow)
        };
        Ok(offloaded(answer).await?)
    }
}

impl Flow {
    fn of(walked: Walked) -> Self {
        let (handovers, has_more) = handovers(&walked.members);
        let mut traces: Vec<FlowTrace> = walked.members.into_iter().map(listed).collect();
        traces.sort_by_key(|trace| (trace.distance, trace.start_time.map(|start| start.0)));
        Self {
            traces,
            handovers,
            is_cut: walked.is_cut || has_more,
            receipt: walked.receipt,
        }
    }
}

fn listed((trace_id, member): (TraceId, Member)) -> FlowTrace {
    let digest = member.digest.as_ref();
    FlowTrace {
        trace_id: trace_id.to_string(),
        distance: member.distance,
        state: digest.map_or("absent", |it| it.state.as_str()).to_owned(),
        root_service: digest.map(|it| it.root_service.clone()),
        root_operation: digest.map(|it| it.root_operation.clone()),
        root_is_guessed: digest.is_some_and(|it| it.root_is_guessed),
        start_time: digest.map(|it| Instant(it.extent.start)),
        duration_ms: digest.map(|it| nanos_to_ms(it.extent.end.since(it.extent.start))),
        error_count: digest.map(|it| it.error_count),
    }
}
