//! Unchecked input of a flow, by HTTP or gRPC.

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};

use crate::input::parameters::Parameters;
use crate::input::query::{in_range, includes_dropped, limit, timeout_ms};
use crate::input::trace_id::parse_id;
use crate::limits::{DEFAULT_FLOW_DEPTH, DEFAULT_FLOW_LIMIT, MAX_FLOW_DEPTH, MAX_FLOW_LIMIT};

/// The unchecked input.
#[derive(Debug, Default)]
pub(crate) struct FlowInput {
    pub(crate) depth: Option<u64>,
    pub(crate) limit: Option<u64>,
    pub(crate) include_dropped: bool,
    pub(crate) timeout_ms: Option<u64>,
}

/// The checked input.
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

impl FlowInput {
    /// From the parameters of `GET /v1/traces/{traceId}/flow`.
    pub(crate) fn from_parameters(parameters: &mut Parameters) -> Result<Self, PortError> {
        Ok(Self {
            depth: parameters.number("depth")?,
            limit: parameters.number("limit")?,
            include_dropped: includes_dropped(parameters)?,
            timeout_ms: parameters.number("timeoutMs")?,
        })
    }

    /// Checks the input.
    pub(crate) fn into_request(
        self,
        tenant: TenantId,
        trace_id: &str,
    ) -> Result<FlowRequest, PortError> {
        let depth = self.depth.unwrap_or(DEFAULT_FLOW_DEPTH);
        let depth = in_range("depth", depth, MAX_FLOW_DEPTH)?;
        Ok(FlowRequest {
            tenant,
            trace_id: parse_id(trace_id)?,
            depth: i32::try_from(depth).unwrap_or(1),
            limit: limit(self.limit, DEFAULT_FLOW_LIMIT, MAX_FLOW_LIMIT)?,
            include_dropped: self.include_dropped,
            timeout_ms: timeout_ms(self.timeout_ms)?,
        })
    }
}
