//! The search of Jaeger UI. A summary counts the spans without a parent, which no index has, so each trace is read.

use axum::response::Response;
use futures_util::stream::{self, StreamExt};
use serde::Serialize;
use spandrel_model::search::FoundTrace;

use super::answer::{V3Error, listed};
use super::question::{Question, Source};
use super::skeleton::Skeleton;
use crate::analysis::budget::Budget;
use crate::analysis::read::{LookupError, lookup, what_lacks, why_unread};
use crate::input::jaeger::{JaegerSearch, V3};
use crate::input::time::now;
use crate::limits::{JAEGER_SUMMARIES_TIMEOUT_MS, MAX_ANALYSES};
use crate::server::error::ApiError;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    trace_id: String,
    root_service_name: String,
    root_operation_name: String,
    min_start_time_unix_nano: String,
    max_end_time_unix_nano: String,
    span_count: u64,
    error_span_count: u64,
    orphan_span_count: usize,
    services: Vec<Service>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Service {
    name: String,
    span_count: u64,
    error_span_count: u64,
}

pub(super) async fn summaries(mut question: Question<V3Error>) -> Result<Response, V3Error> {
    let search = JaegerSearch::from_parameters(&mut question.parameters, &V3, now())?;
    let (source, budget) = (&question.source, Budget::new(JAEGER_SUMMARIES_TIMEOUT_MS));
    let (found, mut lacks) = source.find(search, budget).await?;
    let ids: Vec<_> = found.iter().map(|trace| trace.trace_id).collect();
    // Further reads would only wait for a slot.
    let mut reads = stream::iter(found)
        .map(|trace| summary(source, trace))
        .buffered(MAX_ANALYSES);
    let mut summaries = Vec::new();
    for (done, id) in ids.iter().enumerate() {
        match tokio::time::timeout_at(budget.deadline(), reads.next()).await {
            Ok(Some(Ok((summary, lack)))) => {
                summaries.push(summary);
                lack.into_iter().for_each(|lack| lacks.add(Some(*id), lack));
            }
            Ok(Some(Err(error))) => lacks.add(Some(*id), ApiError::from(error).detail.message),
            Ok(None) | Err(_) => {
                lacks.add_unread(ids.len() - done);
                break;
            }
        }
    }
    lacks.refuse_if(summaries.is_empty() && !ids.is_empty(), "readable trace")?;
    Ok(listed("summaries", &summaries, &lacks))
}

/// The summary of a trace, and a sentence for each thing that it lacks.
async fn summary(
    source: &Source,
    found: FoundTrace,
) -> Result<(Summary, Vec<String>), LookupError> {
    let trace = lookup(source.query.as_ref(), &source.tenant, found.trace_id).await?;
    let unread = why_unread(&trace.missing);
    let summarise = move |skeleton: Skeleton| {
        let mut lacks = Vec::from_iter(what_lacks(unread, &skeleton.cuts.names()));
        let orphan_span_count = if skeleton.is_too_large() {
            lacks.push("it has too many spans to count those without a parent".to_owned());
            0
        } else {
            skeleton.orphans()
        };
        let services = skeleton.services.into_iter().map(|(name, counts)| Service {
            name,
            span_count: counts.spans,
            error_span_count: counts.errors,
        });
        let services: Vec<Service> = services.collect();
        let summary = Summary {
            trace_id: found.trace_id.to_string(),
            root_service_name: found.root_service,
            root_operation_name: found.root_operation,
            min_start_time_unix_nano: found.start.0.to_string(),
            max_end_time_unix_nano: found.start.plus(found.duration).0.to_string(),
            span_count: services.iter().map(|service| service.span_count).sum(),
            error_span_count: services
                .iter()
                .map(|service| service.error_span_count)
                .sum(),
            orphan_span_count,
            services,
        };
        (summary, lacks)
    };
    Ok(Skeleton::read(&source.slots, trace.reader, summarise).await?)
}
