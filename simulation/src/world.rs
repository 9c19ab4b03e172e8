//! State that outlives the processes of a run: the disk, the store, the clock, the clients' queues and their record.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_runtime::Clock;
use spandrel_storage::disk::SimulatedDisk;
use tokio::sync::Notify;

use crate::check::{Exemptions, Keeps, LinkedKeeps, Violation, Workflows};
use crate::clock::SimulatedClock;
use crate::cold::SimulatedStore;
use crate::counters::Counters;
use crate::events::{EventLog, Printing};
use crate::faults::{Cause, Fired};
use crate::history::{Failure, History};
use crate::model::{RequestCounts, SpanRecord, TraceRecord};
use crate::plan::{Canary, Plan};
use crate::random::{Stream, stream};
use crate::workload::{Flow, Request, Workload};

/// Whether a run has one node or a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scene {
    /// One node, which knows everything while it runs.
    Alone,
    /// Several nodes: while faults strike, an answer may report that a node was not reached.
    Cluster,
}

/// The record of the linkers' work.
#[derive(Debug, Default)]
pub(crate) struct Linking {
    /// The time from which no fault and no move of a shard disturbs them, if the run has one.
    pub(crate) calm_since: Option<UnixNanos>,
    /// The last time at which a linker of a cluster had work, in milliseconds.
    pub(crate) busy_ms: u64,
    pub(crate) tally: LinkedKeeps,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) scene: Scene,
    pub(crate) clock: Arc<SimulatedClock>,
    pub(crate) log: Arc<EventLog>,
    pub(crate) disk: SimulatedDisk,
    pub(crate) store: SimulatedStore,
    pub(crate) tenants: Vec<TenantId>,
    pub(crate) flows: Vec<Flow>,
    linking: Mutex<Linking>,
    traces: Mutex<Vec<TraceRecord>>,
    history: Mutex<History>,
    keeps: Mutex<Keeps>,
    workflows: Mutex<Workflows>,
    queues: Mutex<Vec<VecDeque<Request>>>,
    clients: Mutex<ChaCha8Rng>,
    rudeness: Mutex<ChaCha8Rng>,
    /// The node's counters over all processes.
    pub(crate) counters: Counters,
    tally: Arc<Mutex<RequestCounts>>,
    /// The policy files that were in force, by version.
    policies: Mutex<BTreeMap<u32, String>>,
    violation: Mutex<Option<Violation>>,
    fired: Mutex<Fired>,
    exemptions: Mutex<Exemptions>,
    /// A fault has struck this process: data that the disk no longer returns is no violation.
    pub(crate) faulted: AtomicBool,
    /// Notified when a violation was found.
    pub(crate) stopped: Notify,
}

impl World {
    pub(crate) fn new(plan: Plan, printing: Printing, scene: Scene) -> Arc<Self> {
        use rand::Rng;
        let workload = Workload::of(&plan);
        let disk_seed = stream(plan.seed, Stream::Disk).next_u64();
        let disk = SimulatedDisk::new(disk_seed);
        if let Some(bytes) = plan.extras.disk_bytes {
            disk.set_capacity(bytes);
        }
        Arc::new(Self {
            clock: Arc::new(SimulatedClock::new()),
            log: Arc::new(EventLog::new(printing)),
            disk,
            store: SimulatedStore::new(plan.seed, plan.cold.clone()),
            tenants: workload.tenants,
            flows: workload.flows,
            linking: Mutex::default(),
            keeps: Mutex::default(),
            workflows: Mutex::default(),
            traces: Mutex::new(workload.traces),
            history: Mutex::new(workload.history),
            queues: Mutex::new(workload.queues),
            clients: Mutex::new(stream(plan.seed, Stream::Clients)),
            rudeness: Mutex::new(stream(plan.seed, Stream::Rudeness)),
            counters: Counters::default(),
            tally: Arc::default(),
            fired: Mutex::default(),
            exemptions: Mutex::default(),
            policies: Mutex::new(BTreeMap::from([(1, plan.policy_yaml())])),
            violation: Mutex::new(None),
            faulted: AtomicBool::new(false),
            stopped: Notify::new(),
            plan,
            scene,
        })
    }

    pub(crate) fn now(&self) -> UnixNanos {
        self.clock.now()
    }

    pub(crate) fn elapsed_ms(&self) -> u64 {
        self.clock.elapsed_nanos() / UnixNanos::PER_MILLI
    }

    pub(crate) fn note(&self, event: impl Into<String>) {
        self.log.note(self.clock.elapsed_nanos(), event.into());
    }

    /// Adds an event to the hash only.
    pub(crate) fn fold(&self, what: &str, numbers: &[u64]) {
        let bytes: Vec<u8> = numbers.iter().flat_map(|one| one.to_le_bytes()).collect();
        let at = self.clock.elapsed_nanos();
        self.log.fold(at, &[what.as_bytes(), &bytes]);
    }

    pub(crate) fn traces(&self) -> MutexGuard<'_, Vec<TraceRecord>> {
        self.traces.lock()
    }

    pub(crate) fn linking(&self) -> MutexGuard<'_, Linking> {
        self.linking.lock()
    }

    pub(crate) fn keeps(&self) -> MutexGuard<'_, Keeps> {
        self.keeps.lock()
    }

    pub(crate) fn workflows(&self) -> MutexGuard<'_, Workflows> {
        self.workflows.lock()
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// Records that the counts that a node has not saved and shared yet may be lost now.
    pub(crate) fn record_failure(&self, node: Option<NodeId>) {
        let at = self.now();
        self.history().failures.push(Failure { node, at });
    }

    pub(crate) fn queues(&self) -> MutexGuard<'_, Vec<VecDeque<Request>>> {
        self.queues.lock()
    }

    pub(crate) fn client_random(&self) -> MutexGuard<'_, ChaCha8Rng> {
        self.clients.lock()
    }

    /// Draws whether a strain with this rate strikes now, and counts it.
    pub(crate) fn strains(&self, cause: impl Into<Cause>, percent: u32) -> bool {
        let strikes = self.rudeness.lock().random_ratio(percent, 100);
        if strikes {
            self.fired(cause);
        }
        strikes
    }

    /// The clients' counts of their requests to this process.
    pub(crate) fn tally(&self) -> MutexGuard<'_, RequestCounts> {
        self.tally.lock()
    }

    /// The same, for a client to write to.
    pub(crate) fn shared_tally(&self) -> Arc<Mutex<RequestCounts>> {
        Arc::clone(&self.tally)
    }

    /// Counts a cause that took effect.
    pub(crate) fn fired(&self, cause: impl Into<Cause>) {
        self.fired.lock().add(cause);
    }

    pub(crate) fn all_fired(&self) -> Fired {
        self.fired.lock().clone()
    }

    /// Exemptions from the checks, once the faults of a cluster are over.
    pub(crate) fn exemptions(&self) -> MutexGuard<'_, Exemptions> {
        self.exemptions.lock()
    }

    pub(crate) fn policies(&self) -> MutexGuard<'_, BTreeMap<u32, String>> {
        self.policies.lock()
    }

    /// Falsifies the clients' record for a canary, in a kept trace with an error: other traces may lack spans.
    pub(crate) fn falsify(&self) {
        let Some(canary @ (Canary::ClaimedSpan | Canary::DeniedSpan)) = self.plan.canary else {
            return;
        };
        let now = self.now();
        let mut traces = self.traces();
        let kept = traces.iter_mut().find(|trace| trace.has_acked_error());
        let Some(trace) = kept else { return };
        let span = SpanRecord {
            is_error: false,
            sent: canary == Canary::ClaimedSpan,
            acked_at: (canary == Canary::ClaimedSpan).then_some(now),
        };
        let some = match canary {
            Canary::ClaimedSpan => Some(u64::MAX),
            _ => {
                let mut acked = trace.acked_after(UnixNanos(0));
                acked.next()
            }
        };
        if let Some(fingerprint) = some {
            trace.spans.insert(fingerprint, span);
        }
    }

    /// The error that a canary adds to each count of a series.
    pub(crate) fn miscount(&self) -> f64 {
        match self.plan.canary {
            Some(Canary::SpanCountedTwice) => 1.0,
            Some(Canary::SpanNotCounted) => -1.0,
            _ => 0.0,
        }
    }

    /// Records the first violation and ends the run.
    pub(crate) fn violate(&self, violation: Violation) {
        self.note(format!("VIOLATION {violation}"));
        self.violation.lock().get_or_insert(violation);
        self.stopped.notify_one();
    }

    pub(crate) fn violation(&self) -> Option<Violation> {
        self.violation.lock().clone()
    }
}
