//! One process: a node, from its start to its end, and the clients that export to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::{Rng, RngExt};
use spandrel_actors::membership::NodeStart;
use spandrel_actors::{Node, NodeOptions};
use spandrel_model::ports::Query;
use spandrel_model::tenancy::Author;
use spandrel_raft::ClusterSeed;
use spandrel_raft::state::NodeAddresses;
use spandrel_runtime::{BlockingMode, Buggify, Env};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::compare::{compare_replicas, copies_stay};
use super::fleet::{Fleet, Order, Stage};
use super::kernel::Kernel;
use super::streams::{SimulatedLinks, address};
use crate::check::{
    Phase, Violation, await_catalogue, check_all, check_trace, counts_are_true,
    credit_is_held_by_entries, credit_within_pool, erase_secret, expired_traces_are_gone,
    expiry_is_paused, is_pressed, leak_secret, linked_keeps_follow_seeds,
    nothing_expired_by_the_leap, only_erased_traces_are_gone, search_is_exact,
    series_are_plausible, very_late_spans_are_kept, violation,
};
use crate::client::Client;
use crate::cold::{ProcessStore, SLOW_MS, operate, search_meanwhile};
use crate::disk::{ProcessDisk, ProcessDiskParts};
use crate::faults::FaultKind;
use crate::operators::set_tiers;
use crate::process::options_of;
use crate::random::{Stream, stream};

/// Attempts to remove a node with a lost disk without data loss, before the loss is accepted.
const REMOVALS_WITHOUT_LOSS: u32 = 8;
/// Milliseconds between two checks of a trace while spans arrive.
const SAMPLE_MS: u64 = 900;
/// Milliseconds between two hashes of a node's memory state.
const STATE_MS: u64 = 100;
/// Milliseconds between two checks for clients whose node has left.
const ADOPT_MS: u64 = 500;
/// Text of the refusal of a directory that is too old.
const OLD_DIRECTORY: &str = "this data directory is an older copy";

/// Runs one process of the node at a place. Returns when it has ended by itself.
pub(super) async fn run_process(
    fleet: Arc<Fleet>,
    place: usize,
    kernel: Kernel,
    disk: ProcessDisk,
) {
    let killing = Arc::clone(&fleet);
    let kill = move || killing.places()[place].now.is_killed = true;
    let store = ProcessStore::new(&fleet.world, &disk, kill);
    fleet.places()[place].now.store = Some(store.clone());
    let env = environment(&fleet, place, (&disk, &store), kernel);
    let node = match Node::start(options(&fleet, place), env).await {
        Ok(node) => node,
        Err(error) => {
            // The driver restarts a node that cannot join now.
            fleet.note(place, &format!("the start fails: {error}"));
            if error.reason.contains(OLD_DIRECTORY) {
                fleet.places()[place].refused = Some(error.reason);
            }
            return;
        }
    };
    let recovery = &node.recovery;
    fleet.note(
        place,
        &format!(
            "started: {} frames, {} spans replayed",
            recovery.frames, recovery.spans
        ),
    );
    if recovery.lost_frames + recovery.lost_slices > 0 {
        let lost = format!(
            "{} frames and {} slices are lost",
            recovery.lost_frames, recovery.lost_slices
        );
        return fleet.world.violate(violation("P1", lost));
    }
    operate(&fleet.world, &node, &store);
    let served = match fleet.started(place, &node) {
        Ok(orders) => serve(&fleet, place, node, orders).await,
        Err(found) => Err(found),
    };
    if let Err(found) = served {
        super::compare::explain(&fleet, &found).await;
        fleet.world.violate(found);
    }
}

async fn serve(
    fleet: &Arc<Fleet>,
    place: usize,
    node: Node,
    orders: mpsc::UnboundedReceiver<Order>,
) -> Result<(), Violation> {
    let mut clients = JoinSet::new();
    let (mut stages, stop) = (fleet.stages(), fleet.stop_signal(place));
    let query = node.query();
    let work = async {
        create_tenants(fleet, &node).await;
        loop {
            let stage = *stages.borrow_and_update();
            match stage {
                Stage::Faults => {
                    let mut changed = stages.clone();
                    tokio::select! {
                        biased;
                        _ = changed.changed() => {}
                        result = sample(fleet, place, &node, &query) => result?,
                    }
                }
                Stage::Ageing(searcher) => {
                    let mut changed = stages.clone();
                    tokio::select! {
                        biased;
                        _ = changed.changed() => {}
                        result = search_meanwhile(&fleet.world, &query), if searcher == place => result?,
                        result = sample(fleet, place, &node, &query) => result?,
                    }
                }
                Stage::Checking(turn) if turn == place => {
                    // Not earlier: the first such setting needs all nodes.
                    set_tiers(&fleet.world, node.tenants()).await?;
                    check(fleet, place, &node, &query).await?;
                    fleet.checked(place);
                    let _ = stages.changed().await;
                }
                Stage::Comparing(turn) if turn == place => {
                    compare_replicas(fleet).await?;
                    linked_keeps_follow_seeds(&fleet.world, &query).await?;
                    fleet.checked(place);
                    let _ = stages.changed().await;
                }
                Stage::Counting(turn) if turn == place => {
                    counts_are_true(&fleet.world, &fleet.queries()).await?;
                    fleet.checked(place);
                    let _ = stages.changed().await;
                }
                Stage::CountingCopies(turn) if turn == place => {
                    copies_stay(fleet).await?;
                    fleet.checked(place);
                    let _ = stages.changed().await;
                }
                Stage::Fetching(turn) if turn == place => {
                    check_all(&fleet.world, &query, Phase::Settled).await?;
                    fleet.checked(place);
                    let _ = stages.changed().await;
                }
                Stage::VeryLate(turn, step) if turn == place => {
                    let tally = Arc::clone(&fleet.places()[place].now.tally);
                    let client = Client::of(&fleet.world, &node, tally);
                    very_late_spans_are_kept(&client, &*node.admin(), step).await?;
                    fleet.checked(place);
                    let _ = stages.changed().await;
                }
                Stage::Leaking(turn) | Stage::Erasing(turn) | Stage::Erased(turn)
                    if turn == place =>
                {
                    let tally = Arc::clone(&fleet.places()[place].now.tally);
                    let client = Client::of(&fleet.world, &node, tally);
                    match stage {
                        Stage::Leaking(_) => leak_secret(client, &node).await?,
                        Stage::Erasing(_) => erase_secret(&node).await?,
                        _ => only_erased_traces_are_gone(client, &node).await?,
                    }
                    fleet.checked(place);
                    let _ = stages.changed().await;
                }
                Stage::Expiring(turn) if turn == place => {
                    fleet.note(place, "is asked for what has expired");
                    await_catalogue(&fleet.world, &query).await;
                    expired_traces_are_gone(&fleet.world, &query).await?;
                    check(fleet, place, &node, &query).await?;
                    fleet.checked(place);
                    let _ = stages.changed().await;
                }
                Stage::Leapt(turn) if turn == place => {
                    expiry_is_paused(&node).await?;
                    check(fleet, place, &node, &query).await?;
                    fleet.clocks[place].set_offset_ms(0);
                    nothing_expired_by_the_leap(&fleet.world, &node).await?;
                    fleet.checked(place);
                    let _ = stages.changed().await;
                }
                Stage::Settling
                | Stage::Leapt(_)
                | Stage::Checking(_)
                | Stage::Comparing(_)
                | Stage::Counting(_)
                | Stage::CountingCopies(_)
                | Stage::Fetching(_)
                | Stage::VeryLate(..)
                | Stage::Leaking(_)
                | Stage::Erasing(_)
                | Stage::Erased(_)
                | Stage::Expiring(_) => {
                    let _ = stages.changed().await;
                }
            }
        }
    };
    tokio::select! {
        biased;
        () = stop.notified() => {}
        result = work => return result,
        () = handle_orders(fleet, place, &node, orders) => {}
        () = export(fleet, place, &node, &mut clients) => {}
        () = fold_state(fleet, place, &node) => {}
        () = watch_linker(fleet, &node) => {}
    }
    clients.abort_all();
    node.stop().await;
    fleet.places()[place].now.has_stopped = true;
    fleet.note(place, "stopped");
    Ok(())
}

/// Adds the memory state of the node to the run's hash at intervals, so that a difference between two runs of a seed
/// shows soon after it arises.
async fn fold_state(fleet: &Fleet, place: usize, node: &Node) {
    let settings = node.settings();
    loop {
        tokio::time::sleep(Duration::from_millis(STATE_MS)).await;
        let (credit, state) = (node.credit(), settings.state());
        let terms = state.shard_map.iter().map(|record| record.term.0);
        let parts = [
            place as u64,
            credit.used,
            credit.held_by_entries,
            credit.held_by_counts,
            credit.held_by_linker,
            credit.entry_bytes,
            state.epoch,
            terms.sum(),
            u64::from(settings.leads()),
        ];
        fleet.world.fold("state", &parts);
    }
}

/// Records when the node's linker has work and, in a run without faults, when shards move.
async fn watch_linker(fleet: &Fleet, node: &Node) {
    let has_no_faults = fleet.plan.faults.is_empty() && fleet.plan.sites.is_empty();
    let (world, mut steps, mut shards) = (&fleet.world, 0, None);
    loop {
        if std::mem::replace(&mut steps, node.linker_steps()) != steps {
            world.linking().busy_ms = world.elapsed_ms();
        }
        if has_no_faults && shards.replace(node.cluster().shard_map.clone()) != shards {
            world.linking().calm_since = Some(world.now());
        }
        tokio::time::sleep(Duration::from_millis(STATE_MS)).await;
    }
}

/// Runs the clients of this place, and those that are moved here later.
async fn export(fleet: &Arc<Fleet>, place: usize, node: &Node, clients: &mut JoinSet<()>) {
    let mut taken = BTreeSet::new();
    let tally = Arc::clone(&fleet.places()[place].now.tally);
    loop {
        for number in fleet.clients_of(place) {
            if taken.insert(number) {
                let client = Client {
                    number,
                    wait_bounds: fleet.plan.wait_bounds(place),
                    ..Client::of(&fleet.world, node, Arc::clone(&tally))
                };
                clients.spawn(client.run());
            }
        }
        tokio::time::sleep(Duration::from_millis(ADOPT_MS)).await;
    }
}

/// Carries out the operator's orders.
async fn handle_orders(
    fleet: &Fleet,
    place: usize,
    node: &Node,
    mut orders: mpsc::UnboundedReceiver<Order>,
) {
    let admin = node.admin();
    let mut asked = BTreeMap::new();
    while let Some(order) = orders.recv().await {
        let done = match order {
            Order::Leave => admin.leave_node(true).await,
            Order::Remove(other) => {
                // Its disk is gone: data that no other node has copied in time is lost, which the operator accepts in
                // the end.
                let attempts = asked.entry(other).or_insert(0_u32);
                *attempts += 1;
                admin
                    .remove_node(other, *attempts > REMOVALS_WITHOUT_LOSS)
                    .await
            }
            Order::ChangePolicy => {
                let applied = crate::operators::change_policy(&fleet.world, &admin).await;
                applied.map(|_| fleet.fired(FaultKind::PolicyChange))
            }
        };
        let outcome = done.map_or_else(|error| error.to_string(), |()| "done".to_owned());
        fleet.note(place, &format!("{order:?}: {outcome}"));
    }
    std::future::pending().await
}

/// Creates the tenants before the first check: otherwise a node creates a tenant with its first span.
async fn create_tenants(fleet: &Fleet, node: &Node) {
    let admin = node.admin();
    for tenant in &fleet.world.tenants {
        let _ = admin
            .create_tenant(&Author::default(), tenant.clone())
            .await;
    }
}

/// Checks random traces, and the node's memory, while spans arrive.
async fn sample(
    fleet: &Fleet,
    place: usize,
    node: &Node,
    query: &Arc<dyn Query>,
) -> Result<(), Violation> {
    let world = &fleet.world;
    let mut random = stream(world.plan.seed ^ world.elapsed_ms(), Stream::Samples);
    let mut was_pressed = false;
    loop {
        tokio::time::sleep(Duration::from_millis(SAMPLE_MS)).await;
        credit_within_pool(&node.credit())?;
        if !was_pressed && is_pressed(&node.credit()) {
            was_pressed = true;
            fleet.fired(FaultKind::MemoryPressure);
            fleet.note(place, "is short of memory");
        }
        let count = world.traces().len();
        let number = random.random_range(0..count);
        let observed = check_trace(world, query, number, Phase::Running).await?;
        series_are_plausible(world, query, (number, &observed)).await?;
    }
}

async fn check(
    fleet: &Fleet,
    place: usize,
    node: &Node,
    query: &Arc<dyn Query>,
) -> Result<(), Violation> {
    fleet.note(place, "checks everything");
    await_catalogue(&fleet.world, query).await;
    check_all(&fleet.world, query, Phase::Settled).await?;
    search_is_exact(&fleet.world, query).await?;
    let flushed = node.admin().flush().await;
    match flushed {
        Err(_) if !fleet.world.exemptions().rotted.is_empty() => {}
        flushed => {
            flushed.map_err(|error| violation("answer", format!("flush: {error}")))?;
        }
    }
    check_all(&fleet.world, query, Phase::Settled).await?;
    search_is_exact(&fleet.world, query).await?;
    // Credit may be in flight at this moment. Leaked credit is still missing a second later, or once a slow store has
    // answered.
    if credit_is_held_by_entries(&node.credit()).is_err() {
        let slow_ms = fleet.world.plan.cold.as_ref().map_or(0, |_| SLOW_MS);
        tokio::time::sleep(Duration::from_millis(1_000 + slow_ms)).await;
    }
    credit_is_held_by_entries(&node.credit())
}

pub(super) fn process_disk(fleet: &Arc<Fleet>, place: usize) -> ProcessDisk {
    let noting = Arc::clone(fleet);
    ProcessDisk::new(ProcessDiskParts {
        inner: fleet.disks[place].clone(),
        clock: Arc::clone(&fleet.world.clock),
        log: Arc::clone(&fleet.world.log),
        canary: fleet.world.plan.canary,
        on_strike: Box::new(move |struck| noting.record_disk_fault(place, &struck)),
    })
}

fn environment(
    fleet: &Arc<Fleet>,
    place: usize,
    (disk, store): (&ProcessDisk, &ProcessStore),
    kernel: Kernel,
) -> Env {
    let (noting, disk_of_process) = (Arc::clone(fleet), disk.clone());
    let halt: Arc<dyn Fn(&str) + Send + Sync> = Arc::new(move |reason| {
        if !disk_of_process.is_dead() {
            noting.halted(place, reason);
        }
    });
    // The time makes the secrets different for each start.
    let of_start = fleet.world.plan.seed ^ fleet.world.elapsed_ms() ^ ((place as u64) << 40);
    let mut secrets = stream(of_start, Stream::Runtime);
    let mut seed = [0; 32];
    secrets.fill_bytes(&mut seed);
    let secrets = Mutex::new(secrets);
    let (slow, rare) = (Arc::clone(fleet), Arc::clone(fleet));
    let links = SimulatedLinks {
        place,
        kernel,
        seed,
        halt: Arc::clone(&halt),
    };
    Env {
        clock: fleet.clocks[place].clone(),
        disk: Arc::new(disk.clone()),
        blocking: BlockingMode::Inline(Arc::new(move || slow.disk_takes(place))),
        halt,
        links: Arc::new(links),
        start_phase: Arc::new(drop),
        buggify: Buggify::new(move |site| rare.draw_rare_event(place, site)),
        page_sizes: fleet.world.plan.strain.page_sizes,
        stores: Arc::new(store.clone()),
        secret: Arc::new(move || {
            let mut secret = [0; 32];
            secrets.lock().fill_bytes(&mut secret);
            secret
        }),
    }
}

fn options(fleet: &Fleet, place: usize) -> NodeOptions {
    let options = options_of(&fleet.world.plan);
    let (has_started, disks, small_pool) = {
        let places = fleet.places();
        let here = &places[place];
        (here.has_started, here.disks, here.small_pool)
    };
    // The first node founds the cluster; any other start on an empty disk joins it.
    let start = if place == 0 && !has_started {
        NodeStart::Found
    } else {
        let others = (0..fleet.plan.places).filter(|other| *other != place);
        NodeStart::Join {
            addresses: others.map(address).collect(),
            token: None,
            expected_shards: None,
        }
    };
    let disk = disks * fleet.plan.places as u64 + place as u64;
    NodeOptions {
        start,
        zone: fleet.plan.zone(place).to_owned(),
        seed: ClusterSeed {
            replication: fleet.plan.replication,
            ..options.seed
        },
        credit_bytes: small_pool.unwrap_or(options.credit_bytes),
        new_disk_id: options.new_disk_id.wrapping_add(disk).max(1),
        addresses: NodeAddresses {
            link: address(place),
            http: format!("node-{}:8080", place + 1),
            grpc: format!("node-{}:4317", place + 1),
        },
        ..options
    }
}
