//! The flow of a trace.

use super::query::canonical;
use super::{Client, ClientError};
use crate::dto::FlowResponse;
use crate::wire::proto;

/// The bounds of a flow. The default reads up to 50 traces within three links.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct FlowParameters {
    /// Most links between the requested trace and another one, 1 to 8; `None` is 3.
    pub depth: Option<u32>,
    /// Most traces, the nearest first, 1 to 200; `None` is 50.
    pub limit: Option<u32>,
    /// Whether to search dropped traces downstream too. Upstream they are always fetched.
    pub include_dropped: bool,
}

impl Client {
    /// The traces that links join with a trace, and the waits between them.
    ///
    /// # Errors
    /// As [`Self::trace`].
    pub async fn flow(
        &self,
        trace_id: &str,
        parameters: &FlowParameters,
    ) -> Result<FlowResponse, ClientError> {
        let request = self.request(proto::GetFlowRequest {
            trace_id: canonical(trace_id)?,
            depth: parameters.depth.unwrap_or(0),
            limit: parameters.limit.unwrap_or(0),
            include_dropped: parameters.include_dropped,
            timeout_ms: self.query_timeout_ms(),
            tenant: String::new(),
        });
        let failure = |status| self.failure(&status);
        let call = async { self.queries().get_flow(request).await.map_err(failure) };
        Ok(self.in_time(call).await?.into_inner().into())
    }
}
