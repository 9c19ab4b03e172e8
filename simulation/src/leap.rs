//! A leap of one node's clock beyond every retention. It strikes once all traces are stored, and lasts until every path
//! that deletes has had its turn.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use spandrel_actors::Node;
use spandrel_actors::limits::SWEEP_MS;

use crate::check::{Violation, expiry_is_paused, nothing_expired_by_the_leap};
use crate::clock::OffsetClock;
use crate::faults::FaultKind;
use crate::process::{End, Purpose};
use crate::random::{Stream, stream};
use crate::world::World;

/// Milliseconds for which the clock is wrong: more than two rounds of the sweeper and the cold tier.
pub(crate) const WRONG_MS: u64 = 2 * SWEEP_MS + 2_000;
/// Share of the runs with a leap.
const SHARE: f64 = 0.2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leap {
    pub(crate) ahead_ms: i64,
    /// The node starts with the wrong clock. Otherwise the clock leaps while the node runs.
    pub(crate) is_at_start: bool,
    /// In a cluster it strikes the Raft leader, and otherwise another node.
    pub(crate) strikes_leader: bool,
}

impl Leap {
    /// The leap of a run, if it has one.
    pub(crate) fn of(seed: u64) -> Option<Self> {
        let mut random = stream(seed, Stream::Leap);
        random.random_bool(SHARE).then(|| Self {
            ahead_ms: random.random_range(40..4_000) * 86_400_000,
            is_at_start: random.random_bool(0.5),
            strikes_leader: random.random_bool(0.6),
        })
    }

    /// Lets the clock of a single node be wrong for a while, corrects it, and checks the node.
    pub(crate) async fn strike(
        self,
        world: &Arc<World>,
        node: &Node,
        clock: &OffsetClock,
    ) -> Result<(), Violation> {
        clock.set_offset_ms(self.ahead_ms);
        world.fired(FaultKind::ClockLeap);
        tokio::time::sleep(Duration::from_millis(WRONG_MS)).await;
        expiry_is_paused(node).await?;
        clock.set_offset_ms(0);
        nothing_expired_by_the_leap(world, node).await
    }
}

/// Runs the process of a single node with the leap, if the run has one. `None` when a promise is broken.
pub(crate) fn leap_alone(world: &World, run: &mut dyn FnMut(Purpose) -> End) -> Option<()> {
    let end = Leap::of(world.plan.seed).map(|leap| run(Purpose::Leaping(leap)));
    (end != Some(End::Violated)).then_some(())
}
