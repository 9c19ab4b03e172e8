//! The linker keeps a failed flow together. Each trace first gets its own decision. A kept trace with an error, a seed,
//! then brings back its dropped neighbours from the journal: upstream the targets of its links, downstream the traces
//! with links to it.
//!
//! This is best effort. A committed keep is durable, and a repeated job is harmless; jobs, announcements and the ring of
//! links are lost with the process.

mod board;
mod job;
mod jobs;
#[cfg(test)]
mod jobs_test;
mod note;
mod peers;
mod read;

use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, gauge};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use spandrel_assembler::LinkedKeep;
use spandrel_model::credit::Credit;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::policy::Flows;
use spandrel_query::Coordinator;
use spandrel_runtime::Shared;
use tokio::sync::oneshot;

use crate::limits::{
    LINKER_ASKS_AT_ONCE, LINKER_CREDIT_SHARE, LINKER_READ_MS, LINKER_READS_AT_ONCE, LINKER_TICK_MS,
    LINKER_TICKS_PER_ANNOUNCEMENT,
};
use crate::membership::Member;
use board::Board;
use job::Action;
use jobs::{Jobs, Task};
use note::Note;
use peers::{FlowsServer, Peers};
use read::Contents;

pub(crate) use job::{Direction, Outcome};

/// Starts the linker of a node, and lets it answer those of the others.
pub(crate) async fn start(
    shared: Arc<Shared>,
    coordinator: Coordinator,
    member: &Member,
    supervisor: ActorCell,
) -> Result<(), ractor::SpawnErr> {
    let peers = Arc::new(Peers::new(Arc::clone(&shared), coordinator, member.clone()));
    let (linker, _) = Actor::spawn_linked(None, Linker, Arc::clone(&peers), supervisor).await?;
    member.serve(&shared, FlowsServer { peers, linker });
    Ok(())
}

struct Linker;

enum LinkerMessage {
    Tick,
    /// The answer of a trace's primary, if it gave one.
    Answered(Task, Option<LinkedKeep>),
    Read(Task, Option<Contents>),
    /// Notes of another node.
    Notes {
        from: NodeId,
        announcements: Vec<Note>,
        matches: Vec<Note>,
        reply: oneshot::Sender<()>,
    },
}

impl ractor::Message for LinkerMessage {}

struct LinkerState {
    peers: Arc<Peers>,
    jobs: Jobs,
    board: Board,
    /// Pays for both, as far as the pool allows: they have bounds of their own.
    credit: Option<Credit>,
    /// Running tasks by action.
    running: [usize; 2],
    ticks: u64,
}

impl Actor for Linker {
    type Msg = LinkerMessage;
    type State = LinkerState;
    type Arguments = Arc<Peers>;

    async fn pre_start(
        &self,
        myself: ActorRef<LinkerMessage>,
        peers: Arc<Peers>,
    ) -> Result<LinkerState, ActorProcessingErr> {
        myself.send_after(Duration::from_millis(LINKER_TICK_MS), || {
            LinkerMessage::Tick
        });
        let shared = &peers.shared;
        let bytes =
            usize::try_from(shared.pool.capacity() / LINKER_CREDIT_SHARE).unwrap_or(usize::MAX);
        Ok(LinkerState {
            jobs: Jobs::new(Flows::default(), shared.env.now().0, bytes),
            board: Board::new(bytes),
            credit: shared.pool.try_take(0),
            running: [0; 2],
            ticks: 0,
            peers,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<LinkerMessage>,
        message: LinkerMessage,
        state: &mut LinkerState,
    ) -> Result<(), ActorProcessingErr> {
        let shared = &state.peers.shared;
        let (flows, now) = (
            shared.settings.load().current().set().flows(),
            shared.env.now(),
        );
        match message {
            LinkerMessage::Tick => {
                state.tick(flows, now);
                myself.send_after(Duration::from_millis(LINKER_TICK_MS), || {
                    LinkerMessage::Tick
                });
            }
            LinkerMessage::Answered(task, answer) => {
                state.running[Action::Keep as usize] -= 1;
                state.jobs.answered(&task, answer, now);
            }
            LinkerMessage::Read(task, contents) => {
                state.running[Action::Read as usize] -= 1;
                state.jobs.read(&task, contents, now);
            }
            LinkerMessage::Notes {
                from,
                announcements,
                matches,
                reply,
            } => {
                if let Some(flows) = flows {
                    state.board.announce(from, &announcements, flows, now);
                    state.jobs.matched(&matches, now);
                }
                let _ = reply.send(());
            }
        }
        state.run_tasks(&myself, now);
        if state.running != [0; 2] || state.jobs.has_waiting_tasks() {
            state.peers.shared.flows.count_step();
        }
        Ok(())
    }
}

impl LinkerState {
    fn tick(&mut self, flows: Option<Flows>, now: UnixNanos) {
        let news = self.peers.shared.flows.take();
        self.ticks += 1;
        if let Some(flows) = flows {
            self.jobs.set_flows(flows);
            self.jobs.begin(news.seeds, now);
            self.board.add_links(&news.links);
            if self.ticks.is_multiple_of(LINKER_TICKS_PER_ANNOUNCEMENT) {
                self.announce(flows, now);
                self.board.search(now);
                self.jobs.expire(now);
            }
            self.send_matches(now);
        } else {
            self.jobs.clear();
            self.board.clear();
        }
        self.report();
    }

    fn announce(&mut self, flows: Flows, now: UnixNanos) {
        let notes = std::mem::take(&mut self.jobs.output.announcements);
        if notes.is_empty() {
            return;
        }
        self.board
            .announce(self.peers.shared.node, &notes, flows, now);
        for node in self.peers.others() {
            self.peers.tell(node, &notes, &[]);
        }
    }

    fn send_matches(&mut self, now: UnixNanos) {
        for (node, matches) in std::mem::take(&mut self.board.matches) {
            if node == self.peers.shared.node {
                self.jobs.matched(&matches, now);
            } else {
                self.peers.tell(node, &[], &matches);
            }
        }
    }

    /// Starts the tasks that are due. They wait while the node is short of memory or holds exports back: one read costs as
    /// much as storing hundreds of spans.
    fn run_tasks(&mut self, myself: &ActorRef<LinkerMessage>, now: UnixNanos) {
        let shared = &self.peers.shared;
        if shared.pressure.level() >= 2 || !shared.fair_shares.held_back().is_empty() {
            return;
        }
        for (action, most) in [
            (Action::Keep, LINKER_ASKS_AT_ONCE),
            (Action::Read, LINKER_READS_AT_ONCE),
        ] {
            while self.running[action as usize] < most
                && let Some(task) = self.jobs.next_task(action, now)
            {
                self.running[action as usize] += 1;
                let (peers, myself) = (Arc::clone(&self.peers), myself.clone());
                self.peers.shared.spawn_job("linker", async move {
                    let _ = myself.cast(run(&peers, action, task).await);
                });
            }
        }
    }

    /// Updates the metrics and the credit.
    fn report(&mut self) {
        let output = &mut self.jobs.output;
        for ((direction, outcome), traces) in std::mem::take(&mut output.outcomes) {
            let (direction, outcome) = (direction.as_str(), outcome.as_str());
            counter!("spandrel_linked_traces_total", "direction" => direction, "outcome" => outcome).increment(traces);
        }
        counter!("spandrel_linker_jobs_shed_total").increment(std::mem::take(&mut output.shed));
        #[allow(clippy::cast_precision_loss)] // a gauge
        gauge!("spandrel_linker_jobs").set(self.jobs.len() as f64);
        if let Some(credit) = &mut self.credit {
            let used = (self.jobs.memory_bytes() + self.board.memory_bytes()) as u64;
            credit.shrink_to(used);
            if used > credit.bytes() {
                let _ = credit.try_grow(used - credit.bytes());
            }
            self.peers.shared.flows.show_credit(credit.bytes());
        }
    }
}

async fn run(peers: &Peers, action: Action, task: Task) -> LinkerMessage {
    match action {
        Action::Keep => {
            let answer = peers.keep(&task.tenant, task.trace_id).await;
            LinkerMessage::Answered(task, answer)
        }
        Action::Read => {
            let read = read::read(&peers.shared, &peers.coordinator, &task);
            let contents = tokio::time::timeout(Duration::from_millis(LINKER_READ_MS), read).await;
            let contents = contents.ok().flatten();
            LinkerMessage::Read(task, contents)
        }
    }
}
