//! The native HTTP API: one port for queries, administration, metrics and the web interface.

mod access;
mod admin;
mod cluster;
mod cold;
mod erasure;
mod login;
mod pages;
mod queries;
mod sampling;
mod service_metrics;
mod session;
mod settings;
mod status;
mod tenants;
mod whole_cluster;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use serde::Serialize;
use spandrel_model::edits::RulesFile;
use spandrel_model::settings::{IndexedKeys, SpanLinks};
use spandrel_model::tenancy::{Right, SignIn};

use self::queries::Question;
use self::whole_cluster::whole_cluster;
use crate::operations::{self, Backend};
use crate::server::access::Routes;
use crate::server::error::ApiError;
use crate::server::ports::Ports;
use crate::server::public_path::PublicPath;
use crate::server::telemetry::Observed;

pub(crate) use self::status::Addresses;

/// The state that the handlers share.
#[derive(Clone)]
pub(crate) struct Native {
    pub(crate) ports: Arc<Ports>,
    pub(crate) addresses: Addresses,
    pub(crate) http_path: Option<PublicPath>,
    pub(crate) backend: Backend,
}

impl Native {
    /// The path under which the sender of a request sees the routes, if it is known. The node's setting comes before the
    /// header, which any client can send.
    fn public_path(&self, headers: &HeaderMap) -> Option<PublicPath> {
        let set = self.http_path.clone();
        set.or_else(|| PublicPath::forwarded(headers))
    }
}

/// The routes of the native API.
pub(crate) fn routes() -> Routes<Native> {
    pages::routes()
        .add(Right::Public, "/ui/{hash}/{*path}", get(pages::asset))
        .add(
            Right::Public,
            "/login",
            post(login::log_in).delete(login::log_out),
        )
        .add(Right::Public, "/healthz", get(async || "ok\n"))
        .add(Right::Public, "/ready", get(admin::ready))
        .add(Right::Read, "/v1/session", get(session::session))
        .add(Right::Read, "/v1/tenant", get(tenants::own_tenant))
        .add(Right::Read, "/v1/tenant/keys", get(tenants::own_keys))
        .add(Right::Read, "/v1/links", get(settings::span_links))
        .add(
            Right::Read,
            "/v1/sampling/try",
            post(sampling::dry_run::try_policy),
        )
        .merge(queries::routes())
        .add(Right::Observe, "/metrics", get(metrics))
        .add(Right::Observe, "/v1/status", get(admin::status))
        .add(Right::Observe, "/v1/cluster", get(cluster::cluster))
        .merge(cold::routes())
        .merge(administration())
}

fn administration() -> Routes<Native> {
    const ADMIN: Right = Right::Administer;
    let all_tenants = get(tenants::tenants).post(tenants::create_tenant);
    let tokens = get(access::tokens).post(access::create_token);
    Routes::new()
        .merge(settings::policy(Right::Observe))
        .merge(settings::file::<RulesFile>(ADMIN))
        .add(
            Right::Observe,
            IndexedKeys::PATH,
            get(settings::indexed_keys),
        )
        .add(
            ADMIN,
            IndexedKeys::PATH,
            whole_cluster(put(settings::set_indexed_keys)),
        )
        .add(ADMIN, "/v1/admin/tenants", all_tenants)
        .add(
            ADMIN,
            "/v1/admin/tenants/{tenant}",
            get(tenants::tenant)
                .post(tenants::set_limits)
                .delete(tenants::delete_tenant),
        )
        .add(
            ADMIN,
            "/v1/admin/tenants/{tenant}/deletion",
            get(tenants::deletion),
        )
        .add(
            ADMIN,
            "/v1/admin/tenants/{tenant}/erasure",
            post(erasure::erase),
        )
        .add(
            ADMIN,
            "/v1/admin/tenants/{tenant}/erasure/names",
            post(erasure::erase_names),
        )
        .add(ADMIN, "/v1/admin/erasure", get(erasure::progress))
        .add(
            ADMIN,
            "/v1/admin/limits",
            whole_cluster(get(tenants::limits).post(tenants::apply_limits)),
        )
        .add(
            ADMIN,
            "/v1/admin/sampling",
            get(tenants::sampling).post(tenants::set_sampling),
        )
        .add(
            ADMIN,
            "/v1/admin/sampling/without-token",
            post(tenants::allow_samplers),
        )
        .add(
            ADMIN,
            "/v1/admin/replication",
            whole_cluster(post(settings::set_replication)),
        )
        .add(
            ADMIN,
            "/v1/admin/retention",
            whole_cluster(post(settings::set_retention)),
        )
        .add(
            ADMIN,
            "/v1/admin/retention/resume",
            whole_cluster(post(admin::resume_expiry)),
        )
        .add(ADMIN, "/v1/admin/flush", post(admin::flush))
        .add(ADMIN, "/v1/admin/nodes/leave", post(cluster::leave))
        .add(ADMIN, "/v1/admin/nodes/remove", post(cluster::remove))
        .add(ADMIN, "/v1/admin/nodes/repair", post(cluster::repair))
        .add(
            ADMIN,
            "/v1/admin/nodes/accept-loss",
            post(cluster::accept_loss),
        )
        .add(
            ADMIN,
            "/v1/admin/tokens/join",
            post(cluster::create_join_token),
        )
        .add(
            ADMIN,
            "/v1/admin/nodes/replace-secret",
            post(cluster::replace_secret),
        )
        .add(ADMIN, "/v1/admin/tokens", tokens)
        .add(ADMIN, "/v1/admin/tokens/{id}", delete(access::revoke_token))
        .add(
            ADMIN,
            "/v1/admin/access",
            whole_cluster(get(access::access).post(access::set_access)),
        )
        .merge(settings::file::<SignIn>(ADMIN))
        .merge(settings::file::<SpanLinks>(ADMIN))
        .add(ADMIN, "/v1/admin/audit", get(access::audit))
}

/// Explains unknown paths, and wrong methods for the routes that `router` has so far.
pub(crate) fn with_fallbacks(router: Router, native: Native) -> Router {
    router
        .fallback_service(no_such_route.with_state(native))
        .method_not_allowed_fallback(wrong_method)
}

/// Adds metrics to the routes. Routes that are added later have none.
pub(crate) fn observed(router: Router) -> Router {
    router.layer(middleware::from_fn(observe))
}

async fn no_such_route(
    State(native): State<Native>,
    method: Method,
    headers: HeaderMap,
    uri: Uri,
) -> Response {
    if let Some(redirect) = pages::without_final_slash(&uri).filter(|_| method.is_safe()) {
        return redirect.into_response();
    }
    if method.is_safe()
        && let Some(page) = pages::unknown(&native, &uri, &headers)
    {
        return page;
    }
    let mut error = nothing_at(&uri);
    if uri.path().starts_with("/opentelemetry.proto.collector.") || uri.path() == "/api/v2/spans" {
        let advice = "this port takes no spans: Zipkin's JSON or OTLP goes to the ports 4317 and 4318 by default";
        advice.clone_into(&mut error.detail.message);
    }
    error.answer(&headers)
}

fn nothing_at(uri: &Uri) -> ApiError {
    let path: String = uri.path().chars().take(128).collect();
    let mut error = ApiError::invalid("path", format!("there is nothing at {path}"));
    error.status = StatusCode::NOT_FOUND;
    error.detail.code = "no_such_route".to_owned();
    error
}

async fn wrong_method(method: Method, uri: Uri) -> ApiError {
    let advice = match (method.as_str(), uri.path()) {
        ("POST", "/v1/traces") => ": OTLP goes to the ports 4317 and 4318 by default",
        _ => "",
    };
    let mut error = ApiError::invalid("method", format!("{method} is not taken here{advice}"));
    error.status = StatusCode::METHOD_NOT_ALLOWED;
    error.detail.code = "wrong_method".to_owned();
    error
}

/// The content type of metrics.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

async fn metrics(State(native): State<Native>) -> impl IntoResponse {
    ([(CONTENT_TYPE, PROMETHEUS_TEXT)], (native.ports.metrics)())
}

/// The label of a request in the metrics. Paths contain ids and cannot be labels.
fn label(path: &str) -> &'static str {
    let routes = operations::ALL
        .iter()
        .map(|entry| &entry.route)
        .filter(|route| route.serves(path));
    // `/v1/traces/search` is also the path of a trace.
    if let Some(route) = routes.max_by_key(|route| route.path == path) {
        return route.metric;
    }
    match path {
        "/v1/sampling/try" => "dry_run",
        "/api/mcp" => "mcp",
        path if path.starts_with("/v1/") => "admin",
        path if path.starts_with("/api/") || path.starts_with("/tempopb.") => "tempo",
        path if path.starts_with("/jaeger/api/") => "jaeger",
        path if path.starts_with("/spandrel.v1.") => "query_grpc",
        _ => "other",
    }
}

async fn observe(request: Request, next: Next) -> Response {
    let observed = Observed::start(label(request.uri().path()));
    let mut response = next.run(request).await;
    // A failed gRPC call has its status in the headers. If it fails later, the status is in the trailers, which are not
    // seen here.
    match response
        .headers()
        .get("grpc-status")
        .map(|code| code.to_str())
    {
        Some(Ok(code)) => observed.answered(format_args!("grpc_{code}")),
        _ => observed.answered(response.status().as_u16()),
    }
    let nosniff = HeaderValue::from_static("nosniff");
    response
        .headers_mut()
        .insert("x-content-type-options", nosniff);
    response
}

/// A JSON response.
fn json_response(body: &impl Serialize) -> Response {
    match to_json(body) {
        Ok(bytes) => {
            let content_type = HeaderValue::from_static("application/json");
            ([(CONTENT_TYPE, content_type)], Body::from(bytes)).into_response()
        }
        Err(error) => error.into_response(),
    }
}

fn to_json(body: &impl Serialize) -> Result<Vec<u8>, ApiError> {
    serde_json::to_vec(body).map_err(|error| {
        let message = format!("an answer could not be written: {error}");
        spandrel_model::error::PortError::internal(message).into()
    })
}
