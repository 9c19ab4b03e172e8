//! Finds members at new addresses. The settings learn an address when its node registers, which needs a majority. So
//! nodes that have all moved must first find each other by the addresses that `node join` names.
//!
//! Only a node's own answer says where it is. The addresses that it has for the others are merely asked next, because
//! they may be outdated too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_link::PeerService;
use spandrel_model::ids::NodeId;
use spandrel_raft::ClusterState;
use spandrel_raft::limits::MAX_NODES;
use tokio::time::Instant;

use super::Member;
use super::join::{CLONED_DIRECTORY, reason_of};
use super::message::{Answer, Location, Reason, Refused, Request};
use crate::limits::{JOIN_PAUSE_MS, REJOIN_CALL_MS, RUNNING_CALL_MS, WAITING_LOG_MS};
use crate::options::{StartError, start_error};

/// The link addresses of all nodes except `this`.
pub(crate) fn peer_addresses(cluster: &ClusterState, this: NodeId) -> BTreeMap<NodeId, String> {
    let others = cluster.nodes.iter();
    let others = others.filter(|(id, node)| **id != this && !node.addresses.link.is_empty());
    others
        .map(|(id, node)| (*id, node.addresses.link.clone()))
        .collect()
}

/// The answers of one round over the addresses.
#[derive(Default)]
struct Round {
    found: BTreeMap<NodeId, String>,
    /// The addresses that the found nodes have for the others.
    mentioned: BTreeSet<String>,
    /// Why a named address has not answered.
    failures: Vec<String>,
}

impl Member {
    /// Asks the `named` addresses again and again, and has the links dial each node where it is found instead of at its
    /// address in `peers`. Returns only if this node turns out to be a clone.
    pub(super) async fn locate(
        self,
        named: &[String],
        mut peers: BTreeMap<NodeId, String>,
    ) -> StartError {
        if named.is_empty() {
            return std::future::pending().await;
        }
        let (mut mentioned, mut logged) = (BTreeSet::new(), Instant::now());
        loop {
            tokio::time::sleep(Duration::from_millis(JOIN_PAUSE_MS)).await;
            let stored = peer_addresses(&self.settings.state(), self.node());
            mentioned.extend(stored.into_values());
            let round = match self.ask_addresses(named, &mentioned).await {
                Ok(round) => round,
                Err(refusal) => return refusal,
            };
            for (node, address) in round.found {
                if peers.insert(node, address.clone()).as_ref() != Some(&address) {
                    tracing::info!(node = node.0, address, "found a node at a new address");
                    self.link.set_peers(peers.clone());
                }
            }
            mentioned = round.mentioned.into_iter().take(MAX_NODES).collect();
            let is_due = logged.elapsed() >= Duration::from_millis(WAITING_LOG_MS);
            if is_due && !round.failures.is_empty() {
                logged = Instant::now();
                let reasons = round.failures.join("; ");
                tracing::warn!(reasons, "some of the named addresses do not answer yet");
            }
        }
    }

    async fn ask_addresses(
        &self,
        named: &[String],
        mentioned: &BTreeSet<String>,
    ) -> Result<Round, StartError> {
        let own = self.location();
        let mut addresses = BTreeSet::from_iter(named.iter().chain(mentioned));
        addresses.remove(&own.address);
        let request = Request::Locate(own).encode();
        let (service, deadline) = (
            PeerService::Membership,
            Duration::from_millis(REJOIN_CALL_MS),
        );
        let asked = addresses.iter().map(|address| {
            self.link
                .call_address(address, service, request.clone(), deadline)
        });
        let answers = join_all(Vec::from_iter(asked)).await;
        let mut round = Round::default();
        for (address, answer) in addresses.into_iter().zip(answers) {
            match answer.map(Answer::decode) {
                Ok(Ok(Answer::Located(found, others))) if found.node != self.node() => {
                    round.found.insert(found.node, found.address);
                    round.mentioned.extend(others);
                }
                Ok(Ok(Answer::Refused(refused))) if refused.reason == Reason::Running => {
                    let message = format!("{}: {CLONED_DIRECTORY}", refused.message);
                    return Err(start_error("come back to the cluster")(&message));
                }
                Err(error) if named.contains(address) => {
                    round
                        .failures
                        .push(format!("{address}: {}", reason_of(error)));
                }
                _ => {}
            }
        }
        Ok(round)
    }

    /// Says where this node is, unless the asking one is a clone: it must not learn whom to dial.
    pub(super) async fn answer_locate(&self, asker: Location) -> Answer {
        if let Some(message) = self.other_process(asker).await {
            let reason = Reason::Running;
            return Answer::Refused(Refused { reason, message });
        }
        let others = peer_addresses(&self.settings.state(), self.node());
        Answer::Located(self.location(), others.into_values().collect())
    }

    /// Describes the process that runs as the asking node at another address, if there is one. The session with that
    /// node may well be one with the asker, so the process at its other end gets the question too.
    async fn other_process(&self, asker: Location) -> Option<String> {
        let (own, node) = (self.location(), asker.node);
        if node == own.node {
            return (asker != own)
                .then(|| format!("node {} is running at {}", node.0, own.address));
        }
        match self
            .ask(node, &Request::Locate(asker), RUNNING_CALL_MS)
            .await?
        {
            Answer::Refused(refused) if refused.reason == Reason::Running => Some(refused.message),
            _ => None,
        }
    }
}
