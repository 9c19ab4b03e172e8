//! The tools about services: their statistics, the map, and the doctor.

use std::cmp::Reverse;

use serde_json::json;
use spandrel_model::ids::TenantId;

use super::answer::{Answer, List, value_of};
use crate::analysis::slots::offloaded;
use crate::dto::{MapResponse, Receipt, StatisticsResponse};
use crate::input::declared::Declared;
use crate::input::parameters::Parameters;
use crate::input::services::{MapInput, StatisticsInput};
use crate::operations::doctor::Doctor;
use crate::operations::{Backend, Operation};
use crate::server::error::ApiError;

const FEWER_ERRORS: &str = "The others have no more errors than the last one: name a `service`.";
const ALL_SPANS: &str =
    "all spans, also internal and outgoing ones; `kind: [\"entry\"]` counts requests";
const NOT_BUSIEST: &str = "Only the rows with the most calls were considered: name a `service`.";

/// `get_services`.
pub(super) async fn statistics(
    node: Backend,
    tenant: TenantId,
    parameters: Parameters,
) -> Result<Answer, ApiError> {
    let mut input = StatisticsInput::from_all(parameters)?;
    let counted = if input.kinds.is_empty() {
        ALL_SPANS
    } else {
        "the spans of the requested kinds"
    };
    // The port chooses by calls, and a rare operation may have the most errors.
    input.limit = Some(spandrel_model::services::limits::MAX_STATISTICS_SERIES as u64);
    let found = input.run(&node, tenant).await?;
    let answer = move || {
        let mut found = StatisticsResponse::from(found);
        found.series.sort_by_key(|series| Reverse(series.errors));
        let mut answer = Answer::new(found.receipt);
        answer.facts(json!({"counted": counted}));
        answer.facts(json!({"hints": (!found.hints.is_empty()).then_some(found.hints)}));
        if found.is_cut {
            answer.leave_out(NOT_BUSIEST);
        }
        let rows = found.series.iter().map(|series| {
            let mut row = value_of(series);
            row.as_object_mut().and_then(|row| row.remove("histogram"));
            row
        });
        answer.list(List::new("services", FEWER_ERRORS), rows);
        Ok(answer)
    };
    Ok(offloaded(answer).await?)
}

/// `get_service_map`. The ids in the edges say all about their nodes, except where to draw them.
pub(super) async fn map(
    node: Backend,
    tenant: TenantId,
    parameters: Parameters,
) -> Result<Answer, ApiError> {
    let input = MapInput::from_all(parameters)?;
    let found = input.run(&node, tenant).await?;
    let answer = move || {
        let mut found = MapResponse::from(found);
        found.edges.sort_by_key(|edge| Reverse(edge.errors));
        let mut answer = Answer::new(found.receipt);
        answer.facts(json!({"hints": (!found.hints.is_empty()).then_some(found.hints)}));
        if found.is_cut {
            answer.leave_out(NOT_BUSIEST);
        }
        answer.list(List::new("edges", FEWER_ERRORS), found.edges.iter());
        Ok(answer)
    };
    Ok(offloaded(answer).await?)
}

/// `check_propagation`.
pub(super) async fn doctor(
    node: Backend,
    tenant: TenantId,
    parameters: Parameters,
) -> Result<Answer, ApiError> {
    let found = Doctor::from_all(parameters)?.run(&node, tenant).await?;
    let mut answer = Answer::new(Receipt::from(found.receipt));
    answer.facts(json!({"examinedTraces": found.examined_traces, "hints": found.hints}));
    if found.is_sample {
        answer.leave_out("`limit` or the time limit left traces of the range unexamined.");
    }
    let list = List::new(
        "findings",
        "Errors come first. For others, name a `service`.",
    );
    answer.list(list, found.findings.iter());
    Ok(answer)
}
