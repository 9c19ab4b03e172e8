//! Handles requests to join, the questions of returning nodes, and requests for a description of this node.

use std::sync::Arc;

use bytes::Bytes;
use spandrel_link::{Caller, Credential, IncomingCall, PeerHandler};
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::NodeId;
use spandrel_model::settings::{ClusterSetting, ColdOrigin, ColdTier, Difference};
use spandrel_model::tenancy::Author;
use spandrel_raft::state::tenancy::Action;
use spandrel_raft::{ClusterState, ProposeError};
use spandrel_runtime::Env;
use spandrel_runtime::wire::refusal::Reason;
use tokio::sync::Semaphore;

use super::Member;
use super::change::Changes;
use super::keyring::link_secret;
use super::message::{Answer, Description, Join, Joined, Refused, Request};
use super::token::valid_tokens;
use crate::limits::{MAX_PEER_CALLS, RUNNING_CALL_MS};

impl Member {
    pub(super) fn describe(&self) -> Description {
        Description {
            program_version: env!("CARGO_PKG_VERSION").to_owned(),
            applied_index: self.settings.state().applied_index,
        }
    }
}

/// Handles the calls of [`PeerService::Membership`](spandrel_link::PeerService::Membership).
pub(crate) struct MembershipHandler {
    admission: Admission,
    permits: Arc<Semaphore>,
}

/// Decides whether a node may join.
#[derive(Clone)]
struct Admission {
    env: Env,
    member: Member,
}

impl MembershipHandler {
    pub(crate) fn new(env: Env, member: Member) -> Self {
        Self {
            admission: Admission { env, member },
            permits: Arc::new(Semaphore::new(MAX_PEER_CALLS)),
        }
    }
}

impl PeerHandler for MembershipHandler {
    fn deliver(&self, call: IncomingCall) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            let _ = call.reply.send(Err("too many requests at once".to_owned()));
            return;
        };
        let admission = self.admission.clone();
        tokio::spawn(async move {
            let answer = admission.answer(call.from, call.request).await;
            let _ = call.reply.send(Ok(answer.encode()));
            drop(permit);
        });
    }
}

fn refused(reason: Reason, message: impl std::fmt::Display) -> Refused {
    Refused {
        reason,
        message: message.to_string(),
    }
}

impl Admission {
    async fn answer(&self, from: Caller, request: Bytes) -> Answer {
        match Request::decode(request) {
            Err(error) => Answer::Refused(refused(Reason::Invalid, error)),
            Ok(Request::Describe) => Answer::Described(self.member.describe()),
            Ok(Request::Return { cluster_id, .. })
                if cluster_id != self.member.settings.cluster_id() =>
            {
                Answer::Described(self.member.describe())
            }
            Ok(Request::Return { log_end, node, .. }) => self.answer_return(node, log_end).await,
            Ok(Request::JournalEnds(_) | Request::Locate(_))
                if matches!(from, Caller::Joining(_)) =>
            {
                Answer::Refused(refused(Reason::Invalid, "only members may ask"))
            }
            Ok(Request::JournalEnds(ends)) => match self.member.records_after(ends).await {
                Some(shards) => Answer::JournalAhead(shards),
                None => Answer::Refused(refused(Reason::Unavailable, "the journal is not open")),
            },
            Ok(Request::Locate(asker)) => self.member.answer_locate(asker).await,
            Ok(Request::Join(join)) => match self.join(from, &join).await {
                Ok(joined) => Answer::Joined(joined),
                Err(refusal) => {
                    tracing::warn!(
                        link = join.addresses.link,
                        reason = %refusal.message,
                        "refused a request to join"
                    );
                    Answer::Refused(refusal)
                }
            },
        }
    }

    async fn answer_return(&self, node: NodeId, log_end: u64) -> Answer {
        let state = self.member.settings.state();
        if let Some(record) = state.nodes.get(&node)
            && self.is_running(node).await
        {
            let message = format!("node {} is running at {}", node.0, record.addresses.link);
            return Answer::Refused(refused(Reason::Running, message));
        }
        let known = state.applied_index;
        if known <= log_end {
            return Answer::Described(self.member.describe());
        }
        let message = format!("its settings end at entry {log_end}, and entry {known} is in force");
        Answer::Refused(refused(Reason::Refused, message))
    }

    /// Only an answer proves that a node runs, because its session may outlive its process for a moment.
    async fn is_running(&self, node: NodeId) -> bool {
        let peer = self.member.link.peers().borrow().get(&node).copied();
        if !peer.is_some_and(|peer| peer.connected) {
            return node == self.member.node();
        }
        let answer = self.member.ask(node, &Request::Describe, RUNNING_CALL_MS);
        answer.await.is_some()
    }

    async fn join(&self, from: Caller, join: &Join) -> Result<Joined, Refused> {
        let state = self.member.settings.state();
        check_compatible(join, &state)?;
        // A directory that already belongs to a member does not need the leader.
        if let Some(joined) = joined(join, &state) {
            return Ok(joined);
        }
        let unavailable = |error: ProposeError| refused(Reason::Unavailable, error);
        let newest = self
            .member
            .settings
            .linearizable()
            .await
            .map_err(unavailable)?;
        if let Some(joined) = joined(join, &newest) {
            return Ok(joined);
        }
        if let Some(cluster_id) = join.cluster_id {
            let message = format!(
                "its directory was a node of cluster {cluster_id:016x}, which has removed it: join as a new node, with an empty data directory"
            );
            return Err(refused(Reason::Refused, message));
        }
        let admitted_by = self.name_credential(from, &newest)?;
        // Nodes may ask while the founder starts. It must be the first member, and begin the shards alone.
        if newest.shard_map.is_empty() {
            return Err(refused(Reason::Unavailable, "the cluster is being founded"));
        }
        if ColdTier::in_force(&*newest).is_some_and(|tier| tier.url.is_none()) {
            let message = "the cold store lies in the data directory of the only node, where no other node reaches it: copy it to a shared store, and name that with `spandrel cold on URL`";
            return Err(refused(Reason::Refused, message));
        }
        if ColdOrigin::is_rehearsal(&*newest) {
            let message = "the cluster was started with --read-only, and its manifests lie on the disk of its only node";
            return Err(refused(Reason::Refused, message));
        }
        let action = Action::AdmitNode {
            disk_id: join.disk_id,
            addresses: join.addresses.clone(),
            zone: join.zone.clone(),
        };
        let author = Author {
            token: admitted_by,
            address: join.addresses.link.clone(),
        };
        let difference = Difference {
            setting: "node".to_owned(),
            before: String::new(),
            after: "joined".to_owned(),
        };
        let changes = Changes::new(&self.env, &self.member);
        let admitted = changes.propose(&author, action, &difference).await;
        admitted.map_err(|error| match error.class {
            ErrorClass::Invalid => refused(Reason::Refused, error.message),
            _ => refused(Reason::Unavailable, error.message),
        })?;
        let gone = || refused(Reason::Unavailable, "it was removed at once");
        joined(join, &self.member.settings.state()).ok_or_else(gone)
    }

    /// Names the key that the caller has proved, for the record of changes. This node may have accepted a join token
    /// before it learned of its revocation.
    fn name_credential(&self, from: Caller, newest: &ClusterState) -> Result<String, Refused> {
        Ok(match from {
            Caller::Node(_) | Caller::Joining(Credential::LinkSecret) => "link secret".to_owned(),
            Caller::Joining(Credential::JoinSecret) => "join secret".to_owned(),
            Caller::Joining(Credential::LocalToken) => "local.token".to_owned(),
            Caller::Joining(token @ Credential::JoinToken(id)) => {
                if !valid_tokens(newest, self.env.now()).any(|key| key.credential == token) {
                    return Err(refused(
                        Reason::Token,
                        "the join token was revoked or has expired",
                    ));
                }
                format!("join token {}", const_hex::encode(id))
            }
        })
    }
}

/// Compares clusters and numbers of shards. Each refusal names the values of both sides.
fn check_compatible(join: &Join, state: &ClusterState) -> Result<(), Refused> {
    if !state.is_seeded() {
        let message = "this member does not know the cluster's settings yet";
        return Err(refused(Reason::Unavailable, message));
    }
    let cluster = state.cluster_id;
    if let Some(theirs) = join.cluster_id.filter(|theirs| *theirs != cluster) {
        let message = format!(
            "the node's directory belongs to cluster {theirs:016x}, this member to cluster {cluster:016x}: use an empty data directory, an address of that cluster or, if this one was recovered from it, `spandrel node recover --into`"
        );
        return Err(refused(Reason::Cluster, message));
    }
    if let Some(theirs) = join
        .expected_shards
        .filter(|shards| *shards != state.shards)
    {
        let message = format!(
            "the node asks for {theirs} shards, the cluster has {}: leave --shards out",
            state.shards
        );
        return Err(refused(Reason::Shards, message));
    }
    Ok(())
}

/// The response for a directory that already belongs to a member.
fn joined(join: &Join, state: &ClusterState) -> Option<Joined> {
    let mut nodes = state.nodes.iter();
    let (node, _) = nodes.find(|(_, node)| node.disk_id == join.disk_id)?;
    let members = state.nodes.iter();
    let members = members.filter(|(id, member)| *id != node && !member.addresses.link.is_empty());
    Some(Joined {
        cluster_id: state.cluster_id,
        node: *node,
        shards: state.shards,
        link_secret: link_secret(state)?,
        members: members
            .map(|(id, member)| (*id, member.addresses.link.clone()))
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use spandrel_raft::state::NodeAddresses;
    use spandrel_raft::{ClusterSeed, Command};

    use super::*;

    fn founded() -> ClusterState {
        let mut state = ClusterState::default();
        let seed = ClusterSeed {
            cluster_id: 5,
            routing_key: 7,
            shards: 64,
            replication: 3,
            retention_seconds: 604_800,
            policy_yaml: "policies: []".to_owned(),
        };
        state.apply(&Command::SeedCluster(seed)).unwrap();
        state
    }

    fn join() -> Join {
        Join {
            disk_id: 9,
            addresses: NodeAddresses::default(),
            zone: String::new(),
            expected_shards: None,
            cluster_id: None,
        }
    }

    fn refusal(join: Join) -> (Reason, String) {
        let refused = check_compatible(&join, &founded()).unwrap_err();
        (refused.reason, refused.message)
    }

    #[test]
    fn refusals_name_the_values_of_both_sides() {
        assert_eq!(check_compatible(&join(), &founded()), Ok(()));
        let (reason, message) = refusal(Join {
            cluster_id: Some(6),
            ..join()
        });
        assert_eq!(reason, Reason::Cluster);
        assert!(
            message.contains("0006") && message.contains("0005"),
            "{message}"
        );
        let (reason, message) = refusal(Join {
            expected_shards: Some(128),
            ..join()
        });
        assert_eq!(reason, Reason::Shards);
        assert!(
            message.contains("128") && message.contains("64"),
            "{message}"
        );
        let fresh = check_compatible(&join(), &ClusterState::default()).unwrap_err();
        assert_eq!(fresh.reason, Reason::Unavailable);
    }

    #[test]
    fn a_member_gets_its_own_id_again() {
        let mut state = founded();
        for (disk_id, link) in [(8, "a:1"), (9, "b:1"), (10, "")] {
            let addresses = NodeAddresses {
                link: link.to_owned(),
                ..NodeAddresses::default()
            };
            let zone = String::new();
            let admit = Command::AdmitNode {
                disk_id,
                addresses,
                zone,
            };
            state.apply(&admit).unwrap();
        }
        let answer = joined(&join(), &state).unwrap();
        assert_eq!((answer.node.0, answer.shards), (2, 64));
        assert_eq!(answer.members.len(), 1, "{:?}", answer.members);
        assert_eq!(
            joined(
                &Join {
                    disk_id: 77,
                    ..join()
                },
                &state
            ),
            None
        );
    }
}
