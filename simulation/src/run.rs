//! A run: the processes of one seed, on a thread of its own.

use std::sync::Arc;

use spandrel_storage::disk::Disk;

use crate::check::{
    LinkedKeeps, Violation, continued_keeps_have_their_probability, has_very_late_spans,
    note_keeps, verdicts_follow_from_their_records, violation,
};
use crate::cluster::{self, ClusterPlan};
use crate::cold::age_alone;
use crate::events::Printing;
use crate::faults::{FaultKind, Fired};
use crate::limits::{MAX_PROCESSES, STACK_BYTES};
use crate::overrides;
use crate::plan::{Fault, Plan};
use crate::process::{End, Purpose, data_dir, run_process};
use crate::random::{Stream, stream};
use crate::world::{Scene, World};

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// Hash of every event with its virtual time: the same for the same seed and the same program.
    pub hash: u64,
    /// Events that were hashed.
    pub events: u64,
    /// Virtual milliseconds.
    pub elapsed_ms: u64,
    /// Spans that were acknowledged.
    pub acknowledged: usize,
    /// The linked traces that were checked.
    pub flows: LinkedKeeps,
    /// The promise that was broken, if one was.
    pub violation: Option<Violation>,
    /// The last events, as text.
    pub last_events: Vec<String>,
    /// The faults that took effect.
    pub fired: Fired,
}

/// Runs a plan. Call it once per process of the system: some ids of dependencies are counted per process.
#[must_use]
pub fn run_seed(plan: Plan, print_events: bool) -> Outcome {
    run(plan, print_events, Scene::Alone, run_processes)
}

/// Runs the plan of a cluster. As [`run_seed`], call it once per process of the system.
#[must_use]
pub fn run_cluster(plan: ClusterPlan, print_events: bool) -> Outcome {
    run(
        plan.node.clone(),
        print_events,
        Scene::Cluster,
        move |world| cluster::run(world, plan),
    )
}

fn run(
    plan: Plan,
    print_events: bool,
    scene: Scene,
    run_processes: impl FnOnce(&Arc<World>) + Send + 'static,
) -> Outcome {
    let printing = if print_events {
        Printing::All
    } else {
        Printing::Last
    };
    let body = move || run_here(plan, printing, scene, run_processes);
    let thread = std::thread::Builder::new()
        .name("simulation".to_owned())
        .stack_size(STACK_BYTES);
    let joined = thread.spawn(body).map(std::thread::JoinHandle::join);
    match joined {
        Ok(Ok(outcome)) => outcome,
        _ => Outcome {
            hash: 0,
            events: 0,
            elapsed_ms: 0,
            acknowledged: 0,
            flows: LinkedKeeps::default(),
            violation: Some(violation("answer", "the simulation panicked")),
            last_events: Vec::new(),
            fired: Fired::default(),
        },
    }
}

fn run_here(
    plan: Plan,
    printing: Printing,
    scene: Scene,
    run_processes: impl FnOnce(&Arc<World>),
) -> Outcome {
    use rand::Rng;
    overrides::install(stream(plan.seed, Stream::Product).next_u64());
    let world = World::new(plan, printing, scene);
    metrics::with_local_recorder(&world.counters, || run_processes(&world));
    let acknowledged = {
        let traces = world.traces();
        let spans = traces.iter().flat_map(|trace| trace.spans.values());
        spans.filter(|span| span.acked_at.is_some()).count()
    };
    let flows = world.linking().tally;
    Outcome {
        flows,
        hash: world.log.hash(),
        events: world.log.count(),
        elapsed_ms: world.elapsed_ms(),
        acknowledged,
        violation: world.violation(),
        last_events: world.log.last(),
        fired: world.all_fired(),
    }
}

fn run_processes(world: &Arc<World>) {
    let mut number = 0;
    let mut next = |purpose| {
        number += 1;
        let end = run_process(world, number - 1, purpose);
        if let Err(found) = note_keeps(world, &world.disk) {
            world.violate(found);
            return End::Violated;
        }
        end
    };
    for process in world.plan.processes.iter().take(MAX_PROCESSES) {
        let mut process = *process;
        match next(Purpose::Faulty(process)) {
            End::Violated => return,
            // The power failed before the node was up: this time it starts.
            End::PowerLoss if matches!(process.fault, Fault::PowerInRecovery(_)) => {
                world.fired(FaultKind::CrashInStart);
                process.fault = Fault::Kill;
                if next(Purpose::Faulty(process)) == End::Violated {
                    return;
                }
            }
            _ => {}
        }
    }
    world.store.end_faults();
    if next(Purpose::Settling) == End::Violated {
        return;
    }
    if world.plan.loses_index {
        let index = data_dir().join("index");
        world.note("the index is deleted");
        world.fired(FaultKind::LostIndex);
        let removed = world
            .disk
            .remove_dir_all(&index)
            .and_then(|()| world.disk.sync_dir(&index));
        if let Err(error) = removed {
            world.violate(violation(
                "start",
                format!("the index cannot be deleted: {error}"),
            ));
            return;
        }
    }
    if next(Purpose::Checking) == End::Violated {
        return;
    }
    let journal = data_dir().join("journal");
    if let Err(found) = verdicts_follow_from_their_records(world, &world.disk, &journal) {
        return world.violate(found);
    }
    if age_alone(world, &mut next).is_some()
        && has_very_late_spans(world)
        && next(Purpose::VeryLate) == End::PowerLoss
    {
        next(Purpose::VeryLate);
    }
    if world.violation().is_none()
        && let Err(found) = continued_keeps_have_their_probability(world)
    {
        world.violate(found);
    }
}
