//! Conversions of statistics and the map between the JSON types and gRPC messages, so that both protocols say the same.

use crate::dto;
use crate::wire::proto;
use crate::wire::query::converted;

/// Converts in both directions between types whose fields are equal.
macro_rules! same_fields {
    ($($name:ident { $($field:ident),* })*) => {$(
        impl From<dto::$name> for proto::$name {
            fn from(dto::$name { $($field),* }: dto::$name) -> Self {
                Self { $($field),* }
            }
        }

        impl From<proto::$name> for dto::$name {
            fn from(proto::$name { $($field),* }: proto::$name) -> Self {
                Self { $($field),* }
            }
        }
    )*};
}

same_fields! {
    DurationBucket { up_to_ms, calls }
    MapNode { id, r#type, name, namespace, environment, address, column, row }
    MapEdge { from, to, calls, errors, p50_ms, p95_ms, p99_ms, caller_p50_ms, caller_p95_ms, caller_p99_ms }
}

/// Converts a series in one direction.
macro_rules! series {
    ($from:ty => $to:ty) => {
        impl From<$from> for $to {
            fn from(series: $from) -> Self {
                Self {
                    service: series.service,
                    operation: series.operation,
                    kind: series.kind,
                    version: series.version,
                    namespace: series.namespace,
                    environment: series.environment,
                    calls: series.calls,
                    errors: series.errors,
                    mean_ms: series.mean_ms,
                    p50_ms: series.p50_ms,
                    p95_ms: series.p95_ms,
                    p99_ms: series.p99_ms,
                    histogram: converted(series.histogram),
                    steps: series.steps.map(Into::into),
                }
            }
        }
    };
}

series!(dto::StatisticsSeries => proto::StatisticsSeries);
series!(proto::StatisticsSeries => dto::StatisticsSeries);

impl From<dto::StatisticsSteps> for proto::StatisticsSteps {
    fn from(steps: dto::StatisticsSteps) -> Self {
        let p95_ms = steps.p95_ms.into_iter().map(Option::unwrap_or_default);
        Self {
            calls: steps.calls,
            errors: steps.errors,
            p95_ms: p95_ms.collect(),
        }
    }
}

impl From<proto::StatisticsSteps> for dto::StatisticsSteps {
    fn from(steps: proto::StatisticsSteps) -> Self {
        let p95_ms = steps.p95_ms.into_iter().zip(&steps.calls);
        let p95_ms = p95_ms.map(|(ms, calls)| (*calls > 0).then_some(ms));
        Self {
            p95_ms: p95_ms.collect(),
            calls: steps.calls,
            errors: steps.errors,
        }
    }
}

impl From<proto::GetServiceMapResponse> for dto::MapResponse {
    fn from(map: proto::GetServiceMapResponse) -> Self {
        Self {
            nodes: converted(map.nodes),
            edges: converted(map.edges),
            is_cut: map.is_cut,
            hints: map.hints,
            receipt: map.receipt.unwrap_or_default().into(),
        }
    }
}
