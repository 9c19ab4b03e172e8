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
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_runtime::{Stage, StoredTraces};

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

/// The same for a trace that has a state. Returns false if it has another, if no span was appended, or if a kept one may
/// have further spans.
pub(crate) async fn recall_if(
    log: &ShardLog,
    cluster: &dyn StoredTraces,
    (tenant, trace): (&TenantId, TraceId),
    state: TraceState,
) -> bool {
    match cluster.fetch_stored(tenant, trace, None).await {
        Ok((TraceLookup::Found(answer), is_unheard)) if answer.state == state => {
            let appended = append_all(log, tenant, answer).await;
            appended.is_ok_and(|spans| spans > 0)
                && (state != TraceState::Kept
                    || (repeat_known_keep(log, tenant, trace).await.is_ok() && !is_unheard))
        }
        _ => false,
    }
}

/// Repeats the keep of a trace if this journal has it. Otherwise the primary decides the recalled spans anew.
async fn repeat_known_keep(
    log: &ShardLog,
    tenant: &TenantId,
    trace: TraceId,
) -> Result<(), ReplicationError> {
    let (shared, shard, tenant) = (Arc::clone(&log.shared), log.shard, tenant.clone());
    let find = move || shared.storage.journal.verdict(shard, &tenant, trace);
    let verdict = log.shared.block(Stage::Frame, find).await?;
    let keep = verdict.filter(|one| one.verdict == Verdict::Keep);
    repeat_verdicts(log, &Vec::from_iter(keep.map(|one| one.marked(None)))).await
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
