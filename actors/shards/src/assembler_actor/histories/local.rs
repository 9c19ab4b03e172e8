//! Reads histories from the journal and the blocks. All shards share each read, because frames and pages hold spans of all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_assembler::{CompiledSettings, Reach};
use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::Verdict;
use spandrel_runtime::{Shared, Stage, StoredTraces, TraceSpans};
use spandrel_storage::block::BlockError;
use spandrel_storage::journal::JournalError;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Lack, Reading};
use crate::limits::{
    HISTORY_FREE_BYTES, HISTORY_HURRY_PERCENT, HISTORY_PAUSE_FACTOR, HISTORY_PAUSE_MS,
    HISTORY_SCAN_BYTES, HISTORY_SHED_MS, HISTORY_SHED_PERCENT,
};

type Answer = Vec<Reading>;
/// For each shard, the newest hour with data that only other nodes hold.
type LackingHours = BTreeMap<ShardId, Bucket>;

/// The shards that wait for a read.
#[derive(Default)]
pub(crate) struct LocalReader {
    asked: Mutex<Vec<(Vec<Reading>, oneshot::Sender<Answer>)>>,
    /// Locked during a read, which serves all shards that wait when it starts. Holds the time that the last one took.
    turn: tokio::sync::Mutex<Duration>,
    shed_at: Mutex<Option<Instant>>,
}

impl LocalReader {
    /// Gives the histories up if the backlog of late spans has lately been too large. Each late request makes the node read
    /// all earlier requests of its traces, and the delay makes further spans late, until nearly all are.
    pub(super) fn shed<'a>(
        &self,
        backlog_percent: u64,
        wanted: impl Iterator<Item = &'a mut Reading>,
    ) -> bool {
        let mut shed_at = self.shed_at.lock();
        if backlog_percent >= HISTORY_SHED_PERCENT {
            *shed_at = Some(Instant::now());
        }
        let sheds = shed_at.is_some_and(|at| at.elapsed() < Duration::from_millis(HISTORY_SHED_MS));
        for reading in wanted.filter(|_| sheds) {
            reading.note(Lack::Room);
            reading.history.is_skipped = true;
        }
        sheds
    }

    /// Reads for all waiting shards, or waits for another call that does.
    pub(super) async fn read(
        &self,
        shared: &Arc<Shared>,
        cluster: &dyn StoredTraces,
        mut wanted: Vec<Reading>,
    ) -> Answer {
        if self.shed(shared.late_backlog_percent(), wanted.iter_mut()) {
            return wanted;
        }
        let (reply, mut answer) = oneshot::channel();
        self.asked.lock().push((wanted, reply));
        let mut took = tokio::select! {
            biased;
            served = &mut answer => return served.unwrap_or_default(),
            turn = self.turn.lock() => turn,
        };
        let [least, most] = <[u64; 2]>::from(HISTORY_PAUSE_MS).map(Duration::from_millis);
        let until = Instant::now() + (*took * HISTORY_PAUSE_FACTOR).clamp(least, most);
        while Instant::now() < until && shared.late_backlog_percent() < HISTORY_HURRY_PERCENT {
            tokio::time::sleep(least).await;
        }
        let (asked, began) = (std::mem::take(&mut *self.asked.lock()), Instant::now());
        let (mut lists, replies): (Vec<_>, Vec<_>) = asked.into_iter().unzip();
        let is_shed = self.shed(shared.late_backlog_percent(), lists.iter_mut().flatten());
        let (node, has_peers, moved_before) = (
            Arc::clone(shared),
            !cluster.is_alone(),
            cluster.moved_before(),
        );
        let shards = BTreeSet::from_iter(lists.iter().flatten().map(|reading| reading.shard));
        let lacking = |shard| Some((shard, cluster.last_lacking_hour(shard)?));
        let lacking_hours = BTreeMap::from_iter(shards.into_iter().filter_map(lacking));
        let read = move || {
            if !is_shed {
                Read::new(&node, lists.iter_mut().flatten(), has_peers)
                    .run(&lacking_hours, moved_before);
            }
            for (list, reply) in lists.into_iter().zip(replies) {
                let _ = reply.send(list);
            }
        };
        shared.block(Stage::Frame, read).await;
        *took = began.elapsed();
        answer.await.unwrap_or_default()
    }
}

/// One read.
struct Read<'a> {
    shared: &'a Shared,
    settings: Arc<CompiledSettings>,
    has_peers: bool,
    traces: BTreeMap<TenantId, BTreeMap<TraceId, &'a mut Reading>>,
    /// The memory that the histories may still take without credit.
    free_bytes: u64,
    /// The memory of the last frame. Frames bypass the cache, from which they would drive the verdicts.
    buffer: Vec<u8>,
}

impl<'a> Read<'a> {
    fn new(
        shared: &'a Shared,
        wanted: impl Iterator<Item = &'a mut Reading>,
        has_peers: bool,
    ) -> Self {
        let mut traces: BTreeMap<TenantId, BTreeMap<_, _>> = BTreeMap::new();
        for one in wanted {
            traces
                .entry(one.request.tenant.clone())
                .or_default()
                .insert(one.request.trace_id, one);
        }
        Self {
            shared,
            settings: shared.settings.load(),
            has_peers,
            traces,
            free_bytes: HISTORY_FREE_BYTES,
            buffer: Vec::new(),
        }
    }

    /// Spans that cannot be read here are fetched, which also tries this node again.
    fn run(mut self, lacking_hours: &LackingHours, moved_before: Bucket) {
        let mut records = self.list_records(lacking_hours);
        while let Some(&(shard, lsn)) = records.first() {
            if let Err(error) = self.read_frame((shard, lsn), &mut records) {
                tracing::debug!(%error, "earlier spans cannot be read from the journal");
                let all = self.traces.values_mut().flat_map(BTreeMap::values_mut);
                all.filter(|one| one.shard == shard && one.request.references.contains(&lsn))
                    .for_each(|one| one.note(Lack::Spans));
            }
            records.remove(&(shard, lsn));
        }
        for tenant in Vec::from_iter(self.traces.keys().cloned()) {
            let wanted = self
                .of(&tenant)
                .filter(|one| one.request.reach != Reach::Entry);
            let keys = Vec::from_iter(wanted.map(|one| (one.shard, one.request.trace_id)));
            let is_read = self.read_blocks(&tenant, &keys).is_ok();
            let has_unknown_hours = self.shared.last_unknown_hour(&tenant).is_some();
            let moved = (moved_before > Bucket(0)).then(|| {
                self.shared
                    .cold
                    .catalogue
                    .locate_all(&tenant, &keys, Bucket(0)..moved_before)
            });
            for (at, (_, trace_id)) in keys.iter().enumerate() {
                let may_have_moved = moved
                    .as_ref()
                    .is_some_and(|found| !found.as_ref().is_ok_and(|parts| parts[at].is_empty()));
                if let Some(one) = self
                    .find(&tenant, *trace_id)
                    .filter(|_| may_have_moved || !is_read)
                {
                    one.note(Lack::Spans);
                }
            }
            let has_peers = self.has_peers;
            let may_lack = |one: &Reading| {
                let is_short = one.history.counts().0 < one.expected;
                (has_peers && is_short)
                    || (has_unknown_hours && (is_short || one.request.reach == Reach::Cluster))
            };
            for one in self.of(&tenant).filter(|one| may_lack(one)) {
                one.note(Lack::Spans);
            }
        }
    }

    fn of(&mut self, tenant: &TenantId) -> impl Iterator<Item = &mut &'a mut Reading> {
        self.traces
            .get_mut(tenant)
            .into_iter()
            .flat_map(BTreeMap::values_mut)
    }

    fn find(&mut self, tenant: &TenantId, trace_id: TraceId) -> Option<&mut &'a mut Reading> {
        self.traces.get_mut(tenant)?.get_mut(&trace_id)
    }

    /// Adds the records of each trace's drop to its references, and returns all of these.
    fn list_records(&mut self, lacking_hours: &LackingHours) -> BTreeSet<(ShardId, Lsn)> {
        let (storage, mut records) = (&self.shared.storage, BTreeSet::new());
        for (tenant, traces) in &mut self.traces {
            let mut all = Vec::from_iter(traces.values_mut());
            all.sort_by_key(|one| one.shard);
            for of_shard in all.chunk_by_mut(|one, next| one.shard == next.shard) {
                let shard = of_shard[0].shard;
                let asked = of_shard.iter().map(|one| &one.request);
                let asked = asked.filter(|request| request.reach != Reach::Entry);
                let asked = asked.map(|it| (it.trace_id, Lsn(it.before.0.saturating_sub(1))));
                let asked = Vec::from_iter(asked);
                let mut found = storage.verdicts_up_to((shard, tenant), &asked).into_iter();
                for one in of_shard {
                    let request = &mut one.request;
                    let is_asked = request.reach != Reach::Entry;
                    match is_asked.then(|| found.next()).flatten().unwrap_or(Ok(None)) {
                        Ok(Some((verdict, _))) => {
                            one.expected = verdict.span_count;
                            // A keep does not count the spans that came after it.
                            let lacks_hour = lacking_hours.get(&shard) >= Some(&verdict.bucket);
                            if verdict.verdict == Verdict::Keep && lacks_hour {
                                one.lack = Lack::Spans;
                            }
                            if verdict.verdict == Verdict::Drop {
                                request.references.extend(verdict.references);
                            }
                        }
                        Ok(None) if self.has_peers && request.reach == Reach::Cluster => {
                            one.lack = Lack::Trace
                        }
                        Ok(None) => {}
                        Err(_) => one.lack = Lack::Spans,
                    }
                    records.extend(request.references.iter().map(|lsn| (shard, *lsn)));
                }
            }
        }
        records
    }

    /// Reads the wanted records in the frame of one, and removes them.
    fn read_frame(
        &mut self,
        (shard, lsn): (ShardId, Lsn),
        wanted: &mut BTreeSet<(ShardId, Lsn)>,
    ) -> Result<(), JournalError> {
        let journal = &self.shared.storage.journal;
        let Some(id) = journal.locate(shard, lsn)? else {
            return Ok(());
        };
        let frame = journal.read(id, std::mem::take(&mut self.buffer))?;
        for (number, head) in frame.records().iter().enumerate() {
            let is_wanted = wanted.remove(&(head.shard, head.lsn));
            let Some(traces) = frame
                .tenant(number)
                .filter(|_| is_wanted)
                .and_then(|tenant| self.traces.get(tenant))
            else {
                continue;
            };
            // A record that one trace refers to may have late spans of another one.
            let mut is_earlier = |id| {
                traces
                    .get(&id)
                    .is_some_and(|one| head.lsn < one.request.before)
            };
            let batch =
                frame.batch_of(number, self.settings.rules().interests(), &mut is_earlier)?;
            self.add(&batch);
        }
        self.buffer = frame.into_buffer();
        Ok(())
    }

    fn read_blocks(
        &mut self,
        tenant: &TenantId,
        keys: &[(ShardId, TraceId)],
    ) -> Result<(), BlockError> {
        let (shared, any_time) = (self.shared, UnixNanos(0)..=UnixNanos(u64::MAX));
        let blocks = &shared.storage.blocks;
        let mut fragments = blocks.fragments_of_all(Bucket(0), tenant, keys, &any_time)?;
        for (fragments, (_, id)) in fragments.iter_mut().zip(keys) {
            let before = self.find(tenant, *id).map(|one| one.request.before);
            // A flush may have stored the late spans meanwhile.
            fragments.retain(|one| Some(one.fragment.original()) < before);
        }
        for (summary, (_, id)) in blocks.newest_summaries(&fragments).into_iter().zip(keys) {
            if let (Ok(Some(summary)), Some(one)) = (summary, self.find(tenant, *id)) {
                one.expected = one.expected.max(summary.span_count);
            }
        }
        let mut spans = TraceSpans::default();
        let mut scan = |spans: TraceSpans| {
            let batch = spans.scan(tenant, shared.env.now(), &self.settings);
            batch.iter().for_each(|batch| self.add(batch));
        };
        let visited = blocks.visit_all(&fragments.concat(), &mut |_, context, _, span| {
            spans.push(context, span);
            if spans.bytes() >= HISTORY_SCAN_BYTES {
                scan(std::mem::take(&mut spans));
            }
        });
        scan(spans);
        visited
    }

    /// Adds spans to the histories of their traces, as far as there is credit.
    fn add(&mut self, batch: &SpanBatch) {
        let (mut first, traces) = (0, self.traces.get_mut(&batch.tenant));
        let Some(traces) = traces else { return };
        for spans in batch
            .spans
            .chunk_by(|one, next| one.trace_id == next.trace_id)
        {
            let rows = Vec::from_iter((first..).take(spans.len()));
            first += u32::try_from(spans.len()).unwrap_or_default();
            if let Some(reading) = traces.get_mut(&spans[0].trace_id) {
                reading.add(batch, &rows, &self.settings, &mut self.free_bytes);
            }
        }
    }
}
