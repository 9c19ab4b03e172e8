//! Changes the number of replicas. The primaries then add or remove replicas, and the nodes copy the older hours, as
//! they do after a join.

use spandrel_cluster::placement::{candidates, least_replicas};
use spandrel_model::error::PortError;
use spandrel_model::settings::Update;
use spandrel_model::tenancy::Author;
use spandrel_raft::ClusterState;
use spandrel_raft::state::tenancy::Action;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;

use super::change::{Changes, unavailable};

impl Changes {
    /// Repeating the number that is in force changes nothing, and succeeds also while nodes are down.
    pub(super) async fn store_replication(
        &self,
        author: &Author,
        update: Update,
    ) -> Result<(), PortError> {
        let state = self.member.settings.linearizable().await;
        let state = state.map_err(|error| unavailable(&error))?;
        let updates = [update];
        let action = state.action(&updates);
        if let Action::SetReplication(change) = action.map_err(|error| unavailable(&error))? {
            if change.replication == state.replication {
                return Ok(());
            }
            check_running_nodes(&state, change.replication)?;
        }
        let [update] = &updates;
        self.store_all(author, &updates, &update.difference).await
    }
}

/// Refuses a number with which all commits would wait for a node that is down or leaving.
fn check_running_nodes(state: &ClusterState, replication: u8) -> Result<(), PortError> {
    let after = ClusterState {
        replication,
        ..state.clone()
    };
    if least_replicas(&after) <= least_replicas(state).max(candidates(&after).len()) {
        return Ok(());
    }
    let message = "with more than one replica, spans need two nodes that take shards, and the other nodes are down or leaving: start one of them, or remove them from the cluster";
    Err(PortError::unavailable(
        "too_few_nodes",
        message,
        PRESSURE_RETRY_MS,
    ))
}
