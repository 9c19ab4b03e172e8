//! Service statistics and the map, which count all spans before sampling.

use spandrel_model::ids::UnixNanos;
use spandrel_model::services::Scoping;

use super::{Client, ClientError, MapParameters, StatisticsParameters};
use crate::dto::{MapResponse, StatisticsResponse};
use crate::input::services::kind_word;
use crate::input::time::Instant;
use crate::wire::proto::{self, get_statistics_response::Part};

impl Client {
    /// Calls, errors and durations of all spans, by service.
    ///
    /// # Errors
    /// As every call.
    pub async fn statistics(
        &self,
        parameters: &StatisticsParameters,
    ) -> Result<StatisticsResponse, ClientError> {
        let request = self.request(statistics_request(parameters, self.query_timeout_ms()));
        let failure = |status| self.failure(&status);
        let call = async {
            let answer = self.queries().get_statistics(request).await;
            let mut stream = answer.map_err(failure)?.into_inner();
            let (mut series, mut end) = (Vec::new(), None);
            while let Some(message) = stream.message().await.map_err(failure)? {
                match message.part {
                    Some(Part::Series(one)) => series.push(one.into()),
                    Some(Part::End(part)) => end = Some(part),
                    None => {}
                }
            }
            let end = end.ok_or_else(|| self.protocol(&"the answer has no receipt"))?;
            Ok(StatisticsResponse {
                series,
                step_ms: end.step_ms,
                running_from: end.running_from_unix_nano.map(UnixNanos).map(Instant),
                is_cut: end.is_cut,
                hints: end.hints,
                receipt: end.receipt.unwrap_or_default().into(),
            })
        };
        self.in_time(call).await
    }

    /// The calls between services, queues, databases and outside hosts.
    ///
    /// # Errors
    /// As [`Self::statistics`].
    pub async fn service_map(
        &self,
        parameters: &MapParameters,
    ) -> Result<MapResponse, ClientError> {
        let request = self.request(proto::GetServiceMapRequest {
            from_unix_nano: parameters.from.unwrap_or_default().0,
            to_unix_nano: parameters.to.unwrap_or_default().0,
            service: parameters.service.clone(),
            namespace: parameters.scoping.namespace.clone(),
            environment: parameters.scoping.environment.clone(),
            by: scope_words(&parameters.scoping).collect(),
            timeout_ms: self.query_timeout_ms(),
            tenant: String::new(),
        });
        let call = async {
            let answer = self.queries().get_service_map(request).await;
            answer.map_err(|status| self.failure(&status))
        };
        let map = self.in_time(call).await?.into_inner();
        Ok(map.into())
    }
}

fn statistics_request(
    parameters: &StatisticsParameters,
    timeout_ms: u64,
) -> proto::GetStatisticsRequest {
    let by = [
        parameters.by_operation.then_some("operation"),
        parameters.by_kind.then_some("kind"),
        parameters.by_version.then_some("version"),
    ];
    let kinds = parameters.kinds.iter().copied().map(kind_word);
    let nanos = |step: std::time::Duration| u64::try_from(step.as_nanos()).unwrap_or(u64::MAX);
    proto::GetStatisticsRequest {
        from_unix_nano: parameters.from.unwrap_or_default().0,
        to_unix_nano: parameters.to.unwrap_or_default().0,
        services: parameters.services.clone(),
        kinds: kinds.map(str::to_owned).collect(),
        operation: parameters.operation.clone(),
        namespace: parameters.scoping.namespace.clone(),
        environment: parameters.scoping.environment.clone(),
        by: by
            .into_iter()
            .flatten()
            .map(str::to_owned)
            .chain(scope_words(&parameters.scoping))
            .collect(),
        step_nanos: parameters.step.map_or(0, nanos),
        limit: parameters.limit.unwrap_or(0),
        timeout_ms,
        tenant: String::new(),
    }
}

fn scope_words(scoping: &Scoping) -> impl Iterator<Item = String> {
    let words = [
        scoping.by_namespace.then_some("namespace"),
        scoping.by_environment.then_some("environment"),
    ];
    words.into_iter().flatten().map(str::to_owned)
}
