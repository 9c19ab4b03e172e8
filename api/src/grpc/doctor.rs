//! The call of the propagation doctor.

use tonic::Request;

use super::Queries;
use super::input::{given, range};
use crate::input::query::RangeInput;
use crate::operations::Operation;
use crate::operations::doctor::Doctor;
use crate::server::error::ApiError;
use crate::wire::proto;
use crate::wire::query::converted;

impl Queries {
    pub(super) async fn doctor(
        &self,
        request: Request<proto::DiagnoseRequest>,
    ) -> Result<proto::DiagnoseResponse, ApiError> {
        let tenant = self.tenant(&request, &request.get_ref().tenant)?;
        let message = request.into_inner();
        let input = Doctor {
            range: RangeInput {
                last: given(message.last_nanos),
                ..range(message.from_unix_nano, message.to_unix_nano)
            },
            services: message.services,
            scope: Default::default(),
            is_settled: message.settled,
            limit: given(message.limit.into()),
            timeout_ms: given(message.timeout_ms),
        };
        let found = input.run(&self.node, tenant).await?;
        Ok(proto::DiagnoseResponse {
            examined_traces: found.examined_traces,
            is_sample: found.is_sample,
            findings: converted(found.findings),
            hints: found.hints,
            receipt: Some(found.receipt.into()),
        })
    }
}
