//! The flow of a trace.

use spandrel_model::ids::TenantId;

use super::trace::{ANALYSIS, Fetch};
use super::{Backend, Operation, Route};
use crate::analysis::flow::{Flow, FlowRequest};
use crate::dto::FlowResponse;
use crate::input::declared::{Kind, TIMEOUT, declare};
use crate::input::query::{in_range, includes_dropped, limit, timeout_ms};
use crate::input::trace_id::parse_id;
use crate::limits::{DEFAULT_FLOW_DEPTH, DEFAULT_FLOW_LIMIT, MAX_FLOW_DEPTH, MAX_FLOW_LIMIT};
use crate::server::error::ApiError;

declare! {
    /// Returns the traces that links join with a trace, and the waits between them.
    pub(crate) struct GetFlow {
        trace: Fetch;
        /// The most links between the requested trace and another one.
        depth: Option<u64> = "depth", Kind::Integer(1, MAX_FLOW_DEPTH, Some(DEFAULT_FLOW_DEPTH));
        /// The most traces: the nearest first, and from both directions in turns.
        limit: Option<u64> = "limit", Kind::rows(1, MAX_FLOW_LIMIT, DEFAULT_FLOW_LIMIT);
        /// Searches dropped traces downstream too. Upstream they are always fetched.
        include_dropped: bool = "include", Kind::Choice(&["dropped"]), includes_dropped;
        /// The time limit in milliseconds.
        timeout_ms: Option<u64> = "timeoutMs", TIMEOUT;
    }
}

impl Operation for GetFlow {
    const ROUTE: Route = Route::get("flow", "/v1/traces/{traceId}/flow", ANALYSIS);
    type Found = Flow;
    type Response = FlowResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Flow, ApiError> {
        let depth = in_range(
            "depth",
            self.depth.unwrap_or(DEFAULT_FLOW_DEPTH),
            MAX_FLOW_DEPTH,
        )?;
        let request = FlowRequest {
            tenant,
            trace_id: parse_id(&self.trace.id)?,
            depth: i32::try_from(depth).unwrap_or(1),
            limit: limit(self.limit, DEFAULT_FLOW_LIMIT, MAX_FLOW_LIMIT)?,
            include_dropped: self.include_dropped,
            timeout_ms: timeout_ms(self.timeout_ms)?,
        };
        Ok(node
            .flow_slots
            .flow(node.query(), node.ports.admin.as_ref(), &request)
            .await?)
    }
}

impl From<Flow> for FlowResponse {
    fn from(flow: Flow) -> Self {
        Self {
            traces: flow.traces,
            handovers: flow.handovers,
            is_cut: flow.is_cut,
            receipt: flow.receipt.into(),
        }
    }
}
