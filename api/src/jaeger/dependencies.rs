//! `GET /jaeger/api/dependencies`: the map in the form of Jaeger's query API.

use std::collections::BTreeMap;

use axum::response::{IntoResponse, Response};
use serde::Serialize;
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::services::{MapAnswer, MapEdge, NodeType};

use super::answer::{Lacks, V1Error, envelope};
use super::question::Question;
use crate::analysis::services;
use crate::input::jaeger::{Given, Spellings};
use crate::input::parameters::Parameters;
use crate::input::query::RangeInput;
use crate::input::services::MapInput;
use crate::input::time::format_second;
use crate::limits::DEFAULT_DEPENDENCIES_LOOKBACK_MS;

const NANOS_PER_MS: u64 = 1_000_000;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Dependency {
    parent: String,
    child: String,
    call_count: u64,
}

pub(super) async fn dependencies(question: Question<V1Error>) -> Result<Response, V1Error> {
    let (source, input) = (question.source, input(question.parameters)?);
    let map = services::map(source.query.as_ref(), source.tenant, input).await?;
    let lacks = Lacks::from_iter(lacks(&map));
    let data = between_names(map.edges);
    lacks.refuse_if(data.is_empty(), "dependency")?;
    // Grafana discards the whole graph if `errors` has an entry.
    let mut body = envelope(&data, &Lacks::default());
    if let Some((fields, warnings)) = body.as_object_mut().zip(lacks.warnings()) {
        fields.insert("warnings".to_owned(), warnings);
    }
    Ok(body.into_response())
}

fn input(mut parameters: Parameters) -> Result<MapInput, PortError> {
    let to = nanos(&mut parameters, &["endTs"])?.map(UnixNanos);
    let last = nanos(&mut parameters, &["lookback"])?;
    let last = last.or(Some(DEFAULT_DEPENDENCIES_LOOKBACK_MS * NANOS_PER_MS));
    let service = Given::take(&mut parameters, &["service"])?.map(|given| given.text);
    Ok(MapInput {
        range: RangeInput {
            last,
            from: None,
            to,
        },
        service,
        ..MapInput::default()
    })
}

/// Reads a parameter in milliseconds. One in microseconds, the unit of Jaeger's other routes, is usually too great.
fn nanos(parameters: &mut Parameters, name: Spellings) -> Result<Option<u64>, PortError> {
    let nanos = |given: Given| {
        let ms = given.text.parse::<u64>().ok().filter(|ms| *ms > 0);
        ms.and_then(|ms| ms.checked_mul(NANOS_PER_MS))
            .ok_or_else(|| given.wrong("must be in milliseconds, above 0"))
    };
    Given::take(parameters, name)?.map(nanos).transpose()
}

/// Jaeger's nodes have no types, so edges between the same names become one.
fn between_names(edges: Vec<MapEdge>) -> Vec<Dependency> {
    let mut sums: BTreeMap<(String, String), u64> = BTreeMap::new();
    for MapEdge {
        from, to, tally, ..
    } in edges
    {
        if !matches!(from.node_type, NodeType::User | NodeType::Unknown) {
            let sum = sums.entry((from.label(), to.label())).or_default();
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

    if map.is_cut {
        lacks.push("only the busiest dependencies are listed".to_owned());
    }
    lacks
}
