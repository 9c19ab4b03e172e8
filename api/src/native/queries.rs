//! Serves the operations, and their description.

use std::sync::LazyLock;

use axum::body::Body;
use axum::extract::{FromRequestParts, RawPathParams, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, get, on};
use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::Right;

use super::{Native, PROMETHEUS_TEXT, json_response, service_metrics};
use crate::analysis::read::head_of;
use crate::analysis::slots::offloaded;
use crate::input::declared::Declared;
use crate::input::parameters::Parameters;
use crate::operations::services::Totals;
use crate::operations::trace::Fetch;
use crate::operations::typing::FindId;
use crate::operations::{ALL, Operation, openapi};
use crate::server::access::Routes;
use crate::server::caching;
use crate::server::compression::{JsonAnswer, streamed};
use crate::server::error::ApiError;
use crate::server::pieces::{Pieces, Rendering, wants_protobuf};
use crate::server::tenant;
use crate::wire::otlp_json::{Mapping, trace_document_end, trace_document_start};

static OPENAPI: LazyLock<String> = LazyLock::new(|| openapi().to_string());

pub(super) fn routes() -> Routes<Native> {
    let description = async || ([(CONTENT_TYPE, "application/json")], OPENAPI.as_str());
    let mut routes = Routes::new()
        .add(Right::Public, "/openapi.json", get(description))
        .add(Fetch::ROUTE.right, Fetch::ROUTE.path, get(trace))
        .add(Totals::ROUTE.right, Totals::ROUTE.path, get(totals))
        .add(FindId::ROUTE.right, FindId::ROUTE.path, get(trace_id));
    for (route, answer) in ALL
        .iter()
        .filter_map(|entry| Some((entry.route, entry.answer?)))
    {
        let handler = move |State(native): State<Native>,
                            Question(tenant, parameters),
                            request: Parts| async move {
            let backend = native.backend.with(caching::from_headers(&request.headers));
            let json = answer(&backend, tenant, parameters).await?;
            Ok::<_, ApiError>(JsonAnswer::to(&request).offloaded_response(json).await?)
        };
        let method = if route.is_post {
            MethodFilter::POST
        } else {
            MethodFilter::GET
        };
        routes = routes.add(route.right, route.path, on(method, handler));
    }
    routes
}

/// The tenant of a request, and the parameters of its path and query without `tenant`, which must name the same tenant.
pub(super) struct Question(pub(super) TenantId, pub(super) Parameters);

impl FromRequestParts<Native> for Question {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, native: &Native) -> Result<Self, ApiError> {
        let tenant = tenant::from_headers(native.ports.ingest.as_ref(), &request.headers)?;
        let mut parameters = Parameters::parse(request.uri.query())?;
        tenant::check_parameter(&tenant, parameters.one("tenant")?.as_deref())?;
        let path = RawPathParams::from_request_parts(request, native).await;
        for (name, value) in
            &path.map_err(|_| ApiError::invalid("path", "the path is not percent-encoded utf-8"))?
        {
            parameters.add(name, [value]);
        }
        Ok(Self(tenant, parameters))
    }
}

/// Sends a trace a piece at a time.
async fn trace(
    State(native): State<Native>,
    Question(tenant, parameters): Question,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let (trace_id, mut answer) = Fetch::from_all(parameters)?
        .run(&native.backend, tenant)
        .await?;
    let (rendering, content_type) = if wants_protobuf(&headers) {
        (Rendering::raw(), "application/protobuf")
    } else {
        answer.count_spans().await?;
        let start = trace_document_start(&head_of(trace_id, &answer));
        (
            Rendering::json(Mapping::Otlp, start, trace_document_end),
            "application/json",
        )
    };
    let complete = if answer.is_complete() {
        "true"
    } else {
        "false"
    };
    let pieces = Pieces::open(answer.reader, rendering).await?;
    let headers = [
        ("content-type", content_type),
        ("spandrel-state", answer.state.as_str()),
        ("spandrel-complete", complete),
    ];
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    Ok((headers, Body::from_stream(pieces.into_stream())).into_response())
}

async fn totals(
    State(native): State<Native>,
    Question(tenant, parameters): Question,
    request: Parts,
) -> Result<Response, ApiError> {
    let totals = Totals::from_all(parameters)?
        .run(&native.backend, tenant)
        .await?;
    let text = offloaded(|| Ok(service_metrics::text(totals))).await?;
    Ok(streamed(&request, PROMETHEUS_TEXT, text))
}

/// It needs no tenant, although pages send one with every request.
async fn trace_id(State(native): State<Native>, uri: Uri) -> Result<Response, ApiError> {
    let mut parameters = Parameters::parse(uri.query())?;
    parameters.one("tenant")?;
    let found = FindId::from_all(parameters)?.run(&native.backend, TenantId::default());
    Ok(json_response(&found.await?))
}
