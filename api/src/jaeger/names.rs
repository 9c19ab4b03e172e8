//! Lists services and operations. Jaeger's routes have no range, so all stored hours count.

use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use spandrel_model::batch::SpanKind;
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::search::{Name, NamesKind};

use super::answer::{Lacks, V1Error, V3Error, envelope, listed};
use super::question::Question;
use crate::analysis::search::{names, unread};
use crate::input::jaeger::Given;
use crate::input::query::{NamesInput, RangeInput};
use crate::input::tag::KINDS;
use crate::input::time::now;
use crate::limits::MAX_NAMES_LIMIT;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Operation {
    name: String,
    /// Empty if the spans have no kind.
    span_kind: &'static str,
}

pub(super) async fn services_v1(question: Question<V1Error>) -> Result<Response, V1Error> {
    let (services, lacks) = list(question, NamesKind::Services).await?;
    Ok(envelope(&distinct(services), &lacks).into_response())
}

pub(super) async fn services_v3(question: Question<V3Error>) -> Result<Response, V3Error> {
    let (services, lacks) = list(question, NamesKind::Services).await?;
    Ok(listed("services", &distinct(services), &lacks))
}

pub(super) async fn operation_names(
    Path(service): Path<String>,
    question: Question<V1Error>,
) -> Result<Response, V1Error> {
    let (operations, lacks) = list(question, NamesKind::Operations { service }).await?;
    Ok(envelope(&distinct(operations), &lacks).into_response())
}

pub(super) async fn operations_v1(question: Question<V1Error>) -> Result<Response, V1Error> {
    let (operations, lacks) = operations(question).await?;
    Ok(envelope(&operations, &lacks).into_response())
}

pub(super) async fn operations_v3(question: Question<V3Error>) -> Result<Response, V3Error> {
    let (operations, lacks) = operations(question).await?;
    Ok(listed("operations", &operations, &lacks))
}

async fn operations<E>(mut question: Question<E>) -> Result<(Vec<Operation>, Lacks), PortError> {
    let service = Given::take(&mut question.parameters, &["service"])?;
    let service = service
        .ok_or_else(|| PortError::invalid("service", "`service` is required"))?
        .text;
    let wanted = Given::take(&mut question.parameters, &["spanKind", "span_kind"])?;
    let wanted = wanted.as_ref().map(kind).transpose()?;
    let (names, lacks) = list(question, NamesKind::Operations { service }).await?;
    let names = names
        .into_iter()
        .filter(|name| wanted.is_none() || name.kind == wanted);
    let operation = |Name { name, kind, .. }| Operation {
        name,
        span_kind: kind
            .filter(|kind| *kind != SpanKind::Unspecified)
            .map_or("", SpanKind::as_str),
    };
    Ok((names.map(operation).collect(), lacks))
}

fn kind(given: &Given) -> Result<SpanKind, PortError> {
    let mut kinds = KINDS.into_iter();
    let kind = kinds.find(|kind| kind.as_str() == given.text);
    kind.ok_or_else(|| {
        given.wrong("must be one of internal, server, client, producer and consumer")
    })
}

async fn list<E>(question: Question<E>, kind: NamesKind) -> Result<(Vec<Name>, Lacks), PortError> {
    let source = question.source;
    let input = NamesInput {
        range: RangeInput {
            from: Some(UnixNanos(0)),
            ..RangeInput::default()
        },
        limit: Some(MAX_NAMES_LIMIT as u64),
        prefix: String::new(),
    };
    let request = input.into_request(source.tenant, kind, now())?;
    let answer = names(source.query.as_ref(), request).await?;
    let lacks = Lacks::from_iter(unread(&answer.receipt));
    lacks.refuse_if(answer.names.is_empty(), "name")?;
    Ok((answer.names, lacks))
}

/// An operation is listed once for each of its kinds.
fn distinct(sorted: Vec<Name>) -> Vec<String> {
    let mut names: Vec<String> = sorted.into_iter().map(|name| name.name).collect();
    names.dedup();
    names
}
