//! Administration, and the node's status.

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use http_body_util::{BodyExt, Limited};
use serde::de::DeserializeOwned;
use spandrel_model::tenancy::Permit;
use spandrel_model::text_file::decode;

use super::{Native, json_response};
use crate::dto::{DoneResponse, StatusResponse};
use crate::input::parameters::Parameters;
use crate::limits::MAX_ADMIN_BODY_BYTES;
use crate::server::error::ApiError;

/// `/ready`: for load balancers, open to all.
pub(super) async fn ready(State(native): State<Native>) -> Response {
    let status = native.ports.admin.status().await;
    if status.ready {
        return "ready\n".into_response();
    }
    let reason = format!("not ready: {}\n", status.not_ready_because);
    (StatusCode::SERVICE_UNAVAILABLE, reason).into_response()
}

pub(super) async fn status(State(native): State<Native>) -> Response {
    let status = native.ports.admin.status().await;
    json_response(&StatusResponse::new(status, native.addresses))
}

pub(super) async fn flush(State(native): State<Native>) -> Result<Response, ApiError> {
    native.ports.admin.flush().await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn resume_expiry(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    uri: Uri,
) -> Result<Response, ApiError> {
    let admin = &native.ports.admin;
    admin
        .resume_expiry(&permit.author, accepts_loss(&uri)?)
        .await?;
    Ok(json_response(&DoneResponse {}))
}

/// The parameter `acceptLoss`.
pub(super) fn accepts_loss(uri: &Uri) -> Result<bool, ApiError> {
    Ok(Parameters::parse(uri.query())?
        .flag("acceptLoss")?
        .unwrap_or(false))
}

pub(super) async fn read_json<T: DeserializeOwned>(request: Request<Body>) -> Result<T, ApiError> {
    read_json_of(request, MAX_ADMIN_BODY_BYTES).await
}

/// Reads a body of at most so many bytes.
pub(super) async fn read_json_of<T: DeserializeOwned>(
    request: Request<Body>,
    most_bytes: usize,
) -> Result<T, ApiError> {
    let body = Limited::new(request.into_body(), most_bytes);
    let bytes = body.collect().await.map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let message = format!("the body is larger than {most_bytes} bytes");
            return ApiError::too_large(message, most_bytes);
        }
        ApiError::invalid("body", format!("the body broke off: {error}"))
    })?;
    let wrong = |error: &dyn std::fmt::Display| {
        ApiError::invalid("body", format!("the body cannot be read: {error}"))
    };
    let text = decode(&bytes.to_bytes()).map_err(|error| wrong(&error))?;
    serde_json::from_str(&text).map_err(|error| wrong(&error))
}
