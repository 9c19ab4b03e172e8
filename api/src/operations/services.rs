//! Service statistics, the map, and the counts for Prometheus.

use spandrel_model::ids::TenantId;
use spandrel_model::services::{MapAnswer, ServiceTotals, StatisticsAnswer};

use super::{Backend, Operation, Route};
use crate::analysis::budget::in_time;
use crate::analysis::services;
use crate::dto::{MapResponse, StatisticsResponse};
use crate::input::declared::declare;
use crate::input::services::{MapInput, StatisticsInput};
use crate::limits::DEFAULT_QUERY_TIMEOUT_MS;
use crate::server::error::ApiError;

impl Operation for StatisticsInput {
    const ROUTE: Route = Route::get("statistics", "/v1/services/statistics", "statistics");
    type Found = StatisticsAnswer;
    type Response = StatisticsResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<StatisticsAnswer, ApiError> {
        Ok(services::statistics(node.query(), tenant, self).await?)
    }
}

impl Operation for MapInput {
    const ROUTE: Route = Route::get("map", "/v1/services/map", "statistics");
    type Found = MapAnswer;
    type Response = MapResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<MapAnswer, ApiError> {
        Ok(services::map(node.query(), tenant, self).await?)
    }
}

declare! {
    /// Returns this node's counts of services and edges, as text for Prometheus.
    pub(crate) struct Totals {}
}

impl Operation for Totals {
    const ROUTE: Route = Route {
        content_type: "text/plain",
        ..Route::get("serviceMetrics", "/v1/services/metrics", "statistics")
    };
    type Found = ServiceTotals;
    type Response = String;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<ServiceTotals, ApiError> {
        Ok(in_time(
            DEFAULT_QUERY_TIMEOUT_MS,
            node.query().service_totals(&tenant),
        )
        .await?)
    }
}
