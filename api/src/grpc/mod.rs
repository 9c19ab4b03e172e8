//! gRPC `spandrel.v1.QueryService`, with the same calls as the HTTP API.

mod doctor;
mod flow;
mod input;
mod services;

use std::future::ready;
use std::pin::Pin;

use axum::extract::State;
use axum::routing::post;
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use spandrel_model::ids::TenantId;
use spandrel_model::search::{NamesAnswer, NamesKind};
use spandrel_model::tenancy::Right;
use tonic::codegen::Service as _;
use tonic::{Request, Response, Status};

use crate::analysis::cuts::Cuts;
use crate::input::query::NamesInput;
use crate::limits::{MAX_QUERY_MESSAGE_BYTES, SEARCH_LEVEL};
use crate::operations::search::Search;
use crate::operations::trace::{Fetch, Promote};
use crate::operations::{Backend, Operation, names};
use crate::server::access::Routes;
use crate::server::caching;
use crate::server::error::ApiError;
use crate::server::pieces::{Pieces, Rendering};
use crate::server::tenant;
use crate::wire::convert::state_to_proto;
use crate::wire::proto::query_service_server::{QueryService, QueryServiceServer};
use crate::wire::proto::{self, get_trace_response, query_series_response, search_traces_response};
use crate::wire::query::converted;

type Reply<T> = Result<Response<T>, Status>;
type ReplyStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The route of all calls.
pub(crate) fn routes() -> Routes<Backend> {
    let queries = post(|State(node), request: axum::extract::Request| {
        let server = QueryServiceServer::new(Queries { node });
        let mut server = server.max_decoding_message_size(MAX_QUERY_MESSAGE_BYTES);
        server.call(request)
    });
    Routes::new().add(Right::Read, "/spandrel.v1.QueryService/{rpc}", queries)
}

/// Translates the calls to operations.
struct Queries {
    node: Backend,
}

impl Queries {
    fn tenant<T>(&self, request: &Request<T>, parameter: &str) -> Result<TenantId, ApiError> {
        // gRPC sends metadata as HTTP headers.
        let headers = request.metadata().clone().into_headers();
        let tenant = tenant::from_headers(self.node.ports.ingest.as_ref(), &headers)?;
        let parameter = Some(parameter).filter(|parameter| !parameter.is_empty());
        tenant::check_parameter(&tenant, parameter)?;
        Ok(tenant)
    }

    async fn names<T>(
        &self,
        request: &Request<T>,
        filter: Option<&proto::NamesFilter>,
        kind: NamesKind,
    ) -> Result<NamesAnswer, ApiError> {
        let filter = filter.cloned().unwrap_or_default();
        let tenant = self.tenant(request, &filter.tenant)?;
        let input = NamesInput {
            range: input::range(filter.from_unix_nano, filter.to_unix_nano),
            limit: input::given(filter.limit.into()),
            prefix: filter.prefix,
        };
        names::list(&self.node, tenant, kind, input).await
    }

    async fn open_trace(
        &self,
        request: Request<proto::GetTraceRequest>,
    ) -> Result<ReplyStream<proto::GetTraceResponse>, ApiError> {
        let tenant = self.tenant(&request, &request.get_ref().tenant)?;
        let id = request.into_inner().trace_id;
        let (trace_id, mut answer) = Fetch { id }.run(&self.node, tenant).await?;
        answer.count_spans().await?;
        let head = proto::TraceHead {
            trace_id: trace_id.to_string(),
            state: state_to_proto(answer.state).into(),
            complete: answer.is_complete(),
            missing: answer.missing.into_iter().map(Into::into).collect(),
            decision: answer.decision.map(Into::into),
            span_count: answer.span_count,
            extent: answer.extent.map(Into::into),
            cold: answer.is_cold,
        };
        let pieces = Pieces::open(answer.reader, Rendering::raw()).await?;
        let head = proto::GetTraceResponse {
            part: Some(get_trace_response::Part::Head(head)),
            cut_by: Vec::new(),
        };
        let pieces = pieces.into_stream().filter_map(move |piece| {
            ready(match piece {
                Ok(piece) if piece.is_empty() => None,
                Ok(piece) => Some(Ok(spans_message(piece))),
                Err(error) => Some(Err(ApiError::from(error).tonic_status())),
            })
        });
        Ok(Box::pin(stream::once(async { Ok(head) }).chain(pieces)))
    }

    async fn open_search(
        &self,
        request: Request<proto::SearchTracesRequest>,
    ) -> Result<ReplyStream<proto::SearchTracesResponse>, ApiError> {
        let tenant = self.tenant(&request, &request.get_ref().tenant)?;
        let without_hints = request.get_ref().without_hints;
        let search = Search {
            input: input::search(request.into_inner())?,
            ..Search::default()
        };
        let (mut page, search, _) = search.page(&self.node, tenant).await?;
        if without_hints {
            // An export fails on any missing part, and no request returns these. The page's own hint still names them.
            page.receipt.accept_expired_drops();
        }
        let end = proto::SearchEnd {
            query: search.filter.query.to_string(),
            hints: page.hints.sentences,
            suggestions: converted(page.hints.suggestions),
            next_cursor: page.next_cursor.unwrap_or_default(),
            receipt: Some(page.receipt.into()),
            level: SEARCH_LEVEL,
        };
        let traces = page.traces.into_iter().map(|(trace, cut_by)| {
            search_traces_response::Part::Trace(proto::FoundTrace {
                cut_by,
                ..trace.into()
            })
        });
        let parts = traces
            .chain([search_traces_response::Part::End(end)])
            .map(|part| Ok(proto::SearchTracesResponse { part: Some(part) }));
        Ok(Box::pin(stream::iter(parts.collect::<Vec<_>>())))
    }

    async fn open_series(
        &self,
        request: Request<proto::QuerySeriesRequest>,
    ) -> Result<ReplyStream<proto::QuerySeriesResponse>, ApiError> {
        let tenant = self.tenant(&request, &request.get_ref().tenant)?;
        let node = self
            .node
            .with(caching::from_headers(request.metadata().as_ref()));
        let input = input::series(request.into_inner())?;
        let found = input.run(&node, tenant).await?;
        let end = proto::SeriesEnd {
            step_nanos: found.step,
            running_from_unix_nano: found.running_from.map(|from| from.0.0),
            unit: found.unit.to_owned(),
            is_estimate: found.answer.is_estimate,
            read_share: found.answer.read_share,
            query: found.query,
            hints: found.hints.sentences,
            suggestions: converted(found.hints.suggestions),
            receipt: Some(found.answer.receipt.into()),
        };
        let series = found.answer.series.into_iter();
        let parts = series
            .map(|series| query_series_response::Part::Series(series.into()))
            .chain([query_series_response::Part::End(end)])
            .map(|part| proto::QuerySeriesResponse { part: Some(part) });
        Ok(Box::pin(stream::iter(parts.map(Ok))))
    }
}

/// The message with a piece of a trace.
fn spans_message(piece: Bytes) -> proto::GetTraceResponse {
    let mut cuts = Cuts::default();
    cuts.add(&piece);
    proto::GetTraceResponse {
        part: Some(get_trace_response::Part::TracesData(piece)),
        cut_by: cuts.names(),
    }
}

fn reply<T>(result: Result<T, ApiError>) -> Reply<T> {
    result
        .map(Response::new)
        .map_err(|error| error.tonic_status())
}

#[tonic::async_trait]
impl QueryService for Queries {
    type GetTraceStream = ReplyStream<proto::GetTraceResponse>;
    type SearchTracesStream = ReplyStream<proto::SearchTracesResponse>;
    type QuerySeriesStream = ReplyStream<proto::QuerySeriesResponse>;
    type GetStatisticsStream = ReplyStream<proto::GetStatisticsResponse>;

    async fn get_trace(
        &self,
        request: Request<proto::GetTraceRequest>,
    ) -> Reply<Self::GetTraceStream> {
        reply(self.open_trace(request).await)
    }

    async fn get_flow(
        &self,
        request: Request<proto::GetFlowRequest>,
    ) -> Reply<proto::GetFlowResponse> {
        reply(self.flow(request).await)
    }

    async fn search_traces(
        &self,
        request: Request<proto::SearchTracesRequest>,
    ) -> Reply<Self::SearchTracesStream> {
        reply(self.open_search(request).await)
    }

    async fn query_series(
        &self,
        request: Request<proto::QuerySeriesRequest>,
    ) -> Reply<Self::QuerySeriesStream> {
        reply(self.open_series(request).await)
    }

    async fn get_statistics(
        &self,
        request: Request<proto::GetStatisticsRequest>,
    ) -> Reply<Self::GetStatisticsStream> {
        reply(self.open_statistics(request).await)
    }

    async fn get_service_map(
        &self,
        request: Request<proto::GetServiceMapRequest>,
    ) -> Reply<proto::GetServiceMapResponse> {
        reply(self.service_map(request).await)
    }

    async fn diagnose(
        &self,
        request: Request<proto::DiagnoseRequest>,
    ) -> Reply<proto::DiagnoseResponse> {
        reply(self.doctor(request).await)
    }

    async fn list_services(
        &self,
        request: Request<proto::ListServicesRequest>,
    ) -> Reply<proto::ListServicesResponse> {
        let filter = request.get_ref().filter.as_ref();
        let answer = self.names(&request, filter, NamesKind::Services).await;
        reply(answer.map(|answer| proto::ListServicesResponse {
            services: answer.names.into_iter().map(|name| name.name).collect(),
            receipt: Some(answer.receipt.into()),
        }))
    }

    async fn list_operations(
        &self,
        request: Request<proto::ListOperationsRequest>,
    ) -> Reply<proto::ListOperationsResponse> {
        let message = request.get_ref();
        let kind = NamesKind::Operations {
            service: message.service.clone(),
        };
        let answer = self.names(&request, message.filter.as_ref(), kind).await;
        reply(answer.map(|answer| proto::ListOperationsResponse {
            operations: answer.names.into_iter().map(Into::into).collect(),
            receipt: Some(answer.receipt.into()),
        }))
    }

    async fn list_tags(
        &self,
        request: Request<proto::ListTagsRequest>,
    ) -> Reply<proto::ListTagsResponse> {
        let filter = request.get_ref().filter.as_ref();
        let answer = self.names(&request, filter, NamesKind::Tags).await;
        reply(answer.map(|answer| proto::ListTagsResponse {
            tags: answer.names.into_iter().map(Into::into).collect(),
            receipt: Some(answer.receipt.into()),
        }))
    }

    async fn list_tag_values(
        &self,
        request: Request<proto::ListTagValuesRequest>,
    ) -> Reply<proto::ListTagValuesResponse> {
        let message = request.get_ref();
        let kind = NamesKind::TagValues {
            key: message.key.clone(),
        };
        let answer = self.names(&request, message.filter.as_ref(), kind).await;
        reply(answer.map(|answer| proto::ListTagValuesResponse {
            values: answer.names.into_iter().map(Into::into).collect(),
            receipt: Some(answer.receipt.into()),
        }))
    }

    async fn promote_trace(
        &self,
        request: Request<proto::PromoteTraceRequest>,
    ) -> Reply<proto::PromoteTraceResponse> {
        let promoted = async {
            let message = request.get_ref();
            let tenant = self.tenant(&request, &message.tenant)?;
            let trace = Fetch {
                id: message.trace_id.clone(),
            };
            let (_, decision) = Promote { trace }.run(&self.node, tenant).await?;
            Ok(proto::PromoteTraceResponse {
                decision: Some(decision.into()),
            })
        };
        reply(promoted.await)
    }
}
