//! The call for the flow of a trace.

use tonic::Request;

use super::Queries;
use super::input::given;
use crate::operations::Operation;
use crate::operations::flow::GetFlow;
use crate::operations::trace::Fetch;
use crate::server::error::ApiError;
use crate::wire::proto;
use crate::wire::query::converted;

impl Queries {
    pub(super) async fn flow(
        &self,
        request: Request<proto::GetFlowRequest>,
    ) -> Result<proto::GetFlowResponse, ApiError> {
        let tenant = self.tenant(&request, &request.get_ref().tenant)?;
        let message = request.into_inner();
        let input = GetFlow {
            trace: Fetch {
                id: message.trace_id,
            },
            depth: given(message.depth.into()),
            limit: given(message.limit.into()),
            include_dropped: message.include_dropped,
            timeout_ms: given(message.timeout_ms),
        };
        let flow = input.run(&self.node, tenant).await?;
        Ok(proto::GetFlowResponse {
            traces: converted(flow.traces),
            handovers: converted(flow.handovers),
            is_cut: flow.is_cut,
            receipt: Some(flow.receipt.into()),
        })
    }
}
