//! The ages of a single node's traces: each begins with faults of the store and crashes, and then its work must finish.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use spandrel_actors::Node;
use spandrel_model::ids::{TenantId, UnixNanos};

use super::{AGE_FAULTS_MS, FINISH_MS, ages, skip_to};
use crate::check::{
    HostedQuery, Phase, Violation, check_all, counts_are_true, expired_traces_are_gone, gone_from,
    kept_spans, retained_until, search_is_exact, spans_are_archived, undeleted, unmoved, violation,
};
use crate::leap::leap_alone;
use crate::process::{End, Purpose};
use crate::world::World;

/// Seconds before the end of the first retention at which everything is checked once more.
const LAST_MOMENT_SECONDS: u64 = 30;

/// Lets the hours move, the clock leap and the archives expire. `run` runs a process. `None` when a promise is broken.
pub(crate) fn age_alone(world: &World, run: &mut dyn FnMut(Purpose) -> End) -> Option<()> {
    if ages(world).is_empty() {
        return leap_alone(world, run);
    }
    for age in ages(world) {
        skip_to(world, *age);
        faults(world, run)?;
    }
    (run(Purpose::Aged) != End::Violated).then_some(())?;
    leap_alone(world, run)?;
    if !world.plan.outlives_retention() {
        return Some(());
    }
    let (plan, mut traces) = (&world.plan, world.traces().clone());
    traces.sort_by_key(|trace| plan.retention_of(&trace.tenant));
    let skip = |to: UnixNanos| world.clock.skip(to.since(world.now()));
    for tier in traces.chunk_by(|a, b| plan.retention_of(&a.tenant) == plan.retention_of(&b.tenant))
    {
        let Some(gone) = tier.iter().filter_map(|trace| gone_from(plan, trace)).max() else {
            continue;
        };
        let first = tier.iter().map(|trace| retained_until(plan, trace)).min()?;
        skip(first.minus(LAST_MOMENT_SECONDS * UnixNanos::PER_SECOND));
        (run(Purpose::Aged) != End::Violated).then_some(())?;
        skip(gone);
        faults(world, run)?;
        (run(Purpose::Aged) != End::Violated).then_some(())?;
    }
    Some(())
}

/// Runs processes until the period of faults is over.
fn faults(world: &World, run: &mut dyn FnMut(Purpose) -> End) -> Option<()> {
    let until_ms = world.elapsed_ms() + AGE_FAULTS_MS;
    world.store.begin_faults();
    while world.elapsed_ms() < until_ms {
        (run(Purpose::Ageing { until_ms }) != End::Violated).then_some(())?;
    }
    world.store.end_faults();
    Some(())
}

/// Waits until all hours have moved and expired archives are deleted, and checks the store and the node.
pub(crate) async fn check_aged(world: &Arc<World>, node: &Node) -> Result<(), Violation> {
    let (query, disks) = (node.query(), [(node.settings().node(), &world.disk)]);
    finish("liveness", || {
        unmoved(world, &node.cluster(), &disks, &BTreeSet::new())
    })
    .await?;
    let expired = expired_tenants(world);
    finish("P7", || undeleted(world, &expired)).await?;
    // The manifests change after the objects are deleted.
    tokio::time::sleep(Duration::from_secs(6)).await;
    spans_are_archived(world, &node.cluster(), &kept_spans(world))?;
    check_all(world, &query, Phase::Settled).await?;
    expired_traces_are_gone(world, &query).await?;
    search_is_exact(world, &query).await?;
    counts_are_true(world, &[HostedQuery::here(query)]).await
}

/// The tenants all of whose traces must be gone.
fn expired_tenants(world: &World) -> BTreeSet<TenantId> {
    let mut tenants: BTreeSet<TenantId> = world.tenants.iter().cloned().collect();
    for trace in world.traces().iter() {
        if gone_from(&world.plan, trace).is_some_and(|at| world.now() < at) {
            tenants.remove(&trace.tenant);
        }
    }
    tenants
}

/// Waits until `left` names no work any more.
async fn finish(promise: &'static str, left: impl Fn() -> Option<String>) -> Result<(), Violation> {
    for _ in 0..FINISH_MS / 1_000 {
        if left().is_none() {
            break;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let problem = left().map(|reason| format!("{FINISH_MS} ms after the last fault: {reason}"));
    problem.map_or(Ok(()), |problem| Err(violation(promise, problem)))
}
