//! State that all actors of a node share.

use std::path::Path;
use std::sync::Arc;

use spandrel_assembler::CompiledSettings;
use spandrel_model::credit::CreditPool;
use spandrel_model::ids::{Bucket, NodeId, TenantId, UnixNanos};
use spandrel_model::tenancy::{ErasedTraces, Erasure, Limit};
use spandrel_raft::ClusterState;

use crate::admission::background::{Background, Load};
use crate::admission::error_reserve::ErrorReserve;
use crate::admission::fair_shares::FairShares;
use crate::admission::pressure::Pressure;
use crate::admission::reads::Reads;
use crate::admission::scans::Scans;
use crate::budget::memory::MemoryBudget;
use crate::cold::Archives;
use crate::counts::Counts;
use crate::env::Env;
use crate::env::jobs::Jobs;
use crate::flow_inbox::FlowInbox;
use crate::limits::SCAN_CREDIT_SHARE;
use crate::quotas::Quotas;
use crate::series_cache::SeriesCache;
use crate::settings::derived::Derived;
use crate::settings::in_force::SettingsInForce;
use crate::settings::rules_in_force::RulesInForce;
use crate::settings::samplers::Samplers;
use crate::status::bounds::Bounds;
use crate::status::copy_progress::CopyProgress;
use crate::status::gauges::Gauges;
use crate::status::stage::{Stage, StageCounters};
use crate::storage::Storage;

pub struct Shared {
    pub env: Env,
    pub node: NodeId,
    pub storage: Storage,
    /// The archives of the cold tier.
    pub cold: Archives,
    /// The statistics of services and the edges between them.
    pub counts: Counts,
    pub flows: FlowInbox,
    pub settings: SettingsInForce,
    /// Memory for requests, trace entries and queries.
    pub pool: Arc<CreditPool>,
    pub pressure: Pressure,
    pub bounds: Arc<Bounds>,
    pub copy_progress: CopyProgress,
    /// Limits and use of the tenants.
    pub quotas: Quotas,
    pub fair_shares: FairShares,
    pub error_reserve: ErrorReserve,
    pub reads: Reads,
    pub scans: Scans,
    pub background: Background,
    pub series_cache: SeriesCache,
    pub rules: RulesInForce,
    pub samplers: Samplers,
    pub gauges: Gauges,
    /// The settings that were last searched for a new erasure.
    erasures: Derived<()>,
    stages: StageCounters,
    jobs: Jobs,
}

impl Shared {
    pub fn new(
        env: Env,
        node: NodeId,
        (storage, data_dir): (Storage, &Path),
        settings: Arc<CompiledSettings>,
        pool: Arc<CreditPool>,
    ) -> Self {
        let credit_bytes = pool.capacity();
        let reads = Reads::new(&pool);
        Self {
            gauges: Gauges::new(storage.router.shards()),
            cold: Archives::new(&env, data_dir, MemoryBudget { credit_bytes }),
            counts: Counts::new(&env, node, data_dir, &pool),
            flows: FlowInbox::new(pool.capacity()),
            settings: SettingsInForce::new(settings),
            pressure: Pressure::default(),
            bounds: Arc::default(),
            copy_progress: CopyProgress::default(),
            quotas: Quotas::default(),
            fair_shares: FairShares::new(pool.capacity()),
            error_reserve: ErrorReserve::new(&pool),
            scans: Scans::new(&reads, credit_bytes / SCAN_CREDIT_SHARE, env.cores()),
            reads,
            background: Background::new(env.cores()),
            series_cache: SeriesCache::new(MemoryBudget { credit_bytes }),
            rules: RulesInForce::default(),
            samplers: Samplers::default(),
            erasures: Derived::default(),
            stages: StageCounters::new(),
            jobs: Jobs::default(),
            env,
            node,
            storage,
            pool,
        }
    }

    pub fn memory(&self) -> MemoryBudget {
        let credit_bytes = self.pool.capacity();
        MemoryBudget { credit_bytes }
    }

    /// The files of buckets before this one are needed by no tenant.
    pub fn expired_before(&self, state: &ClusterState) -> Bucket {
        let now = self.env.expiry_time();
        let longest = self.quotas.retentions(state, now).longest();
        self.storage.expired_before(now, longest)
    }

    /// The present, for a command that covers all traces so far and whose bound stays on record. After a leap of its clock,
    /// a single node goes no further than its last commit, so that it does not record a wrong year without need.
    pub fn present(&self, state: &ClusterState) -> UnixNanos {
        let now = self.env.now();
        if state.nodes.len() > 1 {
            return now;
        }
        let commits = self
            .storage
            .journal
            .slices()
            .into_iter()
            .filter_map(|slice| slice.last_commit);
        commits
            .fold(self.env.expiry_time(), UnixNanos::max)
            .min(now)
    }

    /// The traces of a tenant in buckets before this one are hidden: other tenants may still need the files.
    pub fn hidden_before(&self, tenant: &TenantId) -> Bucket {
        let limits = self.quotas.last_limits();
        let expired = match limits.of(tenant).value(Limit::Retention) {
            None => Bucket(0),
            Some(seconds) => self.storage.expired_before(self.env.now(), seconds),
        };
        expired.max(self.quotas.kept_from(tenant))
    }

    /// The erased traces in these settings or in later ones. The journal hides them from then on.
    pub fn erased(&self, state: &ClusterState) -> Arc<ErasedTraces> {
        let journal = &self.storage.journal;
        self.erasures.get(state, |state| {
            if Erasure::last(state) > journal.erased().erasure {
                journal.hide(ErasedTraces::of(state));
            }
        });
        journal.erased()
    }

    /// The start of the recovery window. Like the trimming of journals, it does not follow a leap of the clock.
    pub fn window_start(&self) -> UnixNanos {
        let now = self.env.expiry_time();
        now.minus(self.storage.recovery_window_nanos)
    }

    /// Whether the policy in force gives a tenant, or else its tier, the priority `low`.
    pub fn has_low_priority(&self, tenant: &TenantId) -> bool {
        let (settings, limits) = (self.settings.load(), self.quotas.last_limits());
        let tier = limits.of(tenant).tier();
        settings.current().set().has_low_priority(tenant, tier)
    }

    /// Runs a step of a stage and counts its processor time.
    pub fn measured<T>(&self, stage: Stage, step: impl FnOnce() -> T) -> T {
        self.measure_sampled(stage, 1, step)
    }

    /// Measures one of `steps` steps of a kind, and counts its processor time for all of them.
    pub fn measure_sampled<T>(&self, stage: Stage, steps: u64, step: impl FnOnce() -> T) -> T {
        let clock = &self.env.clock;
        let before = clock.thread_cpu_nanos();
        let result = step();
        let used = clock.thread_cpu_nanos().saturating_sub(before);
        self.stages.add(stage, used * steps);
        if matches!(
            stage,
            Stage::Scan | Stage::Frame | Stage::Commit | Stage::Page | Stage::Index
        ) {
            self.scans.note_ingest(used * steps);
        }
        result
    }

    /// Runs blocking work of a stage and counts its processor time.
    pub async fn block<T: Send + 'static>(
        self: &Arc<Self>,
        stage: Stage,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let shared = Arc::clone(self);
        let work = move || shared.measured(stage, work);
        self.env.block(work).await
    }

    /// Runs a step of blocking work that nobody waits for, within the [budget](Background) of such work. A step should take
    /// at most some hundred milliseconds, because other steps wait for it.
    pub async fn in_background<T: Send + 'static>(
        self: &Arc<Self>,
        stage: Stage,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let load = || match (self.pressure.own(), self.scans.is_ingest_idle()) {
            (2.., _) => Load::Pressed,
            (_, false) => Load::Busy,
            (_, true) => Load::Idle,
        };
        self.background.step(self.block(stage, work), load).await
    }

    /// Runs work of a stage that needs only the processor, for this many bytes. Small work runs in the calling task,
    /// because another thread costs two thread switches.
    pub async fn compute<T: Send + 'static>(
        self: &Arc<Self>,
        stage: Stage,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if bytes <= self.env.inline_work_bytes() {
            return self.measured(stage, work);
        }
        self.block(stage, work).await
    }

    /// Spawns background work of an actor. A panic in it would leave the actor waiting forever, so it stops the node;
    /// the next start replays the durable data.
    pub fn spawn_job(&self, what: &'static str, job: impl Future<Output = ()> + Send + 'static) {
        // One type for all jobs: otherwise tokio's code for a task would be compiled four times for each of them.
        self.jobs.spawn(&self.env, what, Box::pin(job));
    }

    /// Cancels the jobs and waits for their end: they hold the journal open, and a new start on the directory would share
    /// it with them. To be called after the actors have stopped, because actors wait for their jobs.
    pub async fn end_jobs(&self) {
        self.jobs.end().await;
    }
}
