//! OTLP/HTTP: `POST /v1/traces` in protobuf or JSON. The response has the encoding of the request.
//!
//! Zipkin's `POST /api/v2/spans` is a third format of the same export, so that it is admitted and acknowledged alike.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ORIGIN, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use prost::Message;
use serde_json::json;
use spandrel_model::credit::Credit;
use spandrel_model::ids::TenantId;
use spandrel_model::ports::{ExportOutcome, Query, TraceLookup};
use spandrel_model::tenancy::{Access, Right};
use tonic_types::RetryInfo;

use super::admission::Admission;
use super::body::read_whole;
use super::budget::Budget;
use super::decompress::{ACCEPTED, Encoding, decompress, expected_bytes, is_quick};
use super::{
    CorsOrigin, Exports, chunk_bytes, no_route, offloaded, origins, response_of, within_deadline,
};
use crate::analysis::demo::has_real_spans;
use crate::dto::DemoResponse;
use crate::limits::{
    DEFAULT_EXPORT_DEADLINE_MS, GROWTH_STEP_BYTES, NAME_PARTS_TIMEOUT_MS, OFFLOAD_BYTES,
};
use crate::server::access::{Guard, Routes};
use crate::server::error::ApiError;
use crate::server::telemetry::{Observed, received, refused};
use crate::server::tenant;
use crate::wire::otlp_json::{TranscodeError, Transcoded, to_utf8, transcode_request};
use crate::wire::zipkin::{LoneParts, transcode_spans};

/// The encoding of request and response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Protobuf,
    Json,
    Zipkin,
}

impl Format {
    /// The label `api` of the metrics.
    fn api(self) -> &'static str {
        match self {
            Self::Protobuf | Self::Json => "otlp_http",
            Self::Zipkin => "zipkin",
        }
    }
}

/// The routes of exports. Web pages of `cors_origins` may use them.
pub(crate) fn router(
    exports: Exports,
    access: Arc<dyn Access>,
    cors_origins: Vec<CorsOrigin>,
) -> Router {
    let refuse = |headers: &HeaderMap, error| {
        let format = format_of(headers).unwrap_or(Format::Protobuf);
        failed(format, &error)
    };
    let router = routes()
        .into_router(&Guard { access, refuse })
        .fallback(no_route)
        .with_state(exports);
    if cors_origins.is_empty() {
        return router;
    }
    router.layer(origins::layer(cors_origins))
}

pub(crate) fn routes() -> Routes<Exports> {
    Routes::new()
        .add(Right::Ingest, "/v1/traces", post(otlp).fallback(no_route))
        .add(
            Right::Ingest,
            "/api/v2/spans",
            post(zipkin).fallback(no_route),
        )
        .add(Right::Ingest, "/v1/demo", get(demo))
}

async fn demo(State(exports): State<Exports>, headers: HeaderMap) -> Result<Response, ApiError> {
    let tenant = tenant::from_headers(exports.ingest.as_ref(), &headers)?;
    let has_real_spans = has_real_spans(exports.query.as_ref(), &tenant).await;
    let body = json!(DemoResponse { has_real_spans }).to_string();
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

async fn otlp(State(exports): State<Exports>, request: Request<Body>) -> Response {
    let format = format_of(request.headers());
    let advice = "the content type must be application/x-protobuf or application/json";
    let request = format.map(|_| request).ok_or(advice);
    export(&exports, format.unwrap_or(Format::Protobuf), request).await
}

async fn zipkin(State(exports): State<Exports>, request: Request<Body>) -> Response {
    // Zipkin takes a body without a type for JSON. Any web page could send that without a preflight, but its browser
    // then adds `Origin`.
    let headers = request.headers();
    let has_no_type = headers.get(CONTENT_TYPE).is_none_or(HeaderValue::is_empty);
    let is_of_page = headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site");
    let is_json = format_of(headers) == Some(Format::Json) || (has_no_type && !is_of_page);
    let advice = "Zipkin's spans are taken as JSON v2 with the content type application/json, not as protobuf or \
                  Thrift: set the reporter's encoding to JSON. A web page must send that content type too";
    let request = is_json.then_some(request).ok_or(advice);
    export(&exports, Format::Zipkin, request).await
}

/// Answers an export. In place of a request with a wrong content type it gets the advice for the sender.
async fn export(
    exports: &Exports,
    format: Format,
    request: Result<Request<Body>, &str>,
) -> Response {
    let observed = Observed::start(format.api());
    let deadline = Duration::from_millis(DEFAULT_EXPORT_DEADLINE_MS);
    let result = match request {
        Ok(request) => within_deadline(deadline, receive(exports, request, format)).await,
        Err(advice) => Err(ApiError::unsupported("content-type", advice)),
    };
    let response = match result {
        Ok(outcome) => accepted(format, outcome),
        Err(error) => {
            refused(format.api(), &error.detail.code);
            failed(format, &error)
        }
    };
    observed.answered(response.status().as_u16());
    response
}

fn format_of(headers: &HeaderMap) -> Option<Format> {
    let value = headers.get(CONTENT_TYPE)?.to_str().ok()?;
    let kind = value.split(';').next()?.trim().to_ascii_lowercase();
    match kind.as_str() {
        "application/x-protobuf" => Some(Format::Protobuf),
        "application/json" => Some(Format::Json),
        _ => None,
    }
}

async fn receive(
    exports: &Exports,
    request: Request<Body>,
    format: Format,
) -> Result<ExportOutcome, ApiError> {
    let headers = request.headers();
    let encoding = Encoding::parse(headers.get(CONTENT_ENCODING).map(HeaderValue::as_bytes));
    let encoding = encoding.ok_or_else(|| {
        let message = format!("the content encoding must be one of {ACCEPTED}");
        ApiError::unsupported("content-encoding", message)
    })?;
    let tenant = tenant::from_headers(exports.ingest.as_ref(), headers)?;
    let deadline = Duration::from_millis(DEFAULT_EXPORT_DEADLINE_MS);
    let mut admission = Admission::new(exports.ingest.as_ref(), tenant.clone(), deadline);
    let most_bytes = exports.max_request_bytes;
    let (read, left_out) = match read(request, (format, encoding), most_bytes, &mut admission).await
    {
        Ok((mut request, mut credit, left_out)) => {
            if format == Format::Zipkin && !admission.is_refused() {
                let named =
                    with_named_parts(exports.query.as_ref(), &tenant, &request, &mut credit);
                request = named.await.unwrap_or(request);
            }
            (Ok((request, credit)), left_out)
        }
        Err(error) => (Err(error), String::new()),
    };
    let mut outcome = admission.export(read).await?;
    if !left_out.is_empty() && !outcome.message.is_empty() {
        outcome.message.push_str("; ");
    }
    outcome.message.push_str(&left_out);
    Ok(outcome)
}

/// Looks up the spans of Zipkin's [`LoneParts`]. If that fails or takes too long, a part is stored as it came.
async fn with_named_parts(
    query: &dyn Query,
    tenant: &TenantId,
    request: &[u8],
    credit: &mut Credit,
) -> Option<Bytes> {
    let (mut parts, mut admit) = (LoneParts::of(request), |more| credit.try_expand(more));
    let traces = Some(parts.traces()).filter(|traces| !traces.is_empty())?;
    parts.note(request, &mut admit);
    let lookups = async {
        for trace_id in traces {
            if let Ok(TraceLookup::Found(mut trace)) = query.trace(tenant, trace_id).await {
                while let Ok(Some(piece)) = trace.reader.next().await {
                    parts.note(&piece, &mut admit);
                }
            }
        }
    };
    let _ = tokio::time::timeout(Duration::from_millis(NAME_PARTS_TIMEOUT_MS), lookups).await;
    parts.named(&mut admit)
}

/// Reads the body of an export as protobuf. Also returns a message for the client about values that were left out.
async fn read(
    request: Request<Body>,
    (format, encoding): (Format, Encoding),
    most_bytes: usize,
    admission: &mut Admission<'_>,
) -> Result<(Bytes, Credit, String), ApiError> {
    let chunk_bytes = chunk_bytes(&request);
    let announced = request.headers().get(CONTENT_LENGTH);
    let announced = announced.and_then(|value| value.to_str().ok()?.parse().ok());
    let body = request.into_body();
    let read = read_whole(body, announced, chunk_bytes, most_bytes, admission);
    let (wire, mut credit) = read.await?;
    received(format.api(), wire.len());
    let used = credit.bytes();
    let expected = expected_in_memory(encoding, format, &wire, most_bytes);
    if expected > 0 {
        admission.expand(&mut credit, expected).await?;
    }
    let is_quick = match encoding {
        Encoding::Identity => format == Format::Protobuf || wire.len() < OFFLOAD_BYTES,
        Encoding::Gzip | Encoding::Deflate | Encoding::Zstd => is_quick(encoding, &wire),
    };
    let budget = Budget::new(credit, used);
    let work = move || {
        let mut budget = budget;
        let body = decompress(encoding, wire, &mut budget, most_bytes)?;
        match format {
            Format::Json => from_json(body, budget, transcode_request),
            Format::Zipkin => from_json(body, budget, transcode_spans),
            Format::Protobuf => Ok((body, budget.into_credit(), String::new())),
        }
    };
    if is_quick {
        work()
    } else {
        offloaded(work).await
    }
}

/// Bytes that unpacking a body will probably need.
fn expected_in_memory(
    encoding: Encoding,
    format: Format,
    wire: &Bytes,
    most_bytes: usize,
) -> usize {
    let decompressed = expected_bytes(encoding, wire, most_bytes);
    let transcoded = match format {
        Format::Protobuf => 0,
        // Most of such a span are its tags, which are a little longer as attributes.
        Format::Zipkin => (decompressed.max(wire.len()) / 2 * 3).max(GROWTH_STEP_BYTES),
        // Protobuf has about half the size of JSON, in a buffer that is up to half empty.
        Format::Json => (decompressed.max(wire.len()) / 4 * 3).max(GROWTH_STEP_BYTES),
    };
    decompressed + transcoded
}

/// A reader of JSON. It calls the function with the number of bytes before its output grows.
type Transcode = fn(&[u8], &mut dyn FnMut(u64) -> bool) -> Result<Transcoded, TranscodeError>;

/// Transcodes an export from JSON.
fn from_json(
    body: Bytes,
    mut budget: Budget,
    transcode: Transcode,
) -> Result<(Bytes, Credit, String), ApiError> {
    let body = to_utf8(body, &mut |more| budget.take(more).is_ok());
    let body = body.map_err(|error| refusal(&error, &budget))?;
    let before = budget.used();
    let read = transcode(&body, &mut |more| budget.take(more).is_ok());
    let read = read.map_err(|error| refusal(&error, &budget))?;
    drop(body);
    // Keep only the credit for the protobuf form: the JSON is freed.
    budget.keep((budget.used() - before).max(read.request.len() as u64));
    Ok((read.request, budget.into_credit(), read.left_out.message()))
}

fn refusal(error: &TranscodeError, budget: &Budget) -> ApiError {
    match error {
        TranscodeError::Invalid(_) | TranscodeError::Foreign(_) | TranscodeError::NoZipkin(_) => {
            ApiError::invalid("body", error.to_string())
        }
        TranscodeError::NoCredit => budget.refusal(),
    }
}

fn accepted(format: Format, outcome: ExportOutcome) -> Response {
    let answer = response_of(outcome);
    let body = match format {
        Format::Protobuf => answer.encode_to_vec(),
        Format::Json | Format::Zipkin => match answer.partial_success {
            None if format == Format::Zipkin => Vec::new(),
            None => b"{}".to_vec(),
            Some(partial) => json!({"partialSuccess": {
                "rejectedSpans": partial.rejected_spans.to_string(),
                "errorMessage": partial.error_message,
            }})
            .to_string()
            .into_bytes(),
        },
    };
    let status = match format {
        Format::Protobuf | Format::Json => StatusCode::OK,
        Format::Zipkin => StatusCode::ACCEPTED,
    };
    respond(format, status, body)
}

/// Errors are a `google.rpc.Status` in the encoding of the request (OTLP, "Failures").
fn failed(format: Format, error: &ApiError) -> Response {
    let status = error.rpc_status();
    let body = match format {
        Format::Protobuf => status.encode_to_vec(),
        Format::Json | Format::Zipkin => {
            let mut body = json!({"code": status.code, "message": status.message});
            if let Some(millis) = error.detail.retry_after_ms {
                let delay = format!("{}.{:03}s", millis / 1_000, millis % 1_000);
                body["details"] = json!([{"@type": RetryInfo::TYPE_URL, "retryDelay": delay}]);
            }
            body.to_string().into_bytes()
        }
    };
    let mut response = respond(format, error.status, body);
    if let Some(retry_after) = error.retry_after() {
        response.headers_mut().insert(RETRY_AFTER, retry_after);
    }
    response
}

fn respond(format: Format, status: StatusCode, body: Vec<u8>) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(match format {
        Format::Protobuf => "application/x-protobuf",
        Format::Json | Format::Zipkin => "application/json",
    });
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}
