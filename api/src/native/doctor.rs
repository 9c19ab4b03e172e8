//! `GET /v1/doctor`.

use axum::extract::State;
use axum::response::Response;

use super::{Native, Question, json_response};
use crate::analysis::doctor::diagnose;
use crate::dto::DoctorResponse;
use crate::input::doctor::DoctorInput;
use crate::input::time::now;
use crate::server::error::ApiError;

pub(super) async fn doctor(
    State(native): State<Native>,
    Question(tenant, parameters): Question,
) -> Result<Response, ApiError> {
    let request = DoctorInput::from_parameters(parameters)?.into_request(tenant, now())?;
    let (query, admin) = (native.ports.query.as_ref(), native.ports.admin.as_ref());
    let found = diagnose(query, admin, &native.analysis_slots, &request).await?;
    Ok(json_response(&DoctorResponse {
        examined_traces: found.examined_traces,
        is_sample: found.is_sample,
        findings: found.findings,
        hints: found.hints,
        receipt: found.receipt.into(),
    }))
}
