//! `GET /jaeger/api/dependencies`: the map in the form of Jaeger's query API.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde::Serialize;
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::services::{MapAnswer, MapEdge, NodeType};
use spandrel_model::tenancy::Right;

use crate::analysis::services;
use crate::input::parameters::Parameters;
use crate::input::query::RangeInput;
use crate::input::services::MapInput;
use crate::input::time::format_second;
use crate::limits::{DEFAULT_DEPENDENCIES_LOOKBACK_MS, DEFAULT_RETRY_MS};
use crate::server::access::Routes;
use crate::server::error::ApiError;
use crate::server::ports::Ports;
use crate::server::tenant;

const NANOS_PER_MS: u64 = 1_000_000;

/// The body of every answer of Jaeger's query API. It may have both data and errors.
#[derive(Default, Serialize)]
struct Envelope {
    data: Option<Vec<Dependency>>,
    total: usize,
    limit: usize,
    offset: usize,
    errors: Option<Vec<Fault>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Dependency {
    parent: String,
    child: String,
    call_count: u64,
}

#[derive(Serialize)]
struct Fault {
    /// The status of a failed request.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<u16>,
    msg: String,
}

pub(crate) fn routes() -> Routes<Arc<Ports>> {
    let handler = async |State(ports): State<Arc<Ports>>, request: Parts| {
        let answer = dependencies(&ports, &request).await;
        answer.map(Json).map_err(refusal)
    };
    Routes::new().add(Right::Read, "/jaeger/api/dependencies", get(handler))
}

async fn dependencies(ports: &Ports, request: &Parts) -> Result<Envelope, ApiError> {
    let tenant = tenant::from_headers(ports.ingest.as_ref(), &request.headers)?;
    let input = input(Parameters::parse(request.uri.query())?)?;
    let map = services::map(ports.query.as_ref(), tenant, input).await?;
    let lacks = lacks(&map);
    let data = between_names(map.edges);
    if let Some(lack) = lacks.first().filter(|_| data.is_empty()) {
        // Jaeger's page ignores errors beside data, and would say that there are no dependencies.
        let message = format!("no dependency was found, but {lack}");
        return Err(PortError::unavailable("incomplete", message, DEFAULT_RETRY_MS).into());
    }
    let faults = lacks.into_iter().map(|msg| Fault { code: None, msg });
    Ok(Envelope {
        total: data.len(),
        data: Some(data),
        errors: Some(Vec::from_iter(faults)).filter(|faults| !faults.is_empty()),
        ..Envelope::default()
    })
}

fn input(mut parameters: Parameters) -> Result<MapInput, PortError> {
    let to = nanos(&mut parameters, "endTs")?.map(UnixNanos);
    let last = nanos(&mut parameters, "lookback")?;
    let last = last.or(Some(DEFAULT_DEPENDENCIES_LOOKBACK_MS * NANOS_PER_MS));
    let service = parameters.one("service")?;
    parameters.finish()?;
    Ok(MapInput {
        range: RangeInput {
            last,
            from: None,
            to,
        },
        service,
        timeout_ms: None,
    })
}

/// Reads a parameter in milliseconds. One in microseconds, the unit of Jaeger's other routes, is usually too great.
fn nanos(parameters: &mut Parameters, name: &str) -> Result<Option<u64>, PortError> {
    let wrong = || PortError::invalid(name, format!("`{name}` must be in milliseconds, above 0"));
    let nanos = |text: String| {
        let ms = text.parse::<u64>().ok().filter(|ms| *ms > 0);
        ms.and_then(|ms| ms.checked_mul(NANOS_PER_MS))
            .ok_or_else(wrong)
    };
    parameters.one(name)?.map(nanos).transpose()
}

/// Jaeger's nodes have no types, so edges between the same names become one.
fn between_names(edges: Vec<MapEdge>) -> Vec<Dependency> {
    let mut sums: BTreeMap<(String, String), u64> = BTreeMap::new();
    for MapEdge { from, to, tally } in edges {
        if !matches!(from.node_type, NodeType::User | NodeType::Unknown) {
            let sum = sums.entry((from.name, to.name)).or_default();
            *sum = sum.saturating_add(tally.calls());
        }
    }
    let dependency = |((parent, child), call_count)| Dependency {
        parent,
        child,
        call_count,
    };
    sums.into_iter().map(dependency).collect()
}

/// A sentence for each thing that the map may lack. Jaeger has no receipt.
fn lacks(map: &MapAnswer) -> Vec<String> {
    let missing = map.receipt.missing.iter().map(|part| {
        let [from, to] = [part.from, part.to].map(format_second);
        let (node, reason) = (part.node.0, &part.reason);
        format!("calls may be missing from {from} to {to} (node {node}: {reason})")
    });
    let mut lacks: Vec<String> = missing.collect();
    if lacks.is_empty() && !map.receipt.complete {
        lacks.push("some counts were not read".to_owned());
    }
    if map.is_cut {
        lacks.push("only the busiest dependencies are listed".to_owned());
    }
    lacks
}

fn refusal(error: ApiError) -> Response {
    let retry_after = error
        .retry_after()
        .map(|it| [(http::header::RETRY_AFTER, it)]);
    let fault = Fault {
        code: Some(error.status.as_u16()),
        msg: error.detail.message,
    };
    let envelope = Envelope {
        errors: Some(vec![fault]),
        ..Envelope::default()
    };
    (error.status, retry_after, Json(envelope)).into_response()
}
