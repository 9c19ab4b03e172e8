//! The routes that answer with whole traces.

use axum::extract::Path;
use axum::response::Response;
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;

use super::answer::{Lacks, V1Error, V3Error, none_found};
use super::question::Question;
use super::stream::{Form, TraceStream};
use crate::analysis::budget::Budget;
use crate::input::jaeger::{Given, JaegerSearch, V1, V3, Version};
use crate::input::parameters::Parameters;
use crate::input::time::now;
use crate::input::trace_id::parse_id;
use crate::limits::JAEGER_TIMEOUT_MS;
use crate::server::error::ApiError;

pub(super) async fn trace_v1(
    Path(id): Path<String>,
    mut question: Question<V1Error>,
) -> Result<Response, V1Error> {
    let form = form_v1(&mut question.parameters)?;
    Ok(by_ids(question, form, &[id])?.respond(false).await?)
}

pub(super) async fn trace_v3(
    Path(id): Path<String>,
    question: Question<V3Error>,
) -> Result<Response, V3Error> {
    Ok(by_ids(question, Form::V3, &[id])?.respond(false).await?)
}

/// Searches, or fetches the traces that `traceID` names, as Jaeger UI does to compare them.
pub(super) async fn search_v1(mut question: Question<V1Error>) -> Result<Response, V1Error> {
    let form = form_v1(&mut question.parameters)?;
    let ids = question.parameters.many("traceID");
    if ids.is_empty() {
        return Ok(search(question, form, &V1).await?);
    }
    Ok(by_ids(question, form, &ids)?.respond(true).await?)
}

pub(super) async fn search_v3(question: Question<V3Error>) -> Result<Response, V3Error> {
    Ok(search(question, Form::V3, &V3).await?)
}

fn form_v1(parameters: &mut Parameters) -> Result<Form, PortError> {
    // These are the spellings that Go takes for true.
    let is_true = |given: Given| ["1", "t", "true"].contains(&&*given.text.to_ascii_lowercase());
    let is_raw = Given::take(parameters, &["raw"])?.is_some_and(is_true);
    Ok(Form::V1 { is_raw })
}

/// The times that clients add help some of Jaeger's stores to find a trace. Here the id is enough.
fn by_ids<E>(question: Question<E>, form: Form, ids: &[String]) -> Result<TraceStream, PortError> {
    let ids: Result<Vec<TraceId>, _> = ids.iter().map(|id| parse_id(id)).collect();
    let budget = Budget::new(JAEGER_TIMEOUT_MS);
    Ok(TraceStream::new(
        question.source,
        form,
        budget,
        ids?,
        Lacks::default(),
    ))
}

async fn search<E>(
    mut question: Question<E>,
    form: Form,
    version: &Version,
) -> Result<Response, ApiError> {
    let search = JaegerSearch::from_parameters(&mut question.parameters, version, now())?;
    let budget = Budget::new(JAEGER_TIMEOUT_MS);
    let (found, lacks) = question.source.find(search, budget).await?;
    if found.is_empty() && form == Form::V3 {
        return Ok(none_found(&lacks));
    }
    let ids = found.into_iter().map(|trace| trace.trace_id).collect();
    TraceStream::new(question.source, form, budget, ids, lacks)
        .respond(true)
        .await
}
