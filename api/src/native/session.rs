//! Tells a page who is logged in, and which tenants they may read.

use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use axum::response::Response;
use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::{Permit, User};

use super::{Native, json_response};
use crate::dto::SessionResponse;
use crate::server::access::{SESSION_COOKIE, TOKEN_HEADER};
use crate::server::tenant;

/// `GET /v1/session`. The holder of one tenant's token learns nothing of other tenants.
pub(super) async fn session(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    headers: HeaderMap,
) -> Response {
    let tenants = match (permit.user.as_ref().and_then(User::tenants), &permit.tenant) {
        (Some(own), _) => own.iter().cloned().collect(),
        (None, Some(own)) => vec![own.clone()],
        (None, None) => native.ports.admin.settings().tenants(),
    };
    let tenant = tenant::from_headers(native.ports.ingest.as_ref(), &headers).ok();
    let usual = tenant.iter().filter(|tenant| tenants.contains(tenant));
    // A proxy that sets the header does so for all requests, so a page cannot choose another tenant.
    let is_named = tenant.is_some() && headers.contains_key(tenant::TENANT_HEADER);
    let others = tenants.iter().filter(|_| !is_named);
    let preferred: Vec<TenantId> = usual.chain(others).cloned().collect();
    let with_traces = native.ports.tenants.first_with_traces(&preferred);
    let user = permit.user.map(|user| user.name);
    let token = Some(permit.author.token).filter(|name| !name.is_empty() && user.is_none());
    json_response(&SessionResponse {
        can_log_out: token.is_some() && is_by_cookie(&headers),
        token,
        user,
        tenant: tenant.map(Into::into),
        tenants: tenants.into_iter().map(Into::into).collect(),
        tenant_with_traces: with_traces.map(Into::into),
        all_tenants: permit.tenant.is_none(),
        otlp_grpc_port: native.addresses.otlp_grpc.port(),
        otlp_http_port: native.addresses.otlp_http.port(),
    })
}

/// A proxy may add a token to each request. Deleting the cookie does not end that.
fn is_by_cookie(headers: &HeaderMap) -> bool {
    let cookies = headers.get_all(COOKIE).iter();
    let mut cookies = cookies.filter_map(|value| value.to_str().ok());
    !headers.contains_key(TOKEN_HEADER) && cookies.any(|text| text.contains(SESSION_COOKIE))
}
