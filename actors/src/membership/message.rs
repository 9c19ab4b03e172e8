//! The membership messages between nodes. Decoding checks all limits.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use spandrel_cluster::outdated::LaterRecords;
use spandrel_model::ids::{Lsn, NodeId, ShardId};
use spandrel_model::settings::ClusterSetting;
use spandrel_model::tenancy::LinkSecret;
use spandrel_raft::limits::{MAX_ADDRESS_BYTES, MAX_NODES, MAX_SHARDS};
use spandrel_raft::state::NodeAddresses;
use spandrel_runtime::wire;

use crate::limits::{MAX_REASON_BYTES, MAX_VERSION_BYTES};

pub(super) use spandrel_runtime::wire::refusal::Reason;
pub(super) use wire::membership_request::Body as WireRequest;

/// A node's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Description {
    /// For people.
    pub(crate) program_version: String,
    /// The last entry of the settings that the node has applied.
    pub(crate) applied_index: u64,
}

/// A request to become a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Join {
    pub(crate) disk_id: u64,
    pub(crate) addresses: NodeAddresses,
    pub(crate) zone: String,
    pub(crate) expected_shards: Option<u16>,
    /// The cluster that the directory belongs to, if any.
    pub(crate) cluster_id: Option<u64>,
}

/// The node is a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Joined {
    pub(crate) cluster_id: u64,
    pub(crate) node: NodeId,
    pub(crate) shards: u16,
    pub(crate) link_secret: LinkSecret,
    pub(crate) members: Vec<(NodeId, String)>,
}

/// A member, and the link address that it advertises now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) node: NodeId,
    pub(crate) address: String,
}

/// The node was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) reason: Reason,
    pub(crate) message: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Request {
    Join(Join),
    Describe,
    /// Asks whether the node already runs, and whether a log of the settings that ends at this index is the newest.
    Return {
        log_end: u64,
        cluster_id: u64,
        node: NodeId,
    },
    /// Asks for the records after these, which are the last ones of each shard.
    JournalEnds(Vec<Lsn>),
    /// Asks which node has an address, and whether the asking member runs elsewhere too.
    Locate(Location),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    Joined(Joined),
    Refused(Refused),
    Described(Description),
    JournalAhead(BTreeMap<ShardId, LaterRecords>),
    /// The receiver, and the addresses that its settings have for the other members.
    Located(Location, Vec<String>),
}

/// The bytes are not a valid message, or exceed a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub(crate) struct MessageError {
    pub(crate) field: &'static str,
    pub(crate) reason: String,
}

fn wrong(field: &'static str, reason: impl std::fmt::Display) -> MessageError {
    MessageError {
        field,
        reason: reason.to_string(),
    }
}

/// Checks the length of a text.
fn text(field: &'static str, value: String, most_bytes: usize) -> Result<String, MessageError> {
    if value.len() > most_bytes {
        let reason = format!("{} bytes are over the limit of {most_bytes}", value.len());
        return Err(wrong(field, reason));
    }
    Ok(value)
}

fn member_address(address: String) -> Result<String, MessageError> {
    text("member's address", address, MAX_ADDRESS_BYTES)
}

fn check_members(count: usize) -> Result<(), MessageError> {
    if count > MAX_NODES {
        let reason = format!("{count} are over the limit of {MAX_NODES}");
        return Err(wrong("members", reason));
    }
    Ok(())
}

fn shard_count(field: &'static str, shards: u32) -> Result<u16, MessageError> {
    let known = u16::try_from(shards).ok();
    let known = known.filter(|shards| *shards <= MAX_SHARDS && shards.is_power_of_two());
    known.ok_or_else(|| wrong(field, format!("{shards} is not a valid number of shards")))
}

fn later_records(
    ahead: wire::journal_ahead::Shard,
) -> Result<(ShardId, LaterRecords), MessageError> {
    let shard = u16::try_from(ahead.shard)
        .ok()
        .filter(|shard| *shard < MAX_SHARDS);
    let shard = shard.ok_or_else(|| wrong("shard", "there is no such shard"))?;
    let later = LaterRecords {
        first: Lsn(ahead.first),
        last: Lsn(ahead.last),
        has_committed: ahead.has_committed,
    };
    Ok((ShardId(shard), later))
}

impl Description {
    fn decode(description: wire::Description) -> Result<Self, MessageError> {
        let version = description.program_version;
        Ok(Self {
            applied_index: description.applied_index,
            program_version: text("program_version", version, MAX_VERSION_BYTES)?,
        })
    }
}

impl Location {
    fn encode(self) -> wire::Member {
        wire::Member {
            node: self.node.0,
            link_address: self.address,
        }
    }

    fn decode(member: wire::Member) -> Result<Self, MessageError> {
        if member.node == 0 {
            return Err(wrong("location", "it names no node"));
        }
        Ok(Self {
            node: NodeId(member.node),
            address: member_address(member.link_address)?,
        })
    }
}

impl Request {
    pub(crate) fn encode(&self) -> Bytes {
        let body = match self {
            Self::Describe => WireRequest::Describe(wire::DescribeRequest {}),
            Self::Return {
                log_end,
                cluster_id,
                node,
            } => WireRequest::Returning(wire::ReturnRequest {
                log_end: *log_end,
                cluster_id: *cluster_id,
                node: node.0,
            }),
            Self::JournalEnds(ends) => WireRequest::JournalEnds(wire::JournalEnds {
                last: ends.iter().map(|lsn| lsn.0).collect(),
            }),
            Self::Locate(asker) => WireRequest::Locate(asker.clone().encode()),
            Self::Join(join) => WireRequest::Join(wire::JoinRequest {
                disk_id: join.disk_id,
                addresses: Some(wire::Addresses {
                    link: join.addresses.link.clone(),
                    http: join.addresses.http.clone(),
                    grpc: join.addresses.grpc.clone(),
                }),
                zone: join.zone.clone(),
                shards: join.expected_shards.unwrap_or(0).into(),
                cluster_id: join.cluster_id.unwrap_or(0),
            }),
        };
        let request = wire::MembershipRequest { body: Some(body) };
        Bytes::from(request.encode_to_vec())
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        let request = wire::MembershipRequest::decode(bytes);
        let request = request.map_err(|error| wrong("message", error))?;
        let join = match request.body {
            Some(WireRequest::Join(join)) => join,
            Some(WireRequest::Describe(_)) => return Ok(Self::Describe),
            Some(WireRequest::Returning(returning)) => {
                return Ok(Self::Return {
                    log_end: returning.log_end,
                    cluster_id: returning.cluster_id,
                    node: NodeId(returning.node),
                });
            }
            Some(WireRequest::JournalEnds(ends)) => {
                shard_count("journal ends", u32::try_from(ends.last.len()).unwrap_or(0))?;
                return Ok(Self::JournalEnds(ends.last.into_iter().map(Lsn).collect()));
            }
            Some(WireRequest::Locate(asker)) => return Location::decode(asker).map(Self::Locate),
            None => return Err(wrong("message", "unknown request")),
        };
        let addresses = join.addresses.unwrap_or_default();
        let address = |field, value| text(field, value, MAX_ADDRESS_BYTES);
        let expected_shards = match join.shards {
            0 => None,
            shards => Some(shard_count("shards", shards)?),
        };
        Ok(Self::Join(Join {
            disk_id: join.disk_id,
            addresses: NodeAddresses {
                link: address("link address", addresses.link)?,
                http: address("http address", addresses.http)?,
                grpc: address("grpc address", addresses.grpc)?,
            },
            zone: text("zone", join.zone, MAX_ADDRESS_BYTES)?,
            expected_shards,
            cluster_id: (join.cluster_id != 0).then_some(join.cluster_id),
        }))
    }
}

impl Answer {
    pub(crate) fn encode(self) -> Bytes {
        use wire::membership_answer::Body;
        let body = match self {
            Self::Joined(joined) => Body::Join(wire::JoinAnswer {
                cluster_id: joined.cluster_id,
                node: joined.node.0,
                shards: joined.shards.into(),
                link_secret: joined.link_secret.print(),
                members: joined
                    .members
                    .into_iter()
                    .map(|(node, link_address)| wire::Member {
                        node: node.0,
                        link_address,
                    })
                    .collect(),
            }),
            Self::Refused(refused) => Body::Refused(wire::Refusal {
                reason: refused.reason.into(),
                message: refused.message.chars().take(MAX_REASON_BYTES / 4).collect(),
            }),
            Self::JournalAhead(shards) => {
                let shards = shards
                    .iter()
                    .map(|(shard, later)| wire::journal_ahead::Shard {
                        shard: shard.0.into(),
                        first: later.first.0,
                        last: later.last.0,
                        has_committed: later.has_committed,
                    });
                Body::JournalAhead(wire::JournalAhead {
                    shards: shards.collect(),
                })
            }
            Self::Located(receiver, others) => Body::Location(wire::Location {
                receiver: Some(receiver.encode()),
                others,
            }),
            Self::Described(description) => Body::Description(wire::Description {
                program_version: description.program_version,
                applied_index: description.applied_index,
            }),
        };
        let answer = wire::MembershipAnswer { body: Some(body) };
        Bytes::from(answer.encode_to_vec())
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        use wire::membership_answer::Body;
        let answer = wire::MembershipAnswer::decode(bytes);
        let answer = answer.map_err(|error| wrong("message", error))?;
        match answer.body {
            Some(Body::Join(joined)) => Joined::decode(joined).map(Self::Joined),
            Some(Body::Refused(refused)) => {
                let reason = refused.reason();
                let message = text("refusal", refused.message, MAX_REASON_BYTES)?;
                Ok(Self::Refused(Refused { reason, message }))
            }
            Some(Body::Description(description)) => {
                Description::decode(description).map(Self::Described)
            }
            Some(Body::JournalAhead(ahead)) => {
                let shards = ahead.shards.into_iter().map(later_records);
                shards.collect::<Result<_, _>>().map(Self::JournalAhead)
            }
            Some(Body::Location(location)) => {
                check_members(location.others.len())?;
                let receiver = Location::decode(location.receiver.unwrap_or_default())?;
                let others = location.others.into_iter().map(member_address);
                Ok(Self::Located(receiver, others.collect::<Result<_, _>>()?))
            }
            None => Err(wrong("message", "unknown answer")),
        }
    }
}

impl Joined {
    fn decode(joined: wire::JoinAnswer) -> Result<Self, MessageError> {
        if joined.cluster_id == 0 || joined.node == 0 {
            return Err(wrong("join answer", "it names no cluster or no node"));
        }
        check_members(joined.members.len())?;
        let member =
            |member: wire::Member| Ok((NodeId(member.node), member_address(member.link_address)?));
        Ok(Self {
            cluster_id: joined.cluster_id,
            node: NodeId(joined.node),
            shards: shard_count("shards", joined.shards)?,
            link_secret: LinkSecret::parse(&joined.link_secret)
                .map_err(|_| wrong("link secret", "it cannot be read"))?,
            members: joined
                .members
                .into_iter()
                .map(member)
                .collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::message_oracle::check_any;
    use super::*;

    fn join() -> impl Strategy<Value = Join> {
        let texts = (".{0,40}", ".{0,40}", "[a-z]{0,9}");
        let numbers = (any::<u64>(), 0u32..13);
        (texts, numbers, any::<Option<u64>>()).prop_map(
            |((link, http, zone), numbers, cluster_id)| {
                let (disk_id, shards) = numbers;
                Join {
                    disk_id,
                    addresses: NodeAddresses {
                        link,
                        http,
                        grpc: String::new(),
                    },
                    zone,
                    expected_shards: Some(1u16 << shards).filter(|_| shards % 2 == 0),
                    cluster_id: cluster_id.filter(|id| *id != 0),
                }
            },
        )
    }

    proptest! {
        #[test]
        fn requests_round_trip(join in join(), log_end: u64, cluster_id: u64) {
            let returning = Request::Return { log_end, cluster_id, node: NodeId(3) };
            let locate = Request::Locate(Location { node: NodeId(3), address: join.addresses.link.clone() });
            for request in [Request::Join(join), returning, locate, Request::JournalEnds(vec![Lsn(log_end); 4])] {
                prop_assert_eq!(Request::decode(request.encode()).unwrap(), request);
            }
        }

        #[test]
        fn answers_round_trip(cluster_id in 1u64.., node in 1u64.., members in prop::collection::vec((1u64.., "[a-z:]{0,20}"), 0..9)) {
            let members = members.into_iter().map(|(node, address)| (NodeId(node), address));
            let link_secret = LinkSecret { generation: node, current: [1; 32], previous: Some([2; 32]) };
            let joined = Joined { cluster_id, node: NodeId(node), shards: 64, link_secret, members: members.collect() };
            let refused = Refused { reason: Reason::Token, message: "expired".to_owned() };
            let others = joined.members.iter().map(|(_, address)| address.clone()).collect();
            let located = Answer::Located(Location { node: NodeId(node), address: "a:1".to_owned() }, others);
            for answer in [Answer::Joined(joined), located, Answer::Refused(refused)] {
                prop_assert_eq!(Answer::decode(answer.clone().encode()).unwrap(), answer);
            }
        }

        #[test]
        fn random_bytes_do_not_panic(bytes: Vec<u8>) {
            check_any(&bytes);
        }
    }

    #[test]
    fn messages_over_a_limit_are_refused() {
        let good = wire::JoinRequest {
            disk_id: 1,
            ..wire::JoinRequest::default()
        };
        let decode = |join: &wire::JoinRequest| {
            let body = Some(WireRequest::Join(join.clone()));
            Request::decode(Bytes::from(
                wire::MembershipRequest { body }.encode_to_vec(),
            ))
        };
        assert!(decode(&good).is_ok());
        let long = "x".repeat(2_000);
        let mut bad = vec![good.clone(); 3];
        bad[0].zone.clone_from(&long);
        bad[1].shards = 3;
        bad[2].shards = 8_192;
        for join in bad {
            assert!(decode(&join).is_err(), "{join:?}");
        }
        assert!(Request::decode(Bytes::new()).is_err());
    }
}
