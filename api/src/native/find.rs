//! `GET /v1/traces/{trace_id}/find`.

use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::response::Response;

use super::{Native, Question, to_json};
use crate::analysis::distinct::DistinctReader;
use crate::analysis::find::SpanSearch;
use crate::analysis::read::lookup;
use crate::input::trace_id::parse_id;
use crate::limits::MAX_CONDITION_BYTES;
use crate::server::compression::JsonAnswer;
use crate::server::error::ApiError;

pub(super) async fn find(
    State(native): State<Native>,
    Path(trace_id): Path<String>,
    Question(tenant, mut parameters): Question,
    request: Parts,
) -> Result<Response, ApiError> {
    let text = parameters.one("text")?.unwrap_or_default();
    parameters.finish()?;
    if !(1..=MAX_CONDITION_BYTES).contains(&text.len()) {
        let message =
            format!("`text` must have 1 to {MAX_CONDITION_BYTES} bytes, as in `?text=timeout`");
        return Err(ApiError::invalid("text", message));
    }
    let trace_id = parse_id(&trace_id)?;
    let trace = lookup(native.ports.query.as_ref(), &tenant, trace_id).await?;
    let answer = JsonAnswer::to(&request);
    let search = SpanSearch::new(native.ports.query.as_ref(), &tenant, &text);
    let analysis = native.analysis_slots.begin(search).await?;
    let mut reader = DistinctReader::new(trace.reader);
    let analysis = analysis.read(&mut reader, |search, piece| Ok(search.add(piece)?));
    let found = move |search: SpanSearch| Ok(answer.response(to_json(&search.answer())?));
    analysis.await?.finish(found).await?
}
