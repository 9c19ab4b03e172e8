//! A command that an operator waits for. The node that got the command has all nodes do their part, one after
//! another: a later one then finds its blocks covered, and uploads nothing.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::cold::ColdProgress;
use spandrel_model::error::PortError;
use spandrel_model::ids::NodeId;
use spandrel_runtime::wire::cold_answer::Body as Answer;
use spandrel_runtime::wire::cold_request::Body as Request;
use spandrel_runtime::wire::{ColdOutcome, ColdTask, ColdWork, ColdWorkRequest};
use tokio::time::Instant;

use super::ColdNode;
use super::error::ColdError;
use crate::limits::{COLD_CALL_MS, COLD_OUTCOME_MS, COLD_POLL_MS, COLD_SILENCE_MS, COLD_TICKETS};

/// The progress of this node's part.
#[derive(Debug, Default)]
pub(super) struct Progress(Mutex<ColdWork>);

impl Progress {
    pub(super) fn begin(&self, bytes: u64) {
        self.0.lock().bytes = bytes;
    }

    pub(super) fn advance(&self, bytes: u64) {
        self.0.lock().bytes_done += bytes;
    }
}

/// The state of the command that came through this node.
#[derive(Debug, Default)]
enum Command {
    #[default]
    None,
    Running(ColdProgress),
    Failed(Instant, String),
}

#[derive(Debug, Default)]
pub(super) struct Work {
    command: Mutex<Command>,
    /// This node's last parts, by their tickets.
    parts: Mutex<VecDeque<(u64, Arc<Progress>)>>,
}

impl Work {
    /// The progress of the command, or for a while its error.
    pub(super) fn shown(&self) -> (Option<ColdProgress>, Option<String>) {
        match &*self.command.lock() {
            Command::Running(progress) => (Some(*progress), None),
            Command::Failed(at, error) if at.elapsed() < Duration::from_millis(COLD_OUTCOME_MS) => {
                (None, Some(error.clone()))
            }
            _ => (None, None),
        }
    }

    pub(super) fn check_idle(&self) -> Result<(), PortError> {
        check_idle(&self.command.lock())
    }
}

fn check_idle(command: &Command) -> Result<(), PortError> {
    let message =
        "another command of the cold tier is running: `spandrel cold status` shows its progress";
    match command {
        Command::Running(_) => Err(PortError::unavailable("cold_busy", message, COLD_CALL_MS)),
        _ => Ok(()),
    }
}

impl ColdNode {
    /// Has all nodes do a task in the background.
    pub(super) fn start_command(self: &Arc<Self>, task: ColdTask) -> Result<(), PortError> {
        let node = Arc::clone(self);
        self.start_work(async move { node.run_command(task).await })
    }

    /// Runs the work of a command in the background. The work returns its errors.
    pub(super) fn start_work(
        self: &Arc<Self>,
        work: impl Future<Output = Vec<String>> + Send + 'static,
    ) -> Result<(), PortError> {
        let mut command = self.work.command.lock();
        check_idle(&command)?;
        *command = Command::Running(ColdProgress::default());
        let node = Arc::clone(self);
        self.shared.spawn_job("cold tier", async move {
            let errors = work.await;
            *node.work.command.lock() = if errors.is_empty() {
                Command::None
            } else {
                Command::Failed(Instant::now(), errors.join("; "))
            };
        });
        Ok(())
    }

    /// Returns the errors of the nodes. One that fails does not stop the others.
    async fn run_command(self: &Arc<Self>, task: ColdTask) -> Vec<String> {
        let (state, mut errors) = (self.state(), Vec::new());
        let request = ColdWorkRequest {
            ticket: self.shared.env.random_number(),
            task: task.into(),
            applied: state.applied_index,
        };
        let nodes = u32::try_from(state.nodes.len()).unwrap_or(u32::MAX);
        for (node, nodes_done) in state.nodes.keys().zip(0..) {
            let progress = ColdProgress {
                nodes_done,
                nodes,
                ..ColdProgress::default()
            };
            if let Err(error) = self.await_part(*node, request, progress).await {
                errors.push(format!("node {}: {error}", node.0));
            }
        }
        if matches!(task, ColdTask::Move | ColdTask::MoveAll)
            && let Err(error) = self.save_settings().await
        {
            errors.push(format!("the settings are not in the store: {error}"));
        }
        // The status that reports the end should count the archives of the last node too.
        if self.newest_state().await.is_ok() {
            let _ = self.download().await;
        }
        errors
    }

    /// Starts the part of a node, and waits for its end. A node that restarts meanwhile begins its part again.
    async fn await_part(
        self: &Arc<Self>,
        node: NodeId,
        request: ColdWorkRequest,
        mut progress: ColdProgress,
    ) -> Result<(), String> {
        let mut answered = Instant::now();
        loop {
            let answer = if node == self.shared.node {
                Ok(Answer::Work(self.work_on(request)))
            } else {
                self.ask(node, Request::Work(request), COLD_CALL_MS).await
            };
            match answer {
                Ok(Answer::Work(ColdWork {
                    outcome: Some(outcome),
                    ..
                })) => return outcome.error.map_or(Ok(()), Err),
                Ok(Answer::Work(work)) => {
                    answered = Instant::now();
                    (progress.bytes_done, progress.bytes) = (work.bytes_done, work.bytes);
                }
                _ if answered.elapsed() < Duration::from_millis(COLD_SILENCE_MS) => {}
                _ => return Err("it does not answer. Start it, and repeat the command".to_owned()),
            }
            *self.work.command.lock() = Command::Running(progress);
            tokio::time::sleep(Duration::from_millis(COLD_POLL_MS)).await;
        }
    }

    /// Starts this node's part unless it has begun, and returns its progress.
    pub(super) fn work_on(self: &Arc<Self>, request: ColdWorkRequest) -> ColdWork {
        let mut parts = self.work.parts.lock();
        if let Some((_, progress)) = parts.iter().find(|(ticket, _)| *ticket == request.ticket) {
            return progress.0.lock().clone();
        }
        let (node, progress) = (Arc::clone(self), Arc::<Progress>::default());
        parts.push_front((request.ticket, Arc::clone(&progress)));
        parts.truncate(COLD_TICKETS);
        self.shared.spawn_job("cold tier", async move {
            let error = Box::pin(node.do_part(request, &progress)).await.err();
            let error = error.map(|error| error.to_string());
            progress.0.lock().outcome = Some(ColdOutcome { error });
        });
        ColdWork::default()
    }

    async fn do_part(
        self: &Arc<Self>,
        request: ColdWorkRequest,
        progress: &Progress,
    ) -> Result<(), ColdError> {
        // This also brings the manifests of the nodes before it.
        let state = self.newest_state().await?;
        if state.applied_index < request.applied {
            return Err(ColdError::Later("this node does not know the command yet"));
        }
        // Errors of an outage that has ended would be shown after the command. Lasting ones come back with the next round.
        self.errors.lock().clear();
        match request.task() {
            ColdTask::Move => self.move_now(false, progress).await,
            ColdTask::MoveAll => self.move_now(true, progress).await,
            ColdTask::Restore => self.restore(Some(progress)).await,
            ColdTask::Verify => self.verify_all_hours(progress).await,
            ColdTask::Unknown => Err(ColdError::Node("the task is unknown".to_owned())),
        }
    }
}
