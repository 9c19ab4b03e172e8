//! Members of the Raft group: listing and changing them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::EmptyNode;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use spandrel_model::ids::NodeId;

use crate::error::ProposeError;
use crate::inbox::read_index_here;
use crate::limits::HAND_OVER_LEAD_MS;
use crate::message::ReadIndex;
use crate::settings::{Settings, deadline};
use crate::types::TypeConfig;

/// The members of the group, as this node knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// Nodes that elect the leader and commit entries.
    pub voters: BTreeSet<NodeId>,
    /// Nodes that follow without a vote.
    pub learners: BTreeSet<NodeId>,
}

impl Settings {
    /// The members of the group, as this node knows them.
    #[must_use]
    pub fn members(&self) -> Members {
        let metrics = self.inner.group.metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let voters: BTreeSet<NodeId> = membership.voter_ids().map(NodeId).collect();
        let nodes = membership.nodes().map(|(id, _)| NodeId(*id));
        Members {
            learners: nodes.filter(|id| !voters.contains(id)).collect(),
            voters,
        }
    }

    /// Adds a learner; returns once it has caught up. Only the leader can.
    ///
    /// # Errors
    /// `NotLeader`; `OutcomeUnknown` when it has not caught up in time (it continues to); `Stopped`.
    pub fn add_learner(&self, node: NodeId) -> BoxFuture<'_, Result<(), ProposeError>> {
        async move {
            let added = self.inner.group.add_learner(node.0, EmptyNode {}, true);
            self.await_change(added).await
        }
        .boxed()
    }

    /// As [`Settings::add_learner`], but returns once the group knows the node, which need not run yet.
    ///
    /// # Errors
    /// As [`Settings::add_learner`].
    pub fn announce_learner(&self, node: NodeId) -> BoxFuture<'_, Result<(), ProposeError>> {
        async move {
            let added = self.inner.group.add_learner(node.0, EmptyNode {}, false);
            self.await_change(added).await
        }
        .boxed()
    }

    /// Makes exactly these nodes voters; they must be members already, and the other members become learners. Only the
    /// leader can, after a majority has confirmed that it leads: a deposed leader could otherwise change the voters by
    /// a log that the others have discarded.
    ///
    /// # Errors
    /// `NotLeader`; `Unavailable` when a node is not a member or another change is under way; `OutcomeUnknown`;
    /// `Stopped`.
    pub fn set_voters(&self, voters: BTreeSet<NodeId>) -> BoxFuture<'_, Result<(), ProposeError>> {
        async move {
            let confirmed = tokio::time::timeout_at(deadline(), read_index_here(&self.inner.group));
            match confirmed.await {
                Ok(ReadIndex::Index(_)) => {}
                Ok(ReadIndex::NotLeader { leader }) => {
                    let leader = leader.map(NodeId);
                    return Err(ProposeError::NotLeader { leader });
                }
                Ok(ReadIndex::Stopped { reason }) => return Err(ProposeError::Stopped { reason }),
                Err(_elapsed) => {
                    let reason = "no majority confirms that this node leads".to_owned();
                    return Err(ProposeError::Unavailable { reason });
                }
            }
            let voters: BTreeSet<u64> = voters.into_iter().map(|node| node.0).collect();
            let changed = self.inner.group.change_membership(voters, true);
            self.await_change(changed).await
        }
        .boxed()
    }

    /// Removes learners from the group. Only the leader can.
    ///
    /// # Errors
    /// As [`Settings::set_voters`].
    pub fn remove_learners(
        &self,
        nodes: BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        async move {
            let nodes = nodes.into_iter().map(|node| node.0).collect();
            let change = openraft::ChangeMembers::RemoveNodes(nodes);
            let changed = self.inner.group.change_membership(change, true);
            self.await_change(changed).await
        }
        .boxed()
    }

    /// Makes another voter the leader without an election timeout, during which no node could confirm its shard map. Returns
    /// when another node leads, or after [`HAND_OVER_LEAD_MS`]. Only the leader can.
    pub fn hand_over_lead(&self, to: NodeId) -> BoxFuture<'_, ()> {
        async move {
            // It fails only if the group has stopped, which `Settings::stopped` reports.
            drop(self.inner.group.trigger().transfer_leader(to.0).await);
            let wait = Duration::from_millis(HAND_OVER_LEAD_MS);
            let (me, waiting) = (self.node().0, self.inner.group.wait(Some(wait)));
            let is_replaced = |metrics: &openraft::RaftMetrics<TypeConfig>| {
                metrics.current_leader.is_some_and(|leader| leader != me)
            };
            if waiting.metrics(is_replaced, "a successor").await.is_err() {
                tracing::warn!(to = to.0, "no other node has taken over as the Raft leader");
            }
        }
        .boxed()
    }

    async fn await_change<T>(
        &self,
        change: impl Future<Output = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
    ) -> Result<(), ProposeError> {
        let Ok(changed) = tokio::time::timeout_at(deadline(), change).await else {
            return Err(ProposeError::OutcomeUnknown {
                reason: "the members were not changed in time".to_owned(),
            });
        };
        changed.map(drop).map_err(|error| match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                ProposeError::NotLeader {
                    leader: forward.leader_id.map(NodeId),
                }
            }
            RaftError::APIError(error @ ClientWriteError::LogEntryDiscarded(_)) => {
                ProposeError::OutcomeUnknown {
                    reason: error.to_string(),
                }
            }
            RaftError::APIError(error) => ProposeError::Unavailable {
                reason: error.to_string(),
            },
            RaftError::Fatal(fatal) => ProposeError::Stopped {
                reason: fatal.to_string(),
            },
        })
    }
}
