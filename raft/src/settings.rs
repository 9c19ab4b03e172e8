//! The handle of the replicated settings.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::error::Fatal;
use spandrel_model::ids::NodeId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::{ProposeError, RequestError};
use crate::inbox::{Inbox, propose_here, read_index_here};
use crate::limits::{LEADER_RETRY_MS, MAX_COMMAND_BYTES, PROPOSE_DEADLINE_MS, STOPPED_LOOK_MS};
use crate::message::{Answer, Proposed, ReadIndex, Request, RequestBody};
use crate::peers::Peers;
use crate::state::{Applied, ClusterState, Command};
use crate::store::{Identity, Observer};
use crate::transport::TransportError;
use crate::types::Group;

/// Result of an applied command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Response {
    /// Raft index of the command; this node has applied it.
    pub index: u64,
    /// The command's own result.
    pub applied: Applied,
}

/// The replicated settings on this node. Cheap to clone; call [`Settings::shutdown`] once at the end.
#[derive(Clone)]
pub struct Settings {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) group: Group,
    pub(crate) peers: Peers,
    pub(crate) identity: Identity,
    pub(crate) states: watch::Receiver<Arc<ClusterState>>,
    pub(crate) observer: Arc<OnceLock<Observer>>,
    pub(crate) inbox: Inbox,
    pub(crate) closed: watch::Receiver<()>,
    pub(crate) created: bool,
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings")
            .field("identity", &self.inner.identity)
            .finish_non_exhaustive()
    }
}

// The asynchronous functions are boxed: otherwise each crate that awaits them compiles openraft's part again.
impl Settings {
    /// True when the directory was new; false when it was used before and the given seed was ignored.
    #[must_use]
    pub fn created(&self) -> bool {
        self.inner.created
    }

    /// This node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        NodeId(self.inner.identity.node)
    }

    /// The cluster that the directory belongs to.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.inner.identity.cluster_id
    }

    /// The state as this node has applied it: perhaps not the newest.
    #[must_use]
    pub fn state(&self) -> Arc<ClusterState> {
        self.inner.states.borrow().clone()
    }

    /// Has `observer` called with each later state, before any reader sees that state. Its error stops the group. Only the
    /// first observer counts.
    pub fn observe(
        &self,
        observer: impl Fn(&ClusterState) -> io::Result<()> + Send + Sync + 'static,
    ) {
        let _ = self.inner.observer.set(Box::new(observer));
    }

    /// The state after each change.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.inner.states.clone()
    }

    /// Changes the state, through the leader wherever it is. Returns when this node has applied the command.
    ///
    /// # Errors
    /// [`ProposeError`]; all but `OutcomeUnknown` mean that nothing has changed. After at most
    /// [`PROPOSE_DEADLINE_MS`].
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<Response, ProposeError>> {
        async move {
            check_size(&command)?;
            let deadline = deadline();
            let mut leader = None;
            loop {
                let proposed = self.propose_at(leader, &command, deadline).await?;
                match self.outcome(proposed, deadline).await? {
                    Ok(response) => return Ok(response),
                    Err(hint) => leader = self.next_leader(leader, hint),
                }
                pause_before_retry(leader, deadline).await?;
            }
        }
        .boxed()
    }

    /// Changes the state, but only while this node leads. A leader's proposal rests on its own view of the cluster and
    /// must not pass through another leader: a leader that is cut off takes the other nodes for dead.
    ///
    /// # Errors
    /// As [`Settings::propose`]; `NotLeader`, also when this node ceases to lead before the command is committed.
    pub fn propose_as_leader(
        &self,
        command: Command,
    ) -> BoxFuture<'_, Result<Response, ProposeError>> {
        async move {
            check_size(&command)?;
            let deadline = deadline();
            let proposed = self.propose_at(None, &command, deadline).await?;
            let outcome = self.outcome(proposed, deadline).await?;
            outcome.map_err(|leader| ProposeError::NotLeader {
                leader: leader.map(NodeId),
            })
        }
        .boxed()
    }

    /// Waits until this node has applied the proposal. The inner `Err` means that the receiver does not lead, and names
    /// the leader if it is known.
    async fn outcome(
        &self,
        proposed: Proposed,
        deadline: Instant,
    ) -> Result<Result<Response, Option<u64>>, ProposeError> {
        match proposed {
            Proposed::Applied { index, outcome } => {
                // Also after a refusal: this node then has the state that caused the conflict.
                let is_here = self.applied_to(index, deadline).await;
                let applied = outcome.0?;
                is_here.map_err(in_doubt)?;
                Ok(Ok(Response { index, applied }))
            }
            Proposed::NotLeader { leader } => Ok(Err(leader)),
            Proposed::Unknown { reason } => Err(ProposeError::OutcomeUnknown { reason }),
            Proposed::Stopped { reason } => Err(ProposeError::Stopped { reason }),
        }
    }

    /// The state with every command that was acknowledged anywhere in the cluster before the call.
    ///
    /// # Errors
    /// `Unavailable` when no majority could be reached within [`PROPOSE_DEADLINE_MS`]; `Stopped`.
    pub fn linearizable(&self) -> BoxFuture<'_, Result<Arc<ClusterState>, ProposeError>> {
        async move {
            let deadline = deadline();
            let mut leader = None;
            loop {
                match self.read_index_at(leader, deadline).await {
                    ReadIndex::Index(index) => {
                        self.applied_to(index, deadline).await?;
                        return Ok(self.state());
                    }
                    ReadIndex::NotLeader { leader: hint } => {
                        leader = self.next_leader(leader, hint)
                    }
                    ReadIndex::Stopped { reason } => return Err(ProposeError::Stopped { reason }),
                }
                pause_before_retry(leader, deadline).await?;
            }
        }
        .boxed()
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let metrics = self.inner.group.metrics();
        let leader = metrics.borrow_watched().current_leader;
        leader.map(NodeId)
    }

    /// True while this node leads, as far as it knows: a leader that is cut off learns later that it no longer leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leader() == Some(self.node())
    }

    /// Waits until this node knows another leader than `known`, and returns it. Never returns once the group has
    /// stopped.
    pub fn leader_changed(&self, known: Option<NodeId>) -> BoxFuture<'_, Option<NodeId>> {
        async move {
            let mut metrics = self.inner.group.metrics();
            loop {
                let leader = metrics.borrow_watched().current_leader.map(NodeId);
                if leader != known {
                    return leader;
                }
                if metrics.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        }
        .boxed()
    }

    /// Waits until the group has stopped on this node and says why: after a failed write or fsync the process must end
    /// and start again, since the content of the disk is unknown. `None` after [`Settings::shutdown`].
    pub fn stopped(&self) -> BoxFuture<'_, Option<String>> {
        async move {
            let mut metrics = self.inner.group.metrics();
            loop {
                match &metrics.borrow_watched().running_state {
                    Ok(()) => {}
                    Err(Fatal::Stopped) => return None,
                    Err(fatal) => return Some(fatal.to_string()),
                }
                // Metrics change some sixty times a second: reacting to each change would wake a thread as often.
                tokio::time::sleep(Duration::from_millis(STOPPED_LOOK_MS)).await;
                if metrics.changed().await.is_err() {
                    return None;
                }
            }
        }
        .boxed()
    }

    /// Takes a snapshot of the state now, and purges the entries that it makes superfluous.
    ///
    /// # Errors
    /// `Stopped`.
    pub fn compact(&self) -> BoxFuture<'_, Result<(), ProposeError>> {
        async move {
            let outcome = self.inner.group.trigger().snapshot().await;
            outcome.map_err(|fatal| ProposeError::Stopped {
                reason: fatal.to_string(),
            })
        }
        .boxed()
    }

    /// Handles a request that a peer's [`RaftTransport`](crate::RaftTransport) carried here. `from` is the peer as the
    /// transport has authenticated it.
    ///
    /// # Errors
    /// [`RequestError`] for an undecodable request, and for one from another cluster or in another node's name.
    pub fn answer<'a>(
        &'a self,
        from: NodeId,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, RequestError>> {
        async move {
            let refuse = |reason: String| RequestError { reason };
            let request = Request::decode(request).map_err(|error| refuse(error.to_string()))?;
            if request.cluster_id != self.cluster_id() {
                let (theirs, ours) = (request.cluster_id, self.cluster_id());
                return Err(refuse(format!(
                    "it is of cluster {theirs:016x}, not {ours:016x}"
                )));
            }
            if NodeId(request.from) != from {
                let (claimed, from) = (request.from, from.0);
                return Err(refuse(format!("node {from} speaks for node {claimed}")));
            }
            let answer = self
                .inner
                .inbox
                .answer(&self.inner.group, request.body)
                .await;
            answer.encode().map_err(|error| refuse(error.to_string()))
        }
        .boxed()
    }

    /// Stops taking part and closes the files. The state stays readable.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        async move {
            if let Err(error) = self.inner.group.shutdown().await {
                tracing::warn!(%error, "settings did not stop cleanly");
            }
            // openraft's tasks drop the log one after the other.
            let mut closed = self.inner.closed.clone();
            let closing = async { while closed.changed().await.is_ok() {} };
            if tokio::time::timeout_at(deadline(), closing).await.is_err() {
                tracing::warn!("the log of the settings is still open after the shutdown");
            }
        }
        .boxed()
    }

    async fn propose_at(
        &self,
        leader: Option<u64>,
        command: &Command,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let Some(leader) = leader else {
            let proposed = propose_here(&self.inner.group, command.clone());
            return tokio::time::timeout_at(deadline, proposed)
                .await
                .map_err(|_elapsed| ProposeError::OutcomeUnknown {
                    reason: "it was not committed in time".to_owned(),
                });
        };
        let body = RequestBody::Propose(command.clone());
        match self.inner.peers.send(leader, body, left(deadline)).await {
            // The other node's group has stopped, not this one's. It may have replicated the command before.
            Ok(Answer::Proposed(Proposed::Stopped { reason })) => Ok(Proposed::Unknown { reason }),
            Ok(Answer::Refused { .. }) | Err(TransportError::Unreachable { .. }) => {
                Ok(Proposed::NotLeader { leader: None })
            }
            Ok(Answer::Proposed(proposed)) => Ok(proposed),
            Ok(_) => Ok(Proposed::Unknown {
                reason: format!("node {leader} answered something else"),
            }),
            Err(error @ TransportError::NoAnswer { .. }) => Ok(Proposed::Unknown {
                reason: error.to_string(),
            }),
        }
    }

    async fn read_index_at(&self, leader: Option<u64>, deadline: Instant) -> ReadIndex {
        let no_leader = ReadIndex::NotLeader { leader: None };
        let Some(leader) = leader else {
            let read = read_index_here(&self.inner.group);
            return tokio::time::timeout_at(deadline, read)
                .await
                .unwrap_or(no_leader);
        };
        match self
            .inner
            .peers
            .send(leader, RequestBody::ReadIndex, left(deadline))
            .await
        {
            Ok(Answer::ReadIndex(read @ (ReadIndex::Index(_) | ReadIndex::NotLeader { .. }))) => {
                read
            }
            _ => no_leader,
        }
    }

    /// The node to try next: the hinted leader after this node, and this node again after a peer.
    fn next_leader(&self, tried: Option<u64>, hint: Option<u64>) -> Option<u64> {
        match tried {
            None => hint.filter(|leader| *leader != self.inner.identity.node),
            Some(_) => None,
        }
    }

    async fn applied_to(&self, index: u64, deadline: Instant) -> Result<(), ProposeError> {
        let mut states = self.watch();
        let applied = states.wait_for(|state| state.applied_index >= index);
        match tokio::time::timeout_at(deadline, applied).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_closed)) => Err(ProposeError::Stopped {
                reason: "the settings were shut down".to_owned(),
            }),
            Err(_elapsed) => Err(ProposeError::Unavailable {
                reason: format!("index {index} has not reached this node in time"),
            }),
        }
    }
}

fn check_size(command: &Command) -> Result<(), ProposeError> {
    let bytes = command.encoded_bytes();
    if bytes <= MAX_COMMAND_BYTES {
        return Ok(());
    }
    Err(ProposeError::TooLarge {
        bytes,
        limit_bytes: MAX_COMMAND_BYTES,
    })
}

/// When a call that starts now gives up.
pub(crate) fn deadline() -> Instant {
    Instant::now() + Duration::from_millis(PROPOSE_DEADLINE_MS)
}

fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// The command is committed, but this node has not seen it applied.
fn in_doubt(error: ProposeError) -> ProposeError {
    ProposeError::OutcomeUnknown {
        reason: format!("it is committed, but {error}"),
    }
}

/// Returns at once when a leader was named; otherwise an election may be under way.
async fn pause_before_retry(leader: Option<u64>, deadline: Instant) -> Result<(), ProposeError> {
    if leader.is_some() {
        return Ok(());
    }
    let pause = Duration::from_millis(LEADER_RETRY_MS);
    if left(deadline) <= pause {
        return Err(ProposeError::Unavailable {
            reason: format!("none was found within {PROPOSE_DEADLINE_MS} ms"),
        });
    }
    tokio::time::sleep(pause).await;
    Ok(())
}
