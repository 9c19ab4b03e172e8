//! gRPC `tempopb.StreamingQuerier`. Each message of a stream adds to those before it.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use axum::extract::State;
use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use tonic::codegen::Service as _;
use tonic::{Request, Response, Status};

use super::listing::Listing;
use super::messages::{Divisible, divide};
use super::question::{Range, Source};
use super::search::{Search, SearchQuestion};
use super::{metrics, tags, values};
use crate::limits::MAX_QUERY_MESSAGE_BYTES;
use crate::server::error::ApiError;
use crate::server::ports::Ports;
use crate::wire::proto::tempo::streaming_querier_server::{
    StreamingQuerier, StreamingQuerierServer,
};
use crate::wire::proto::tempo::{
    QueryInstantRequest, QueryInstantResponse, QueryRangeRequest, QueryRangeResponse,
    SearchRequest, SearchResponse, SearchTagValuesRequest, SearchTagValuesResponse,
    SearchTagValuesV2Response, SearchTagsRequest, SearchTagsResponse, SearchTagsV2Response,
};

type Messages<T> = BoxStream<'static, Result<T, Status>>;
type Reply<T> = Result<Response<Messages<T>>, Status>;

/// The handler of all calls.
pub(super) async fn call(
    State(ports): State<Arc<Ports>>,
    request: axum::extract::Request,
) -> Result<axum::http::Response<tonic::body::Body>, Infallible> {
    let server = StreamingQuerierServer::new(Querier(ports));
    let mut server = server.max_decoding_message_size(MAX_QUERY_MESSAGE_BYTES);
    server.call(request).await
}

struct Querier(Arc<Ports>);

impl Querier {
    fn open<T>(&self, request: Request<T>) -> Result<(Source, T), Status> {
        // gRPC sends metadata as HTTP headers.
        let (metadata, _, message) = request.into_parts();
        let source = Source::new(&self.0, &metadata.into_headers());
        Ok((source.map_err(|error| error.tonic_status())?, message))
    }

    fn tags(&self, request: Request<SearchTagsRequest>) -> Result<(Listing, String), Status> {
        let (source, asked) = self.open(request)?;
        let range = in_seconds(asked.start, asked.end)?;
        let listing = Listing::new(source, &asked.query, range, asked.max_tags_per_scope);
        Ok((listing.map_err(status)?, asked.scope))
    }

    fn values(
        &self,
        request: Request<SearchTagValuesRequest>,
    ) -> Result<(Listing, String), Status> {
        let (source, asked) = self.open(request)?;
        let range = in_seconds(asked.start, asked.end)?;
        let listing = Listing::new(source, &asked.query, range, asked.max_tag_values);
        Ok((listing.map_err(status)?, asked.tag_name))
    }
}

fn status(error: PortError) -> Status {
    ApiError::from(error).tonic_status()
}

fn in_nanos(start: u64, end: u64) -> Result<Range, Status> {
    Range::new(Some(UnixNanos(start)), Some(UnixNanos(end)), None).map_err(status)
}

fn in_seconds(start: u32, end: u32) -> Result<Range, Status> {
    let [start, end] = [start, end].map(|seconds| u64::from(seconds) * UnixNanos::PER_SECOND);
    in_nanos(start, end)
}

/// Sends each response in as many messages as it needs.
fn send_all<T: Divisible>(
    responses: impl Stream<Item = Result<T, PortError>> + Send + 'static,
) -> Response<Messages<T>> {
    let divided = responses.and_then(|response| ready(divide(response)));
    let messages = divided.map_ok(|messages| stream::iter(messages).map(Ok));
    Response::new(messages.try_flatten().map_err(status).boxed())
}

fn send<T: Divisible>(response: Result<T, PortError>) -> Reply<T> {
    Ok(send_all(stream::iter([Ok(response.map_err(status)?)])))
}

#[tonic::async_trait]
impl StreamingQuerier for Querier {
    type SearchStream = Messages<SearchResponse>;
    type MetricsQueryRangeStream = Messages<QueryRangeResponse>;
    type MetricsQueryInstantStream = Messages<QueryInstantResponse>;
    type SearchTagsStream = Messages<SearchTagsResponse>;
    type SearchTagsV2Stream = Messages<SearchTagsV2Response>;
    type SearchTagValuesStream = Messages<SearchTagValuesResponse>;
    type SearchTagValuesV2Stream = Messages<SearchTagValuesV2Response>;

    async fn search(&self, request: Request<SearchRequest>) -> Reply<SearchResponse> {
        let (source, asked) = self.open(request)?;
        let nanos = |ms: u32| (ms > 0).then_some(u64::from(ms) * 1_000_000);
        let question = SearchQuestion {
            q: asked.query,
            tags: asked.tags.into_iter().collect(),
            min_duration: nanos(asked.min_duration_ms),
            max_duration: nanos(asked.max_duration_ms),
            range: in_seconds(asked.start, asked.end)?,
            limit: asked.limit,
            spans_per_set: asked.spans_per_span_set,
        };
        let search = Search::new(source, &question).map_err(status)?;
        Ok(send_all(stream::try_unfold(search, |mut search| async {
            let mut page = search.next_page().await?;
            if let Some(page) = &mut page {
                super::columns::unify(&mut page.traces);
            }
            Ok(page.map(|page| (page, search)))
        })))
    }

    async fn metrics_query_range(
        &self,
        request: Request<QueryRangeRequest>,
    ) -> Reply<QueryRangeResponse> {
        let (source, asked) = self.open(request)?;
        let range = in_nanos(asked.start, asked.end)?;
        send(metrics::range(&source, &asked.query, range, asked.step, asked.exemplars).await)
    }

    async fn metrics_query_instant(
        &self,
        request: Request<QueryInstantRequest>,
    ) -> Reply<QueryInstantResponse> {
        let (source, asked) = self.open(request)?;
        let range = in_nanos(asked.start, asked.end)?;
        send(metrics::instant(&source, &asked.query, range).await)
    }

    async fn search_tags(&self, request: Request<SearchTagsRequest>) -> Reply<SearchTagsResponse> {
        let (listing, scope) = self.tags(request)?;
        send(tags::tags_v1(listing, &scope).await)
    }

    async fn search_tags_v2(
        &self,
        request: Request<SearchTagsRequest>,
    ) -> Reply<SearchTagsV2Response> {
        let (listing, scope) = self.tags(request)?;
        send(tags::tags_v2(listing, &scope).await)
    }

    async fn search_tag_values(
        &self,
        request: Request<SearchTagValuesRequest>,
    ) -> Reply<SearchTagValuesResponse> {
        let (listing, tag) = self.values(request)?;
        send(values::values_v1(listing, &tag).await)
    }

    async fn search_tag_values_v2(
        &self,
        request: Request<SearchTagValuesRequest>,
    ) -> Reply<SearchTagValuesV2Response> {
        let (listing, tag) = self.values(request)?;
        send(values::values_v2(listing, &tag).await)
    }
}
