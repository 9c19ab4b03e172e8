//! State shared by the processes of a run and the driver that steps them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use spandrel_actors::Node;
use spandrel_model::ids::NodeId;
use spandrel_model::ports::Query;
use spandrel_raft::state::NodeState;
use spandrel_raft::{ClusterState, Settings};
use spandrel_runtime::Site;
use spandrel_storage::disk::{DiskImage, SimulatedDisk};
use tokio::sync::{Notify, mpsc, watch};

use super::compare::Copies;
use super::plan::ClusterPlan;
use crate::check::HostedQuery;
use crate::check::{LateStep, Owners, Violation, everything_sent_is_counted, violation};
use crate::clock::OffsetClock;
use crate::cold::ProcessStore;
use crate::counters::Counters;
use crate::disk::{DiskFault, ProcessDisk};
use crate::faults::FaultKind;
use crate::limits::HALT_MS;
use crate::model::RequestCounts;
use crate::random::{Stream, stream};
use crate::world::World;

/// Milliseconds in which a cluster has elected a leader and marked a lost node down.
const FAILOVER_MS: u64 = 2_000;

/// The stage of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Clients send, faults strike.
    Faults,
    /// The faults are over: the cluster settles.
    Settling,
    /// The node at this place is checked with all queries.
    Checking(usize),
    /// The node at this place compares the replicas.
    Comparing(usize),
    /// The node at this place compares the counts of all nodes.
    Counting(usize),
    /// The node at this place counts the copies of each kept span, and compares them with the last count.
    CountingCopies(usize),
    /// The node at this place fetches every trace.
    Fetching(usize),
    /// The node at this place gets spans of traces that the journals have forgotten.
    VeryLate(usize, LateStep),
    /// The node at this place gets traces with a secret.
    Leaking(usize),
    /// The node at this place is told to erase them.
    Erasing(usize),
    /// The node at this place is checked after their erasure.
    Erased(usize),
    /// The node at this place is checked for expired traces.
    Expiring(usize),
    /// The clock at this place has leapt. Its node is checked before and after the correction.
    Leapt(usize),
    /// Hours are archived, move or expire while the store has faults. The node at this place also searches.
    Ageing(usize),
}

/// An operator's order to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Order {
    /// Leave the cluster.
    Leave,
    /// Remove another node.
    Remove(NodeId),
    /// Change the policy.
    ChangePolicy,
}

/// The process at a place.
#[derive(Default)]
pub(super) struct ProcessState {
    disk: Option<ProcessDisk>,
    pub(super) store: Option<ProcessStore>,
    stop: Arc<Notify>,
    pub(super) settings: Option<Settings>,
    /// Time at which the node had started, in milliseconds.
    pub(super) started_ms: u64,
    query: Option<HostedQuery>,
    /// Queries only the node's own data.
    alone: Option<Arc<dyn Query>>,
    orders: Option<mpsc::UnboundedSender<Order>>,
    pub(super) tally: Arc<Mutex<RequestCounts>>,
    pub(super) counters: Counters,
    /// Its disk has failed: it may halt, and must restart before the final checks.
    pub(super) has_disk_fault: bool,
    /// The power failed.
    lost_power: bool,
    /// Time of a failure after which it must halt, in milliseconds.
    must_halt_since: Option<u64>,
    /// That failure.
    must_halt_for: Option<DiskFault>,
    halted: bool,
    /// It has reached a point at which it is killed.
    pub(super) is_killed: bool,
    /// It has stopped cleanly.
    pub(super) has_stopped: bool,
    checked: bool,
    /// The settings at the last check.
    seen: Option<Arc<ClusterState>>,
}

/// State of a place that outlives its processes.
#[derive(Default)]
pub(super) struct Place {
    pub(super) starts: u64,
    /// Number of its disk, counted from 0.
    pub(super) disks: u64,
    pub(super) has_started: bool,
    /// The id of the node, once it has started.
    pub(super) node: Option<NodeId>,
    /// Bytes of the credit pool of the next processes, if it is a small one.
    pub(super) small_pool: Option<u64>,
    /// Milliseconds that work on the disk takes at most.
    slow_ms: u64,
    /// Until then operations on the disk hang, in milliseconds.
    hangs_until_ms: u64,
    /// An image of the directory.
    pub(super) image: Option<DiskImage>,
    /// The directory is an old image: the cluster must refuse it.
    pub(super) is_image: bool,
    /// Why the last start was refused for good.
    pub(super) refused: Option<String>,
    pub(super) now: ProcessState,
}

pub(super) struct Fleet {
    pub(super) world: Arc<World>,
    pub(super) plan: ClusterPlan,
    pub(super) disks: Vec<SimulatedDisk>,
    pub(super) clocks: Vec<Arc<OffsetClock>>,
    stage: watch::Sender<Stage>,
    places: Mutex<Vec<Place>>,
    /// Which place each client exports to.
    clients: Mutex<Vec<usize>>,
    owners: Mutex<Owners>,
    /// Nodes whose directories are gone for good.
    gone: Mutex<BTreeSet<NodeId>>,
    random: Mutex<ChaCha8Rng>,
    /// Draws the rare events within nodes.
    sites: Mutex<ChaCha8Rng>,
    /// The number of nodes that had each kept span at the last count.
    pub(super) copies: Mutex<Copies>,
    /// The time of the last lost disk.
    pub(super) disk_lost_ms: Mutex<Option<u64>>,
}

impl Fleet {
    pub(super) fn new(world: Arc<World>, plan: ClusterPlan, disks: Vec<SimulatedDisk>) -> Self {
        let clock = |_| Arc::new(OffsetClock::new(Arc::clone(&world.clock)));
        let clients = 0..plan.node.clients;
        Self {
            clocks: (0..plan.places).map(clock).collect(),
            places: Mutex::new(disks.iter().map(|_| Place::default()).collect()),
            clients: Mutex::new(clients.map(|number| number % plan.nodes).collect()),
            random: Mutex::new(stream(plan.node.seed, Stream::Operators)),
            sites: Mutex::new(stream(plan.node.seed, Stream::Sites)),
            stage: watch::Sender::new(Stage::Faults),
            owners: Mutex::default(),
            copies: Mutex::default(),
            disk_lost_ms: Mutex::default(),
            gone: Mutex::default(),
            world,
            plan,
            disks,
        }
    }

    pub(super) fn places(&self) -> MutexGuard<'_, Vec<Place>> {
        self.places.lock()
    }

    pub(super) fn note(&self, place: usize, event: &str) {
        self.world.note(format!("node {}: {event}", place + 1));
    }

    pub(super) fn fired(&self, kind: FaultKind) {
        self.world.fired(kind);
    }

    /// Whether a rare event happens at a site within a node.
    pub(super) fn draw_rare_event(&self, place: usize, site: Site) -> bool {
        let Some(rate) = self.plan.sites.get(&site) else {
            return false;
        };
        let happens = *self.stage.borrow() == Stage::Faults
            && self.sites.lock().random_range(0..1_000) < *rate
            && !(site == Site::FalseAlarm && self.has_just_lost_disk());
        if happens {
            self.world.fired(site);
            self.world.fold(site.describe().0, &[place as u64]);
        }
        happens
    }

    /// Whether the cluster may not have noticed a lost disk yet. A false alarm would then be a second failure at the same
    /// time, and leave the lost replica as the only one in sync.
    fn has_just_lost_disk(&self) -> bool {
        let lost_ms = *self.disk_lost_ms.lock();
        lost_ms.is_some_and(|at| self.world.elapsed_ms() < at + FAILOVER_MS)
    }

    /// A random number below `bound`.
    pub(super) fn below(&self, bound: u64) -> u64 {
        self.random.lock().random_range(0..bound.max(1))
    }

    pub(super) fn set_stage(&self, stage: Stage) {
        self.world.note(format!("{stage:?}"));
        self.stage.send_replace(stage);
    }

    pub(super) fn stages(&self) -> watch::Receiver<Stage> {
        self.stage.subscribe()
    }

    /// Records the start of a process on its disk.
    pub(super) fn begin_process(&self, place: usize, disk: ProcessDisk) {
        let mut places = self.places();
        let here = &mut places[place];
        here.starts += 1;
        here.refused = None;
        here.now.disk = Some(disk);
    }

    /// Records that the node has started. The receiver yields the operator's orders.
    pub(super) fn started(
        &self,
        place: usize,
        node: &Node,
    ) -> Result<mpsc::UnboundedReceiver<Order>, Violation> {
        let (orders, receiver) = mpsc::unbounded_channel();
        let mut places = self.places();
        let here = &mut places[place];
        here.now.settings = Some(node.settings().clone());
        here.now.started_ms = self.world.elapsed_ms();
        here.now.query = Some(HostedQuery::here(node.query()));
        here.now.alone = Some(node.query_local());
        here.now.orders = Some(orders);
        here.has_started = true;
        here.node = Some(node.settings().node());
        if here.is_image {
            let problem = format!("node {} runs from an old image of its directory", place + 1);
            return Err(violation("old_image", problem));
        }
        Ok(receiver)
    }

    pub(super) fn stop_signal(&self, place: usize) -> Arc<Notify> {
        Arc::clone(&self.places()[place].now.stop)
    }

    /// Asks the process to stop.
    pub(super) fn stop(&self, place: usize) {
        self.places()[place].now.stop.notify_one();
    }

    /// Sends an order; false when no node runs there.
    pub(super) fn order(&self, place: usize, order: Order) -> bool {
        let places = self.places();
        let orders = places[place].now.orders.as_ref();
        orders.is_some_and(|orders| orders.send(order).is_ok())
    }

    /// Arms a fault of the disk of a running process.
    pub(super) fn arm(&self, place: usize, arm: impl FnOnce(&ProcessDisk)) {
        if let Some(disk) = &self.places()[place].now.disk {
            arm(disk);
        }
    }

    pub(super) fn set_slow(&self, place: usize, ms: u64) {
        self.places()[place].slow_ms = ms;
    }

    /// Lets operations on the disk hang until then.
    pub(super) fn hang(&self, place: usize, until_ms: u64) {
        self.places()[place].hangs_until_ms = until_ms;
    }

    /// How long work on the disk takes now.
    pub(super) fn disk_takes(&self, place: usize) -> Duration {
        let (most, hangs_until_ms) = {
            let places = self.places();
            (places[place].slow_ms, places[place].hangs_until_ms)
        };
        let hangs_ms = hangs_until_ms.saturating_sub(self.world.elapsed_ms());
        if hangs_ms > 0 {
            return Duration::from_millis(hangs_ms);
        }
        if most == 0 {
            return Duration::ZERO;
        }
        Duration::from_millis(self.below(most + 1))
    }

    pub(super) fn record_disk_fault(&self, place: usize, fault: &DiskFault) {
        self.note(place, &format!("fault: {fault:?}"));
        let node = self.places()[place].node;
        self.world.record_failure(node);
        let has_started = self.places()[place].now.settings.is_some();
        self.fired(match fault {
            DiskFault::Power if has_started => FaultKind::PowerLoss,
            DiskFault::Power => FaultKind::CrashInStart,
            DiskFault::Sync(_) => FaultKind::FailedSync,
            DiskFault::Write(_) => FaultKind::FailedWrite,
            DiskFault::Rewritten(path) => {
                let process = &mut self.places()[place].now;
                if process.must_halt_for == Some(DiskFault::Write(path.clone())) {
                    process.must_halt_since = None;
                }
                return;
            }
            DiskFault::Read(_) => FaultKind::FailedRead,
            DiskFault::Full => FaultKind::FullDisk,
        });
        let now_ms = self.world.elapsed_ms();
        let mut places = self.places();
        let process = &mut places[place].now;
        process.has_disk_fault = true;
        process.lost_power |= *fault == DiskFault::Power;
        if fault.must_halt() {
            process.must_halt_since.get_or_insert(now_ms);
            // No later write repairs a failed sync.
            let is_sync = matches!(fault, DiskFault::Sync(_));
            if is_sync || process.must_halt_for.is_none() {
                process.must_halt_for = Some(fault.clone());
            }
        }
    }

    /// Records that the node halts, which only a fault of its disk justifies.
    pub(super) fn halted(&self, place: usize, reason: &str) {
        self.note(place, &format!("halts: {reason}"));
        let mut places = self.places();
        places[place].now.halted = true;
        let expected = places[place].now.has_disk_fault || places[place].is_image;
        drop(places);
        if !expected {
            let problem = format!("node {} halts without a fault: {reason}", place + 1);
            self.world.violate(violation("halt", problem));
        }
    }

    pub(super) fn takes_power_loss(&self, place: usize) -> bool {
        std::mem::take(&mut self.places()[place].now.lost_power)
    }

    pub(super) fn has_halted(&self, place: usize) -> bool {
        self.places()[place].now.halted
    }

    /// Postpones the time by which a paused process must halt.
    pub(super) fn stands_still(&self, place: usize, now_ms: u64) {
        if let Some(since) = &mut self.places()[place].now.must_halt_since {
            *since = now_ms;
        }
    }

    /// Checks that a node halts soon after a fault of its disk.
    pub(super) fn check_halt(&self, place: usize, now_ms: u64) -> Result<(), Violation> {
        let since = self.places()[place].now.must_halt_since;
        if since.is_none_or(|since| now_ms <= since + HALT_MS) {
            return Ok(());
        }
        let problem = format!(
            "node {} runs {HALT_MS} ms after its disk has failed it",
            place + 1
        );
        Err(violation("halt", problem))
    }

    /// Kills the process: nothing reaches the disk any more, not even from destructors. Compares its counters with the
    /// counts of its clients.
    pub(super) fn kill(&self, place: usize) -> Result<(), Violation> {
        let mut places = self.places();
        let process = std::mem::take(&mut places[place].now);
        let node = places[place].node;
        drop(places);
        if let Some(disk) = &process.disk {
            disk.kill();
            // A stop does not wait long for the last save.
            let fired = self.world.all_fired();
            let delays = [FaultKind::SlowDisk, FaultKind::HungDisk, FaultKind::Pause];
            let may_be_late = delays.iter().any(|kind| fired.of(*kind) > 0);
            if !process.has_stopped || process.has_disk_fault || may_be_late {
                self.world.record_failure(node);
            }
        }
        if let Some(store) = &process.store {
            store.count_crash();
        }
        if process.settings.is_none() {
            return Ok(());
        }
        let tally = *process.tally.lock();
        everything_sent_is_counted(&process.counters, &tally)
    }

    /// The clients that export to a place.
    pub(super) fn clients_of(&self, place: usize) -> Vec<usize> {
        let clients = self.clients.lock();
        let mine = clients.iter().enumerate().filter(|(_, at)| **at == place);
        mine.map(|(number, _)| number).collect()
    }

    /// Moves the clients of a node that has left.
    pub(super) fn move_clients(&self, from: usize, to: usize) {
        for at in self.clients.lock().iter_mut().filter(|at| **at == from) {
            *at = to;
        }
    }

    /// Records that the directory of a node is gone for good.
    pub(super) fn forget(&self, node: NodeId) {
        self.gone.lock().insert(node);
    }

    pub(super) fn gone(&self) -> BTreeSet<NodeId> {
        self.gone.lock().clone()
    }

    /// The settings as each running node knows them, by place.
    pub(super) fn views(&self) -> Vec<(usize, Arc<ClusterState>)> {
        let places = self.places();
        let views = places.iter().enumerate().filter_map(|(place, here)| {
            let settings = here.now.settings.as_ref();
            settings.map(|settings| (place, settings.state()))
        });
        views.collect()
    }

    /// The newest settings that any running node knows.
    pub(super) fn newest(&self) -> Option<Arc<ClusterState>> {
        let views = self.views().into_iter().map(|(_, state)| state);
        views.max_by_key(|state| state.applied_index)
    }

    /// The query ports of all running nodes.
    pub(super) fn queries(&self) -> Vec<HostedQuery> {
        let places = self.places();
        let queries = places.iter().filter_map(|here| here.now.query.clone());
        queries.collect()
    }

    /// Queries that read only one node's own data, by node.
    pub(super) fn alone(&self) -> Vec<(NodeId, Arc<dyn Query>)> {
        let places = self.places();
        let alone = places
            .iter()
            .filter_map(|here| here.node.zip(here.now.alone.clone()));
        alone.collect()
    }

    /// Checks the settings of all nodes that have changed since the last call.
    pub(super) fn check_owners(&self) -> Result<(), Violation> {
        let mut owners = self.owners.lock();
        for here in self.places().iter_mut() {
            let Some(settings) = &here.now.settings else {
                continue;
            };
            let state = settings.state();
            let seen = here.now.seen.as_ref();
            if seen.is_some_and(|seen| Arc::ptr_eq(seen, &state)) {
                continue;
            }
            owners.see(&state, seen.map(Arc::as_ref))?;
            here.now.seen = Some(state);
        }
        let known = owners.policies();
        let mut policies = self.world.policies();
        if known.len() > policies.len() {
            policies.extend(known.clone());
        }
        Ok(())
    }

    pub(super) fn checked(&self, place: usize) {
        self.places()[place].now.checked = true;
    }

    /// Whether the node has finished its checks; resets the answer.
    pub(super) fn take_checked(&self, place: usize) -> bool {
        std::mem::take(&mut self.places()[place].now.checked)
    }

    /// Why the cluster of the nodes at these places is not at rest; `None` when it is.
    pub(super) fn busy_reason(&self, here: &[usize]) -> Option<String> {
        let waiting: usize = self
            .world
            .queues()
            .iter()
            .map(std::collections::VecDeque::len)
            .sum();
        for place in here {
            let settings = self.places()[*place].now.settings.clone();
            let Some(settings) = settings else {
                return Some(format!("node {} does not run", place + 1));
            };
            if settings.leader().is_none() {
                return Some(format!("node {} knows no leader", place + 1));
            }
            if let Some(reason) = self.incomplete_reason(&settings.state(), here.len()) {
                return Some(format!("as node {} sees it: {reason}", place + 1));
            }
        }
        (waiting > 0).then(|| format!("{waiting} requests are not acknowledged"))
    }

    /// Why a cluster of so many nodes is not complete; `None` when it is.
    pub(super) fn incomplete_reason(&self, state: &ClusterState, nodes: usize) -> Option<String> {
        let up = state.nodes.values();
        let up = up.filter(|node| node.state == NodeState::Up).count();
        if up != nodes || state.nodes.len() != nodes {
            let known = state.nodes.len();
            return Some(format!("{up} of {known} nodes are up, not {nodes}"));
        }
        let copies = usize::from(self.plan.replication).min(nodes);
        let shards = (0..).zip(&state.shard_map);
        for (shard, record) in shards {
            if record.isr.len() != copies || !record.joining.is_empty() {
                return Some(format!("shard {shard} is not settled: {record:?}"));
            }
        }
        None
    }
}
