//! The cold tier in a run with `--cold`: a store with faults, an operator, and crashes in the middle of moves.
//!
//! While spans arrive, the operator turns the tier on and moves hours by command. After the usual checks the clocks
//! skip ahead, and each [`Age`] begins with new faults: blocks are sealed and archived, hours move by their age, and
//! archives expire.
//!
//! All choices come from streams of their own, so a seed without `--cold` runs as if there were no cold tier.

mod alone;
mod event;
mod operator;
mod plan;
mod process_store;
mod store;

use std::sync::Arc;
use std::time::Duration;

use spandrel_model::ids::UnixNanos;
use spandrel_model::ports::Query;
use spandrel_runtime::limits::PAGE_MAX_AGE_MS;

use crate::check::{Violation, search_is_exact};
use crate::world::World;

pub(crate) use alone::{age_alone, check_aged};
pub use event::ColdEvent;
pub(crate) use operator::operate;
pub(crate) use plan::ColdPlan;
pub(crate) use process_store::{ProcessStore, SLOW_MS};
pub(crate) use store::SimulatedStore;

/// Milliseconds for which faults strike after a skip of the clocks: four rounds of sweeper and mover.
pub(crate) const AGE_FAULTS_MS: u64 = 20_000;
/// Milliseconds after the last fault within which hours must have moved or expired: the longest pause between two
/// attempts, and the turns of all holders.
pub(crate) const FINISH_MS: u64 = 300_000;

/// An age of the stored traces, which the clocks skip to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Age {
    /// Their blocks are sealed, and archived in the background.
    Sealed,
    /// Their hours move.
    Moved,
}

/// The ages of a run in their order; none without the cold tier.
pub(crate) fn ages(world: &World) -> &'static [Age] {
    match &world.plan.cold {
        None => &[],
        Some(plan) if plan.archives_first => &[Age::Sealed, Age::Moved],
        Some(_) => &[Age::Moved],
    }
}

/// Checks searches and series once within a period of faults, while hours are on their way. Returns only a violation.
pub(crate) async fn search_meanwhile(
    world: &World,
    query: &Arc<dyn Query>,
) -> Result<(), Violation> {
    tokio::time::sleep(Duration::from_millis(world.store.below(AGE_FAULTS_MS / 2))).await;
    search_is_exact(world, query).await?;
    std::future::pending().await
}

/// Advances all clocks until every stored trace has an age.
pub(crate) fn skip_to(world: &World, age: Age) {
    let seconds = match (age, &world.plan.cold) {
        (Age::Moved, Some(plan)) => plan.after_seconds,
        _ => PAGE_MAX_AGE_MS / 1_000,
    } + 2 * world.plan.bucket_seconds;
    world.clock.skip(seconds * UnixNanos::PER_SECOND);
    world.note(format!("{seconds} s pass at once: {age:?}"));
    if age == Age::Moved {
        world.store.begin_move();
    }
}
