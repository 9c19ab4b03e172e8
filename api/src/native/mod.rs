//! The native HTTP API: one port for queries, administration, metrics and the web interface.

mod access;
mod admin;
mod cluster;
mod cold;
mod compare;
mod doctor;
mod find;
mod login;
mod names;
mod outline;
mod pages;
mod query;
mod sampling;
mod search;
mod service_metrics;
mod services;
mod session;
mod settings;
mod spans;
mod status;
mod survey;
mod tenants;
mod traces;
mod whole_cluster;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{FromRequestParts, Request, State};
use axum::handler::Handler;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use serde::Serialize;
use spandrel_model::ids::TenantId;
use spandrel_model::otlp::RulesFile;
use spandrel_model::settings::{IndexedKeys, SpanLinks};
use spandrel_model::tenancy::{Right, SignIn};

use self::whole_cluster::whole_cluster;
use crate::analysis::flow::FlowSlots;
use crate::analysis::slots::AnalysisSlots;
use crate::analysis::survey::{SharedSamples, SharedSpans};
use crate::input::parameters::Parameters;
use crate::server::access::Routes;
use crate::server::error::ApiError;
use crate::server::ports::Ports;
use crate::server::public_path::PublicPath;
use crate::server::telemetry::Observed;
use crate::server::tenant;

pub(crate) use self::status::Addresses;

/// The state that the handlers share.
#[derive(Clone)]
pub(crate) struct Native {
    pub(crate) ports: Arc<Ports>,
    pub(crate) addresses: Addresses,
    pub(crate) http_path: Option<PublicPath>,
    pub(crate) analysis_slots: AnalysisSlots,
    pub(crate) flow_slots: FlowSlots,
    pub(crate) samples: SharedSamples,
    pub(crate) spans: SharedSpans,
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
    Routes::new()
        .add(Right::Public, "/", pages::page("search"))
        .add(Right::Public, "/trace/{trace_id}", pages::page("trace"))
        .add(Right::Public, "/flow/{trace_id}", pages::page("flow"))
        .add(Right::Public, "/compare", pages::page("compare"))
        .add(Right::Public, "/services", pages::page("services"))
        .add(Right::Public, "/services/{name}", pages::page("service"))
        .add(Right::Public, "/map", pages::page("map"))
        .add(Right::Public, "/doctor", pages::page("doctor"))
        .add(Right::Public, "/cluster", pages::page("cluster"))
        .add(Right::Public, "/policies", pages::page("sampling"))
        .add(Right::Public, "/limits", pages::page("limits"))
        .add(Right::Public, "/ui/{hash}/{*path}", get(pages::asset))
        .add(
            Right::Public,
            "/login",
            pages::page("login")
                .post(login::log_in)
                .delete(login::log_out),
        )
        .add(Right::Public, "/healthz", get(async || "ok\n"))
        .add(Right::Public, "/ready", get(admin::ready))
        .add(Right::Read, "/v1/session", get(session::session))
        .add(Right::Read, "/v1/tenant", get(tenants::own_tenant))
        .add(Right::Read, "/v1/tenant/keys", get(tenants::own_keys))
        .add(Right::Read, "/v1/links", get(settings::span_links))
        .merge(traces())
        .add(Right::Observe, "/metrics", get(metrics))
        .add(Right::Observe, "/v1/status", get(admin::status))
        .add(Right::Observe, "/v1/cluster", get(cluster::cluster))
        .merge(cold::routes())
        .merge(administration())
}

fn traces() -> Routes<Native> {
    const READ: Right = Right::Read;
    Routes::new()
        .add(READ, "/v1/traces/search", get(search::search))
        .add(READ, "/v1/traces/compare", get(compare::compare))
        .add(READ, "/v1/traces/distribution", get(survey::distribution))
        .add(READ, "/v1/traces/differences", get(survey::differences))
        .add(READ, "/v1/sampling/outcomes", get(survey::outcomes))
        .add(
            READ,
            "/v1/sampling/try",
            post(sampling::dry_run::try_policy),
        )
        .add(READ, "/v1/traces/id", get(traces::named))
        .add(READ, "/v1/traces/{trace_id}", get(traces::trace))
        .add(READ, "/v1/traces/{trace_id}/promote", post(traces::promote))
        .add(READ, "/v1/traces/{trace_id}/outline", get(outline::outline))
        .add(READ, "/v1/traces/{trace_id}/spans", get(spans::spans))
        .add(READ, "/v1/traces/{trace_id}/find", get(find::find))
        .add(READ, "/v1/traces/{trace_id}/flow", get(traces::flow))
        .add(READ, "/v1/doctor", get(doctor::doctor))
        .add(READ, "/v1/cost", get(sampling::cost::cost))
        .add(READ, "/v1/query/read", get(query::read))
        .add(READ, "/v1/query/complete", get(query::complete))
        .add(READ, "/v1/query/series", get(query::series))
        .add(READ, "/v1/services", get(names::services))
        .add(READ, "/v1/services/statistics", get(services::statistics))
        .add(READ, "/v1/services/map", get(services::map))
        .add(READ, "/v1/services/metrics", get(services::metrics))
        .add(
            READ,
            "/v1/services/{service}/operations",
            get(names::operations),
        )
        .add(READ, "/v1/tags", get(names::tags))
        .add(READ, "/v1/tags/{key}/values", get(names::tag_values))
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

/// Path endings below `/v1/traces/` that read a whole trace for a page.
const ANALYSES: [&str; 5] = ["/outline", "/spans", "/find", "/flow", "/compare"];

/// Counts a request by its route. Paths contain ids and cannot be labels.
async fn observe(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let api = match path.strip_prefix("/v1/") {
        Some(rest) if rest.starts_with("traces/search") => "search",
        Some(rest)
            if rest.starts_with("traces/") && ANALYSES.iter().any(|end| rest.ends_with(end)) =>
        {
            "trace_analysis"
        }
        Some("traces/distribution" | "traces/differences" | "sampling/outcomes") => "survey",
        Some(rest) if rest.starts_with("traces/") => "trace",
        Some("services/statistics" | "services/map" | "services/metrics") => "statistics",
        Some(rest) if rest.starts_with("services") || rest.starts_with("tags") => "names",
        Some("sampling/try") => "dry_run",
        Some("doctor") => "doctor",
        Some("query/series" | "cost") => "series",
        Some("query/read" | "query/complete") => "names",
        Some(_) => "admin",
        None if path == "/api/mcp" => "mcp",
        None if path.starts_with("/api/") || path.starts_with("/tempopb.") => "tempo",
        None if path.starts_with("/jaeger/api/") => "jaeger",
        None if path.starts_with("/spandrel.v1.") => "query_grpc",
        None => "other",
    };
    let observed = Observed::start(api);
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

/// The tenant of a request, and its parameters without `tenant`, which must name the same tenant.
struct Question(TenantId, Parameters);

impl FromRequestParts<Native> for Question {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, native: &Native) -> Result<Self, ApiError> {
        let tenant = tenant::from_headers(native.ports.ingest.as_ref(), &request.headers)?;
        let mut parameters = Parameters::parse(request.uri.query())?;
        tenant::check_parameter(&tenant, parameters.one("tenant")?.as_deref())?;
        Ok(Self(tenant, parameters))
    }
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
