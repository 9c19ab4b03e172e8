//! The actor around the controller's pure code. It checks the cluster every [`CONTROLLER_TICK_MS`], runs due duties in
//! the background, one round at a time, and checks again as soon as the commands of a round are done.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use metrics::{counter, gauge};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_cluster::limits::DOWN_AFTER_MS;
use spandrel_cluster::{Duty, View, duties, next_leader, waiting_shards};
use spandrel_link::Link;
use spandrel_model::ids::NodeId;
use spandrel_raft::state::NodeState;
use spandrel_raft::{ClusterState, Command, Conflict, ProposeError, Response, Settings};
use spandrel_runtime::{Env, Site};
use tokio::time::Instant;

use super::leadership::Leadership;
use crate::limits::{CONTROLLER_TICK_MS, REGISTER_RETRY_MS, START_ID_MS};
use crate::membership::{Member, Registration, explain_refusal, peer_addresses};

pub(crate) struct Controller;

pub(crate) struct ControllerArguments {
    pub(crate) env: Env,
    pub(crate) settings: Settings,
    pub(crate) link: Arc<dyn Link>,
    /// The data that the node registered with.
    pub(crate) registration: Registration,
    /// The other nodes with their addresses, as last passed to the links.
    pub(crate) peers: BTreeMap<NodeId, String>,
    /// The node is stopping and has marked itself down.
    pub(crate) stopping: Arc<AtomicBool>,
}

impl ControllerArguments {
    pub(crate) fn of(member: &Member, env: &Env) -> Self {
        Self {
            env: env.clone(),
            settings: member.settings.clone(),
            link: Arc::clone(&member.link),
            registration: member.registration.clone(),
            peers: member.peers.clone(),
            stopping: Arc::clone(&member.stopping),
        }
    }
}

/// Background jobs of the controller; at most one of each kind runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Job {
    /// The commands of a round of leader duties.
    Commands,
    /// A change of the Raft group's members, which may wait for a node.
    Members,
    /// Registering this node again.
    Registration,
    /// Renewing the start id.
    StartId,
}

pub(crate) enum ControllerMessage {
    Tick,
    /// A job has ended; the flag says whether it changed the state.
    Done(Job, bool),
}

impl ractor::Message for ControllerMessage {}

/// Invariant: `running` holds each job at most once.
pub(crate) struct ControllerState {
    arguments: ControllerArguments,
    leadership: Leadership,
    registered_at: Option<Instant>,
    /// When the current start id was drawn.
    start_id_since: Instant,
    running: Vec<Job>,
    waiting_shards: usize,
}

impl Actor for Controller {
    type Msg = ControllerMessage;
    type State = ControllerState;
    type Arguments = ControllerArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ControllerMessage>,
        arguments: ControllerArguments,
    ) -> Result<ControllerState, ActorProcessingErr> {
        myself.send_after(Duration::ZERO, || ControllerMessage::Tick);
        watch_settings(&arguments);
        Ok(ControllerState {
            arguments,
            leadership: Leadership::default(),
            registered_at: None,
            start_id_since: Instant::now(),
            running: Vec::new(),
            waiting_shards: 0,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<ControllerMessage>,
        message: ControllerMessage,
        state: &mut ControllerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ControllerMessage::Tick => {
                let pause = Duration::from_millis(CONTROLLER_TICK_MS);
                myself.send_after(pause, || ControllerMessage::Tick);
            }
            ControllerMessage::Done(job, has_changed) => {
                state.running.retain(|other| *other != job);
                // A failover should follow its cause at once. Failed jobs and all others wait for the next tick.
                if job != Job::Commands || !has_changed {
                    return Ok(());
                }
            }
        }
        state.check(&myself);
        Ok(())
    }
}

impl ControllerState {
    fn check(&mut self, myself: &ActorRef<ControllerMessage>) {
        let cluster = self.arguments.settings.state();
        if !cluster.is_seeded() {
            return;
        }
        self.update_links(&cluster);
        self.count_sent_bytes(&cluster);
        self.keep_registered(&cluster, myself);
        self.report_waiting_shards(&cluster);
        self.report_majority();
        self.replace_leaving_leader(&cluster, myself);
        let leads = self.arguments.settings.leads();
        if let Some(leading_for) = self.leadership.check(leads, Instant::now()) {
            self.perform_duties(&cluster, leading_for, myself);
        }
    }

    /// Counts what the links have sent to other members, by whether it has left this node's zone.
    fn count_sent_bytes(&self, cluster: &ClusterState) {
        let zone = |node| cluster.nodes.get(&node).map(|record| &record.zone);
        let own = zone(self.arguments.registration.node.node);
        for (node, bytes) in self.arguments.link.take_sent_bytes() {
            let to = match own.zip(zone(node)) {
                Some((own, theirs)) if own == theirs => "same_zone",
                Some(_) => "other_zone",
                None => continue,
            };
            counter!("spandrel_link_sent_bytes_total", "to" => to).increment(bytes);
        }
    }

    /// Passes the current members to the links.
    fn update_links(&mut self, cluster: &ClusterState) {
        let peers = peer_addresses(cluster, self.arguments.registration.node.node);
        if peers != self.arguments.peers {
            self.arguments.link.set_peers(peers.clone());
            self.arguments.peers = peers;
        }
    }

    /// Registers again if the cluster marked this node down. Stops the process if the node was removed from the
    /// cluster.
    fn keep_registered(&mut self, cluster: &ClusterState, myself: &ActorRef<ControllerMessage>) {
        let registration = &self.arguments.registration;
        let node = registration.node.node;
        let Some(record) = cluster.nodes.get(&node) else {
            let (node, id) = (node.0, cluster.cluster_id);
            (self.arguments.env.halt)(&format!(
                "node {node} was removed from cluster {id:016x}: to come back as a new node, `spandrel node join` with an empty data directory"
            ));
            return;
        };
        let stopping = self.arguments.stopping.load(Ordering::Relaxed);
        // One at a time, because both report the start id: an older one must not arrive last.
        if stopping || self.is_running(Job::Registration) || self.is_running(Job::StartId) {
            return;
        }
        if record.state != NodeState::Down {
            return self.renew_start_id_if_due(cluster, myself);
        }
        let pause = Duration::from_millis(REGISTER_RETRY_MS);
        if self.registered_at.is_some_and(|at| at.elapsed() < pause) {
            return;
        }
        self.registered_at = Some(Instant::now());
        tracing::warn!(
            node = node.0,
            "the cluster marked this node down: registering again"
        );
        counter!("spandrel_node_returns_total").increment(1);
        let command = registration.command();
        let settings = self.arguments.settings.clone();
        let halt = Arc::clone(&self.arguments.env.halt);
        self.spawn_job(Job::Registration, myself, async move {
            let proposed = settings.propose(command).await;
            // An image of the directory was started and registered meanwhile: two nodes use this id.
            if let Err(ProposeError::Conflict(conflict)) = &proposed {
                halt(&explain_refusal(conflict));
            }
            log_outcome("register node", proposed)
        });
    }

    /// Renews the start id once a minute, so that the cluster recognises an older image of the directory. A single node
    /// has no other node that could.
    fn renew_start_id_if_due(
        &mut self,
        cluster: &ClusterState,
        myself: &ActorRef<ControllerMessage>,
    ) {
        let env = &self.arguments.env;
        let is_due = self.start_id_since.elapsed() >= Duration::from_millis(START_ID_MS)
            || env.buggify.triggers(Site::LifeRenewed);
        if cluster.nodes.len() < 2 || !is_due {
            return;
        }
        self.start_id_since = Instant::now();
        let (env, settings) = (env.clone(), self.arguments.settings.clone());
        let registration = self.arguments.registration.clone();
        self.spawn_job(Job::StartId, myself, async move {
            renew_start_id(&env, &settings, &registration).await
        });
    }

    fn perform_duties(
        &mut self,
        cluster: &ClusterState,
        leading_for: Duration,
        myself: &ActorRef<ControllerMessage>,
    ) {
        let settings = &self.arguments.settings;
        let members = settings.members();
        let peers = self.arguments.link.peers().borrow().clone();
        let silences = peers.iter();
        let buggify = &self.arguments.env.buggify;
        let silent_for = silences.map(|(id, peer)| {
            if buggify.triggers(Site::FalseAlarm) {
                (*id, Duration::from_millis(2 * DOWN_AFTER_MS))
            } else {
                (*id, peer.last_heard.elapsed())
            }
        });
        let all = duties(&View {
            this: settings.node(),
            leading_for,
            state: cluster,
            members: &members,
            silent_for: &silent_for.collect(),
        });
        let mut commands = Vec::new();
        let mut change = None;
        for duty in all {
            match duty {
                Duty::Propose(command) => commands.push(command),
                other => change = Some(other),
            }
        }
        if !commands.is_empty() && !self.is_running(Job::Commands) {
            let settings = settings.clone();
            self.spawn_job(Job::Commands, myself, async move {
                let mut has_changed = false;
                for command in commands {
                    log_command(&command);
                    let name = command.name();
                    has_changed |= log_outcome(name, settings.propose_as_leader(command).await);
                }
                has_changed
            });
        }
        if let Some(change) = change
            && !self.is_running(Job::Members)
        {
            let settings = self.arguments.settings.clone();
            self.spawn_job(Job::Members, myself, async move {
                change_members(&settings, change).await
            });
        }
    }

    fn replace_leaving_leader(
        &mut self,
        cluster: &ClusterState,
        myself: &ActorRef<ControllerMessage>,
    ) {
        let settings = self.arguments.settings.clone();
        if settings.leads()
            && !self.is_running(Job::Members)
            && let Some(next) = next_leader(cluster, &settings.members(), settings.node())
        {
            self.spawn_job(Job::Members, myself, async move {
                settings.hand_over_lead(next).await;
                false
            });
        }
    }

    /// Goes by the links, because without a majority nobody marks a node down.
    fn report_majority(&self) {
        let settings = &self.arguments.settings;
        let peers = self.arguments.link.peers().borrow().clone();
        let is_reached = |node: NodeId| {
            node == settings.node() || peers.get(&node).is_some_and(|peer| peer.connected)
        };
        let voters = settings.members().voters;
        let reached = voters.iter().filter(|voter| is_reached(**voter)).count();
        let has_majority = reached > voters.len() / 2 && settings.leader().is_some_and(is_reached);
        gauge!("spandrel_majority_lost").set(u8::from(!has_majority));
    }

    /// Logs a change in the number of shards that wait for their last complete replica.
    #[allow(clippy::cast_precision_loss)] // a gauge for people
    fn report_waiting_shards(&mut self, cluster: &ClusterState) {
        let waiting = waiting_shards(cluster);
        gauge!("spandrel_waiting_shards").set(waiting.len() as f64);
        if waiting.len() == self.waiting_shards {
            return;
        }
        self.waiting_shards = waiting.len();
        let first = waiting.first().map(|shard| shard.0);
        tracing::warn!(
            shards = waiting.len(),
            first,
            "shards wait: every node with a complete replica of them is down"
        );
    }

    fn is_running(&self, job: Job) -> bool {
        self.running.contains(&job)
    }

    /// Runs a job in the background. A panic in it would leave its duty undone forever, so it stops the node.
    fn spawn_job(
        &mut self,
        job: Job,
        myself: &ActorRef<ControllerMessage>,
        work: impl Future<Output = bool> + Send + 'static,
    ) {
        self.running.push(job);
        let (myself, halt) = (myself.clone(), Arc::clone(&self.arguments.env.halt));
        tokio::spawn(async move {
            let done = AssertUnwindSafe(work).catch_unwind().await;
            if done.is_err() {
                halt(&format!("the controller's job {job:?} panicked"));
            }
            let has_changed = done.unwrap_or(false);
            let _ = myself.cast(ControllerMessage::Done(job, has_changed));
        });
    }
}

/// Draws a new start id and reports it to the cluster. Returns whether the cluster accepted it.
async fn renew_start_id(env: &Env, settings: &Settings, registration: &Registration) -> bool {
    let start_ids = &registration.start_ids;
    let (drawn, worker) = (env.random_number(), Arc::clone(start_ids));
    let start_id = match env.block(move || worker.renew(drawn)).await {
        Ok(start_id) => start_id,
        Err(error) => {
            tracing::warn!(%error, "cannot renew the start id");
            return false;
        }
    };
    let renewed = start_id.start_id;
    let node = registration.node.node;
    let proposed = settings
        .propose(Command::RenewStartId { node, start_id })
        .await;
    if let Err(ProposeError::Conflict(conflict @ Conflict::ImageOfNode { .. })) = &proposed {
        (env.halt)(&explain_refusal(conflict));
    }
    let has_changed = log_outcome("renew start id", proposed);
    let worker = Arc::clone(start_ids);
    if has_changed && let Err(error) = env.block(move || worker.confirm(renewed)).await {
        tracing::warn!(%error, "cannot drop earlier start ids yet");
    }
    has_changed
}

/// Stops the process when its Raft group has stopped: without it the node would neither learn about new primaries nor
/// tell the others that it is gone.
fn watch_settings(arguments: &ControllerArguments) {
    let (settings, halt) = (arguments.settings.clone(), Arc::clone(&arguments.env.halt));
    tokio::spawn(async move {
        if let Some(reason) = settings.stopped().await {
            halt(&format!(
                "the Raft group has stopped on this node: {reason}"
            ));
        }
    });
}

fn log_command(command: &Command) {
    match command {
        Command::SetNodeState { node, state, .. } => {
            tracing::warn!(node = node.0, %state, "a node is silent");
        }
        Command::SetShards { changes } => {
            counter!("spandrel_failovers_total").increment(changes.len() as u64);
            tracing::warn!(
                shards = changes.len(),
                "primaries are down: in-sync replicas take over"
            );
        }
        _ => {}
    }
}

/// Logs the result of a proposal. Returns whether it changed the state.
fn log_outcome(name: &str, proposed: Result<Response, ProposeError>) -> bool {
    let has_changed = proposed.is_ok();
    match proposed {
        Ok(_) => {}
        // The state has changed since this tick: the next one sees it.
        Err(ProposeError::Conflict(conflict)) => {
            tracing::debug!(command = name, %conflict, "the state has changed: command skipped");
        }
        Err(error) => tracing::warn!(command = name, %error, "command failed"),
    }
    has_changed
}

async fn change_members(settings: &Settings, change: Duty) -> bool {
    let changed = match change {
        Duty::AddLearner(node) => {
            tracing::info!(node = node.0, "adding a node to the Raft group");
            settings.announce_learner(node).await
        }
        Duty::SetVoters(voters) => {
            let ids: Vec<u64> = voters.iter().map(|node| node.0).collect();
            tracing::info!(?ids, "changing the voters of the Raft group");
            settings.set_voters(voters).await
        }
        Duty::RemoveLearners(nodes) => settings.remove_learners(nodes).await,
        // The caller handles these.
        Duty::Propose(_) => Ok(()),
    };
    if let Err(error) = &changed {
        tracing::warn!(%error, "cannot change the members of the Raft group yet");
    }
    changed.is_ok()
}
