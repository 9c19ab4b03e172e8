//! Steps the machines and the network, injects faults, and acts as the operator.

use std::sync::Arc;

use parking_lot::Mutex;
use rand::Rng;
use spandrel_cluster::copies::lacking_cells;
use spandrel_model::ids::UnixNanos;
use spandrel_raft::ClusterState;
use spandrel_storage::disk::DiskImage;

use super::TICK_MS;
use super::fleet::{Fleet, Order, Stage};
use super::host::{process_disk, run_process};
use super::kernel::Kernel;
use super::machine::{Machine, Presence, Process, Ticked};
use super::network::Network;
use super::plan::Planned;
use super::streams::host;
use crate::check::{
    Violation, gone_from, has_very_late_spans, note_keeps, retained_until, violation,
};
use crate::faults::FaultKind;
use crate::limits::LINKER_REST_MS;
use crate::model::TraceRecord;
use crate::random::{Stream, stream};

/// Milliseconds after which a process that ended by itself is started again.
pub(super) const RESTART_MS: u64 = 1_000;
/// Milliseconds after the last fault within which the cluster must come to rest.
pub(super) const REST_MS: u64 = 120_000;
/// Milliseconds that a check of everything through one node may take.
const CHECK_MS: u64 = 120_000;
/// Milliseconds after a skip of time within which every node has done its periodic work.
const NOTICE_MS: u64 = 20_000;
/// Milliseconds between two turns of the operator.
const OPERATOR_MS: u64 = 100;
/// Turns of the operator until it repeats an order.
const ORDER_TURNS: u64 = 10;
/// Size of a disk without a fault: 1 TiB.
pub(super) const DISK_BYTES: u64 = 1 << 40;

/// The run is over: a promise is broken.
pub(super) struct Broken;

type Kernels = Arc<Mutex<Vec<Option<Kernel>>>>;

pub(super) struct Driver {
    pub(super) fleet: Arc<Fleet>,
    pub(super) network: Network,
    pub(super) machines: Vec<Machine>,
    kernels: Kernels,
    /// Faults that wait until every shard has its replicas.
    pub(super) postponed: Vec<Planned>,
    /// Places whose nodes are leaving.
    pub(super) leaving: Vec<usize>,
    turns_taken: u64,
}

impl Driver {
    pub(super) fn new(fleet: Arc<Fleet>, seed: u64) -> Self {
        let plan = &fleet.plan;
        let mut network = Network::new(plan.places, plan.latency_ms, seed);
        let kernels: Kernels = Arc::new(Mutex::new(vec![None; plan.places]));
        for place in 0..plan.places {
            let slots = Arc::clone(&kernels);
            let world = Arc::clone(&fleet.world);
            network.sim.host(host(place), move || {
                let (kernel, serve) = Kernel::new(Arc::clone(&world));
                slots.lock()[place] = Some(kernel);
                async move {
                    serve.await;
                    Ok(())
                }
            });
        }
        let machine = |place| {
            if place < plan.nodes {
                Machine {
                    again_ms: plan.first_start_ms(place),
                    ..Machine::new(Presence::Here)
                }
            } else {
                Machine::new(Presence::Later)
            }
        };
        Self {
            machines: (0..plan.places).map(machine).collect(),
            network,
            kernels,
            postponed: Vec::new(),
            leaving: Vec::new(),
            turns_taken: 0,
            fleet,
        }
    }

    pub(super) fn run(&mut self) {
        if self.faults().is_ok() && self.rest().is_ok() {
            let _ = self.checks();
        }
    }

    /// Ends all processes.
    pub(super) fn end_all(&mut self) -> Result<(), Violation> {
        let ended = (0..self.machines.len()).map(|place| {
            let kept = self.fleet.kill(place);
            self.machines[place].process = None;
            kept
        });
        ended.collect()
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.network.now_ms()
    }

    pub(super) fn fail(&self, invariant: &'static str, problem: String) -> Broken {
        self.fleet.world.violate(violation(invariant, problem));
        Broken
    }

    pub(super) fn record(&self, kept: Result<(), Violation>) {
        if let Err(found) = kept {
            self.fleet.world.violate(found);
        }
    }

    /// Notes the keeps in all journals, before these forget them.
    pub(super) fn note_keeps(&self) {
        for disk in &self.fleet.disks {
            self.record(note_keeps(&self.fleet.world, disk));
        }
    }

    /// The places where nodes are, or should be.
    pub(super) fn here(&self) -> Vec<usize> {
        let machines = self.machines.iter().enumerate();
        let here = machines.filter(|(_, machine)| machine.presence == Presence::Here);
        here.map(|(place, _)| place).collect()
    }

    pub(super) fn runs(&self, place: usize) -> bool {
        self.machines[place].process.is_some()
    }

    /// Whether the node has started and is not paused.
    pub(super) fn serves(&self, place: usize) -> bool {
        let started = self.fleet.places()[place].now.settings.is_some();
        self.runs(place) && started && self.machines[place].paused_until_ms <= self.now_ms()
    }

    pub(super) fn kernel(&self, place: usize) -> Option<Kernel> {
        self.kernels.lock()[place].clone()
    }

    fn step(&mut self) -> Result<(), Broken> {
        let now = self.now_ms();
        self.fleet.world.clock.step_to(now * 1_000_000);
        for place in 0..self.machines.len() {
            self.tick(place, now);
        }
        if let Err(error) = self.network.sim.step() {
            return Err(self.fail("answer", format!("the simulation: {error}")));
        }
        self.watch(now);
        if now.is_multiple_of(OPERATOR_MS) {
            self.operate();
        }
        self.record(self.fleet.check_owners());
        match self.fleet.world.violation() {
            None => Ok(()),
            Some(_) => Err(Broken),
        }
    }

    fn tick(&mut self, place: usize, now: u64) {
        let machine = &mut self.machines[place];
        let Some(process) = &mut machine.process else {
            return;
        };
        if machine.paused_until_ms > now {
            process.miss();
            return self.fleet.stands_still(place, now);
        }
        if std::mem::take(&mut machine.paused_until_ms) > 0 {
            self.fleet.note(place, "continues");
            self.fleet.fired(FaultKind::Pause);
        }
        match process.tick() {
            Ticked::Runs => self.record(self.fleet.check_halt(place, now)),
            Ticked::Ended => self.ended(place, now),
            Ticked::Panicked(panic) => {
                let problem = format!("node {}: {panic}", place + 1);
                self.fail("panic", problem);
            }
        }
    }

    /// A process has ended by itself.
    fn ended(&mut self, place: usize, now: u64) {
        self.end(place, now + RESTART_MS);
        if std::mem::take(&mut self.machines[place].stops) {
            self.fleet.fired(FaultKind::Stop);
        }
        let (refused, is_image) = {
            let mut places = self.fleet.places();
            (places[place].refused.take(), places[place].is_image)
        };
        match refused {
            Some(_) if is_image => {
                self.fleet.fired(FaultKind::OldDisk);
                self.wipe(place);
            }
            Some(reason) => {
                self.fail("start", reason);
            }
            None => {}
        }
    }

    /// Kills the process.
    pub(super) fn end(&mut self, place: usize, again_ms: u64) {
        let kept = self.fleet.kill(place);
        self.record(kept);
        if let Some(kernel) = self.kernel(place) {
            kernel.exit();
        }
        let machine = &mut self.machines[place];
        machine.process = None;
        machine.paused_until_ms = 0;
        machine.again_ms = again_ms;
    }

    /// Cuts the power of the machine.
    pub(super) fn power_off(&mut self, place: usize, again_ms: u64) {
        self.end(place, again_ms);
        if self.fleet.disks[place].power_loss() > 0 {
            self.fleet.fired(FaultKind::TornWrite);
        }
        self.network.cut_off(&[place]);
        self.network.sim.crash(host(place));
        self.machines[place].is_off = true;
    }

    /// Empties the directory: its node is gone for good.
    pub(super) fn wipe(&mut self, place: usize) {
        self.fleet.note(place, "its directory is emptied");
        self.note_keeps();
        self.fleet.disks[place].restore(&DiskImage::default());
        let node = {
            let mut places = self.fleet.places();
            let here = &mut places[place];
            here.disks += 1;
            here.is_image = false;
            here.image = None;
            here.node.take()
        };
        if let Some(node) = node {
            self.fleet.forget(node);
            self.fleet.world.record_failure(Some(node));
        }
    }

    fn begin_process(&mut self, place: usize) {
        if std::mem::take(&mut self.machines[place].is_off) {
            self.network.reconnect(&[place]);
            self.network.sim.bounce(host(place));
        }
        let Some(kernel) = self.kernel(place) else {
            return;
        };
        let fleet = &self.fleet;
        let disk = process_disk(fleet, place);
        if let Some(operations) = self.machines[place].dies_after.take() {
            disk.fail_power_after(operations);
        }
        fleet.begin_process(place, disk.clone());
        let (starts, counters) = {
            let places = fleet.places();
            (places[place].starts, places[place].now.counters.clone())
        };
        fleet.note(place, &format!("process {starts} begins"));
        let seed = fleet.plan.node.seed ^ ((place as u64) << 40) ^ (starts << 20);
        let seed = stream(seed, Stream::Runtime).next_u64();
        let main = run_process(Arc::clone(fleet), place, kernel, disk);
        match Process::begin(seed, counters, main) {
            Ok(process) => self.machines[place].process = Some(process),
            Err(error) => {
                self.fail("start", format!("no runtime: {error}"));
            }
        }
        self.plan_next_kill(place);
    }

    /// Kills processes that halt or lose their power, and starts those that are due.
    fn watch(&mut self, now: u64) {
        for place in 0..self.machines.len() {
            if self.fleet.takes_power_loss(place) {
                self.power_off(place, now + RESTART_MS);
            }
            let is_killed = self.fleet.places()[place].now.is_killed;
            if is_killed || self.fleet.has_halted(place) {
                self.end(place, now + RESTART_MS);
            }
            self.storm(place, now);
            let machine = &self.machines[place];
            let waits = machine.process.is_none() && machine.presence == Presence::Here;
            if waits && now >= machine.again_ms {
                self.begin_process(place);
            }
        }
    }

    /// Acts as the operator: removes nodes that are gone, and stops a leaving node once it has handed over its shards.
    fn operate(&mut self) {
        self.turns_taken += 1;
        let Some(state) = self.fleet.newest() else {
            return;
        };
        let is_turn = self.turns_taken.is_multiple_of(ORDER_TURNS);
        let mut gone = self.fleet.gone();
        // A stop takes seconds, and a node that is removed before its end halts.
        for place in self.leaving.iter().filter(|place| self.runs(**place)) {
            let stopping = self.fleet.places()[*place].node;
            gone.retain(|node| Some(*node) != stopping);
        }
        let running: Vec<usize> = self.here();
        for node in gone.iter().filter(|node| state.nodes.contains_key(node)) {
            let other = running.iter().find(|place| self.serves(**place));
            if let (Some(place), true) = (other, is_turn) {
                self.fleet.order(*place, Order::Remove(*node));
            }
        }
        for place in self.leaving.clone() {
            let node = self.fleet.places()[place].node;
            let Some(node) = node else { continue };
            let gone_for_good = !state.nodes.contains_key(&node);
            let named = state
                .shard_map
                .iter()
                .any(|record| record.nodes().any(|other| other == node));
            let leaves = state
                .nodes
                .get(&node)
                .is_some_and(|record| record.state == spandrel_raft::state::NodeState::Draining);
            let here = self.machines[place].presence == Presence::Here;
            if here && leaves && !named && self.serves(place) {
                self.fleet.stop(place);
                self.fleet.forget(node);
                // Another fault may keep its last counts from the others.
                if !self.fleet.plan.is_sequential {
                    self.fleet.world.record_failure(Some(node));
                }
                self.machines[place].presence = Presence::Gone;
                if let Some(other) = self.here().first() {
                    self.fleet.move_clients(place, *other);
                }
            } else if here && !leaves && is_turn {
                self.fleet.order(place, Order::Leave);
            } else if !here && gone_for_good {
                self.fleet.fired(FaultKind::Leave);
                self.leaving.retain(|other| *other != place);
            }
        }
        self.begin_postponed(&state);
    }

    fn faults(&mut self) -> Result<(), Broken> {
        let faults = self.fleet.plan.faults.clone();
        let begins = faults.iter().map(|planned| (planned.at_ms, true, planned));
        let ends = faults
            .iter()
            .map(|planned| (planned.at_ms + planned.for_ms, false, planned));
        let mut turns: Vec<(u64, bool, &Planned)> = begins.chain(ends).collect();
        turns.sort_by_key(|(at, begins, _)| (*at, *begins));
        for (at, begins, planned) in turns {
            while self.now_ms() < at {
                self.step()?;
            }
            if begins {
                self.begin_fault(planned);
                self.run_outage(planned)?;
            } else {
                self.end_fault(planned);
            }
        }
        let last = self.fleet.plan.node.span_ms;
        while self.now_ms() < last {
            self.step()?;
        }
        Ok(())
    }

    fn rest(&mut self) -> Result<(), Broken> {
        self.end_faults();
        self.note_keeps();
        self.fleet.set_stage(Stage::Settling);
        let until = self.now_ms() + REST_MS;
        while let Some(busy_reason) = self.busy_reason() {
            if self.now_ms() > until {
                let problem = format!("no rest {REST_MS} ms after the last fault: {busy_reason}");
                return Err(self.fail("liveness", problem));
            }
            self.pass(100)?;
        }
        self.pass(self.fleet.plan.quiet_ms())?;
        let until = self.now_ms() + REST_MS;
        while self.now_ms() < self.fleet.world.linking().busy_ms + LINKER_REST_MS {
            if self.now_ms() > until {
                return Err(self.fail("liveness", "a linker does not come to rest".to_owned()));
            }
            self.pass(100)?;
        }
        // If a cell that a query needs stays without a whole copy, P5 fails.
        let is_copying = |state: Arc<ClusterState>| lacking_cells(&state) > 0;
        while self.now_ms() < until && self.fleet.newest().is_some_and(is_copying) {
            self.pass(100)?;
        }
        Ok(())
    }

    pub(super) fn busy_reason(&self) -> Option<String> {
        let left = self.leaving.first();
        let left = left.map(|place| format!("node {} has not left yet", place + 1));
        left.or_else(|| self.fleet.busy_reason(&self.here()))
    }

    pub(super) fn pass(&mut self, ms: u64) -> Result<(), Broken> {
        let until = self.now_ms() + ms.max(TICK_MS);
        while self.now_ms() < until {
            self.step()?;
        }
        Ok(())
    }

    fn checks(&mut self) -> Result<(), Broken> {
        if let Some(state) = self.fleet.newest() {
            let gone = self.fleet.gone();
            let mut exemptions = self.fleet.world.exemptions();
            exemptions.exempt_lost_data(&state, &gone);
            let gaps = exemptions.allow_gaps();
            drop(exemptions);
            if gaps {
                self.fleet
                    .world
                    .note("not everything has a holder any more");
            }
        }
        self.note_keeps();
        self.fleet.world.falsify();
        let here = self.here();
        for place in &here {
            self.stage(*place, Stage::Checking(*place))?;
        }
        if let Some(place) = here.first() {
            self.stage(*place, Stage::Comparing(*place))?;
            self.stage(*place, Stage::Counting(*place))?;
        }
        self.delete_blocks()?;
        self.move_hours()?;
        self.move_by_age()?;
        self.leap()?;
        let world = Arc::clone(&self.fleet.world);
        if let Some(place) = here.last().filter(|_| has_very_late_spans(&world)) {
            self.send_very_late_spans(*place)?;
        }
        if !world.plan.outlives_retention() {
            return self.erase();
        }
        let retention = |trace: &TraceRecord| world.plan.retention_of(&trace.tenant);
        let mut traces = world.traces().clone();
        traces.sort_by_key(retention);
        let mut tiers = traces.chunk_by(|one, other| retention(one) == retention(other));
        tiers.try_for_each(|traces| self.check_expiry(&here, traces))
    }

    /// Checks everything shortly before the first of these traces may expire, and again once the last one must have expired.
    fn check_expiry(&mut self, here: &[usize], traces: &[TraceRecord]) -> Result<(), Broken> {
        let world = Arc::clone(&self.fleet.world);
        let until = traces
            .iter()
            .map(|trace| retained_until(&world.plan, trace));
        self.skip_to(
            until
                .min()
                .map(|first| first.minus(CHECK_MS * UnixNanos::PER_MILLI)),
        )?;
        for place in here {
            self.stage(*place, Stage::Checking(*place))?;
        }
        let gone = traces
            .iter()
            .filter_map(|trace| gone_from(&world.plan, trace));
        let gone = gone.max();
        if world.plan.cold.is_some() {
            world.clock.skip(gone.map_or(0, |at| at.since(world.now())));
            self.expire_archives(&traces.iter().map(|trace| trace.tenant.clone()).collect())?;
        } else {
            self.skip_to(gone)?;
        }
        for place in here {
            self.stage(*place, Stage::Expiring(*place))?;
        }
        Ok(())
    }

    /// Advances all clocks to this time, and lets the nodes react.
    pub(super) fn skip_to(&mut self, at: Option<UnixNanos>) -> Result<(), Broken> {
        let world = &self.fleet.world;
        let left = at.map_or(0, |at| at.since(world.now()));
        world.clock.skip(left);
        world.note(format!("{} s pass at once", left / UnixNanos::PER_SECOND));
        self.pass(NOTICE_MS)
    }

    /// Lets the node at a place run its checks to the end.
    pub(super) fn stage(&mut self, place: usize, stage: Stage) -> Result<(), Broken> {
        self.fleet.set_stage(stage);
        self.await_stage(place, stage)
    }

    pub(super) fn await_stage(&mut self, place: usize, stage: Stage) -> Result<(), Broken> {
        let until = self.now_ms() + CHECK_MS;
        while !self.fleet.take_checked(place) {
            if self.now_ms() > until {
                let problem = format!("{stage:?} does not end");
                return Err(self.fail("liveness", problem));
            }
            self.step()?;
        }
        Ok(())
    }
}
