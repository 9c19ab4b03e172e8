//! Resync: repeats the records of a shard that are undecided or not in a page yet, for replicas that have just joined
//! it.
//!
//! They become new records, marked as repeated, which go to all replicas. So there is one stream, one order and one way
//! to replay. Other replicas recognise the spans as duplicates and note the new record, so that a verdict names records
//! that every replica holds. Old records under their old numbers would break replay, salvage and trimming, which rely
//! on ascending numbers.
//!
//! Each span is repeated once, however many earlier resyncs have repeated it: otherwise each resync would double the
//! records. The cost is one more write of the open state on every replica, about 4 MB per shard at 150,000 spans a
//! second over 64 shards.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::FixedState;
use ractor::ActorRef;
use spandrel_assembler::{CompiledSettings, ResyncTrace};
use spandrel_model::batch::SpanBatch;
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Lsn, ShardId, SpanId, TenantId, TraceId};
use spandrel_model::verdict::VerdictRecord;
use spandrel_runtime::limits::PAGE_MAX_AGE_MS;
use spandrel_runtime::{AssemblerMessage, RecordSpans, Shared, Stage};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::ReplicationError;
use crate::limits::{
    INTAKE_RETRY_MS, MAX_RESYNC_RECORDS, RESYNC_BYTES_PER_SPAN, RESYNC_PATIENCE_MS, ROUTE_RETRY_MS,
};
use crate::verdict_records::verdict_records;
use crate::writer::{Append, AppendAnswer, Part, Ticket, WriterMessage};

/// A shard whose open records are repeated.
#[derive(Clone)]
pub(crate) struct ShardLog {
    pub(crate) shared: Arc<Shared>,
    pub(crate) writer: ActorRef<WriterMessage>,
    pub(crate) assembler: ActorRef<AssemblerMessage>,
    pub(crate) shard: ShardId,
}

/// A trace id with its tenant.
type TraceKey = (TenantId, TraceId);

/// The records to read again, with the traces to take from each.
type Wanted = BTreeMap<Lsn, BTreeSet<TraceKey>>;

/// The spans that this resync has repeated. A span is in its first record and in one more for each earlier resync.
/// Without this set, every resync would double the records.
#[derive(Default)]
struct Repeated(BTreeMap<TenantId, HashSet<(TraceId, SpanId, u64), FixedState>>);

impl Repeated {
    /// The rows whose spans were not repeated yet.
    fn rows(&mut self, batch: &SpanBatch) -> Vec<u32> {
        let known = self.0.entry(batch.tenant.clone()).or_default();
        let rows = (0u32..).zip(&batch.spans);
        let new = rows.filter(|(_, span)| known.insert((span.trace_id, span.span_id, span.hash)));
        new.map(|(row, _)| row).collect()
    }
}

/// Resolves when a record is committed, or refused.
type Acknowledgement = oneshot::Receiver<AppendAnswer>;

/// Repeated spans that may not be committed yet.
struct SentSpans {
    batch: Arc<SpanBatch>,
    rows: Arc<[u32]>,
    settings: Arc<CompiledSettings>,
    answer: Acknowledgement,
}

/// Repeats the shard's open records. Returns when all of them are committed.
pub(crate) async fn resync(log: &ShardLog) -> Result<(), ReplicationError> {
    let (reply, held) = oneshot::channel();
    let asked = log.assembler.cast(AssemblerMessage::TracesToResync(reply));
    asked.map_err(|_| ReplicationError::Stopping)?;
    let held =
        add_journal_verdicts(log, held.await.map_err(|_| ReplicationError::Stopping)?).await?;
    let mut wanted: Wanted = BTreeMap::new();
    let (mut verdicts, mut first) = (Vec::new(), Vec::new());
    for trace in held {
        match trace.verdict {
            Some(verdict) if verdict.follows_drop() => first.push(verdict),
            verdict => verdicts.extend(verdict),
        }
        for lsn in trace.references {
            let traces = wanted.entry(lsn).or_default();
            traces.insert((trace.tenant.clone(), trace.trace_id));
        }
    }
    // Verdicts that follow a drop go first. With them, replicas recognise the spans that come next as late ones that
    // the drop has not read, or as spans of a trace that was kept after all; a replica that knew only the drop would
    // discard them. They must be committed first, because the writer numbers waiting spans before waiting verdicts.
    let sent: Result<Vec<_>, ReplicationError> = verdict_records(first)
        .map(|record| send_verdicts(log, record))
        .collect();
    for one in sent? {
        acknowledged(one).await?;
    }
    let (mut repeated, mut sent) = (Repeated::default(), VecDeque::new());
    let mut repeated_credit = credit(log, 0).await?;
    for (lsn, traces) in wanted {
        if let Some(record) = send_record(log, lsn, traces, &mut repeated).await? {
            // Waiting for this credit could last for ever, because the resync keeps it until its end.
            if !repeated_credit.try_grow(record.rows.len() as u64 * RESYNC_BYTES_PER_SPAN) {
                crate::meters::uncovered(record.rows.len() as u64 * RESYNC_BYTES_PER_SPAN);
            }
            sent.push_back(record);
        }
        if sent.len() >= MAX_RESYNC_RECORDS
            && let Some(first) = sent.pop_front()
        {
            spans_acknowledged(log, first).await?;
        }
    }
    drop((repeated, repeated_credit));
    // Spans that were refused at first must not come after their verdicts.
    for spans in sent {
        spans_acknowledged(log, spans).await?;
    }
    let mut sent = VecDeque::new();
    let mut verdicts = Vec::from_iter(verdict_records(verdicts));
    let last = verdicts.pop().unwrap_or_default();
    for record in verdicts {
        sent.push_back(send_verdicts(log, record)?);
        if sent.len() >= MAX_RESYNC_RECORDS
            && let Some(first) = sent.pop_front()
        {
            acknowledged(first).await?;
        }
    }
    for one in sent {
        acknowledged(one).await?;
    }
    // Sent even if it is empty, so that every joining replica has a record of the log after which it can resume.
    let answer = send_verdicts(log, last)?;
    acknowledged(answer).await
}

/// Adds the verdicts from the journal that the assembler is just looking up. The spans of these traces are late ones,
/// and a replay recognises them by the verdict before them.
async fn add_journal_verdicts(
    log: &ShardLog,
    mut held: Vec<ResyncTrace>,
) -> Result<Vec<ResyncTrace>, ReplicationError> {
    let (shared, shard) = (Arc::clone(&log.shared), log.shard);
    let look = move || -> Result<Vec<ResyncTrace>, ReplicationError> {
        let journal = &shared.storage.journal;
        for trace in held.iter_mut().filter(|trace| trace.verdict.is_none()) {
            if journal.maybe_decided(shard, &trace.tenant, trace.trace_id) {
                trace.verdict = journal.verdict(shard, &trace.tenant, trace.trace_id)?;
            }
        }
        Ok(held)
    };
    log.shared.block(Stage::Frame, look).await
}

/// Repeats verdicts of the shard.
fn send_verdicts(
    log: &ShardLog,
    verdicts: Vec<VerdictRecord>,
) -> Result<Acknowledgement, ReplicationError> {
    let (ticket, answer) = Ticket::new(1);
    let message = WriterMessage::RepeatedVerdicts(log.shard, verdicts, ticket);
    let asked = log.writer.cast(message);
    asked.map_err(|_| ReplicationError::Stopping)?;
    Ok(answer)
}

/// Waits until a record is committed.
async fn acknowledged(answer: Acknowledgement) -> Result<(), ReplicationError> {
    if is_accepted(answer).await? {
        Ok(())
    } else {
        Err(ReplicationError::failed("another node leads the shard"))
    }
}

/// Waits until a record is committed. Returns false if the shard refuses it at the moment.
async fn is_accepted(answer: Acknowledgement) -> Result<bool, ReplicationError> {
    let answer = answer.await.map_err(|_| ReplicationError::Stopping)?;
    Ok(answer?.is_empty())
}

/// Waits until spans are committed. While the shard refuses them they are offered again, like spans of clients. To
/// start the resync over instead would write all of it to the journals once more.
async fn spans_acknowledged(log: &ShardLog, sent: SentSpans) -> Result<(), ReplicationError> {
    let SentSpans {
        batch,
        rows,
        settings,
        mut answer,
    } = sent;
    let deadline = Instant::now() + Duration::from_millis(RESYNC_PATIENCE_MS);
    while !is_accepted(answer).await? {
        if Instant::now() >= deadline {
            return Err(ReplicationError::failed(
                "the shard accepts no spans on this node",
            ));
        }
        tokio::time::sleep(Duration::from_millis(ROUTE_RETRY_MS)).await;
        answer = offer(log, &batch, &rows, &settings).await?;
    }
    Ok(())
}

/// Repeats the spans of some traces of one record, except those already repeated. Returns `None` if none is left, or
/// the journal no longer has the record.
async fn send_record(
    log: &ShardLog,
    lsn: Lsn,
    traces: BTreeSet<TraceKey>,
    repeated: &mut Repeated,
) -> Result<Option<SentSpans>, ReplicationError> {
    let (shared, shard, settings) = (
        Arc::clone(&log.shared),
        log.shard,
        log.shared.settings.load(),
    );
    let rules = Arc::clone(&settings);
    let read = move || -> Result<_, ReplicationError> {
        let Some(id) = shared.storage.journal.locate(shard, lsn)? else {
            return Ok(None);
        };
        let frame = shared.storage.journal.frame(id)?;
        let Some(number) = frame.find(shard, lsn) else {
            return Ok(None);
        };
        let Some(tenant) = frame.tenant(number).cloned() else {
            return Ok(None);
        };
        let mut is_wanted = |trace_id: TraceId| traces.contains(&(tenant.clone(), trace_id));
        let batch = frame.batch_of(number, rules.rules().interests(), &mut is_wanted);
        Ok(Some(batch?))
    };
    let Some(batch) = log.shared.block(Stage::Frame, read).await? else {
        return Ok(None);
    };
    let rows = repeated.rows(&batch);
    append_repeated(log, Arc::new(batch), rows, settings).await
}

/// Appends spans that the shard has had already, if there are any.
async fn append_repeated(
    log: &ShardLog,
    batch: Arc<SpanBatch>,
    rows: Vec<u32>,
    settings: Arc<CompiledSettings>,
) -> Result<Option<SentSpans>, ReplicationError> {
    if rows.is_empty() {
        return Ok(None);
    }
    let rows = rows.into();
    let answer = offer(log, &batch, &rows, &settings).await?;
    Ok(Some(SentSpans {
        batch,
        rows,
        settings,
        answer,
    }))
}

/// Passes spans to the writer.
async fn offer(
    log: &ShardLog,
    batch: &Arc<SpanBatch>,
    rows: &Arc<[u32]>,
    settings: &Arc<CompiledSettings>,
) -> Result<Acknowledgement, ReplicationError> {
    let spans = rows.iter().filter_map(|row| batch.spans.get(*row as usize));
    let bytes = spans.map(|span| u64::from(span.span.len)).sum();
    let request = credit(log, bytes).await?;
    let growth = credit(log, 0).await?;
    let (ticket, answer) = Ticket::new(1);
    let spans = RecordSpans {
        batch: Arc::clone(batch),
        settings: Arc::clone(settings),
        rows: Arc::clone(rows),
        start: 0,
        end: rows.len(),
        repeated: true,
    };
    let part = Part {
        shard: log.shard,
        spans,
        own: None,
        credit: growth,
        request: Arc::new(request),
        ticket,
    };
    let append = WriterMessage::Append(Append { parts: vec![part] });
    let asked = log.writer.cast(append);
    asked.map_err(|_| ReplicationError::Stopping)?;
    Ok(answer)
}

/// Waits for memory credit. Spans of clients come first, and a slow resync does no harm.
async fn credit(log: &ShardLog, bytes: u64) -> Result<Credit, ReplicationError> {
    for _ in 0..PAGE_MAX_AGE_MS / INTAKE_RETRY_MS {
        if let Some(credit) = log.shared.pool.try_take(bytes) {
            return Ok(credit);
        }
        tokio::time::sleep(Duration::from_millis(INTAKE_RETRY_MS)).await;
    }
    Err(ReplicationError::failed(
        "no memory credit for the records of a resync",
    ))
}
