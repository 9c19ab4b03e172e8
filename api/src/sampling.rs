//! Jaeger's remote sampling: programs ask with which probability they should sample.

use std::sync::Arc;

use async_trait::async_trait;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Uri};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{Value, json};
use spandrel_model::tenancy::Right;
use tonic::codegen::Service;

use crate::access::{Guard, Routes, TOKEN_HEADER};
use crate::error::ApiError;
use crate::limits::MAX_SAMPLED_SERVICE_BYTES;
use crate::parameters::Parameters;
use crate::proto::jaeger::sampling_manager_server::{SamplingManager, SamplingManagerServer};
use crate::proto::jaeger::{
    ProbabilisticSamplingStrategy, SamplingStrategyParameters, SamplingStrategyResponse,
    SamplingStrategyType,
};
use crate::serve::Ports;
use crate::tenant;

/// Paths that contain the token, for samplers that send no headers.
const PATH_WITH_TOKEN: &str = "/sampling/";

/// The routes for samplers, by HTTP and gRPC.
pub(crate) fn routes() -> Routes<Arc<Ports>> {
    const ASK: Right = Right::Sample;
    let manager = post(async |State(ports), request: Request| {
        let server = SamplingManagerServer::new(Manager(ports));
        let mut server = server.max_decoding_message_size(2 * MAX_SAMPLED_SERVICE_BYTES);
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
        .guarded(guard)
        .route_layer(middleware::from_fn(token_from_path))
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

fn probability(ports: &Ports, headers: &HeaderMap, service: &str) -> Result<f64, ApiError> {
    let tenant = tenant::from_headers(ports.ingest.as_ref(), headers)?;
    if service.len() > MAX_SAMPLED_SERVICE_BYTES {
        let message = format!("`service` is longer than {MAX_SAMPLED_SERVICE_BYTES} bytes");
        return Err(ApiError::invalid("service", message));
    }
    Ok(ports.access.sampling_probability(&tenant, service))
}

async fn ask(
    State(ports): State<Arc<Ports>>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Json<Value>, ApiError> {
    let service = Parameters::parse(uri.query())?.one("service")?;
    let service = service
        .ok_or_else(|| ApiError::invalid("service", "the parameter `service` must be given"))?;
    let probability = probability(&ports, &headers, &service)?;
    // Java's sampler fails if `operationSampling` is given without operations.
    Ok(Json(json!({
        "strategyType": "PROBABILISTIC",
        "probabilisticSampling": {"samplingRate": probability},
    })))
}

struct Manager(Arc<Ports>);

#[async_trait]
impl SamplingManager for Manager {
    async fn get_sampling_strategy(
        &self,
        request: tonic::Request<SamplingStrategyParameters>,
    ) -> Result<tonic::Response<SamplingStrategyResponse>, tonic::Status> {
        let (metadata, _, parameters) = request.into_parts();
        let service = &parameters.service_name;
        let probability = probability(&self.0, &metadata.into_headers(), service)
            .map_err(|error| error.tonic_status())?;
        Ok(tonic::Response::new(SamplingStrategyResponse {
            strategy_type: SamplingStrategyType::Probabilistic.into(),
            probabilistic_sampling: Some(ProbabilisticSamplingStrategy {
                sampling_rate: probability,
            }),
        }))
    }
}
