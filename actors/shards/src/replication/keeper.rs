//! The keeper: one actor per node that proposes changes of the shards led here, passes each new shard map to the
//! writer, and puts new settings into force.
//!
//! All changes of a shard's record (`term`, `primary`, `isr`, `joining`) and of the node states behind them:
//!
//! | change | by | when |
//! |---|---|---|
//! | a node is down | leader | 750 ms of silence on its links, or its disk hangs |
//! | another primary, term + 1 | leader | the primary is down and an in-sync node is not |
//! | nodes leave `isr` or `joining` | primary | they are down, or hold discarded records |
//! | a node joins `joining` | primary | the plan names it |
//! | `joining` to `isr`, term + 1 | primary | it resumed or its resync is complete, and it has the history; writes are paused first |
//! | another primary, term + 1 | primary | the plan names another in-sync node, which is whole; writes are paused first |
//! | same primary, term + 1 | primary | its process has started again, and it is not alone in the cluster |
//! | a node is full, or no longer | that node | free disk below 1.5 reserves (less on a small disk), above 2 |
//! | a full node leaves both sets | primary | there are enough replicas without it |
//! | an extra node leaves `isr` | primary | all nodes of the plan are in sync and whole |
//! | a node leaves `isr`, or stops leading | that node | it starts, and others have records that it lacks |
//! | any node becomes the primary, term + 1 | operator | the last in-sync node is removed |
//!
//! The leader and the primaries change no record while most voters are marked down.
//!
//! `isr` grows only with a new term, so every member of a term holds all that was written in it. A node that is down is
//! replaced only after [`REPLACE_AFTER_MS`] if there are enough replicas: a restart takes seconds, and the node then
//! resumes. A follower that is up, whose disk responds and that still accepts no records is not removed: its shards
//! wait, and the log of their primary says so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_cluster::placement::{Replicas, planned_while_away};
use spandrel_cluster::{
    ProposedChange, ShardProgress, holder_changes, proposed_changes, resumed_holders,
};
use spandrel_model::ids::{Bucket, NodeId, ShardId};
use spandrel_raft::state::NodeState;
use spandrel_raft::{ClusterState, Command, Settings};
use spandrel_runtime::Shared;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::proposals::Proposals;
use crate::limits::{KEEPER_ALONE_TICK_MS, KEEPER_TICK_MS, REPLACE_AFTER_MS};
use crate::writer::WriterMessage;

/// The keeper's messages.
pub(crate) enum KeeperMessage {
    /// The shard map has changed.
    MapChanged,
    /// The round with this number is due.
    Tick(u64),
}

impl ractor::Message for KeeperMessage {}

pub(crate) struct Keeper;

pub(crate) struct KeeperArguments {
    pub(crate) shared: Arc<Shared>,
    pub(crate) settings: Settings,
    pub(crate) writer: ActorRef<WriterMessage>,
}

/// A scheduled round.
#[derive(Debug, Clone, Copy)]
struct ScheduledRound {
    number: u64,
    /// It is scheduled with the long interval of a single node.
    is_long: bool,
}

/// Invariant: at most one round of proposals is under way.
pub(crate) struct KeeperState {
    arguments: KeeperArguments,
    /// The placement plan, with the epoch and the absent nodes that it was made for.
    plan: ((u64, BTreeSet<NodeId>), Vec<Replicas>),
    /// Since when each node that is down has been so.
    down_since: BTreeMap<NodeId, Instant>,
    proposals: Proposals,
    /// The next round.
    next: Option<ScheduledRound>,
    /// The number of rounds scheduled so far.
    rounds: u64,
}

impl Actor for Keeper {
    type Msg = KeeperMessage;
    type State = KeeperState;
    type Arguments = KeeperArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<KeeperMessage>,
        arguments: KeeperArguments,
    ) -> Result<KeeperState, ActorProcessingErr> {
        let (writer, mut states) = (arguments.writer.clone(), arguments.settings.watch());
        let (shared, keeper) = (Arc::clone(&arguments.shared), myself);
        arguments.shared.spawn_job("keeper", async move {
            let mut epoch = None;
            loop {
                let state = Arc::clone(&states.borrow_and_update());
                // Queries hide traces by the new retentions from now on. This comes first, so that a policy never
                // decides by tiers that are older than itself.
                shared.quotas.limits(&state);
                if let Err(error) = shared.settings.adopt(&state) {
                    // The nodes that applied them have validated them, so this program is older than theirs.
                    tracing::error!(%error, "cannot read the cluster's settings: this node's version may be too old");
                }
                if epoch != Some(state.epoch) {
                    epoch = Some(state.epoch);
                    let _ = keeper.cast(KeeperMessage::MapChanged);
                    if writer.cast(WriterMessage::Map(state)).is_err() {
                        return;
                    }
                }
                if states.changed().await.is_err() {
                    return;
                }
            }
        });
        let proposals = Proposals::new(
            arguments.settings.clone(),
            arguments.writer.clone(),
            arguments.shared.env.buggify.clone(),
        );
        Ok(KeeperState {
            arguments,
            plan: Default::default(),
            down_since: BTreeMap::new(),
            proposals,
            next: None,
            rounds: 0,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<KeeperMessage>,
        message: KeeperMessage,
        state: &mut KeeperState,
    ) -> Result<(), ActorProcessingErr> {
        if let KeeperMessage::Tick(number) = message {
            // An earlier round has replaced it.
            if state.next.is_none_or(|next| next.number != number) {
                return Ok(());
            }
            state.next = None;
        }
        state.run_round().await;
        // A single node only has to record the holders of the next bucket, until the map changes.
        let is_long = state.arguments.settings.state().nodes.len() < 2;
        if state.next.is_none_or(|next| next.is_long && !is_long) {
            state.rounds += 1;
            let number = state.rounds;
            state.next = Some(ScheduledRound { number, is_long });
            let tick = if is_long {
                KEEPER_ALONE_TICK_MS
            } else {
                KEEPER_TICK_MS
            };
            myself.send_after(Duration::from_millis(tick), move || {
                KeeperMessage::Tick(number)
            });
        }
        Ok(())
    }
}

impl KeeperState {
    async fn run_round(&mut self) {
        let state = self.arguments.settings.state();
        self.update_down_nodes(&state);
        self.report_disk_state(&state).await;
        self.record_holders(&state).await;
        let proposed_changes = self.proposed_changes(&state).await.unwrap_or_default();
        self.proposals.round(proposed_changes).await;
    }

    fn update_down_nodes(&mut self, state: &ClusterState) {
        let down = state.nodes.iter();
        let down = down.filter(|(_, node)| node.state == NodeState::Down);
        let down: BTreeSet<NodeId> = down.map(|(id, _)| *id).collect();
        self.down_since.retain(|node, _| down.contains(node));
        for node in down {
            self.down_since.entry(node).or_insert_with(Instant::now);
        }
    }

    /// Nodes that have been down for a moment only.
    fn away(&self) -> BTreeSet<NodeId> {
        let patience = Duration::from_millis(REPLACE_AFTER_MS);
        let down = self.down_since.iter();
        let away = down.filter(|(_, since)| since.elapsed() < patience);
        away.map(|(node, _)| *node).collect()
    }

    /// The changes to propose for the shards led here. `None` while the writer knows another map than this one.
    async fn proposed_changes(&mut self, state: &ClusterState) -> Option<Vec<ProposedChange>> {
        let me = self.arguments.shared.node;
        let leads_none = state.shard_map.iter().all(|record| record.primary != me);
        let voters = self.arguments.settings.members().voters;
        if leads_none || state.nodes.len() < 2 || !state.has_running_majority(&voters) {
            return None;
        }
        let made_for = (state.epoch, self.away());
        if self.plan.0 != made_for || self.plan.1.is_empty() {
            let plan = planned_while_away(state, &made_for.1);
            self.plan = (made_for, plan);
        }
        let (reply, progress) = oneshot::channel();
        let asked = WriterMessage::Progress(reply);
        self.arguments.writer.cast(asked).ok()?;
        let (epoch, progress) = progress.await.ok()?;
        if epoch != state.epoch {
            // The writer reports the progress under another map, in which a replica that has left and come back may
            // still be complete. The next round comes when the writer has this map.
            return None;
        }
        let progress: BTreeMap<ShardId, ShardProgress> =
            progress.into_iter().map(|one| (one.shard, one)).collect();
        Some(proposed_changes(state, me, &progress, &self.plan.1))
    }

    /// Reports that this node's disk is nearly full, so that other nodes take its shards, and when it no longer is.
    async fn report_disk_state(&self, state: &ClusterState) {
        let shared = &self.arguments.shared;
        let Some(record) = state.nodes.get(&shared.node) else {
            return;
        };
        let to = match (record.state, shared.pressure.disk.is_short()) {
            // A single node has no other one to take them.
            (NodeState::Up, true) if state.nodes.len() > 1 => NodeState::Full,
            (NodeState::Full, false) => NodeState::Up,
            _ => return,
        };
        let command = Command::SetNodeState {
            node: shared.node,
            expected_incarnation: record.incarnation,
            expected: record.state,
            state: to,
        };
        match self.arguments.settings.propose(command).await {
            Ok(_) => tracing::info!(state = %to, "reported the disk state of this node"),
            Err(error) => tracing::debug!(%error, "could not report the disk state of this node"),
        }
    }

    /// Records the holders of new data, and this node as a holder of the terms that it has caught up on. The leader also removes the records of expired buckets.
    async fn record_holders(&self, state: &ClusterState) {
        let shared = &self.arguments.shared;
        let (me, now, bucket_nanos) = (shared.node, shared.env.now(), shared.storage.bucket_nanos);
        let settings = &self.arguments.settings;
        let changes = holder_changes(state, me, Bucket::containing(now, bucket_nanos));
        let storage = &shared.storage;
        let mut resumed =
            resumed_holders(state, me, |shard| storage.checkpoints.unbroken_since(shard));
        resumed.retain(|change| !storage.blocks.unopenable().contains(&change.bucket));
        let changes = [changes, resumed]
            .into_iter()
            .filter(|changes| !changes.is_empty());
        let mut commands = Vec::from_iter(changes.map(|changes| Command::SetHolders { changes }));
        let before = shared.expired_before(state);
        let expired = state
            .holders
            .keys()
            .next()
            .is_some_and(|oldest| *oldest < before);
        if expired && settings.leader() == Some(me) && shared.cold.allows_expiry(state) {
            commands.push(Command::ForgetBuckets { before });
        }
        for command in commands {
            if let Err(error) = settings.propose(command).await {
                tracing::debug!(%error, "could not record holders");
            }
        }
    }
}
