//! Jaeger's remote sampling: programs ask with which probability they should sample.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, Uri};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use prost::Message;
use serde_json::{Value, json};
use spandrel_model::tenancy::{Permit, Right};
use tonic::codegen::Service;

use crate::analysis::budget::timed_out;
use crate::input::parameters::Parameters;
use crate::limits::{MAX_SAMPLED_SERVICE_BYTES, MAX_SAMPLER_BODY_BYTES, SAMPLER_BODY_MS};
use crate::server::access::{Guard, Routes, SampledService, TOKEN_HEADER};
use crate::server::error::ApiError;
use crate::server::ports::Ports;
use crate::server::tenant;
use crate::wire::proto::jaeger::sampling_manager_server::{SamplingManager, SamplingManagerServer};
use crate::wire::proto::jaeger::{
    ProbabilisticSamplingStrategy, SamplingStrategyParameters, SamplingStrategyResponse,
    SamplingStrategyType,
};

/// Paths that contain the token, for samplers that send no headers.
const PATH_WITH_TOKEN: &str = "/sampling/";
/// Bytes before a message of gRPC: a flag and its length.
const GRPC_PREFIX_BYTES: usize = 5;

/// The routes for samplers, by HTTP and gRPC.
pub(crate) fn routes() -> Routes<Arc<Ports>> {
    const ASK: Right = Right::Sample;
    let manager = post(async |State(ports), request: Request| {
        let server = SamplingManagerServer::new(Manager(ports));
        let mut server = server.max_decoding_message_size(MAX_SAMPLER_BODY_BYTES);
        server.call(request).await
    });
    Routes::new()
        .add(ASK, "/sampling", get(ask))
        .add(ASK, "/api/sampling", get(ask))
        .add(ASK, "/sampling/{token}", get(ask))
        .add(ASK, "/sampling/{token}/", get(ask))
        // JavaScript's sampler adds `/sampling` to its endpoint.
        .add(ASK, "/sampling/{token}/sampling", get(ask))
        .add(ASK, "/jaeger.api_v2.SamplingManager/{rpc}", manager)
}

pub(crate) fn router(ports: Arc<Ports>, guard: &Guard) -> Router {
    routes()
        .into_router(guard)
        .route_layer(middleware::from_fn(token_from_path))
        .route_layer(middleware::from_fn(name_service))
        .with_state(ports)
}

async fn token_from_path(mut request: Request, next: Next) -> Response {
    let path = request.uri().path().strip_prefix(PATH_WITH_TOKEN);
    let token = path.and_then(|path| path.split('/').next());
    if let Some(Ok(token)) = token.map(HeaderValue::from_str) {
        request.headers_mut().insert(TOKEN_HEADER, token);
    }
    next.run(request).await
}

/// Tells the guard which service a sampler asks about: some are answered without a token.
async fn name_service(request: Request, next: Next) -> Response {
    let (mut parts, body) = request.into_parts();
    let (service, body) = if parts.method == Method::POST {
        match read_question(body).await {
            Ok(question) => question,
            Err(error) => return error.answer(&parts.headers),
        }
    } else {
        (service_parameter(&parts.uri).ok(), body)
    };
    if let Some(service) = service {
        parts.extensions.insert(SampledService(service));
    }
    next.run(Request::from_parts(parts, body)).await
}

/// Reads a question by gRPC, and returns its service and the same body. The handler reports a malformed message.
async fn read_question(body: Body) -> Result<(Option<String>, Body), ApiError> {
    let bytes = to_bytes(body, MAX_SAMPLER_BODY_BYTES);
    let bytes = tokio::time::timeout(Duration::from_millis(SAMPLER_BODY_MS), bytes).await;
    let bytes = bytes.map_err(|_| timed_out(SAMPLER_BODY_MS))?;
    let bytes = bytes.map_err(|_| {
        let message =
            format!("the question broke off, or has more than {MAX_SAMPLER_BODY_BYTES} bytes");
        ApiError::invalid("service", message)
    })?;
    Ok((service_in_frame(&bytes), Body::from(bytes)))
}

/// The service of the first message, which is the one that the handler answers.
fn service_in_frame(frame: &[u8]) -> Option<String> {
    let ([0, length @ ..], rest) = frame.split_first_chunk::<GRPC_PREFIX_BYTES>()? else {
        return None;
    };
    let message = rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    Some(
        SamplingStrategyParameters::decode(message)
            .ok()?
            .service_name,
    )
}

fn service_parameter(uri: &Uri) -> Result<String, ApiError> {
    let service = Parameters::parse(uri.query())?.one("service")?;
    service.ok_or_else(|| ApiError::invalid("service", "the parameter `service` must be given"))
}

/// A sampler without a permit keeps all traces, and learns nothing about the cluster.
fn probability(
    ports: &Ports,
    permit: Option<&Permit>,
    headers: &HeaderMap,
    service: &str,
) -> Result<f64, ApiError> {
    if permit.is_none() {
        return Ok(1.0);
    }
    let tenant = tenant::from_headers(ports.ingest.as_ref(), headers)?;
    if service.len() > MAX_SAMPLED_SERVICE_BYTES {
        let message = format!("`service` is longer than {MAX_SAMPLED_SERVICE_BYTES} bytes");
        return Err(ApiError::invalid("service", message));
    }
    Ok(ports.access.sampling_probability(&tenant, service))
}

async fn ask(
    State(ports): State<Arc<Ports>>,
    permit: Option<Extension<Permit>>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Json<Value>, ApiError> {
    let probability = probability(
        &ports,
        permit.as_deref(),
        &headers,
        &service_parameter(&uri)?,
    )?;
    // Java's sampler fails if `operationSampling` is given without operations.
    Ok(Json(json!({
        "strategyType": "PROBABILISTIC",
        "probabilisticSampling": {"samplingRate": probability},
    })))
}

struct Manager(Arc<Ports>);

#[tonic::async_trait]
impl SamplingManager for Manager {
    async fn get_sampling_strategy(
        &self,
        request: tonic::Request<SamplingStrategyParameters>,
    ) -> Result<tonic::Response<SamplingStrategyResponse>, tonic::Status> {
        let (metadata, extensions, parameters) = request.into_parts();
        let service = &parameters.service_name;
        let probability = probability(&self.0, extensions.get(), &metadata.into_headers(), service)
            .map_err(|error| error.tonic_status())?;
        Ok(tonic::Response::new(SamplingStrategyResponse {
            strategy_type: SamplingStrategyType::Probabilistic.into(),
            probabilistic_sampling: Some(ProbabilisticSamplingStrategy {
                sampling_rate: probability,
            }),
        }))
    }
}
