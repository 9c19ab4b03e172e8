//! Reads the earlier spans of reopened traces: from this node's disk, and from the cluster if that lacks some.

mod local;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ractor::ActorRef;
use spandrel_assembler::{CompiledSettings, EarlierPart, History, Reopen, Step};
use spandrel_model::batch::SpanBatch;
use spandrel_model::credit::Credit;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, ShardId};
use spandrel_model::otlp::scan_request;
use spandrel_model::ports::TraceLookup;
use spandrel_runtime::{AssemblerMessage, Histories, Shared, StoredTraces};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::checks::earlier_parts;
use super::{AssemblerState, Connections};
use crate::limits::{
    CREDIT_BYTES_PER_HISTORY_SPAN, HISTORY_FETCH_MS, HISTORY_FETCHES_AT_ONCE, HISTORY_TRACES,
    HISTORY_TRIES, UNREADABLE_PAUSE_MS,
};
pub(super) use local::LocalReader;

/// The spans that a history may still lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lack {
    Nothing,
    /// This node knows nothing of the trace, but others may have stored it.
    Trace,
    /// Other nodes or archives may have further spans.
    Spans,
    /// There was no credit for all spans.
    Credit,
    /// The trace has more spans than a history may have, or the node is overloaded.
    Room,
}

/// A history that is being read.
struct Reading {
    shard: ShardId,
    request: Reopen,
    history: History,
    /// The most spans that a verdict or a summary counts.
    expected: u32,
    lack: Lack,
    /// Pays for the history.
    credit: Credit,
    most_spans: u64,
}

impl Reading {
    fn note(&mut self, lack: Lack) {
        self.lack = self.lack.max(lack);
    }

    /// Adds spans, unless the history has run out of memory. Growth that the pool cannot pay for is taken from `free_bytes`.
    fn add(
        &mut self,
        batch: &SpanBatch,
        rows: &[u32],
        settings: &CompiledSettings,
        free_bytes: &mut u64,
    ) {
        if u64::from(self.history.counts().0) >= self.most_spans {
            self.note(Lack::Room);
        }
        if self.lack >= Lack::Credit {
            return;
        }
        let before = self.history.memory_bytes();
        self.history
            .read(batch, rows, settings, self.request.policy_version);
        let growth = self.history.memory_bytes().saturating_sub(before) as u64;
        if !self.credit.try_grow(growth) {
            match free_bytes.checked_sub(growth) {
                Some(left) => *free_bytes = left,
                None => self.note(Lack::Credit),
            }
        }
    }
}

/// The reopened traces of one shard that wait for their turn.
#[derive(Default)]
pub(super) struct Reopenings {
    waiting: VecDeque<Reopen>,
    /// The size of the batch that is being read.
    running: usize,
    /// Callers that wait until the records up to one are counted, each with whether all calls are to be settled then.
    barriers: Vec<(Lsn, bool, oneshot::Sender<()>)>,
}

impl Reopenings {
    pub(super) fn backlog(&self) -> usize {
        self.waiting.len() + self.running
    }
}

impl AssemblerState {
    /// Begins the next batch.
    pub(super) fn read_histories(&mut self, myself: &ActorRef<AssemblerMessage>) {
        self.note_doubted();
        let reopenings = &mut self.reopenings;

        let Some(cluster) = self
            .connections
            .cluster
            .get()
            .filter(|_| reopenings.running == 0)
        else {
            return;
        };
        reopenings.waiting.extend(self.state.take_reopened());
        if reopenings.waiting.is_empty() {
            return reopenings.waiting.shrink_to_fit();
        }
        reopenings.running = reopenings.waiting.len().min(HISTORY_TRACES);
        let batch = reopenings.waiting.drain(..reopenings.running);
        let batch = batch.map(|request| Reading {
            shard: self.shard,
            history: History::default(),
            request,
            expected: 0,
            lack: Lack::Nothing,
            credit: self.credit.split(0),
            most_spans: self.shared.pool.capacity() / CREDIT_BYTES_PER_HISTORY_SPAN,
        });
        let job = Job {
            shared: Arc::clone(&self.shared),
            connections: Arc::clone(&self.connections),
            cluster: Arc::clone(cluster),
            assembler: myself.clone(),
            shard: self.shard,
        };
        self.shared.spawn_job("assembler", job.run(batch.collect()));
    }

    pub(super) fn reopened(&mut self, histories: Histories, step: &Step<'_>) {
        if histories.ends_batch {
            self.reopenings.running = 0;
        }
        for (request, history, credit) in histories.read {
            self.credit.join(credit);
            self.state
                .resume(&request, history, step, &mut self.effects);
        }
        self.note_doubted();
        self.pass_barriers();
    }

    fn note_doubted(&mut self) {
        if let Some(from) = self.state.take_unread_since() {
            self.shared
                .counts
                .losses
                .note_unread(self.shared.node, from);
        }
    }

    /// Replies once all records so far are counted.
    pub(super) fn await_counts(&mut self, settles: bool, reply: oneshot::Sender<()>) {
        self.reopenings
            .barriers
            .push((self.state.applied(), settles, reply));
        self.pass_barriers();
    }

    fn pass_barriers(&mut self) {
        for (mut lsn, mut settles, reply) in std::mem::take(&mut self.reopenings.barriers) {
            if settles && !self.state.waits_to_count(lsn) {
                // That may ask for further histories.
                self.state.settle_all();
                (lsn, settles) = (self.state.applied(), false);
            }
            if self.state.waits_to_count(lsn) {
                self.reopenings.barriers.push((lsn, settles, reply));
            } else {
                let _ = reply.send(());
            }
        }
    }
}

struct Job {
    shared: Arc<Shared>,
    connections: Arc<Connections>,
    cluster: Arc<dyn StoredTraces>,
    assembler: ActorRef<AssemblerMessage>,
    shard: ShardId,
}

impl Job {
    /// Answers each request as early as it can. After the last attempt a history has the spans that could be read.
    async fn run(self, mut unread: Vec<Reading>) {
        let mut open = Vec::new();
        for attempt in 1..=HISTORY_TRIES {
            if !unread.is_empty() {
                let reader = &self.connections.histories;
                open.extend(reader.read(&self.shared, &*self.cluster, unread).await);
                open.sort_by(|one, other| one.request.tenant.cmp(&other.request.tenant));
            }
            if open.iter().any(|one| one.lack != Lack::Nothing) {
                self.answer(&mut open, false);
                self.ask_cluster(&mut open).await;
            }
            let is_given_up =
                |lack| lack == Lack::Room || (attempt == HISTORY_TRIES && lack != Lack::Nothing);
            for one in open.iter_mut().filter(|one| is_given_up(one.lack)) {
                tracing::debug!(trace = %one.request.trace_id, "earlier spans of a trace cannot be read");
                metrics::counter!("spandrel_histories_unread_total").increment(1);
                (one.lack, one.history.is_cut) = (Lack::Nothing, true);
            }
            self.answer(&mut open, attempt == 1);
            if open.is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(UNREADABLE_PAUSE_MS)).await;
            // A fetch would need even more credit, and a hundred times the work.
            unread = open
                .extract_if(.., |reading| reading.lack == Lack::Credit)
                .collect();
            unread
                .iter_mut()
                .for_each(|reading| reading.lack = Lack::Nothing);
        }
    }

    /// Sends the histories that lack nothing.
    fn answer(&self, open: &mut Vec<Reading>, ends_batch: bool) {
        let read = open
            .extract_if(.., |one| one.lack == Lack::Nothing)
            .map(|mut one| {
                one.history.expect(one.expected);
                (one.request, one.history, one.credit)
            });
        let histories = Histories {
            read: read.collect(),
            ends_batch,
        };
        let _ = self
            .assembler
            .cast(AssemblerMessage::Reopened(Box::new(histories)));
    }

    async fn ask_cluster(&self, open: &mut [Reading]) {
        let unknown = Vec::from_iter(open.iter_mut().filter(|one| one.lack == Lack::Trace));
        let traces = Vec::from_iter(
            unknown
                .iter()
                .map(|one| (one.request.tenant.clone(), one.request.trace_id)),
        );
        let parts = earlier_parts(&*self.cluster, self.shard, &traces).await;
        for (one, part) in unknown.into_iter().zip(parts) {
            one.lack = match part {
                EarlierPart::Kept { .. } => Lack::Spans,
                EarlierPart::None => Lack::Nothing,
                EarlierPart::Unknown => Lack::Trace,
            };
        }
        let deadline = Instant::now() + Duration::from_millis(HISTORY_FETCH_MS);
        let fetches = Vec::from_iter(
            open.iter_mut()
                .filter(|one| one.lack == Lack::Spans)
                .map(|one| self.fetch(one)),
        );
        let _ = timeout_at(
            deadline,
            stream::iter(fetches)
                .buffer_unordered(HISTORY_FETCHES_AT_ONCE)
                .count(),
        )
        .await;
    }

    async fn fetch(&self, one: &mut Reading) -> Result<(), PortError> {
        let (request, settings) = (one.request.clone(), self.shared.settings.load());
        let found =
            self.cluster
                .fetch_stored(&request.tenant, request.trace_id, Some(request.before));
        if let TraceLookup::Found(mut answer) = found.await? {
            while let Some(piece) = answer.reader.next().await? {
                // A piece is an encoded `TracesData`, which has the same encoding as an export request.
                let scanned = scan_request(
                    piece,
                    request.tenant.clone(),
                    self.shared.env.now(),
                    settings.rules(),
                );
                let batch = scanned
                    .map_err(|error| PortError::internal(error.to_string()))?
                    .batch;
                let rows = Vec::from_iter((0..).take(batch.spans.len()));
                one.add(&batch, &rows, &settings, &mut 0);
                if one.lack >= Lack::Credit {
                    return Ok(());
                }
            }
            if !answer.is_complete() && one.history.counts().0 < one.expected.max(1) {
                return Ok(());
            }
        }
        one.lack = Lack::Nothing;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::Span;
    use spandrel_assembler::Reach;
    use spandrel_model::credit::CreditPool;
    use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
    use spandrel_model::policy::{KEEP_ALL_POLICY, PolicySet};
    use spandrel_test_spans::{encoded, without_resource};

    use super::*;
    use crate::limits::{HISTORY_SHED_MS, HISTORY_SHED_PERCENT};

    const MOST_SPANS: u32 = 100;

    /// Reads a trace of so many spans, one at a time.
    fn read(spans: u32, pool: &Arc<CreditPool>) -> Reading {
        let (tenant, now) = (TenantId::default(), UnixNanos(1_800_000_000_000_000_000));
        let policy = Arc::new(PolicySet::parse(KEEP_ALL_POLICY, 1).unwrap());
        let settings = CompiledSettings::new(&[], &[policy]);
        let request = encoded([without_resource((1..=u64::from(spans)).map(|id| Span {
            trace_id: vec![1; 16],
            span_id: id.to_be_bytes().to_vec(),
            start_time_unix_nano: now.0,
            end_time_unix_nano: now.0,
            ..Span::default()
        }))]);
        let scanned = scan_request(request.into(), tenant.clone(), now, settings.rules());
        let batch = scanned.unwrap().batch;
        let mut reading = Reading {
            shard: ShardId(0),
            request: Reopen {
                tenant,
                trace_id: TraceId([1; 16]),
                before: Lsn(1),
                references: Vec::new(),
                reach: Reach::Entry,
                policy_version: 1,
            },
            history: History::default(),
            expected: 0,
            lack: Lack::Nothing,
            credit: pool.try_take(0).unwrap(),
            most_spans: MOST_SPANS.into(),
        };
        for row in 0..spans {
            reading.add(&batch, &[row], &settings, &mut 0);
        }
        reading
    }

    /// A fetched history took no credit, and grew with its trace without a bound.
    #[test]
    fn a_history_is_paid_and_ends_at_its_bound() {
        let pool = CreditPool::new(1 << 20);
        for (spans, lack) in [(MOST_SPANS, Lack::Nothing), (MOST_SPANS + 1, Lack::Room)] {
            let reading = read(spans, &pool);
            assert_eq!(
                (reading.history.counts().0, reading.lack),
                (MOST_SPANS, lack)
            );
            assert_eq!(pool.used(), reading.history.memory_bytes() as u64);
        }
    }

    /// An overloaded node read the earlier requests of each late span, and fell to a tenth of its throughput.
    #[tokio::test(start_paused = true)]
    async fn histories_are_given_up_until_the_backlog_has_long_been_small() {
        let reader = LocalReader::default();
        for (after_ms, percent, lack) in [
            (0, HISTORY_SHED_PERCENT - 1, Lack::Nothing),
            (0, HISTORY_SHED_PERCENT, Lack::Room),
            (HISTORY_SHED_MS - 1, 0, Lack::Room),
            (1, 0, Lack::Nothing),
        ] {
            tokio::time::advance(Duration::from_millis(after_ms)).await;
            let mut reading = read(0, &CreditPool::new(0));
            reader.shed(percent, std::iter::once(&mut reading));
            assert_eq!(reading.lack, lack);
            assert_eq!(reading.history.is_skipped, lack == Lack::Room);
        }
    }

    /// A full node fetched each history that it had no credit for, and then did little else.
    #[test]
    fn a_history_without_credit_stops_and_is_not_fetched() {
        let mut reading = read(MOST_SPANS, &CreditPool::new(0));
        reading.note(Lack::Spans);
        assert_eq!(
            (reading.history.counts().0, reading.lack),
            (1, Lack::Credit)
        );
    }
}
