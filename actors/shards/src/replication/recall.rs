//! Fetches the earlier spans of a kept trace when late ones arrive and replicas may lack some, because the trace was
//! decided in an earlier term or dropped at first. They become records of the shard like any others, so that every
//! replica has the whole trace. A shard is handed over only when that is done.
//!
//! The query goes to every node that was ever in sync with the shard: nodes that copied the kept data later have no
//! spans of a dropped trace. Spans on a node that stays down during all tries, some ten seconds, are fetched when it is back.

use std::sync::Arc;

use bytes::Bytes;
use spandrel_assembler::Recall;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::otlp::scan_request;
use spandrel_model::ports::{TraceAnswer, TraceLookup};
use spandrel_model::search::TraceState;
use spandrel_model::verdict::VerdictRecord;
use spandrel_runtime::StoredTraces;

use super::resync::{ShardLog, acknowledged, append_repeated, send_verdicts, spans_acknowledged};
use crate::error::ReplicationError;
use crate::route::route;
use crate::verdict_records::verdict_records;

/// The result of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recalled {
    All,
    /// A node is down, and the others lack some of the spans that the verdict counts.
    Part,
    /// A node that has not answered may have dropped further spans.
    Unheard,
    /// It should be tried again, for example because a holder is down.
    Nothing,
}

/// Recalls a kept trace, and repeats its keep for replicas that joined after it was made.
pub(crate) async fn recall_kept(
    log: &ShardLog,
    cluster: &dyn StoredTraces,
    Recall(keep): Recall,
    is_last: bool,
) -> Recalled {
    let recalled = recall(log, cluster, (&keep.tenant, keep.trace_id), is_last).await;
    if recalled == Recalled::Nothing || cluster.is_alone() {
        return recalled;
    }
    let repeated = repeat_verdicts(log, &[keep]).await;
    repeated.map_or(Recalled::Nothing, |()| recalled)
}

/// Fetches a trace from the cluster and appends its spans to the shard again. The last attempt takes the spans that can be read.
pub(crate) async fn recall(
    log: &ShardLog,
    cluster: &dyn StoredTraces,
    trace: (&TenantId, TraceId),
    is_last: bool,
) -> Recalled {
    if cluster.is_alone() {
        return Recalled::All;
    }
    let tried = try_recall(log, cluster, trace, is_last).await;
    tried.unwrap_or_else(|reason| {
        let (shard, trace) = (log.shard.0, trace.1);
        tracing::debug!(shard, %trace, %reason, "could not recall earlier spans of a trace yet");
        Recalled::Nothing
    })
}

/// The same for a dropped trace. Returns false if it has another state, or if no span was appended.
pub(crate) async fn recall_dropped(
    log: &ShardLog,
    cluster: &dyn StoredTraces,
    (tenant, trace): (&TenantId, TraceId),
) -> bool {
    match cluster.fetch_stored(tenant, trace, None).await {
        Ok((TraceLookup::Found(answer), _)) if answer.state == TraceState::Dropped => {
            let appended = append_all(log, tenant, answer).await;
            appended.is_ok_and(|spans| spans > 0)
        }
        _ => false,
    }
}

async fn try_recall(
    log: &ShardLog,
    cluster: &dyn StoredTraces,
    (tenant, trace): (&TenantId, TraceId),
    is_last: bool,
) -> Result<Recalled, ReplicationError> {
    let (TraceLookup::Found(answer), is_unheard) =
        cluster.fetch_stored(tenant, trace, None).await?
    else {
        return Ok(Recalled::All);
    };
    // A holder may be able to read these spans in a moment. If they are damaged, the last attempt takes the rest.
    if let Some(missing) = answer.missing.first().filter(|_| !is_last) {
        return Err(ReplicationError::failed(&missing.reason));
    }
    let shard = log.shard.0;
    tracing::debug!(shard, %trace, spans = answer.span_count, "recalling earlier spans of a trace");
    let counted = answer.span_count as usize;
    Ok(match append_all(log, tenant, answer).await? {
        _ if is_unheard => Recalled::Unheard,
        spans if spans < counted && !cluster.reaches_all() => Recalled::Part,
        _ => Recalled::All,
    })
}

/// Appends verdicts to the shard again.
pub(crate) async fn repeat_verdicts(
    log: &ShardLog,
    verdicts: &[VerdictRecord],
) -> Result<(), ReplicationError> {
    for record in verdict_records(verdicts.to_vec()) {
        acknowledged(send_verdicts(log, record)?).await?;
    }
    Ok(())
}

/// Returns the number of spans.
async fn append_all(
    log: &ShardLog,
    tenant: &TenantId,
    mut answer: TraceAnswer,
) -> Result<usize, ReplicationError> {
    let mut spans = 0;
    while let Some(piece) = answer.reader.next().await? {
        spans += append(log, tenant, piece).await?;
    }
    Ok(spans)
}

/// A piece is an encoded `TracesData`, which has the same encoding as an export request. Returns its number of spans.
async fn append(
    log: &ShardLog,
    tenant: &TenantId,
    piece: Bytes,
) -> Result<usize, ReplicationError> {
    let shared = &log.shared;
    let settings = shared.settings.load();
    let scanned = scan_request(piece, tenant.clone(), shared.env.now(), settings.rules());
    let batch = Arc::new(scanned.map_err(ReplicationError::failed)?.batch);
    // A piece may be larger than a record.
    let (rows, records) = route(shared.storage.router, &batch);
    for record in records {
        let rows = rows[record.start..record.end].to_vec();
        if let Some(sent) =
            append_repeated(log, Arc::clone(&batch), rows, Arc::clone(&settings)).await?
        {
            spans_acknowledged(log, sent).await?;
        }
    }
    Ok(batch.spans.len())
}
