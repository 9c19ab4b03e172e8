//! Registers a started node with the cluster.

use std::sync::Arc;
use std::time::Duration;

use spandrel_raft::state::NodeRegistration;
use spandrel_raft::{Applied, ClusterState, Command, Conflict, ProposeError, Settings};
use spandrel_runtime::{Env, StartPhase};

use crate::directory::identity::StartIds;
use crate::limits::{REGISTER_RETRY_MS, WAITING_LOG_MS};
use crate::options::{StartError, start_error};

/// The data that a node registers with, at its start and after it was marked down.
#[derive(Debug, Clone)]
pub(crate) struct Registration {
    pub(crate) node: NodeRegistration,
    pub(crate) start_ids: Arc<StartIds>,
}

impl Registration {
    pub(crate) fn command(&self) -> Command {
        Command::RegisterStart {
            registration: self.node.clone(),
            start_id: self.start_ids.start_id(),
        }
    }
}

/// Waits until the replicated settings contain this node, then registers it. Returns the number of the registration.
///
/// There is no deadline: after a power cut of the whole cluster the others may return much later.
pub(crate) async fn register(
    settings: &Settings,
    registration: &Registration,
    env: &Env,
) -> Result<u64, StartError> {
    let node = registration.node.node;
    (env.start_phase)(StartPhase::WaitingForSettings);
    wait_for(settings, |state| state.nodes.contains_key(&node)).await?;
    (env.start_phase)(StartPhase::WaitingForMajority);
    loop {
        match settings.propose(registration.command()).await {
            Ok(response) => match response.applied {
                Applied::Incarnation(incarnation) => return Ok(incarnation),
                other => return Err(start_error("register")(&format!("answered {other:?}"))),
            },
            Err(ProposeError::Conflict(conflict)) => {
                return Err(start_error("register")(&explain_refusal(&conflict)));
            }
            Err(error @ ProposeError::Stopped { .. }) => {
                return Err(start_error("register")(&error));
            }
            Err(error) => tracing::warn!(
                %error,
                "waiting for a majority of the cluster; if the other nodes have new addresses, name them to `spandrel node join`; if this directory has missed a replacement of the link secret, run `spandrel node join` with a join token; if they run another release, stop all nodes, then start the new program on each; if most voters are lost for good, stop this node and run `spandrel node recover`; a node that was removed waits in vain and must join again with an empty data directory"
            ),
        }
        metrics::gauge!("spandrel_majority_lost").set(1);
        tokio::time::sleep(Duration::from_millis(REGISTER_RETRY_MS)).await;
    }
}

async fn wait_for(
    settings: &Settings,
    is_there: impl Fn(&ClusterState) -> bool,
) -> Result<(), StartError> {
    let mut states = settings.watch();
    loop {
        let seen = states.wait_for(|state| state.is_seeded() && is_there(state));
        match tokio::time::timeout(Duration::from_millis(WAITING_LOG_MS), seen).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(_)) => return Err(start_error("register")(&"the settings have stopped")),
            Err(_) => tracing::warn!(
                "waiting for the leader to send the cluster's settings; a node that never got any needs `spandrel node join ADDRESS`"
            ),
        }
    }
}

/// Advice for an operator with an old data directory.
pub(super) const OUTDATED_DIRECTORY: &str = "this data directory is an older copy of the one that the cluster knows, or a different one: it lacks data that the node has acknowledged since. Do not start it again; `spandrel node join ADDRESS` with an empty --data-dir makes a new node of this machine, and `spandrel node remove` removes the old one";

/// Explains a final refusal to the operator.
pub(crate) fn explain_refusal(conflict: &Conflict) -> String {
    let advice = match conflict {
        Conflict::WipedNode { .. } | Conflict::ImageOfNode { .. } => OUTDATED_DIRECTORY,
        Conflict::UnknownNode { .. } => {
            "it was removed from the cluster: `spandrel node join ADDRESS` with an empty --data-dir makes a new node of this machine"
        }
        _ => "the cluster refuses it",
    };
    format!("{conflict}: {advice}")
}
