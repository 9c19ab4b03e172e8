//! Processes: their start from the disk, and their periodic work (production: `node/starting.rs`, `replay/`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use spandrel_assembler::{
    EarlierVerdict, Effects, PagingScope, PriorVerdict, ShardOptions, ShardState, Step,
    VerdictHistory,
};
use spandrel_model::ids::{Lsn, NodeId, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_raft::state::NodeState;

use super::log::{Kind, ShardLog};
use super::node::{Landing, Node, Process, Role, Side};
use super::world::{Event, MS, World, node_record, shard_id};

/// Virtual microseconds between two rounds of a process.
const TICK: u64 = 15 * MS;
/// A bucket: longer than a run.
const BUCKET_NANOS: u64 = 3_600 * UnixNanos::PER_SECOND;

/// The earlier decisions in a node's journal.
pub(crate) struct LogDecided<'a>(pub(crate) &'a ShardLog);

impl VerdictHistory for LogDecided<'_> {
    fn prior(&self, _: ShardId, _: &TenantId, trace_id: TraceId, _: Lsn) -> PriorVerdict {
        match self.0.verdict(trace_id) {
            Some(_) => PriorVerdict::Ask,
            None => PriorVerdict::None,
        }
    }
}

/// The same during a replay, in which a later verdict covers the spans.
struct ReplayDecided<'a>(&'a ShardLog, &'a BTreeMap<TraceId, Vec<VerdictRecord>>);

impl VerdictHistory for ReplayDecided<'_> {
    fn prior(&self, _: ShardId, _: &TenantId, trace_id: TraceId, lsn: Lsn) -> PriorVerdict {
        let window = self.1.get(&trace_id).into_iter().flatten();
        let last_input = window.map(|record| record.input_lsn).max();
        if last_input.is_some_and(|input| input >= lsn) {
            return PriorVerdict::None;
        }
        match earlier(self.0, trace_id) {
            Some(earlier) => PriorVerdict::Decided(Box::new(earlier)),
            None => PriorVerdict::None,
        }
    }
}

/// The newest verdict about a trace, as the journal answers a query for it.
pub(crate) fn earlier(log: &ShardLog, trace_id: TraceId) -> Option<EarlierVerdict> {
    let record = log.verdict(trace_id)?.clone();
    Some(EarlierVerdict {
        is_fading: false,
        record,
    })
}

impl World {
    /// Starts a process from its disk.
    pub(crate) fn start(&mut self, node: usize) {
        let epoch = self.states.len() - 1;
        let state = Arc::clone(&self.states[epoch]);
        let (now, router, settings) = (self.clock(), self.router, Arc::clone(&self.settings));
        let (limiters, limits) = (Arc::clone(&self.limiters), Arc::clone(&self.limits));
        let one = &mut self.nodes[node];
        one.boot += 1;
        one.heard = self.now;
        let (me, boot) = (one.id, one.boot);
        let is_alone = state.nodes.len() < 2;
        let mut sides = Vec::new();
        for (shard, (log, record)) in one.disk.iter().zip(&state.shard_map).enumerate() {
            let options = ShardOptions {
                shard: shard_id(shard),
                term: record.term,
                router,
                bucket_nanos: BUCKET_NANOS,
            };
            let mut shard_state = ShardState::new(options, log.mark);
            let mut effects = Effects::default();
            let window = window(log);
            let decided = ReplayDecided(log, &window);
            let step = Step {
                decides: true,
                settings: &settings,
                limits: &limits,
                decided: &decided,
                limiters: &limiters,
                pressure: 0,
                now,
            };
            replay(log, &window, &mut shard_state, &step, &mut effects);
            shard_state.retain_unjournaled(&mut effects);
            if !is_alone {
                shard_state.forget_committed();
            }
            sides.push(Side {
                role: Role::None,
                found: record.term,
                generation: 0,
                decides: false,
                emptied: false,
                replayed: Some(log.last_valid()),
                held: BTreeSet::new(),
                deferred: VecDeque::new(),
                state: shard_state,
                effects,
                counted: log.counted,
                applied: log.last_valid(),
            });
        }
        one.process = Some(Box::new(Process {
            epoch,
            sides,
            waiting: VecDeque::new(),
            building: false,
            queue: Vec::new(),
            committing: None,
            feeders: BTreeMap::new(),
            attaches: BTreeMap::new(),
            jobs: BTreeMap::new(),
            resyncs: BTreeMap::new(),
            changes: BTreeMap::new(),
            calls: BTreeMap::new(),
            early: Vec::new(),
            next: 0,
            ticks: 0,
        }));
        self.log_event(|| format!("node {} starts, boot {boot}", me.0));
        self.soon(0, TICK, Event::Tick(node, boot));
    }

    /// Restarts a process that had ended: it registers first.
    pub(crate) fn restart(&mut self, node: usize) {
        let one = &self.nodes[node];
        if one.process.is_some() || one.is_gone {
            return;
        }
        if one.settings_cut_until > self.now && !self.faults_over {
            let until = one.settings_cut_until;
            return self.at(until, Event::Restart(node));
        }
        let id = one.id;
        self.set_node(id, NodeState::Up);
        self.start(node);
        self.apply_map(node);
        self.pump(node);
        // The settings may have changed while it registered.
        self.send_map(node);
    }

    /// Kills a process.
    pub(crate) fn crash(&mut self, node: usize) {
        let one = &mut self.nodes[node];
        if one.process.take().is_some() {
            let id = one.id;
            one.fails_sync = false;
            self.log_event(|| format!("node {} ends", id.0));
        }
        self.check();
    }

    /// A new node joins the cluster.
    pub(crate) fn join(&mut self) {
        let id = NodeId(self.newest().next_node);
        self.log_event(|| format!("node {} joins", id.0));
        self.change(|state| {
            state.next_node += 1;
            state.nodes.insert(id, node_record(id));
        });
        self.add_node(id);
        let node = self.nodes.len() - 1;
        self.apply_map(node);
    }

    // ---- rounds ----

    /// The periodic work of a process.
    pub(crate) fn tick(&mut self, node: usize) {
        let boot = self.nodes[node].boot;
        self.after(TICK, Event::Tick(node, boot));
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        process.ticks += 1;
        let (ticks, shards) = (process.ticks, process.sides.len());
        self.notify_followers(node);
        self.attach_replicas(node);
        let has_no_memory = self.nodes[node].no_memory_until > self.now;
        for shard in 0..shards {
            self.start_resync(node, shard);
            if ticks.is_multiple_of(3) {
                self.step(node, shard, |state, step, effects| {
                    state.tick(step, effects);
                    if has_no_memory {
                        state.free_memory(2_000, step, effects);
                    }
                });
                self.perform(node, shard);
                if let Some((side, log)) = self.nodes[node].shard(shard) {
                    set_mark(side, log);
                    log.counted = log.counted.max(side.counted);
                }
            }
        }
        if ticks.is_multiple_of(2) {
            self.propose_changes(node);
        }
    }

    /// A step of a shard's assembler.
    pub(crate) fn step<T>(
        &mut self,
        node: usize,
        shard: usize,
        work: impl FnOnce(&mut ShardState, &Step<'_>, &mut Effects) -> T,
    ) -> Option<T> {
        let (now, settings) = (self.clock(), Arc::clone(&self.settings));
        let (limiters, limits) = (Arc::clone(&self.limiters), Arc::clone(&self.limits));
        let Node {
            disk,
            process,
            no_memory_until,
            ..
        } = &mut self.nodes[node];
        let side = &mut process.as_mut()?.sides[shard];
        let decided = LogDecided(&disk[shard]);
        let step = Step {
            decides: matches!(side.role, Role::Primary(_)) && side.decides,
            settings: &settings,
            limits: &limits,
            decided: &decided,
            limiters: &limiters,
            pressure: if *no_memory_until > self.now { 2 } else { 0 },
            now,
        };
        let outcome = work(&mut side.state, &step, &mut side.effects);
        side.state.check();
        Some(outcome)
    }

    /// Starts the work that waits for the disk and the frame builder.
    pub(crate) fn pump(&mut self, node: usize) {
        self.build(node);
        self.commit(node);
    }

    pub(crate) fn commit(&mut self, node: usize) {
        let is_slow = self.nodes[node].slow_disk_until > self.now;
        let boot = self.nodes[node].boot;
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        if process.committing.is_some() || process.queue.is_empty() {
            return;
        }
        process.committing = Some(std::mem::take(&mut process.queue));
        let (least, most) = if is_slow {
            (30 * MS, 150 * MS)
        } else {
            (300, 4 * MS)
        };
        self.soon(least, most, Event::Committed(node, boot));
    }

    /// A commit has ended: what was in it is durable.
    pub(crate) fn committed(&mut self, node: usize) {
        if self.nodes[node].fails_sync {
            self.log_event(|| format!("a sync of node {} fails", node + 1));
            self.crash(node);
            return self.soon(50 * MS, 400 * MS, Event::Restart(node));
        }
        let Node { disk, process, .. } = &mut self.nodes[node];
        let Some(process) = process.as_mut() else {
            return;
        };
        let landings = process.committing.take().unwrap_or_default();
        // One transaction: all of it is durable before any of it has an effect.
        for landing in &landings {
            if let Landing::Own(frame) | Landing::Replica(frame) = landing {
                for sent in frame.iter() {
                    disk[sent.shard].commit(sent.lsn, &sent.content);
                }
            }
        }
        let mut replies = Vec::new();
        let mut touched = BTreeSet::new();
        for landing in landings {
            match landing {
                Landing::Own(frame) => {
                    let Some(process) = self.nodes[node].process.as_mut() else {
                        return;
                    };
                    for sent in frame.iter() {
                        if let Role::Primary(primary) = &mut process.sides[sent.shard].role {
                            primary.durable_here(sent.lsn);
                        }
                        touched.insert(sent.shard);
                    }
                }
                Landing::Replica(frame) => self.landed(node, &frame, &mut touched),
                Landing::Replied(call, refused) => replies.push((call, refused)),
                Landing::Begin(call, begin) => self.prepare(node, call, begin),
            }
        }
        for shard in touched {
            self.advance(node, shard);
        }
        for (call, refused) in replies {
            self.answer(node, call, super::node::Answer::Replicated(refused));
        }
    }
}

/// Writes kept traces with a committed verdict to a block.
pub(crate) fn page(side: &mut Side, log: &mut ShardLog) {
    let name: &dyn Fn(&VerdictRecord) -> Arc<str> = &|_| Arc::from("errors");
    let everything = PagingScope {
        all: true,
        followed: true,
        bytes: u64::MAX,
    };
    let taken = side
        .state
        .collect_kept(UnixNanos(u64::MAX), everything, name);
    for kept in &taken {
        let known = log.blocks.entry(kept.trace_id).or_default();
        *known = kept.fragment.max(*known);
    }
    let paged: Vec<_> = taken.iter().map(|kept| kept.paged()).collect();
    side.state.paged(&paged);
}

/// Sets the position from which a restart reads: the first record that the assembler needs.
pub(crate) fn set_mark(side: &Side, log: &mut ShardLog) {
    log.mark = Lsn(side.state.low_water().0.saturating_sub(1));
}

/// The verdicts of the records that a replay reads.
fn window(log: &ShardLog) -> BTreeMap<TraceId, Vec<VerdictRecord>> {
    let mut window: BTreeMap<TraceId, Vec<VerdictRecord>> = BTreeMap::new();
    for (_, content) in log.behind(log.mark) {
        for record in content.verdicts() {
            let of_trace = window.entry(record.trace_id).or_default();
            of_trace.push(record.clone());
        }
    }
    window
}

fn replay(
    log: &ShardLog,
    window: &BTreeMap<TraceId, Vec<VerdictRecord>>,
    state: &mut ShardState,
    step: &Step<'_>,
    effects: &mut Effects,
) {
    let is_settled = |trace_id: TraceId, lsn: Lsn| {
        let mut verdicts = window.get(&trace_id).into_iter().flatten();
        verdicts.any(|record| match record.verdict {
            Verdict::Drop => lsn <= record.input_lsn,
            Verdict::Keep => log.blocks.get(&trace_id).is_some_and(|paged| lsn <= *paged),
        })
    };
    for (lsn, content) in log.behind(log.mark) {
        match &content.kind {
            Kind::Spans {
                batch,
                rows,
                repeated,
                ..
            } => {
                let wanted = rows.iter().copied().filter(|row| {
                    let span = batch.spans.get(*row as usize);
                    span.is_some_and(|span| !is_settled(span.trace_id, lsn))
                });
                let wanted: Vec<u32> = wanted.collect();
                match (wanted.is_empty(), repeated) {
                    (true, _) => state.advance(lsn),
                    (false, true) => drop(state.apply_repeated(lsn, batch, &wanted, step, effects)),
                    (false, false) => drop(state.apply(lsn, batch, &wanted, step, effects)),
                }
            }
            Kind::Verdicts { records, repeated } => {
                let left = records.iter().filter(|record| {
                    record.verdict == Verdict::Drop || !is_settled(record.trace_id, lsn)
                });
                let left: Vec<VerdictRecord> = left.cloned().collect();
                if *repeated {
                    state.apply_repeated_verdicts(lsn, &left, step, effects)
                } else {
                    state.verdicts_committed(lsn, &left, step, effects)
                }
            }
        }
        state.check();
    }
    let paged = state
        .kept_keys()
        .into_iter()
        .filter_map(|(tenant, trace, _)| {
            Some(spandrel_assembler::PagedTrace {
                tenant,
                trace_id: trace,
                fragment: *log.blocks.get(&trace)?,
            })
        });
    let paged: Vec<_> = paged.collect();
    state.paged(&paged);
}
