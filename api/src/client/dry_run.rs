//! Dry runs of policy files.

use http::Request;
use http::header::{ACCEPT, CONTENT_TYPE};
use http_body_util::BodyExt;

use super::{Client, ClientError, TENANT_KEY};
use crate::dto::{DRY_RUN_LINES, DryRunLine, DryRunRequest, DryRunResponse};
use crate::limits::MAX_CLIENT_ANSWER_BYTES;

impl Client {
    /// Shows what a policy file would have done with the recent traces of the tenant, and changes nothing. `progress`
    /// gets the part of the work that is done, 0 to 1. The client's time limit applies to the wait for each such report,
    /// not to the whole call. Dropping the future ends the work in the cluster.
    ///
    /// # Errors
    /// [`ClientError::Refused`] naming the line of a wrong file, or a node that is short of memory, and as every call.
    pub async fn try_policy(
        &self,
        request: &DryRunRequest,
        mut progress: impl FnMut(f64),
    ) -> Result<DryRunResponse, ClientError> {
        let body = serde_json::to_vec(request).map_err(|error| self.protocol(&error))?;
        let mut request = Request::post("/v1/sampling/try")
            .header(CONTENT_TYPE, "application/json")
            .header(ACCEPT, DRY_RUN_LINES);
        if let Some(tenant) = &self.tenant {
            request = request.header(TENANT_KEY, tenant.as_encoded_bytes());
        }
        let mut body = self.in_time(self.open_body(request, body)).await?;
        let mut text = Vec::new();
        while text.len() <= MAX_CLIENT_ANSWER_BYTES {
            let Some(frame) = self.in_time(async { Ok(body.frame().await) }).await? else {
                return Err(self.protocol(&"the dry run broke off without an answer"));
            };
            let frame = frame.map_err(|error| self.protocol(&error))?;
            let data = frame.into_data().unwrap_or_default();
            for piece in data.split_inclusive(|byte| *byte == b'\n') {
                text.extend_from_slice(piece);
                if !piece.ends_with(b"\n") {
                    continue;
                }
                match serde_json::from_slice(&text).map_err(|error| self.protocol(&error))? {
                    DryRunLine::Progress(done) => progress(done),
                    DryRunLine::Answer(answer) => return Ok(*answer),
                    DryRunLine::Error(detail) => return Err(ClientError::from_detail(*detail)),
                }
                text.clear();
            }
        }
        Err(self.protocol(&"a line is too long"))
    }
}
