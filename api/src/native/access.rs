//! Tokens, access, and the record of changes.

use axum::Extension;
use axum::extract::{Path, Request, State};
use axum::http::Uri;
use axum::response::Response;
use spandrel_model::amount::parse_period;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::tenancy::{AccessSetting, NewTokenRequest, Permit, Role};

use super::admin::read_json;
use super::whole_cluster::names_tenant;
use super::{Native, json_response};
use crate::dto::{
    AccessResponse, AuditResponse, CreateTokenRequest, CreatedToken, DoneResponse,
    SetAccessRequest, TokensResponse,
};
use crate::input::parameters::Parameters;
use crate::server::error::ApiError;

pub(super) async fn access(State(native): State<Native>) -> Response {
    json_response(&AccessResponse::from(native.ports.access.access().await))
}

pub(super) async fn set_access(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let body: SetAccessRequest = read_json(request).await?;
    let mode: AccessSetting = body.mode.parse().map_err(|error| wrong("mode", error))?;
    native.ports.admin.set(&permit.author, &mode).await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn tokens(State(native): State<Native>) -> Response {
    let tokens = native.ports.access.tokens().await;
    json_response(&TokensResponse {
        tokens: tokens.into_iter().map(Into::into).collect(),
    })
}

pub(super) async fn create_token(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    request: Request,
) -> Result<Response, ApiError> {
    let is_named_elsewhere = names_tenant(&request);
    let body: CreateTokenRequest = read_json(request).await?;
    let role: Role = body.role.parse().map_err(|error| wrong("role", error))?;
    let tenant = match body.tenant.as_deref() {
        Some("*") => None,
        Some(name) => Some(name.parse().map_err(|error| wrong("tenant", error))?),
        None if is_named_elsewhere => {
            let rule = "only the body names the tenant of a token, and an admin token has none";
            return Err(wrong("tenant", rule));
        }
        None if role == Role::Admin => None,
        None => Some(TenantId::default()),
    };
    let lifetime = body.expires_in.as_deref().map(parse_period).transpose();
    let request = NewTokenRequest {
        name: body.name,
        role,
        tenant,
        lifetime: lifetime.map_err(|error| wrong("expiresIn", error))?,
    };
    let created = native.ports.access.create_token(&permit.author, request);
    Ok(json_response(&CreatedToken::from(created.await?)))
}

pub(super) async fn revoke_token(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    Path(id): Path<String>,
) -> Result<Response, ApiError> {
    let access = &native.ports.access;
    access.revoke_token(&permit.author, &id).await?;
    Ok(json_response(&DoneResponse {}))
}

pub(super) async fn audit(State(native): State<Native>, uri: Uri) -> Result<Response, ApiError> {
    let mut parameters = Parameters::parse(uri.query())?;
    let since = parameters.period("since")?;
    parameters.finish()?;
    let since: UnixNanos = crate::input::time::now().minus(since.unwrap_or(u64::MAX));
    let changes = native.ports.access.audit(since).await;
    Ok(json_response(&AuditResponse {
        changes: changes.into_iter().map(Into::into).collect(),
    }))
}

fn wrong(field: &str, error: impl std::fmt::Display) -> ApiError {
    ApiError::invalid(field, format!("`{field}`: {error}"))
}
