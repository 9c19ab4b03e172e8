//! One process of a single node: it starts the node on the disk as the last process left it, runs clients, and ends by
//! a fault or by plan. It has a runtime of its own, and everything in it ends with that runtime.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::{Rng, RngExt};
use spandrel_actors::membership::{JoinSecret, NodeStart};
use spandrel_actors::{Node, NodeOptions};
use spandrel_link::NoLinks;
use spandrel_model::ids::UnixNanos;
use spandrel_model::ports::Query;
use spandrel_model::settings::Kind;
use spandrel_model::tenancy::Author;
use spandrel_raft::ClusterSeed;
use spandrel_raft::state::NodeAddresses;
use spandrel_runtime::{BlockingMode, Buggify, Clock, Env, Site};
use tokio::runtime::{Builder, RngSeed, Runtime};
use tokio::sync::Notify;

use crate::check::{
    HostedQuery, LateStep, Phase, Violation, await_catalogue, check_all, check_trace,
    counts_are_true, credit_is_held_by_entries, credit_within_pool, everything_sent_is_counted,
    expired_traces_are_gone, halts_after_failed_sync, is_pressed, linked_keeps_follow_seeds,
    note_keeps, retained_until, search_is_exact, series_are_plausible, very_late_fault,
    very_late_spans_are_kept, violation,
};
use crate::client::Client;
use crate::clock::OffsetClock;
use crate::cold::{ProcessStore, check_aged, operate, search_meanwhile};
use crate::disk::{DiskFault, ProcessDisk, ProcessDiskParts};
use crate::faults::FaultKind;
use crate::leap::Leap;
use crate::limits::{AMPLE_CREDIT_BYTES, DISK_RESERVE_BYTES, HALT_MS, LINKER_REST_MS};
use crate::model::RequestCounts;
use crate::operators;
use crate::plan::{Fault, Plan, ProcessPlan};
use crate::random::{Stream, stream};
use crate::world::World;

/// Milliseconds between two checks of a trace while spans arrive.
const SAMPLE_MS: u64 = 700;
/// The power fails within so many operations of the disk after very late spans are sent.
const LATE_POWER_OPERATIONS: u64 = 40;

/// The purpose of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Clients send, until a fault or the plan ends it.
    Faulty(ProcessPlan),
    /// Clients send the rest; everything is decided, checked, written out and checked again.
    Settling,
    /// Everything is checked once more after a start.
    Checking,
    /// Hours are archived, move or expire while the store has faults, until this time or a crash.
    Ageing { until_ms: u64 },
    /// That work finishes, and everything is checked.
    Aged,
    /// Spans come after the journal has forgotten their traces.
    VeryLate,
    /// The clock leaps and is corrected.
    Leaping(Leap),
}

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// Without a fault: the process may be killed or was stopped.
    Planned,
    /// The power is gone.
    PowerLoss,
    /// A sync failed, and the process stopped.
    FailedSync,
    /// It was killed in the middle of work for the cold tier.
    Killed,
    /// A promise was broken.
    Violated,
}

/// Signals of disk faults and of the node.
#[derive(Default)]
struct Signals {
    struck: Mutex<Option<DiskFault>>,
    halted: AtomicBool,
    killed: AtomicBool,
    changed: Notify,
}

impl Signals {
    fn struck(&self) -> Option<DiskFault> {
        self.struck.lock().clone()
    }

    fn has_struck(&self) -> bool {
        self.struck().is_some()
    }
}

/// The directory of the node.
pub(crate) fn data_dir() -> PathBuf {
    PathBuf::from("/data")
}

/// Runs one process; `number` counts them from 0.
pub(crate) fn run_process(world: &Arc<World>, number: u64, purpose: Purpose) -> End {
    world.note(format!("process {number} begins: {purpose:?}"));
    let runtime = match runtime(world, number) {
        Ok(runtime) => runtime,
        Err(error) => {
            world.violate(violation("start", format!("no runtime: {error}")));
            return End::Violated;
        }
    };
    let signals = Arc::new(Signals::default());
    *world.tally() = RequestCounts::default();
    world.faulted.store(false, Ordering::Relaxed);
    let disk = process_disk(world, &signals);
    let told = Arc::clone(&signals);
    let store = ProcessStore::new(world, &disk, move || {
        told.killed.store(true, Ordering::Relaxed);
        told.changed.notify_one();
    });
    let (ending, ended_at) = runtime.block_on(async {
        world.clock.begin_process();
        let task = tokio::spawn(run_node(Arc::clone(world), (disk.clone(), store.clone()), Arc::clone(&signals), purpose));
        let end = tokio::select! {
            biased;
            () = world.stopped.notified() => End::Violated,
            end = ending(world, &signals) => end,
            result = task => match result {
                // Answers may fail while the disk does.
                _ if signals.has_struck() => ending(world, &signals).await,
                Ok(Ok(())) => End::Planned,
                Ok(Err(found)) => { world.violate(found); End::Violated }
                Err(panic) => { world.violate(violation("answer", format!("the harness panicked: {panic}"))); End::Violated }
            },
        };
        let has_stopped = matches!(purpose, Purpose::Faulty(plan) if plan.fault == Fault::Stop);
        if !has_stopped || end != End::Planned {
            world.record_failure(None);
        }
        (end, world.clock.elapsed_nanos())
    });
    // From here on nothing reaches the disk, not even from a destructor.
    disk.kill();
    world.clock.publish();
    drop(runtime);
    if matches!(ending, End::PowerLoss | End::Killed) {
        store.count_crash();
    }
    let pause_ms = match purpose {
        Purpose::Faulty(plan) => plan.pause_ms,
        _ => 1_000,
    };
    let loses_power = match (ending, purpose) {
        (End::PowerLoss, _) => true,
        (End::FailedSync, Purpose::Faulty(plan)) => {
            matches!(
                plan.fault,
                Fault::FailedSync {
                    then_power: true,
                    ..
                }
            )
        }
        (End::Planned, Purpose::Settling) => true,
        _ => false,
    };
    if loses_power && world.disk.power_loss() > 0 {
        world.fired(FaultKind::TornWrite);
    }
    world
        .clock
        .end_process(ended_at, pause_ms * UnixNanos::PER_MILLI);
    world.note(format!(
        "process {number} ended: {ending:?}, power lost: {loses_power}"
    ));
    ending
}

fn runtime(world: &Arc<World>, number: u64) -> std::io::Result<Runtime> {
    let mut random = stream(world.plan.seed, Stream::Runtime);
    random.set_word_pos(u128::from(number) * 64);
    let clock = Arc::clone(&world.clock);
    Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&random.next_u64().to_le_bytes()))
        .on_before_task_poll(move |_| clock.publish())
        .build()
}

fn process_disk(world: &Arc<World>, signals: &Arc<Signals>) -> ProcessDisk {
    let (noting, told) = (Arc::clone(world), Arc::clone(signals));
    ProcessDisk::new(ProcessDiskParts {
        inner: world.disk.clone(),
        clock: Arc::clone(&world.clock),
        log: Arc::clone(&world.log),
        canary: world.plan.canary,
        on_strike: Box::new(move |struck| {
            noting.note(format!("fault: {struck:?}"));
            noting.record_failure(None);
            let kind = match struck {
                DiskFault::Power => FaultKind::PowerLoss,
                DiskFault::Sync(_) => FaultKind::FailedSync,
                DiskFault::Write(_) => FaultKind::FailedWrite,
                DiskFault::Read(_) => FaultKind::FailedRead,
                // The node refuses spans and continues.
                DiskFault::Full => return noting.fired(FaultKind::FullDisk),
                DiskFault::Rewritten(_) => return,
            };
            noting.fired(kind);
            noting.faulted.store(true, Ordering::Relaxed);
            *told.struck.lock() = Some(struck);
            told.changed.notify_one();
        }),
    })
}

/// Waits until a fault has ended the process.
async fn ending(world: &Arc<World>, signals: &Signals) -> End {
    signals.changed.notified().await;
    match signals.struck() {
        Some(DiskFault::Power) => End::PowerLoss,
        Some(DiskFault::Sync(path)) => {
            tokio::time::sleep(Duration::from_millis(HALT_MS)).await;
            let halted = signals.halted.load(Ordering::Relaxed);
            match halts_after_failed_sync(&path, halted) {
                Ok(()) => End::FailedSync,
                Err(found) => {
                    world.violate(found);
                    End::Violated
                }
            }
        }
        _ if signals.killed.load(Ordering::Relaxed) => End::Killed,
        _ => {
            world.violate(violation(
                "halt",
                "the node stopped itself though no fault had struck",
            ));
            End::Violated
        }
    }
}

fn environment(
    world: &Arc<World>,
    (disk, store): (&ProcessDisk, &ProcessStore),
    signals: &Arc<Signals>,
) -> Env {
    let (noting, told) = (Arc::clone(world), Arc::clone(signals));
    let (disk_of_process, clock) = (disk.clone(), world.clock.clone());
    let drawn = AtomicU64::new(0);
    Env {
        clock: world.clock.clone(),
        disk: Arc::new(disk.clone()),
        blocking: BlockingMode::inline(),
        halt: Arc::new(move |reason| {
            if disk_of_process.is_dead() {
                // The call comes from a destructor after the end of the process.
                return;
            }
            noting.note(format!("the node halts: {reason}"));
            told.halted.store(true, Ordering::Relaxed);
            told.changed.notify_one();
        }),
        links: Arc::new(NoLinks),
        stores: Arc::new(store.clone()),
        // Single nodes make no join tokens, so secrets only have to differ.
        secret: Arc::new(move || {
            let mut secret = [0; 32];
            let number = clock.now().0 + drawn.fetch_add(1, Ordering::Relaxed);
            secret[..8].copy_from_slice(&number.to_le_bytes());
            secret
        }),
        start_phase: Arc::new(drop),
        buggify: Buggify::default(),
        page_sizes: world.plan.strain.page_sizes,
    }
}

fn node_options(world: &World, purpose: Purpose) -> NodeOptions {
    // Each search takes 4 MiB.
    let searches = !matches!(purpose, Purpose::Faulty(_));
    let options = options_of(&world.plan);
    NodeOptions {
        credit_bytes: if searches {
            AMPLE_CREDIT_BYTES
        } else {
            options.credit_bytes
        },
        ..options
    }
}

/// The options of a single node that founds its cluster.
pub(crate) fn options_of(plan: &Plan) -> NodeOptions {
    let mut random = stream(plan.seed, Stream::Product);
    NodeOptions {
        data_dir: data_dir(),
        credit_bytes: plan.credit_bytes,
        frame_cache_bytes: 1 << 20,
        // Some frames have no filter.
        filter_bytes: 64 << 10,
        store_cache_bytes: 4 << 20,
        recovery_window_seconds: plan.window_seconds,
        journal_max_bytes: 1 << 40,
        disk_reserve_bytes: Some(DISK_RESERVE_BYTES),
        bucket_nanos: plan.bucket_seconds * UnixNanos::PER_SECOND,
        require_tenant: false,
        start: NodeStart::Found,
        join_secret: Some(JoinSecret::from_text("simulated")),
        seed: ClusterSeed {
            cluster_id: random.next_u64().max(1),
            routing_key: random.next_u64(),
            shards: plan.shards,
            replication: 1,
            retention_seconds: plan.retention_seconds,
            policy_yaml: plan.policy_yaml(),
        },
        new_disk_id: random.next_u64().max(1),
        addresses: NodeAddresses {
            link: "simulated:1".to_owned(),
            http: "simulated:2".to_owned(),
            grpc: "simulated:3".to_owned(),
        },
        zone: String::new(),
    }
}

/// Runs the node and its clients, until the process ends by plan.
async fn run_node(
    world: Arc<World>,
    (disk, store): (ProcessDisk, ProcessStore),
    signals: Arc<Signals>,
    purpose: Purpose,
) -> Result<(), Violation> {
    let fault = match purpose {
        Purpose::Faulty(plan) => Some(plan.fault),
        _ => None,
    };
    if let Some(Fault::PowerInRecovery(operations)) = fault {
        disk.fail_power_after(operations);
    }
    let mut env = environment(&world, (&disk, &store), &signals);
    let clock = Arc::new(OffsetClock::new(Arc::clone(&world.clock)));
    if let Purpose::Leaping(leap) = purpose {
        clock.set_offset_ms(if leap.is_at_start { leap.ahead_ms } else { 0 });
        env.clock = clock.clone();
    }
    if fault.is_some() {
        let world = Arc::clone(&world);
        let percent = world.plan.strain.failing_percent;
        env.buggify =
            Buggify::new(move |site| site == Site::PagingFails && world.strains(site, percent));
    }
    let options = node_options(&world, purpose);
    world.exemptions().had_small_pool |= options.credit_bytes < AMPLE_CREDIT_BYTES;
    let node = match Node::start(options, env).await {
        Ok(node) => node,
        Err(error) => {
            world.note(format!("the start fails: {error}"));
            return Err(violation("start", error.to_string()));
        }
    };
    let recovery = node.recovery;
    world.note(format!(
        "started: {} frames, {} spans replayed",
        recovery.frames, recovery.spans
    ));
    if recovery.lost_frames + recovery.lost_slices > 0 {
        let lost = format!(
            "{} frames and {} slices are lost",
            recovery.lost_frames, recovery.lost_slices
        );
        return Err(violation("P1", lost));
    }
    let counters = world.counters.since_now();
    create_tenants(&world, &node).await?;
    let policy = node.admin().settings().current(Kind::POLICY);
    world.policies().insert(policy.version, policy.text);
    let query = node.query();
    if world.plan.cold.is_some() {
        // The checks need the shard of each trace to read the receipts.
        world
            .exemptions()
            .exempt_lost_data(&node.cluster(), &BTreeSet::new());
    }
    operate(&world, &node, &store);
    await_catalogue(&world, &query).await;
    match purpose {
        Purpose::Faulty(_) | Purpose::Settling => check_all(&world, &query, Phase::Running).await?,
        Purpose::Checking => check_all(&world, &query, Phase::Settled).await?,
        Purpose::Ageing { .. } | Purpose::Aged | Purpose::VeryLate | Purpose::Leaping(_) => {}
    }
    match fault {
        Some(Fault::PowerAfter(operations)) => disk.fail_power_after(operations),
        Some(Fault::FailedSync { syncs, .. }) => disk.fail_sync(syncs),
        _ => {}
    }
    match purpose {
        Purpose::Faulty(plan) => {
            let mut clients = clients(&world, &node);
            operators(&world, &node, &mut clients);
            let length = Duration::from_millis(plan.length_ms);
            let sampled = tokio::time::timeout(length, sample(&world, &query)).await;
            sampled.unwrap_or(Ok(()))?;
            credit_within_pool(&node.credit())?;
            if is_pressed(&node.credit()) {
                world.fired(FaultKind::MemoryPressure);
            }
            everything_sent_is_counted(&counters, &world.tally())?;
            if plan.fault == Fault::Kill {
                world.fired(FaultKind::Kill);
            }
            if plan.fault == Fault::Stop {
                world.fired(FaultKind::Stop);
                clients.abort_all();
                node.stop().await;
            }
        }
        Purpose::Settling => {
            world.linking().calm_since = Some(world.now());
            let mut clients = clients(&world, &node);
            while clients.join_next().await.is_some() {}
            everything_sent_is_counted(&counters, &world.tally())?;
            settle(&world, &node).await?;
        }
        Purpose::Checking => {
            search_is_exact(&world, &query).await?;
            counts_are_true(&world, &[HostedQuery::here(query)]).await?;
        }
        Purpose::Ageing { until_ms } => {
            let left = Duration::from_millis(until_ms.saturating_sub(world.elapsed_ms()));
            let checks = async {
                tokio::select! {
                    biased;
                    result = search_meanwhile(&world, &query) => result,
                    result = sample(&world, &query) => result,
                }
            };
            tokio::time::timeout(left, checks).await.unwrap_or(Ok(()))?;
        }
        Purpose::Leaping(leap) => leap.strike(&world, &node, &clock).await?,
        Purpose::Aged => check_aged(&world, &node).await?,
        Purpose::VeryLate => very_late(&world, &node, &disk).await?,
    }
    Ok(())
}

/// Takes the steps that no earlier process has ended.
async fn very_late(world: &Arc<World>, node: &Node, disk: &ProcessDisk) -> Result<(), Violation> {
    let client = Client::of(world, node, world.shared_tally());
    let done = world.workflows().done;
    for step in LateStep::ALL.into_iter().filter(|step| Some(*step) > done) {
        if step == LateStep::End
            && done.is_none()
            && let Some(mut random) = very_late_fault(world)
        {
            disk.fail_power_after(random.random_range(1..LATE_POWER_OPERATIONS));
        }
        very_late_spans_are_kept(&client, &*node.admin(), step).await?;
        note_keeps(world, &world.disk)?;
    }
    Ok(())
}

async fn create_tenants(world: &World, node: &Node) -> Result<(), Violation> {
    let admin = node.admin();
    let known = admin.settings().tenants();
    for tenant in world
        .tenants
        .iter()
        .filter(|tenant| !known.contains(tenant))
    {
        let created = admin
            .create_tenant(&Author::default(), tenant.clone())
            .await;
        created.map_err(|error| violation("answer", format!("tenant {tenant}: {error}")))?;
    }
    operators::set_tiers(world, node.tenants()).await
}

fn clients(world: &Arc<World>, node: &Node) -> tokio::task::JoinSet<()> {
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..world.plan.clients {
        let client = Client {
            number,
            ..Client::of(world, node, world.shared_tally())
        };
        tasks.spawn(client.run());
    }
    tasks
}

/// Starts the operators, who change settings while clients send.
fn operators(world: &Arc<World>, node: &Node, tasks: &mut tokio::task::JoinSet<()>) {
    let extras = world.plan.extras;
    if let Some(every_ms) = extras.reload_every_ms {
        tasks.spawn(operators::reload(Arc::clone(world), node.admin(), every_ms));
    }
    if let Some(every_ms) = extras.promote_every_ms {
        tasks.spawn(operators::promote(
            Arc::clone(world),
            node.query(),
            every_ms,
        ));
    }
}

/// Checks random traces while spans arrive.
async fn sample(world: &Arc<World>, query: &Arc<dyn Query>) -> Result<(), Violation> {
    let mut random = stream(world.plan.seed ^ world.elapsed_ms(), Stream::Samples);
    loop {
        tokio::time::sleep(Duration::from_millis(SAMPLE_MS)).await;
        let count = world.traces().len();
        let number = random.random_range(0..count);
        let observed = check_trace(world, query, number, Phase::Running).await?;
        series_are_plausible(world, query, (number, &observed)).await?;
    }
}

/// Lets time pass. Just before the first trace may expire, all traces must still be there.
async fn idle(world: &Arc<World>, query: &Arc<dyn Query>) -> Result<(), Violation> {
    let whole = Duration::from_secs(world.plan.idle_seconds);
    let over = tokio::time::Instant::now() + whole;
    let first = {
        let traces = world.traces();
        traces
            .iter()
            .map(|trace| retained_until(&world.plan, trace))
            .min()
    };
    let last_moment = first.map(|first| first.minus(UnixNanos::PER_SECOND));
    let left = last_moment.map(|at| Duration::from_nanos(at.since(world.now())));
    if let Some(left) = left.filter(|left| !left.is_zero() && *left < whole) {
        tokio::time::sleep(left).await;
        check_all(world, query, Phase::Settled).await?;
    }
    tokio::time::sleep_until(over).await;
    Ok(())
}

/// Waits until every trace is decided, and the linker is at rest.
async fn rest(world: &World, node: &Node) {
    tokio::time::sleep(Duration::from_millis(
        world.plan.quiet_ms() - LINKER_REST_MS,
    ))
    .await;
    let mut steps = None;
    while steps.replace(node.linker_steps()) != steps {
        tokio::time::sleep(Duration::from_millis(LINKER_REST_MS)).await;
    }
}

/// Waits until everything is decided, checks, flushes, checks, idles and checks.
async fn settle(world: &Arc<World>, node: &Node) -> Result<(), Violation> {
    let query = node.query();
    rest(world, node).await;
    check_all(world, &query, Phase::Settled).await?;
    linked_keeps_follow_seeds(world, &query).await?;
    search_is_exact(world, &query).await?;
    let flushed = node.admin().flush().await;
    flushed.map_err(|error| violation("answer", format!("flush: {error}")))?;
    check_all(world, &query, Phase::Settled).await?;
    search_is_exact(world, &query).await?;
    credit_is_held_by_entries(&node.credit())?;
    counts_are_true(world, &[HostedQuery::here(node.query())]).await?;
    idle(world, &query).await?;
    check_all(world, &query, Phase::Settled).await?;
    expired_traces_are_gone(world, &query).await?;
    search_is_exact(world, &query).await?;
    credit_is_held_by_entries(&node.credit())
}
