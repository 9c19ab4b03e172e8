//! The operations on traces that are named by their ids.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::{DecisionView, TraceAnswer};

use super::{Backend, Operation, Route};
use crate::analysis::budget::in_time;
use crate::analysis::chosen::{self, span_ids, whole_spans};
use crate::analysis::distinct::DistinctReader;
use crate::analysis::find::SpanSearch;
use crate::analysis::outline::{Outline, Spans};
use crate::analysis::read::{head_of, lookup};
use crate::analysis::slots::Analysis;
use crate::dto::{
    AnnotatedOutline, FoundSpans, PromoteResponse, TraceComparison, TraceHead, TraceResponse,
};
use crate::input::declared::{Kind, declare};
use crate::input::trace_id::parse_id;
use crate::limits::{DEFAULT_QUERY_TIMEOUT_MS, MAX_CONDITION_BYTES, MAX_WHOLE_SPANS};
use crate::server::error::ApiError;
use crate::wire::otlp_json::RenderedTraces;

/// The label in the metrics of the operations that read a whole trace for a page.
pub(super) const ANALYSIS: &str = "trace_analysis";

declare! {
    /// Returns a trace with its state and decision. With `Accept: application/protobuf` it comes as `TracesData`, and its
    /// state in the header `spandrel-state`.
    pub(crate) struct Fetch {
        /// The id of the trace. It may be a UUID or a `traceparent`, and may lack leading zeros.
        id: String = "traceId", Kind::Text;
    }
}

impl Operation for Fetch {
    const ROUTE: Route = Route::get("trace", "/v1/traces/{traceId}", "trace");
    type Found = (TraceId, TraceAnswer);
    type Response = TraceResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Self::Found, ApiError> {
        let id = parse_id(&self.id)?;
        Ok((id, lookup(node.query(), &tenant, id).await?))
    }
}

declare! {
    /// Returns the rows of a trace's page: folded siblings, the critical path, corrected clocks and the first failure.
    pub(crate) struct GetOutline {
        trace: Fetch;
    }
}

impl Operation for GetOutline {
    const ROUTE: Route = Route::get("outline", "/v1/traces/{traceId}/outline", ANALYSIS);
    type Found = Analysis<(Outline, TraceHead)>;
    type Response = Analysis<AnnotatedOutline>;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Self::Found, ApiError> {
        let (id, mut trace) = self.trace.run(node, tenant).await?;
        let head = head_of(id, &trace);
        let analysis = node.slots.begin(Spans::default()).await?;
        let analysis = analysis.read(&mut *trace.reader, |spans, piece| Ok(spans.add(&piece)?));
        let outlined = |spans: Spans| (Outline::of(spans.placed_within(head.extent)), head);
        Ok(analysis.await?.then(outlined).await?)
    }
}

impl From<Analysis<(Outline, TraceHead)>> for Analysis<AnnotatedOutline> {
    fn from(found: Analysis<(Outline, TraceHead)>) -> Self {
        found.map(|(outline, head)| outline.into_columns(head))
    }
}

declare! {
    /// Returns some spans of a trace.
    pub(crate) struct GetSpans {
        trace: Fetch;
        /// The ids of up to 100 spans.
        ids: Vec<String> = "span", Kind::Texts;
    }
}

/// Some spans.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SpansResponse {
    /// The spans, as OTLP JSON.
    #[schemars(with = "Vec<serde_json::Value>")]
    resource_spans: Box<RawValue>,
}

impl Operation for GetSpans {
    const ROUTE: Route =
        Route::get("spans", "/v1/traces/{traceId}/spans", ANALYSIS).requiring(&["span"]);
    type Found = SpansResponse;
    type Response = SpansResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Self::Found, ApiError> {
        if !(1..=MAX_WHOLE_SPANS).contains(&self.ids.len()) {
            let message = format!(
                "name 1 to {MAX_WHOLE_SPANS} spans, as in `?span=00f067aa0ba902b7&span=...`"
            );
            return Err(ApiError::invalid("span", message));
        }
        let ids = span_ids(&self.ids)?;
        let (_, trace) = self.trace.run(node, tenant).await?;
        let resource_spans = whole_spans(&node.slots, trace.reader, ids, resource_spans).await??;
        Ok(SpansResponse { resource_spans })
    }
}

/// The list `resourceSpans` of an encoded `TracesData`, as JSON.
pub(crate) fn resource_spans<Json: serde::de::DeserializeOwned>(
    spans: &[u8],
) -> Result<Json, PortError> {
    let json = [b"[", &*RenderedTraces::default().piece(spans), b"]"].concat();
    serde_json::from_slice(&json)
        .map_err(|error| PortError::internal(format!("spans cannot be shown: {error}")))
}

declare! {
    /// Finds the spans of a trace that contain a text.
    pub(crate) struct FindSpans {
        trace: Fetch;
        /// The text; `key=value` searches one attribute.
        text: String = "text", Kind::Text;
    }
}

impl Operation for FindSpans {
    const ROUTE: Route =
        Route::get("find", "/v1/traces/{traceId}/find", ANALYSIS).requiring(&["text"]);
    type Found = FoundSpans;
    type Response = FoundSpans;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<FoundSpans, ApiError> {
        if !(1..=MAX_CONDITION_BYTES).contains(&self.text.len()) {
            let message =
                format!("`text` must have 1 to {MAX_CONDITION_BYTES} bytes, as in `?text=timeout`");
            return Err(ApiError::invalid("text", message));
        }
        let search = SpanSearch::new(node.query(), &tenant, &self.text);
        let mut reader = DistinctReader::new(self.trace.run(node, tenant).await?.1.reader);
        let analysis = node.slots.begin(search).await?;
        let analysis = analysis.read(&mut reader, |search, piece| Ok(search.add(piece)?));
        Ok(analysis.await?.finish(|search| search.answer()).await?)
    }
}

declare! {
    /// Keeps an open or dropped trace.
    pub(crate) struct Promote {
        trace: Fetch;
    }
}

impl Operation for Promote {
    const ROUTE: Route = Route {
        is_post: true,
        ..Route::get("promote", "/v1/traces/{traceId}/promote", "trace")
    };
    type Found = (TraceId, DecisionView);
    type Response = PromoteResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Self::Found, ApiError> {
        let id = parse_id(&self.trace.id)?;
        Ok((
            id,
            in_time(DEFAULT_QUERY_TIMEOUT_MS, node.query().promote(&tenant, id)).await?,
        ))
    }
}

impl From<(TraceId, DecisionView)> for PromoteResponse {
    fn from((id, decision): (TraceId, DecisionView)) -> Self {
        Self {
            trace_id: id.to_string(),
            decision: decision.into(),
        }
    }
}

declare! {
    /// Compares two traces, operation by operation.
    pub(crate) struct Compare {
        /// The id of one trace.
        a: Option<String> = "a", Kind::Text;
        /// The id of the other.
        b: Option<String> = "b", Kind::Text;
    }
}

/// A comparison, with the heads of its traces.
pub(crate) struct Compared(pub(crate) TraceComparison, pub(crate) [TraceHead; 2]);

impl Operation for Compare {
    const ROUTE: Route =
        Route::get("compare", "/v1/traces/compare", ANALYSIS).requiring(&["a", "b"]);
    type Found = Compared;
    type Response = TraceComparison;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Compared, ApiError> {
        let id = |name, text: Option<String>| {
            let absent = || {
                ApiError::invalid(
                    name,
                    "two traces are compared: name them as in `?a=TRACE&b=TRACE`",
                )
            };
            parse_id(&text.ok_or_else(absent)?).map_err(|error| about(name, error.into()))
        };
        let ids = [id("a", self.a)?, id("b", self.b)?];
        let a = lookup(node.query(), &tenant, ids[0])
            .await
            .map_err(|error| about("a", error.into()))?;
        let b = lookup(node.query(), &tenant, ids[1])
            .await
            .map_err(|error| about("b", error.into()))?;
        let heads = [head_of(ids[0], &a), head_of(ids[1], &b)];
        Ok(Compared(
            chosen::compare(&node.slots, ids, [a, b]).await?,
            heads,
        ))
    }
}

impl From<Compared> for TraceComparison {
    fn from(found: Compared) -> Self {
        found.0
    }
}

/// Names the parameter of the trace that an error is about.
fn about(name: &str, mut error: ApiError) -> ApiError {
    error.detail.field = Some(name.to_owned());
    error.detail.message = format!("trace {name}: {}", error.detail.message);
    error
}
