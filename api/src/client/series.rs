//! Queries for time series, and the reading of typed text.

use percent_encoding::utf8_percent_encode;
use spandrel_model::ids::UnixNanos;

use super::admin::ESCAPED_IN_VALUES;
use super::{Client, ClientError, SearchOptions, SearchParameters, SeriesParameters};
use crate::dto::{Reading, SeriesResponse};
use crate::input::time::{Instant, format_instant, nanos_to_ms};
use crate::wire::proto::{self, query_series_response};
use crate::wire::query::converted;

impl Client {
    /// The time series of a query in TraceQL, such as `{ status = error } | rate() by (resource.service.name)`.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with the place of a fault in the query, and as every call.
    pub async fn series(
        &self,
        query: &str,
        parameters: &SeriesParameters,
    ) -> Result<SeriesResponse, ClientError> {
        let nanos = |step: std::time::Duration| u64::try_from(step.as_nanos()).unwrap_or(u64::MAX);
        let request = proto::QuerySeriesRequest {
            q: query.to_owned(),
            from_unix_nano: parameters.from.unwrap_or_default().0,
            to_unix_nano: parameters.to.unwrap_or_default().0,
            step_nanos: parameters.step.map_or(0, nanos),
            instant: parameters.instant,
            exemplars: parameters.exemplars,
            timeout_ms: self.query_timeout_ms(),
            tenant: String::new(),
        };
        let failure = |status| self.failure(&status);
        let call = async {
            let mut queries = self.queries();
            let answer = queries.query_series(self.request(request)).await;
            let mut stream = answer.map_err(failure)?.into_inner();
            let (mut series, mut end) = (Vec::new(), None);
            while let Some(message) = stream.message().await.map_err(failure)? {
                match message.part {
                    Some(query_series_response::Part::Series(one)) => series.push(one.into()),
                    Some(query_series_response::Part::End(part)) => end = Some(part),
                    None => {}
                }
            }
            let end = end.ok_or_else(|| self.protocol(&"the answer has no receipt"))?;
            Ok(SeriesResponse {
                series,
                step_ms: nanos_to_ms(end.step_nanos),
                running_from: end.running_from_unix_nano.map(UnixNanos).map(Instant),
                unit: end.unit,
                is_estimate: end.is_estimate,
                read_share: end.read_share,
                query: end.query,
                hints: end.hints,
                suggestions: converted(end.suggestions),
                receipt: end.receipt.unwrap_or_default().into(),
            })
        };
        self.in_time(call).await
    }

    /// Reads a text as the search box does: a trace, a search or series, with its TraceQL. The conditions of a search
    /// are joined with it, and plain words are looked up in the range of that search.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with the place of a fault in the text, and as every call.
    pub async fn read_query(
        &self,
        text: &str,
        search: &SearchParameters,
        options: &SearchOptions,
    ) -> Result<Reading, ClientError> {
        let mut path = "/v1/query/read?".to_owned();
        let mut add = |name: &str, values: &mut dyn Iterator<Item = String>| {
            for value in values {
                path += &format!("{name}={}&", utf8_percent_encode(&value, ESCAPED_IN_VALUES));
            }
        };
        for (name, texts) in [
            ("text", &[text.to_owned()][..]),
            ("q", options.query.as_slice()),
            ("service", &search.services),
            ("operation", search.operation.as_slice()),
            ("tag", &search.tags),
            ("value", &options.values),
            ("exists", &options.existing_keys),
            ("contains", &options.contains),
            ("linkedTo", options.linked_to.as_slice()),
        ] {
            add(name, &mut texts.iter().cloned());
        }
        let ms = |ms: Option<f64>| ms.map(|ms| ms.to_string());
        for (name, value) in [
            (
                "status",
                search.status.map(|status| status.as_str().to_owned()),
            ),
            ("kind", options.kind.map(|kind| kind.as_str().to_owned())),
            ("minSpanDurationMs", ms(options.min_span_duration_ms)),
            ("maxSpanDurationMs", ms(options.max_span_duration_ms)),
            ("minDurationMs", ms(search.min_duration_ms)),
            ("maxDurationMs", ms(search.max_duration_ms)),
            ("from", search.from.map(format_instant)),
            ("to", search.to.map(format_instant)),
            ("cursor", search.cursor.clone()),
            ("order", options.slowest_first.then(|| "slowest".to_owned())),
            (
                "include",
                search.include_dropped.then(|| "dropped".to_owned()),
            ),
        ] {
            add(name, &mut value.into_iter());
        }
        self.get_of_tenant(&path).await
    }
}
