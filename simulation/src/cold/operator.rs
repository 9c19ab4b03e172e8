//! The operator of the cold tier. Each node has one, so commands also meet each other.

use std::sync::Arc;
use std::time::Duration;

use spandrel_actors::Node;
use spandrel_model::cold::{Cold, ColdStatus, Lacking};
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::settings::{ClusterSetting, ColdTier, Restore};
use spandrel_model::tenancy::Author;
use spandrel_raft::{ClusterState, Settings};

use super::{ColdEvent, ColdPlan, ProcessStore};
use crate::check::{decided_spans, spans_are_archived, violation};
use crate::limits::EPOCH_SECONDS;
use crate::world::World;

/// The URL of the store. Nothing resolves it.
const URL: &str = "simulated://store";
/// Milliseconds between two looks at the settings, or at the progress of a command.
const LOOK_MS: u64 = 500;
/// Most seconds of a restore: some end within the run, some at a skip of the clocks.
const RESTORE_SECONDS: u64 = 60;
/// One in so many commands is followed by `cold verify`.
const VERIFY_ONE_IN: u64 = 4;

struct Operator {
    world: Arc<World>,
    plan: ColdPlan,
    cold: Arc<dyn Cold>,
    settings: Settings,
}

/// Starts the operator of a node, if the run has a cold tier. It ends with the process.
pub(crate) fn operate(world: &Arc<World>, node: &Node, store: &ProcessStore) {
    let Some(plan) = world.plan.cold.clone() else {
        return;
    };
    let operator = Operator {
        world: Arc::clone(world),
        plan,
        cold: node.cold(),
        settings: node.settings().clone(),
    };
    tokio::spawn(operator.run());
    tokio::spawn(watch(
        Arc::clone(world),
        node.settings().clone(),
        store.clone(),
    ));
}

impl Operator {
    async fn run(self) {
        let store = &self.world.store;
        loop {
            tokio::time::sleep(Duration::from_millis(LOOK_MS)).await;
            let state = self.settings.state();
            if !ColdTier::is_on(&*state) && self.plan.on_at_ms <= self.world.elapsed_ms() {
                let (author, after) = (Author::default(), Some(self.plan.after_seconds));
                let outcome = self
                    .cold
                    .turn_on(&author, Some(URL), after, Lacking::Refuse)
                    .await;
                self.note("cold on", outcome.map_err(|error| error.message));
            }
            let pause_ms = self.plan.command_pause_ms.unwrap_or(0) * state.nodes.len() as u64;
            let is_due = pause_ms > 0 && store.below(pause_ms) < 2 * LOOK_MS;
            if is_due && store.has_faults() && ColdTier::is_on(&*state) {
                self.command().await;
                if store.below(VERIFY_ONE_IN) == 0 {
                    self.note(
                        "cold verify",
                        self.finish(self.cold.start_verify().await).await,
                    );
                }
            }
        }
    }

    async fn command(&self) {
        let (world, author) = (&self.world, Author::default());
        let (name, event, outcome) = match world.store.below(10) {
            0..5 => (
                "cold move --now",
                ColdEvent::MoveByCommand,
                self.move_all().await,
            ),
            5..7 => {
                let seconds = 1 + world.store.below(world.plan.bucket_seconds);
                world.store.begin_move();
                let started = self.cold.start_move(&author, seconds).await;
                (
                    "cold move",
                    ColdEvent::MoveByCommand,
                    self.finish(started).await,
                )
            }
            7..9 => {
                let tenant = usize::try_from(world.store.below(2 * world.tenants.len() as u64));
                let restore = Restore {
                    from: UnixNanos(0),
                    to: world.now(),
                    tenant: tenant.ok().and_then(|at| world.tenants.get(at)).cloned(),
                    until: UnixNanos(0),
                };
                let seconds = 1 + world.store.below(RESTORE_SECONDS);
                let started = self.cold.start_restore(&author, restore, seconds).await;
                (
                    "cold restore",
                    ColdEvent::Restore,
                    self.finish(started).await,
                )
            }
            _ => {
                let outcome = self.cold.turn_off(&author).await;
                (
                    "cold off",
                    ColdEvent::TurnedOff,
                    outcome.map_err(|error| error.message),
                )
            }
        };
        if outcome.is_ok() {
            world.fired(event);
        }
        self.note(name, outcome);
    }

    /// Moves all hours. If that succeeds, the store must have every trace that was kept before.
    async fn move_all(&self) -> Result<(), String> {
        let (world, kept) = (&self.world, decided_spans(&self.world));
        world.store.begin_move();
        self.finish(self.cold.start_move(&Author::default(), 0).await)
            .await?;
        if let Ok(state) = self.settings.linearizable().await
            && let Err(found) = spans_are_archived(world, &state, &kept)
        {
            world.violate(found);
        }
        Ok(())
    }

    /// Waits for the end of a command, as the program does.
    async fn finish(&self, started: Result<(), PortError>) -> Result<(), String> {
        started.map_err(|error| error.message)?;
        loop {
            tokio::time::sleep(Duration::from_millis(LOOK_MS)).await;
            let status = self.cold.status().await;
            self.check_no_false_alarm(&status);
            if status.progress.is_none() {
                return status.error.map_or(Ok(()), Err);
            }
        }
    }

    /// No copy of the cluster runs, and only a damaged write can spoil an archive that is in force.
    fn check_no_false_alarm(&self, status: &ColdStatus) {
        let may_lose = self.plan.faults.contains_key(&ColdEvent::DamagedWrite);
        if status.is_behind || (status.lost_archives() > 0 && !may_lose) {
            self.world
                .violate(violation("archived", format!("a false alarm: {status:?}")));
        }
    }

    fn note(&self, command: &str, outcome: Result<(), String>) {
        let (node, outcome) = (self.settings.node().0, outcome.err());
        let outcome = outcome.as_deref().unwrap_or("done");
        self.world.note(format!(
            "`{command}` through the node with id {node}: {outcome}"
        ));
    }
}

/// Passes the crash points at changes of the settings, and counts these changes.
async fn watch(world: Arc<World>, settings: Settings, store: ProcessStore) {
    let mut states = settings.watch();
    let mut before = Arc::clone(&states.borrow_and_update());
    while states.changed().await.is_ok() {
        let state = Arc::clone(&states.borrow_and_update());
        let before = std::mem::replace(&mut before, Arc::clone(&state));
        let Some((earlier, tier)) = ColdTier::in_force(&*before).zip(ColdTier::in_force(&*state))
        else {
            continue;
        };
        let moved_end = tier
            .moved_before
            .start(world.plan.bucket_seconds * UnixNanos::PER_SECOND);
        let is_old = world.now().since(moved_end) >= tier.after_seconds * UnixNanos::PER_SECOND;
        // The hours before the run are empty.
        let has_spans = moved_end.0 > EPOCH_SECONDS * UnixNanos::PER_SECOND;
        if earlier.moved_before < tier.moved_before && is_old && has_spans {
            world.fired(ColdEvent::MoveByAge);
        }
        if earlier.revision < tier.revision {
            store.pass_step(ColdEvent::CrashAtManifest).await;
        }
        if records(&state, tier.moved_before) < records(&before, tier.moved_before) {
            world.fired(ColdEvent::HoldersReleased);
            store.pass_step(ColdEvent::CrashAtRelease).await;
        }
    }
}

/// The number of records of holders before a bucket.
fn records(state: &ClusterState, before: Bucket) -> usize {
    state
        .holders
        .range(..before)
        .map(|(_, records)| records.len())
        .sum()
}
