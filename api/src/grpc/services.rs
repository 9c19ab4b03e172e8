//! The calls for service statistics and the map.

use futures_util::stream;
use tonic::Request;

use super::input::{given, range};
use super::{Queries, ReplyStream};
use crate::analysis::slots::offloaded;
use crate::dto::{MapResponse, StatisticsResponse};
use crate::input::services::{MapInput, StatisticsInput};
use crate::operations::Operation;
use crate::server::error::ApiError;
use crate::wire::proto::{self, get_statistics_response::Part};
use crate::wire::query::converted;

impl Queries {
    pub(super) async fn open_statistics(
        &self,
        request: Request<proto::GetStatisticsRequest>,
    ) -> Result<ReplyStream<proto::GetStatisticsResponse>, ApiError> {
        let tenant = self.tenant(&request, &request.get_ref().tenant)?;
        let message = request.into_inner();
        let input = StatisticsInput {
            range: range(message.from_unix_nano, message.to_unix_nano),
            services: message.services,
            kinds: message.kinds,
            operation: message.operation,
            namespace: message.namespace,
            environment: message.environment,
            by: message.by,
            step: given(message.step_nanos),
            limit: given(message.limit.into()),
            timeout_ms: given(message.timeout_ms),
        };
        let found = input.run(&self.node, tenant).await?;
        let receipt = Some(found.receipt.clone().into());
        let response = offloaded(|| Ok(StatisticsResponse::from(found))).await?;
        let end = proto::StatisticsEnd {
            step_ms: response.step_ms,
            running_from_unix_nano: response.running_from.map(|from| from.0.0),
            is_cut: response.is_cut,
            hints: response.hints,
            knows_scopes: true,
            receipt,
        };
        let series = response.series.into_iter();
        let parts = series
            .map(|series| Part::Series(series.into()))
            .chain([Part::End(end)])
            .map(|part| proto::GetStatisticsResponse { part: Some(part) });
        Ok(Box::pin(stream::iter(parts.map(Ok))))
    }

    pub(super) async fn service_map(
        &self,
        request: Request<proto::GetServiceMapRequest>,
    ) -> Result<proto::GetServiceMapResponse, ApiError> {
        let tenant = self.tenant(&request, &request.get_ref().tenant)?;
        let message = request.into_inner();
        let input = MapInput {
            range: range(message.from_unix_nano, message.to_unix_nano),
            service: message.service,
            namespace: message.namespace,
            environment: message.environment,
            by: message.by,
            timeout_ms: given(message.timeout_ms),
        };
        let found = input.run(&self.node, tenant).await?;
        let receipt = Some(found.receipt.clone().into());
        let response = offloaded(|| Ok(MapResponse::from(found))).await?;
        Ok(proto::GetServiceMapResponse {
            nodes: converted(response.nodes),
            edges: converted(response.edges),
            is_cut: response.is_cut,
            hints: response.hints,
            knows_scopes: true,
            receipt,
        })
    }
}
