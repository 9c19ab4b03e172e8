//! Progress of a node's start, for requests that arrive before it is complete.

use std::fmt;

/// The step that a starting node is at. The waiting steps may last forever, if other nodes do not return.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StartPhase {
    /// Opens its directory.
    #[default]
    Opening,
    /// Waits while the other nodes speak another protocol. The job of the Helm chart looks for the text of this phase.
    OtherProtocol,
    /// Belongs to no cluster, and asks members to accept it. The entry script founds a cluster if all other nodes
    /// answer with the text of this phase.
    AskingToJoin,
    /// Waits for the leader to send the cluster's settings.
    WaitingForSettings,
    /// Waits for a majority of the voters to accept its registration.
    WaitingForMajority,
    /// Replays its journal.
    Replaying,
    /// Lists the archives of the store that it was founded from.
    Adopting,
}

impl fmt::Display for StartPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Opening => "the node is starting",
            Self::OtherProtocol => {
                "the node is starting: other nodes speak another protocol, so it waits. Stop all nodes, then start the new program on each. This node has not changed its directory yet"
            }
            Self::AskingToJoin => "the node is starting: its directory is empty, and it asks to join",
            Self::WaitingForSettings => {
                "the node is starting: it waits for the leader to send the cluster's settings"
            }
            Self::WaitingForMajority => {
                "the node is starting: it waits for a majority of the voters to take its registration. Start the other nodes; if they run, this node's log says why it cannot reach them, such as an expired certificate. If they run another release, stop all nodes, then start the new program on each. If they are lost for good, stop this one and run `spandrel node recover`"
            }
            Self::Replaying => "the node is starting: it replays its journal",
            Self::Adopting => "the node is starting: it lists the archives in the cold store",
        })
    }
}
