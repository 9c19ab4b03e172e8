//! Service statistics and the map as the protocols answer them.

pub(crate) mod counted;
mod layout;

use std::collections::BTreeSet;

use spandrel_model::error::PortError;
use spandrel_model::ids::TenantId;
use spandrel_model::limits::EXPORT_DELAY_NANOS;
use spandrel_model::ports::Query;
use spandrel_model::services::{
    CallCounts, MapAnswer, MapEdge, MapNode, Minute, NodeType, StatisticsAnswer, StatisticsSeries,
    StepValues,
};

use super::budget::in_time;
use crate::dto;
use crate::input::services::{MapInput, StatisticsInput};
use crate::input::time::{Instant, now};

const MS_PER_MINUTE: u64 = 60_000;

/// Checks the input and adds up the statistics.
pub(crate) async fn statistics(
    query: &dyn Query,
    tenant: TenantId,
    input: StatisticsInput,
) -> Result<StatisticsAnswer, PortError> {
    let request = input.into_request(tenant, now())?;
    in_time(request.timeout_ms, query.statistics(request)).await
}

/// Checks the input and adds up the edges.
pub(crate) async fn map(
    query: &dyn Query,
    tenant: TenantId,
    input: MapInput,
) -> Result<MapAnswer, PortError> {
    let request = input.into_request(tenant, now())?;
    in_time(request.timeout_ms, query.service_map(request)).await
}

impl From<StatisticsAnswer> for dto::StatisticsResponse {
    fn from(answer: StatisticsAnswer) -> Self {
        let step = answer.step_minutes;
        let (from, arrived) = (answer.receipt.from, now().minus(EXPORT_DELAY_NANOS));
        let running_from = step.filter(|_| arrived < answer.receipt.to).map(|minutes| {
            let step = u64::from(minutes.max(1)) * Minute::NANOS;
            Instant(from.plus(arrived.since(from) / step * step))
        });
        let all = answer.series.into_iter();
        Self {
            series: all.map(|one| series(one, step.is_some())).collect(),
            step_ms: step.map(|minutes| u64::from(minutes) * MS_PER_MINUTE),
            running_from,
            is_cut: answer.is_cut,
            hints: answer.hints,
            receipt: answer.receipt.into(),
        }
    }
}

fn series(series: StatisticsSeries, has_steps: bool) -> dto::StatisticsSeries {
    let tally = &series.tally;
    let [p50_ms, p95_ms, p99_ms] = percentiles(tally);
    let bucket = |(up_to_ms, calls)| dto::DurationBucket { up_to_ms, calls };
    dto::StatisticsSeries {
        service: series.service,
        operation: series.operation,
        kind: series.kind.map(|kind| kind.as_str().to_owned()),
        version: series.version,
        namespace: series.namespace,
        environment: series.environment,
        calls: tally.calls(),
        errors: tally.errors(),
        mean_ms: tally.mean_ms().unwrap_or_default(),
        p50_ms,
        p95_ms,
        p99_ms,
        histogram: tally.histogram().map(bucket).collect(),
        steps: has_steps.then(|| steps(&series.steps)),
    }
}

fn steps(steps: &[StepValues]) -> dto::StatisticsSteps {
    dto::StatisticsSteps {
        calls: steps.iter().map(|step| step.calls).collect(),
        errors: steps.iter().map(|step| step.errors).collect(),
        p95_ms: steps.iter().map(|step| step.p95_ms.map(rounded)).collect(),
    }
}

/// The 50th, 95th and 99th percentile. The port returns no series or edge without calls.
fn percentiles(tally: &CallCounts) -> [f64; 3] {
    [50, 95, 99].map(|percent| tally.percentile_ms(percent).map_or(0.0, rounded))
}

/// Rounds an estimate to four significant digits, or to a whole number. More digits would only triple the answer.
fn rounded(estimate: f64) -> f64 {
    let mut scale = 1.0;
    while estimate * scale < 1e3 && scale < 1e9 {
        scale *= 10.0;
    }
    (estimate * scale).round() / scale
}

impl From<MapAnswer> for dto::MapResponse {
    fn from(answer: MapAnswer) -> Self {
        let node = |(node, place): (&MapNode, layout::Place)| dto::MapNode {
            id: id(node),
            r#type: node.node_type.as_str().to_owned(),
            name: node.name.clone(),
            namespace: node.namespace.clone(),
            environment: node.environment.clone(),
            address: Some(node.address.clone()).filter(|address| !address.is_empty()),
            column: place.column,
            row: place.row,
        };
        let placed = layout::places(&answer.edges).into_iter();
        let nodes = Vec::from_iter(placed.map(node));
        Self {
            hints: answer
                .hints
                .into_iter()
                .chain(unknown_address(&nodes))
                .collect(),
            nodes,
            edges: answer.edges.iter().map(edge).collect(),
            is_cut: answer.is_cut,
            receipt: answer.receipt.into(),
        }
    }
}

/// A node without an address looks like one more beside those of its name that have one.
fn unknown_address(nodes: &[dto::MapNode]) -> Option<String> {
    let (with, without): (Vec<_>, Vec<_>) = nodes.iter().partition(|it| it.address.is_some());
    let with = BTreeSet::from_iter(with.iter().map(|it| (&it.r#type, &it.name)));
    let mut names = without.iter().map(|it| (&it.r#type, &it.name));
    let (_, name) = names.find(|it| with.contains(it))?;
    Some(format!(
        "the address of some calls to {name} is unknown, because they name none or were counted without it: they are \
         shown apart, but may have gone to any of that name"
    ))
}

fn edge(edge: &MapEdge) -> dto::MapEdge {
    let [p50_ms, p95_ms, p99_ms] = percentiles(&edge.tally);
    let of_caller = |percent| edge.of_caller.percentile_ms(percent).map(rounded);
    dto::MapEdge {
        from: id(&edge.from),
        to: id(&edge.to),
        calls: edge.tally.calls(),
        errors: edge.tally.errors(),
        p50_ms,
        p95_ms,
        p99_ms,
        caller_p50_ms: of_caller(50),
        caller_p95_ms: of_caller(95),
        caller_p99_ms: of_caller(99),
    }
}

fn id(node: &MapNode) -> String {
    match node.node_type {
        NodeType::User | NodeType::Unknown => node.node_type.as_str().to_owned(),
        named => format!("{}:{}", named.as_str(), node.label()),
    }
}
