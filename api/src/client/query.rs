//! Queries by gRPC.

use bytes::{Bytes, BytesMut};
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use spandrel_model::batch::StatusCode;
use spandrel_model::ids::TraceId;
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::search::{DROPS_HAVE_EXPIRED, SearchOrder};

use super::transport::Transport;
use super::{Client, ClientError, NamesParameters, SearchOptions, SearchParameters};
use crate::dto::{
    Decision, ErrorDetail, FoundTrace, OperationsResponse, SearchResponse, ServicesResponse,
    TagValuesResponse, TagsResponse, TraceHead,
};
use crate::input::cursor::PageCursor;
use crate::input::time::ms_to_nanos;
use crate::input::trace_id::{TRACE_ID_RULE, parse_trace_id};
use crate::limits::{MAX_CLIENT_ANSWER_BYTES, MAX_CLIENT_TRACE_BYTES};
use crate::wire::proto::query_service_client::QueryServiceClient;
use crate::wire::proto::{self, get_trace_response, search_traces_response};
use crate::wire::query::converted;

/// A trace with its spans.
#[derive(Debug, Clone, PartialEq)]
pub struct TraceReply {
    /// Everything except the spans.
    pub head: TraceHead,
    /// The bytes of a protobuf `TracesData`.
    pub traces_data: Bytes,
}

/// A trace whose spans are yet to be read.
#[derive(Debug)]
pub struct OpenTrace<'a> {
    /// Everything except the spans. `cut_by` is complete after the last piece.
    pub head: TraceHead,
    client: &'a Client,
    messages: tonic::Streaming<proto::GetTraceResponse>,
}

impl OpenTrace<'_> {
    /// The bytes of a protobuf `TracesData` with further spans; `None` at the end.
    ///
    /// # Errors
    /// As every call.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, ClientError> {
        let client = self.client;
        let failure = |status| client.failure(&status);
        let call = async {
            while let Some(message) = self.messages.message().await.map_err(failure)? {
                self.head.cut_by.extend(message.cut_by);
                self.head.cut_by.sort_unstable();
                self.head.cut_by.dedup();
                if let Some(get_trace_response::Part::TracesData(piece)) = message.part {
                    return Ok(Some(piece));
                }
            }
            Ok(None)
        };
        client.in_time(call).await
    }
}

impl TraceReply {
    /// The spans decoded as OTLP types.
    ///
    /// # Errors
    /// [`ClientError::Protocol`] when they contain text that is not UTF-8; [`TraceReply::json`] shows such a trace.
    pub fn spans(&self) -> Result<TracesData, ClientError> {
        TracesData::decode(self.traces_data.clone()).map_err(|error| ClientError::Protocol {
            addr: self.head.trace_id.clone(),
            message: error.to_string(),
        })
    }

    /// The JSON document of `GET /v1/traces/{traceId}`.
    #[must_use]
    pub fn json(&self) -> String {
        crate::wire::otlp_json::trace_document(&self.head, &self.traces_data)
    }
}

/// Whether a page of the newest traces lacks nothing that its next pages do not cover. A search that ends at its deadline
/// or at the bound of the cold tier names the older times as missing, and its cursor leads there. Dropped traces that
/// have expired do not count, because no request can return them.
#[must_use]
pub fn is_complete_up_to_cursor(page: &SearchResponse) -> bool {
    let receipt = &page.receipt;
    if receipt.missing.is_empty() {
        return receipt.complete;
    }
    let end = page
        .next_cursor
        .as_deref()
        .and_then(PageCursor::rest_before);
    let mut parts = receipt.missing.iter();
    parts.all(|part| part.reason == DROPS_HAVE_EXPIRED || Some(part.to) <= end)
}

/// Makes one page of the slowest traces of two parts of a search. `page` has the traces of both parts, the cursor of one, and
/// the receipt of the whole range. Afterwards its cursor leads to the next traces of both.
pub fn keep_slowest(
    page: &mut SearchResponse,
    other_cursor: Option<&str>,
    search: &SearchParameters,
) {
    let order = SearchOrder::Slowest;
    let limit = search.limit.unwrap_or(u32::MAX) as usize;
    let place = |trace: &FoundTrace| {
        let id = trace.trace_id.parse().unwrap_or(TraceId([0; 16]));
        order.place(
            id,
            trace.start_time.0,
            ms_to_nanos(trace.duration_ms).unwrap_or(u64::MAX),
        )
    };
    page.traces.sort_by_cached_key(place);
    let cursors = page.next_cursor.as_deref().into_iter().chain(other_cursor);
    let ends = cursors
        .flat_map(PageCursor::decode)
        .map(|cursor| cursor.after);
    let end = ends
        .chain(
            page.traces
                .get(limit)
                .map(|surplus| place(surplus).previous()),
        )
        .min();
    page.traces
        .retain(|trace| end.is_none_or(|end| place(trace) <= end));
    // A range without an end extends into the future, which its receipt does not show.
    let given = search
        .cursor
        .as_deref()
        .and_then(|text| PageCursor::decode(text).ok());
    let to = search.to.or(given.map(|cursor| cursor.to));
    let (from, to) = (
        page.receipt.from.0,
        to.unwrap_or(page.receipt.to.0.plus(MAX_TIME_AHEAD_NANOS)),
    );
    page.next_cursor = end.map(|after| {
        PageCursor {
            from,
            to,
            after,
            order,
            min_duration: None,
        }
        .encode()
    });
}

impl Client {
    /// One trace by its id in any form that [`parse_trace_id`] reads.
    ///
    /// # Errors
    /// As [`Self::open_trace`]. A trace above [`MAX_CLIENT_TRACE_BYTES`] [is too large](ClientError::is_too_large).
    pub async fn trace(&self, trace_id: &str) -> Result<TraceReply, ClientError> {
        let call = async {
            let (mut trace, mut data) = (self.open_trace(trace_id).await?, BytesMut::new());
            while let Some(piece) = trace.next_piece().await? {
                if data.len() + piece.len() > MAX_CLIENT_TRACE_BYTES {
                    return Err(ClientError::from_detail(ErrorDetail {
                        code: "too_large".to_owned(),
                        message: format!(
                            "the trace has over {} MiB: `spandrel export` writes it to files",
                            MAX_CLIENT_TRACE_BYTES >> 20
                        ),
                        ..ErrorDetail::default()
                    }));
                }
                data.extend_from_slice(&piece);
            }
            Ok(TraceReply {
                head: trace.head,
                traces_data: data.freeze(),
            })
        };
        self.in_time(call).await
    }

    /// Begins to read a trace of any size. The timeout applies to each piece.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] for text that is not an id, [`ClientError::Refused`] with code `not_found` and a reason
    /// when there is no such trace, and as every call.
    pub async fn open_trace(&self, trace_id: &str) -> Result<OpenTrace<'_>, ClientError> {
        let request = proto::GetTraceRequest {
            trace_id: canonical(trace_id)?,
            tenant: String::new(),
        };
        let call = async {
            let failure = |status| self.failure(&status);
            let answer = self.queries().get_trace(self.request(request)).await;
            let mut messages = answer.map_err(failure)?.into_inner();
            let first = messages.message().await.map_err(failure)?;
            let Some(get_trace_response::Part::Head(head)) = first.and_then(|first| first.part)
            else {
                return Err(self.protocol(&"no head of the trace came"));
            };
            Ok(OpenTrace {
                head: head.into(),
                client: self,
                messages,
            })
        };
        self.in_time(call).await
    }

    /// Traces by conditions.
    ///
    /// # Errors
    /// As every call.
    pub async fn search(&self, search: &SearchParameters) -> Result<SearchResponse, ClientError> {
        self.search_with(search, &SearchOptions::default()).await
    }

    /// Traces by conditions, with further ones.
    ///
    /// # Errors
    /// As every call.
    pub async fn search_with(
        &self,
        search: &SearchParameters,
        options: &SearchOptions,
    ) -> Result<SearchResponse, ClientError> {
        let order = if options.slowest_first {
            proto::SearchOrder::Slowest
        } else {
            proto::SearchOrder::Newest
        };
        let request = proto::SearchTracesRequest {
            services: search.services.clone(),
            operation: search.operation.clone().unwrap_or_default(),
            status: match search.status {
                None => proto::SpanStatus::Unspecified,
                Some(StatusCode::Unset) => proto::SpanStatus::Unset,
                Some(StatusCode::Ok) => proto::SpanStatus::Ok,
                Some(StatusCode::Error) => proto::SpanStatus::Error,
            }
            .into(),
            tags: search.tags.clone(),
            min_duration_ms: search.min_duration_ms,
            max_duration_ms: search.max_duration_ms,
            from_unix_nano: search.from.unwrap_or_default().0,
            to_unix_nano: search.to.unwrap_or_default().0,
            limit: search.limit.unwrap_or(0),
            cursor: search.cursor.clone().unwrap_or_default(),
            include_dropped: search.include_dropped,
            timeout_ms: self.query_timeout_ms(),
            tenant: String::new(),
            values: options.values.clone(),
            existing_keys: options.existing_keys.clone(),
            kind: options.kind.map_or(0, |kind| kind as i32),
            min_span_duration_ms: options.min_span_duration_ms,
            max_span_duration_ms: options.max_span_duration_ms,
            order: order.into(),
            q: options.query.clone().unwrap_or_default(),
            text: String::new(),
            contains: options.contains.clone(),
            linked_to: options.linked_to.clone().unwrap_or_default(),
            spans_per_set: options.spans_per_set,
            without_hints: options.without_hints,
        };
        let call = async {
            let mut stream = self
                .queries()
                .search_traces(self.request(request))
                .await
                .map_err(|status| self.failure(&status))?
                .into_inner();
            let (mut traces, mut end) = (Vec::new(), None);
            while let Some(message) = stream
                .message()
                .await
                .map_err(|status| self.failure(&status))?
            {
                match message.part {
                    Some(search_traces_response::Part::Trace(trace)) => traces.push(trace.into()),
                    Some(search_traces_response::Part::End(part)) => end = Some(part),
                    None => {}
                }
            }
            let end = end.ok_or_else(|| self.protocol(&"the answer has no receipt"))?;
            Ok(SearchResponse {
                traces,
                rest_before: PageCursor::rest_before(&end.next_cursor),
                next_cursor: Some(end.next_cursor).filter(|cursor| !cursor.is_empty()),
                receipt: end.receipt.unwrap_or_default().into(),
                query: end.query,
                hints: end.hints,
                suggestions: converted(end.suggestions),
            })
        };
        self.in_time(call).await
    }

    /// Services.
    ///
    /// # Errors
    /// As every call.
    pub async fn services(&self, names: &NamesParameters) -> Result<ServicesResponse, ClientError> {
        let request = proto::ListServicesRequest {
            filter: Some(filter(names)),
        };
        let mut queries = self.queries();
        self.answer(queries.list_services(self.request(request)))
            .await
    }

    /// Operations of a service.
    ///
    /// # Errors
    /// As every call.
    pub async fn operations(
        &self,
        service: &str,
        names: &NamesParameters,
    ) -> Result<OperationsResponse, ClientError> {
        let request = proto::ListOperationsRequest {
            service: service.to_owned(),
            filter: Some(filter(names)),
        };
        let mut queries = self.queries();
        self.answer(queries.list_operations(self.request(request)))
            .await
    }

    /// Attribute keys.
    ///
    /// # Errors
    /// As every call.
    pub async fn tags(&self, names: &NamesParameters) -> Result<TagsResponse, ClientError> {
        let request = proto::ListTagsRequest {
            filter: Some(filter(names)),
        };
        let mut queries = self.queries();
        self.answer(queries.list_tags(self.request(request))).await
    }

    /// Values of an attribute.
    ///
    /// # Errors
    /// As every call.
    pub async fn tag_values(
        &self,
        key: &str,
        names: &NamesParameters,
    ) -> Result<TagValuesResponse, ClientError> {
        let request = proto::ListTagValuesRequest {
            key: key.to_owned(),
            filter: Some(filter(names)),
        };
        let mut queries = self.queries();
        self.answer(queries.list_tag_values(self.request(request)))
            .await
    }

    /// Keeps a trace that is open or was dropped. Returns the new decision.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] for text that is not an id, [`ClientError::Refused`] when the spans are deleted, and as
    /// every call.
    pub async fn promote(&self, trace_id: &str) -> Result<Decision, ClientError> {
        let request = proto::PromoteTraceRequest {
            trace_id: canonical(trace_id)?,
            tenant: String::new(),
        };
        let mut queries = self.queries();
        let answer: proto::PromoteTraceResponse = self
            .answer(queries.promote_trace(self.request(request)))
            .await?;
        let decision = answer.decision;
        Ok(decision
            .ok_or_else(|| self.protocol(&"no decision came"))?
            .into())
    }

    pub(super) fn queries(&self) -> QueryServiceClient<Transport> {
        QueryServiceClient::new(self.transport.clone())
            .max_decoding_message_size(MAX_CLIENT_ANSWER_BYTES)
    }

    async fn answer<P, T: From<P>>(
        &self,
        call: impl Future<Output = Result<tonic::Response<P>, tonic::Status>>,
    ) -> Result<T, ClientError> {
        let call = async { call.await.map_err(|status| self.failure(&status)) };
        Ok(self.in_time(call).await?.into_inner().into())
    }
}

/// The 32 digits of an id: older servers read no other form.
pub(super) fn canonical(trace_id: &str) -> Result<String, ClientError> {
    let read = parse_trace_id(trace_id).map(|id| id.to_string());
    read.map_err(|error| ClientError::Invalid {
        field: "trace id",
        value: error.text,
        message: TRACE_ID_RULE.to_owned(),
    })
}

fn filter(names: &NamesParameters) -> proto::NamesFilter {
    proto::NamesFilter {
        from_unix_nano: names.from.unwrap_or_default().0,
        to_unix_nano: names.to.unwrap_or_default().0,
        limit: names.limit.unwrap_or(0),
        prefix: names.prefix.clone(),
        tenant: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_times_behind_the_cursor_may_be_missing() {
        use spandrel_model::ids::{TraceId, UnixNanos};
        use spandrel_model::search::Cursor;

        use crate::input::time::Instant;

        let cursor = PageCursor {
            from: UnixNanos(10),
            to: UnixNanos(90),
            after: Cursor {
                rank: 50,
                trace_id: TraceId([1; 16]),
            },
            order: spandrel_model::search::SearchOrder::Newest,
            min_duration: None,
        };
        let covers = |ends: &[u64], has_cursor: bool| {
            let missing = ends.iter().map(|end| crate::dto::MissingPart {
                node: "1".to_owned(),
                shards: Vec::new(),
                from: Instant(UnixNanos(10)),
                to: Instant(UnixNanos(*end)),
                reason: if *end == 99 { DROPS_HAVE_EXPIRED } else { "" }.to_owned(),
            });
            let mut receipt: crate::dto::Receipt = proto::Receipt::default().into();
            (receipt.complete, receipt.missing) = (ends.is_empty(), missing.collect());
            is_complete_up_to_cursor(&SearchResponse {
                traces: Vec::new(),
                rest_before: None,
                next_cursor: has_cursor.then(|| cursor.encode()),
                receipt,
                query: String::new(),
                hints: Vec::new(),
                suggestions: Vec::new(),
            })
        };
        assert!(covers(&[], false) && covers(&[], true) && covers(&[51, 20], true));
        assert!(covers(&[99], false) && covers(&[99, 51], true) && !covers(&[99, 51], false));
        assert!(!covers(&[51], false) && !covers(&[51, 52], true));
    }
}
