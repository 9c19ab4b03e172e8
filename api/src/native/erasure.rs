//! Erases traces, and names in the counts.

use axum::Extension;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::TraceId;
use spandrel_model::tenancy::Permit;

use super::admin::read_json;
use super::{Native, json_response, tenants};
use crate::dto::{EraseNamesRequest, EraseRequest, ErasureResponse};
use crate::server::error::ApiError;

pub(super) async fn erase(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    Path(tenant): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (tenant, body): (_, EraseRequest) = (tenants::parse(&tenant)?, read_json(request).await?);
    let traces = body.trace_ids.iter().map(|id| id.parse::<TraceId>());
    let traces = traces.collect::<Result<Vec<_>, _>>();
    let traces = traces.map_err(|error| ApiError::invalid("traceIds", error.to_string()))?;
    if !body.accept_loss {
        let message = "nothing brings erased traces back; confirm it with --i-accept-loss";
        return Err(PortError::new(ErrorClass::Invalid, "loss", message).into());
    }
    let unread_traces = native
        .ports
        .tenants
        .erase(&permit.author, &tenant, &traces)
        .await?;
    Ok(json_response(&ErasureResponse {
        unread_traces,
        ..native.ports.tenants.erasure().into()
    }))
}

pub(super) async fn erase_names(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    Path(tenant): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (tenant, body): (_, EraseNamesRequest) =
        (tenants::parse(&tenant)?, read_json(request).await?);
    let tenants = &native.ports.tenants;
    tenants
        .erase_names(&permit.author, &tenant, &body.names, body.accept_loss)
        .await?;
    Ok(json_response(&ErasureResponse::from(tenants.erasure())))
}

pub(super) async fn progress(State(native): State<Native>) -> Response {
    json_response(&ErasureResponse::from(native.ports.tenants.erasure()))
}
