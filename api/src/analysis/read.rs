//! Fetches traces for all protocols: one by its id, or several, a few at a time.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::{Query, TraceAbsence, TraceAnswer, TraceLookup, TraceReader};
use spandrel_model::search::MissingPart;

use super::budget::{Budget, in_time};
use super::distinct::DistinctReader;
use crate::dto::TraceHead;
use crate::limits::{DEFAULT_QUERY_TIMEOUT_MS, MAX_SURVEYED_TRACE_BYTES, TRACES_READ_AT_ONCE};

/// The reason why a trace cannot be fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    #[error("tenant `{0}` has no such trace")]
    Absent(TenantId, TraceAbsence),
    #[error(transparent)]
    Port(#[from] PortError),
}

/// Finds a trace. Its spans are read afterwards, a piece at a time.
pub(crate) async fn lookup(
    query: &dyn Query,
    tenant: &TenantId,
    trace_id: TraceId,
) -> Result<TraceAnswer, LookupError> {
    match in_time(DEFAULT_QUERY_TIMEOUT_MS, query.trace(tenant, trace_id)).await? {
        TraceLookup::Found(answer) => Ok(answer),
        TraceLookup::Absent(absence) => Err(LookupError::Absent(tenant.clone(), absence)),
    }
}

/// The head as it is known before the spans are read: without the limits that have cut the trace.
pub(crate) fn head_of(trace_id: TraceId, answer: &TraceAnswer) -> TraceHead {
    TraceHead {
        trace_id: trace_id.to_string(),
        state: answer.state.as_str().to_owned(),
        complete: answer.is_complete(),
        missing: answer.missing.iter().cloned().map(Into::into).collect(),
        decision: answer.decision.clone().map(Into::into),
        span_count: answer.span_count,
        cut_by: Vec::new(),
        extent: answer.extent.map(Into::into),
        cold: answer.is_cold,
    }
}

/// Why a fetch lacks spans that the cluster has accepted; `None` if it has all.
pub(crate) fn why_unread(missing: &[MissingPart]) -> Option<&'static str> {
    match missing {
        [] => None,
        _ if missing.iter().all(MissingPart::has_expired) => Some(
            "the first spans of this trace were dropped, and are older than the recovery window",
        ),
        _ => Some("some nodes that may hold spans of this trace did not answer"),
    }
}

/// The message of a partial trace; `None` for a whole one.
pub(crate) fn what_lacks(unread: Option<&str>, cut_by: &[String]) -> Option<String> {
    let cuts = cut_by
        .iter()
        .map(|limit| format!("spans were rejected because the trace reached the limit {limit}"));
    let reasons: Vec<String> = unread.map(str::to_owned).into_iter().chain(cuts).collect();
    (!reasons.is_empty()).then(|| reasons.join("; "))
}

/// Reads traces and calls `work` with the spans and the index of each, off the network threads. Returns the results up
/// to the deadline.
///
/// # Errors
/// The first error, if no trace could be read.
pub(super) async fn read_each<T: Send + 'static>(
    query: &dyn Query,
    tenant: &TenantId,
    traces: Vec<TraceId>,
    budget: Budget,
    work: impl Fn(usize, &[Bytes]) -> T + Send + Sync + 'static,
) -> Result<Vec<(usize, T)>, PortError> {
    let work = Arc::new(work);
    let reads = traces.into_iter().enumerate().map(|(number, trace_id)| {
        let work = Arc::clone(&work);
        async move {
            let pieces = pieces_of(query, tenant, trace_id).await?;
            let done = tokio::task::spawn_blocking(move || work(number, &pieces)).await;
            let failed = |_| PortError::internal("reading the spans of a trace failed");
            Ok::<_, PortError>((number, done.map_err(failed)?))
        }
    });
    let mut reads = stream::iter(reads).buffer_unordered(TRACES_READ_AT_ONCE);
    let mut results = Vec::new();
    let mut first_error = None;
    while let Ok(Some(read)) = tokio::time::timeout_at(budget.deadline(), reads.next()).await {
        match read {
            Ok(read) => results.push(read),
            Err(error) => {
                tracing::debug!(code = error.code, message = %error.message, "reading a trace for a survey failed");
                first_error = first_error.or(Some(error));
            }
        }
    }
    match first_error {
        Some(error) if results.is_empty() => Err(error),
        _ => Ok(results),
    }
}

/// The spans of a trace, up to [`MAX_SURVEYED_TRACE_BYTES`] plus one piece; none if the trace was deleted.
async fn pieces_of(
    query: &dyn Query,
    tenant: &TenantId,
    trace_id: TraceId,
) -> Result<Vec<Bytes>, PortError> {
    let mut reader = match lookup(query, tenant, trace_id).await {
        Ok(answer) => DistinctReader::new(answer.reader),
        Err(LookupError::Absent(..)) => return Ok(Vec::new()),
        Err(LookupError::Port(error)) => return Err(error),
    };
    let (mut pieces, mut bytes) = (Vec::new(), 0);
    while bytes < MAX_SURVEYED_TRACE_BYTES
        && let Some(piece) = reader.next().await?
    {
        bytes += piece.len();
        pieces.push(piece);
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::{NodeId, UnixNanos};
    use spandrel_model::search::DROPS_HAVE_EXPIRED;

    use super::*;

    #[test]
    fn expired_spans_are_not_blamed_on_nodes() {
        let blames_nodes = |reasons: &[&str]| {
            let parts = reasons.iter().map(|reason| MissingPart {
                node: NodeId(1),
                shards: Default::default(),
                from: UnixNanos(0),
                to: UnixNanos(1),
                reason: (*reason).to_owned(),
            });
            why_unread(&Vec::from_iter(parts)).map(|why| why.contains("nodes"))
        };
        assert_eq!(blames_nodes(&[]), None);
        assert_eq!(blames_nodes(&[DROPS_HAVE_EXPIRED]), Some(false));
        assert_eq!(blames_nodes(&[DROPS_HAVE_EXPIRED, "down"]), Some(true));
    }
}
