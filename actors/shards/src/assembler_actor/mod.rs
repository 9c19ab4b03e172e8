//! The actor around a shard's assembler: it passes messages to the pure state and performs the effects.

mod checks;
mod dropped;
mod effects;
mod histories;
mod lookups;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_assembler::{
    CompiledSettings, Depth, Effects, KeptTrace, LiveNames, PagingBacklog, PagingScope, ShardState,
    Step, SurveyedEntries,
};
use spandrel_model::batch::SpanBatch;
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Lsn, ShardId, Term, TraceId, UnixNanos};
use spandrel_model::tenancy::TenantLimits;
use spandrel_model::verdict::VerdictRecord;
use spandrel_runtime::{
    AssemblerMessage, Generation, OwnRecord, RecordSpans, ReplicaRecord, ShardCommit, ShardRole,
    Shared, Stage, StoredTraces,
};
use tokio::sync::oneshot;

use crate::journal_decided::JournalDecided;
use crate::limits::{ASSEMBLER_TICK_MS, CHECKED_PER_MESSAGE, LOST_SHARD_MS, MESSAGES_PER_TIMING};
use crate::writer::WriterMessage;
use checks::Checks;
use histories::{LocalReader, Reopenings};
use lookups::{LookupThreads, Lookups};

pub(crate) struct Assembler;

/// Everything that the assemblers of a node share. The actors that they call start later, because they call the assemblers too.
#[derive(Default)]
pub(crate) struct Connections {
    /// Journals the verdicts.
    pub(crate) writer: OnceLock<ActorRef<WriterMessage>>,
    /// Fetches spans that other nodes hold.
    pub(crate) cluster: OnceLock<Arc<dyn StoredTraces>>,
    lookup_threads: LookupThreads,
    histories: LocalReader,
}

pub(crate) struct AssemblerArguments {
    pub(crate) connections: Arc<Connections>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) shard: ShardId,
    /// The state after replay.
    pub(crate) state: ShardState,
    /// Effects of the replay that are not performed yet.
    pub(crate) effects: Effects,
    /// The credit for the state's memory.
    pub(crate) credit: Credit,
}

/// Invariant: after each message, `credit` and `uncovered` together cover the memory of `state`.
pub(crate) struct AssemblerState {
    shared: Arc<Shared>,
    shard: ShardId,
    state: ShardState,
    credit: Credit,
    /// Bytes in use without credit.
    uncovered: u64,
    connections: Arc<Connections>,
    role: ShardRole,
    generation: Generation,
    effects: Effects,
    /// The number of pending verdicts after the last message: see [`Self::verdicts_can_wait`].
    pending_verdicts: usize,
    /// The time at which this node lost its replica of the shard.
    lost_at: Option<UnixNanos>,
    /// Notified when no trace is left.
    empty_waiters: Vec<oneshot::Sender<()>>,
    lookups: Lookups,
    checks: Checks,
    reopenings: Reopenings,
    /// The time since which the journal has all verdicts, as of the last tick.
    verdicts_since: UnixNanos,
    /// The number of pages so far.
    pages: u64,
    /// The number of messages so far.
    handled: u64,
    /// Messages since the last check of the invariants.
    unchecked: usize,
}

fn step<'a>(
    shared: &'a Shared,
    settings: &'a CompiledSettings,
    limits: &'a TenantLimits,
    decided: &'a JournalDecided<'a>,
    role: ShardRole,
) -> Step<'a> {
    Step {
        decides: role == ShardRole::Primary,
        settings,
        limits,
        decided,
        limiters: &shared.settings.limiters,
        pressure: shared.pressure.level(),
        now: shared.env.now(),
    }
}

impl Actor for Assembler {
    type Msg = AssemblerMessage;
    type State = AssemblerState;
    type Arguments = AssemblerArguments;

    async fn pre_start(
        &self,
        _: ActorRef<AssemblerMessage>,
        mut arguments: AssemblerArguments,
    ) -> Result<AssemblerState, ActorProcessingErr> {
        let table = Arc::clone(&arguments.shared.counts.table);
        arguments.state.count_into(table);
        Ok(AssemblerState {
            verdicts_since: arguments.shared.storage.verdicts_since(),
            shared: arguments.shared,
            shard: arguments.shard,
            state: arguments.state,
            credit: arguments.credit,
            uncovered: 0,
            connections: arguments.connections,
            // The writer assigns the role once it has started. Verdicts of the replay wait until then.
            role: ShardRole::Follower,
            generation: Generation::default(),
            effects: arguments.effects,
            pending_verdicts: 0,
            lost_at: None,
            empty_waiters: Vec::new(),
            lookups: Lookups::default(),
            checks: Checks::default(),
            reopenings: Reopenings::default(),
            pages: 0,
            handled: u64::from(arguments.shard.0),
            unchecked: 0,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<AssemblerMessage>,
        message: AssemblerMessage,
        state: &mut AssemblerState,
    ) -> Result<(), ActorProcessingErr> {
        let shared = Arc::clone(&state.shared);
        state.handled = state.handled.wrapping_add(1);
        let measured = state.handled.is_multiple_of(MESSAGES_PER_TIMING);
        let step = || {
            // A client waits for the result of a promotion.
            let sends = matches!(
                message,
                AssemblerMessage::Tick
                    | AssemblerMessage::Checked(..)
                    | AssemblerMessage::Promote(..)
                    | AssemblerMessage::KeepLinked(..)
            );
            let is_tick = matches!(message, AssemblerMessage::Tick);
            state.handle(message);
            state.lookups.is_due |= is_tick;
            if sends || !state.verdicts_can_wait() {
                state.send_verdicts();
            }
            state.perform(&myself);
            state.adjust_credit();
        };
        // Not every message is timed: reading the clock twice takes a tenth of the time of a typical one.
        if measured {
            shared.measure_sampled(Stage::Assemble, MESSAGES_PER_TIMING, step);
        } else {
            step();
        }
        Ok(())
    }
}

impl AssemblerState {
    fn handle(&mut self, message: AssemblerMessage) {
        let shared = Arc::clone(&self.shared);
        let decided = JournalDecided(&shared, self.verdicts_since);
        let settings = shared.settings.load();
        let limits = shared.quotas.last_limits();
        let step = step(&shared, &settings, &limits, &decided, self.role);
        match message {
            // The effects that waited for it are performed below.
            AssemblerMessage::Connected => {}
            AssemblerMessage::Inherited(reply) => {
                self.lookups.outdate();
                self.state.reconfirm(&step, &mut self.effects);
                let _ = reply.send(());
            }
            AssemblerMessage::Committed(commits) => {
                commits
                    .into_iter()
                    .for_each(|commit| self.committed(commit, &step));
            }
            AssemblerMessage::CommittedUpTo(lsn) => self.state.commit_up_to(lsn),
            AssemblerMessage::LookedUp(results) => self.looked_up(*results, &step),
            AssemblerMessage::Checked(checked) => self.checked(checked, &step),
            AssemblerMessage::CheckNow(tenant, range, reply) => {
                self.check_now(&tenant, range, reply, &step)
            }
            AssemblerMessage::Reopened(histories) => self.reopened(*histories, &step),
            AssemblerMessage::Tick => self.tick(&step),
            AssemblerMessage::Role(role, generation) => {
                self.generation = generation;
                let decides = role == ShardRole::Primary;
                self.become_role(role, &Step { decides, ..step });
            }
            AssemblerMessage::Left(last) => self.state.discard(Lsn(u64::MAX), last),
            AssemblerMessage::Reset(counted, reply) => {
                // After a restart only the checkpoint tells which replayed keeps this node is still a holder of.
                self.commit_saved();
                self.state.commit_up_to(counted);
                self.empty_waiters.push(reply);
                self.discard_traces(self.state.committed());
            }
            AssemblerMessage::Settled(bucket, term, reply) => {
                // A follower may not know yet that the last records of a term are committed.
                self.commit_saved();
                let counted = self.state.committed().min(self.state.applied());
                let last = self.shared.storage.journal.last_valid(self.shard);
                let knows =
                    self.role == ShardRole::None || counted.term() > term || counted >= last;
                let waits = self.state.waits_for_page(bucket, term);
                if !knows || waits {
                    let (node, shard) = (self.shared.node.0, self.shard.0);
                    tracing::debug!(node, shard, ?counted, ?last, waits, "a term is not settled");
                }
                let _ = reply.send(knows && !waits);
            }
            AssemblerMessage::WaitsForPage(bucket, reply) => {
                self.commit_saved();
                let _ = reply.send(self.state.waits_for_page(bucket, Term(u64::MAX)));
            }
            AssemblerMessage::TracesToResync(reply) => {
                let _ = reply.send(self.state.traces_to_resync());
            }
            AssemblerMessage::View(tenant, trace_id, depth, reply) => {
                let view = self.state.view(&tenant, trace_id, depth);
                let _ = reply.send((view, self.in_effect(depth)));
            }
            AssemblerMessage::Search(search, reply) => {
                let name = |record: &VerdictRecord| shared.settings.policy_name(record);
                let mut hits = self.state.search(&search, &name);
                hits.in_effect = self.in_effect(search.depth);
                let _ = reply.send(hits);
            }
            AssemblerMessage::Survey(survey, reply) => {
                let name = |record: &VerdictRecord| shared.settings.policy_name(record);
                let _ = reply.send(SurveyedEntries {
                    entries: self.state.survey(&survey, &name),
                    in_effect: self.in_effect(survey.depth),
                });
            }
            AssemblerMessage::Names(tenant, range, depth, reply) => {
                let mut names = LiveNames::default();
                let erased = self.shared.storage.journal.erased();
                self.state.names(
                    (&tenant, erased.of_tenant(&tenant)),
                    range,
                    depth,
                    &mut names,
                );
                let _ = reply.send(names);
            }
            AssemblerMessage::LiveTraces(tenant, range, depth, reply) => {
                let _ = reply.send(self.state.live_traces(&tenant, range, depth));
            }
            AssemblerMessage::Applied(reply) => drop(reply.send(self.state.applied())),
            AssemblerMessage::PartialTraces(tenant, before, depth, reply) => {
                let _ = reply.send(self.state.partial_traces(&tenant, before, depth));
            }
            AssemblerMessage::KeptBacklog(scope, reply) => {
                let _ = reply.send(self.state.kept_backlog(self.pages(scope)));
            }
            AssemblerMessage::CollectKept(until, scope, reply) => {
                let name = |record: &VerdictRecord| shared.settings.policy_name(record);
                let mut taken = self.state.collect_kept(until, self.pages(scope), &name);
                self.assume_earlier_parts(taken.iter_mut());
                if let Err(taken) = reply.send(taken) {
                    self.release(taken.iter());
                }
            }
            AssemblerMessage::CollectShipped(tenant, traces, reply) => {
                let name = |record: &VerdictRecord| shared.settings.policy_name(record);
                let mut taken = self.state.collect_shipped(&tenant, &traces, &name);
                self.assume_earlier_parts(taken.iter_mut().flatten().flatten());
                if let Err(Ok(taken)) = reply.send(taken) {
                    self.release(taken.iter().flatten());
                }
            }
            AssemblerMessage::Paged(traces) => {
                self.pages += 1;
                self.state.paged(&traces);
                self.notify_if_empty();
            }
            AssemblerMessage::PagingFailed(traces) => self.state.paging_failed(&traces),
            AssemblerMessage::Promote(tenant, trace_id, checked, reply) => {
                let (state, effects) = (&mut self.state, &mut self.effects);
                let promotion = match checked.and_then(|drop| drop.if_current(self.pages)) {
                    None => state.promote(&tenant, trace_id, &step, effects),
                    Some(drop) => state.promote_dropped(drop, &step, effects),
                };
                let _ = reply.send((promotion, self.pages));
            }
            AssemblerMessage::KeepLinked(tenant, trace_id, checked, reply) => {
                let checked = checked.and_then(|drop| drop.if_current(self.pages));
                let (state, effects) = (&mut self.state, &mut self.effects);
                let linking = state.keep_linked(&tenant, trace_id, checked, &step, effects);
                let _ = reply.send((linking, self.pages));
            }
            AssemblerMessage::Counted { settles, reply } => self.await_counts(settles, reply),
            AssemblerMessage::DecideEarly(bytes) => {
                let saved = self.state.free_memory(bytes, &step, &mut self.effects);
                let all_saved = &self.shared.gauges.saved_byte_seconds;
                all_saved.fetch_add(saved, Ordering::Relaxed);
            }
        }
        self.check();
    }

    /// Takes the commit position from the checkpoint. After a restart a follower hears of commits only with the next record,
    /// so in an idle shard its replayed keeps would never get their page.
    fn commit_saved(&mut self) {
        let saved = self.shared.storage.checkpoints.committed(self.shard);
        self.state.commit_up_to(saved.min(self.state.applied()));
    }

    /// Checks the state's invariants in debug builds: after each message while the state is small, and so rarely while
    /// it is large that a loaded node does not spend its time on this.
    fn check(&mut self) {
        self.unchecked += 1;
        if cfg!(debug_assertions) && self.unchecked * CHECKED_PER_MESSAGE >= self.state.traces() {
            self.unchecked = 0;
            self.state.check();
        }
    }

    /// The traces for which this node builds pages. The pages of a followed shard come from its primary, unless `scope`
    /// includes them.
    fn pages(&self, scope: PagingScope) -> PagingScope {
        let followed = scope.followed || self.role != ShardRole::Follower;
        PagingScope { followed, ..scope }
    }

    /// Releases traces that nobody waits for any more.
    fn release<'t>(&mut self, taken: impl Iterator<Item = &'t KeptTrace>) {
        let keys: Vec<_> = taken.map(KeptTrace::paged).collect();
        self.state.paging_failed(&keys);
    }

    fn become_role(&mut self, role: ShardRole, step: &Step<'_>) {
        if role != ShardRole::Primary {
            self.state.stop_deciding();
            self.effects.verdicts.clear();
        }
        if role == ShardRole::Primary && self.role != role {
            self.state.begin_deciding(step, &mut self.effects);
        }
        self.lost_at = None;
        if role == ShardRole::None {
            self.lost_at = Some(step.now);
            self.discard_traces(Lsn(u64::MAX));
        }
        self.role = role;
    }

    /// The last record up to which verdicts in the journal are in effect. A node that is not in sync with the shard may
    /// hold later ones that were never committed, because another node decided the traces in a later term.
    fn in_effect(&self, depth: Depth) -> Lsn {
        match depth {
            Depth::Live => self.state.applied(),
            Depth::Stored => {
                let counted = self.shared.storage.checkpoints.committed(self.shard);
                counted.min(self.state.applied())
            }
        }
    }

    /// Discards all traces except those that a record up to this one has kept. Kept traces whose verdict is certainly
    /// committed go to a block.
    fn discard_traces(&mut self, kept_up_to: Lsn) {
        self.effects = Effects::default();
        let last = self.shared.storage.journal.last_lsn(self.shard);
        self.state.discard(kept_up_to, last);
        self.state.mark_kept_ready();
        self.show_backlog();
        self.notify_if_empty();
    }

    fn notify_if_empty(&mut self) {
        if self.state.traces() == 0 && !self.empty_waiters.is_empty() {
            self.shared
                .storage
                .checkpoints
                .raise_mark(self.shard, self.low_mark());
            for reply in self.empty_waiters.drain(..) {
                let _ = reply.send(());
            }
        }
    }

    /// Writes traces of a lost shard that the replay found to be kept to a block, after a while. Their verdicts may not
    /// have been committed. But if this node were to get the shard again, the primary would have said so by now.
    fn page_after_loss(&mut self, now: UnixNanos) {
        let long = |lost_at: UnixNanos| now.since(lost_at) >= LOST_SHARD_MS * UnixNanos::PER_MILLI;
        if self.lost_at.is_some_and(long) {
            self.state.commit_up_to(Lsn(u64::MAX));
            self.state.mark_kept_ready();
        }
    }

    fn committed(&mut self, commit: ShardCommit, step: &Step<'_>) {
        let lsn = commit.lsn;
        self.state.commit_up_to(lsn);
        match commit.record {
            ReplicaRecord::Spans {
                spans,
                credit,
                request,
                own,
            } => {
                let scanned = Step {
                    settings: &spans.settings,
                    ..*step
                };
                self.apply(lsn, &spans, own, &scanned);
                drop(request);
                self.credit.join(credit);
            }
            ReplicaRecord::Verdicts { records, repeated } => {
                // Only the primary counts a verdict, so that it is counted once in the cluster.
                if self.role == ShardRole::Primary && !repeated {
                    crate::meters::decision_delays(&self.state, &records, step.now);
                    crate::meters::decided(&records, step.now, |record| {
                        self.shared.settings.policy_name(record)
                    });
                    dropped::count(&self.shared, &self.state, &records, step);
                }
                self.decided(repeated, lsn, &records, step);
            }
        }
    }

    fn apply(&mut self, lsn: Lsn, spans: &RecordSpans, own: Option<OwnRecord>, step: &Step<'_>) {
        let (batch, rows, repeated) = (&spans.batch, spans.rows(), spans.repeated);
        let node = self.shared.node.0;
        if tracing::enabled!(tracing::Level::TRACE) {
            let spans = rows.iter().filter_map(|row| batch.spans.get(*row as usize));
            for span in spans {
                tracing::trace!(node, trace = %span.trace_id, repeated, lsn = lsn.0, "span committed");
            }
        }
        let (state, effects) = (&mut self.state, &mut self.effects);
        let applied = if repeated {
            state.apply_repeated(lsn, batch, rows, step, effects)
        } else if let Some(own) = own {
            let applied = state.apply_own(lsn, batch, rows, step, effects);
            own.counted();
            applied
        } else {
            state.apply(lsn, batch, rows, step, effects)
        };
        if self.role == ShardRole::Primary && !repeated {
            crate::meters::applied(&applied);
        }
        if self.shared.quotas.full_traces.is_used() {
            self.count_traces(batch, rows);
        }
    }

    /// Counts the sizes of traces that have got spans, if their tenant has a limit on them.
    fn count_traces(&self, batch: &SpanBatch, rows: &[u32]) {
        let quotas = &self.shared.quotas;
        let limits = quotas.last_limits();
        let limits = limits.of(&batch.tenant);
        if !limits.limits_traces() {
            return;
        }
        let spans = rows.iter().filter_map(|row| batch.spans.get(*row as usize));
        let mut traces: Vec<TraceId> = spans.map(|span| span.trace_id).collect();
        traces.dedup();
        let sizes = traces.into_iter();
        let sizes = sizes.filter_map(|trace_id| self.state.size_of(&batch.tenant, trace_id));
        quotas.full_traces.count(&batch.tenant, limits, sizes);
    }

    fn decided(&mut self, repeated: bool, lsn: Lsn, records: &[VerdictRecord], step: &Step<'_>) {
        for record in records {
            let (node, trace, verdict) = (self.shared.node.0, &record.trace_id, record.verdict);
            let (trigger, references) = (record.trigger, &record.references);
            tracing::trace!(node, %trace, repeated, lsn = lsn.0, ?verdict, ?trigger, ?references, "verdict committed");
        }
        if repeated {
            self.state
                .apply_repeated_verdicts(lsn, records, step, &mut self.effects);
        } else {
            self.state
                .verdicts_committed(lsn, records, step, &mut self.effects);
        }
    }

    fn tick(&mut self, step: &Step<'_>) {
        self.verdicts_since = self.shared.storage.verdicts_since();
        self.state.hold_back(&self.shared.fair_shares.held_back());
        self.state.tick(step, &mut self.effects);
        self.state.limit_open_traces(step, &mut self.effects);
        self.page_after_loss(step.now);
        self.shared
            .storage
            .checkpoints
            .raise_mark(self.shard, self.low_mark());
        self.show_backlog();
        self.show_undecided(step.now);
    }

    /// Publishes a time and not an age, so that the age grows if this actor stops. For the same reason a shard without open
    /// traces answers only for the time until its next tick is overdue.
    fn show_undecided(&self, now: UnixNanos) {
        let overdue = now.plus(2 * ASSEMBLER_TICK_MS * UnixNanos::PER_MILLI);
        let decides = self.role == ShardRole::Primary;
        let oldest = decides.then(|| self.state.oldest_undecided()).flatten();
        let since = &self.shared.gauges.undecided_since[usize::from(self.shard.0)];
        since.store(oldest.unwrap_or(overdue).0, Ordering::Relaxed);
    }

    fn show_backlog(&self) {
        let gauges = &self.shared.gauges;
        let shard = usize::from(self.shard.0);
        let (unpaged, _, _) = self.state.unpaged();
        let (own, shipped) = self.state.backlog();
        gauges.open_traces[shard].store(self.state.open_traces() as u64, Ordering::Relaxed);
        gauges.unpaged_traces[shard].store(unpaged as u64, Ordering::Relaxed);
        let (led, followed) = match self.role {
            ShardRole::Follower => (own, shipped),
            ShardRole::Primary | ShardRole::None => (own.and(shipped), PagingBacklog::default()),
        };
        for (waiting, backlog) in [(&gauges.led, led), (&gauges.followed, followed)] {
            let oldest = match backlog.oldest {
                None => u64::MAX,
                // A caller waits for the shard to be empty, so the pager should not wait for more traces.
                Some(_) if !self.empty_waiters.is_empty() => 0,
                Some(at) => at.0,
            };
            waiting.set(self.shard, backlog.bytes, backlog.records, oldest);
        }
    }

    /// The record after which a replay starts.
    fn low_mark(&self) -> Lsn {
        Lsn(self.state.low_water().0.saturating_sub(1))
    }

    /// Adjusts the credit to the memory in use. Growth beyond the credit of a batch gets more from the pool. If the
    /// pool has none, the growth still counts as memory pressure.
    fn adjust_credit(&mut self) {
        let used = self.state.memory_bytes();
        self.credit.shrink_to(used);
        let mut lacking = used.saturating_sub(self.credit.bytes());
        if lacking > 0 && self.credit.try_grow(lacking) {
            lacking = 0;
        }
        if lacking > self.uncovered {
            crate::meters::uncovered(lacking - self.uncovered);
        }
        self.uncovered = lacking;
        let (gauges, shard) = (&self.shared.gauges, usize::from(self.shard.0));
        gauges.entry_credit[shard].store(self.credit.bytes(), Ordering::Relaxed);
        gauges.entry_bytes[shard].store(used, Ordering::Relaxed);
    }
}
