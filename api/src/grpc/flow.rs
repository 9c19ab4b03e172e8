//! The call for the flow of a trace.

use tonic::Request;

use super::Queries;
use super::input::given;
use crate::input::flow::FlowInput;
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
        let input = FlowInput {
            depth: given(message.depth.into()),
            limit: given(message.limit.into()),
            include_dropped: message.include_dropped,
            timeout_ms: given(message.timeout_ms),
        };
        let request = input.into_request(tenant, &message.trace_id)?;
        let (query, admin) = (self.ports.query.as_ref(), self.ports.admin.as_ref());
        let flow = self.flow_slots.flow(query, admin, &request).await?;
        Ok(proto::GetFlowResponse {
            traces: converted(flow.traces),
            handovers: converted(flow.handovers),
            is_cut: flow.is_cut,
            receipt: Some(flow.receipt.into()),
        })
    }
}
