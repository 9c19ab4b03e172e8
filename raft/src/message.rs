//! Requests and responses between the nodes of the group.
//!
//! A snapshot is the sealed `ClusterState` in pieces, in order. A piece that does not follow the one before is refused,
//! and the sender starts again.

use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, Kind};
use crate::state::Command;
use crate::transport::RaftCall;
use crate::types::{Outcome, SnapshotMeta, TypeConfig, Vote};

/// A request with the cluster that it belongs to.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) cluster_id: u64,
    pub(crate) from: u64,
    pub(crate) body: RequestBody,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RequestBody {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    Snapshot(SnapshotChunk),
    Propose(Command),
    ReadIndex,
    TransferLeader(TransferLeaderRequest<TypeConfig>),
}

/// A part of a snapshot. Chunks come in order; the one that reaches `total_bytes` installs the snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) total_bytes: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Append(StreamAppendResult<TypeConfig>),
    Vote(VoteResponse<TypeConfig>),
    /// The chunk was accepted; the next one may follow.
    SnapshotMore,
    Snapshot(SnapshotResponse<TypeConfig>),
    Proposed(Proposed),
    ReadIndex(ReadIndex),
    /// The request was not acted on.
    Refused {
        reason: String,
    },
    TransferLeader(TransferLeaderResponse<TypeConfig>),
}

/// Result of a proposal at the node that received it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Proposed {
    /// It is in the log at `index`, committed and applied.
    Applied { index: u64, outcome: Outcome },
    /// It is not in the log: this node does not lead. `leader` is the one that it knows.
    NotLeader { leader: Option<u64> },
    /// It may be in the log.
    Unknown { reason: String },
    /// The group has stopped on that node.
    Stopped { reason: String },
}

/// The index that a node must have applied before a linearizable read.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ReadIndex {
    Index(u64),
    NotLeader { leader: Option<u64> },
    Stopped { reason: String },
}

impl RequestBody {
    pub(crate) fn call(&self) -> RaftCall {
        match self {
            Self::Append(_) => RaftCall::Append,
            Self::Vote(_) | Self::TransferLeader(_) => RaftCall::Vote,
            Self::PreVote(_) => RaftCall::PreVote,
            Self::Snapshot(_) => RaftCall::Snapshot,
            Self::Propose(_) => RaftCall::Propose,
            Self::ReadIndex => RaftCall::ReadIndex,
        }
    }
}

impl Request {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, CodecError> {
        codec::seal(Kind::Request, self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::unseal(Kind::Request, bytes)
    }
}

impl Answer {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, CodecError> {
        codec::seal(Kind::Answer, self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::unseal(Kind::Answer, bytes)
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;
    use openraft::raft::StreamAppendError;
    use proptest::prelude::*;
    use spandrel_model::ids::NodeId;

    use super::*;
    use crate::codec_oracle::{check_message, resealed};
    use crate::state::{Applied, NodeState};
    use crate::types::{Entry, LogId};

    fn log_id(index: u64) -> LogId {
        LogId::new(Vote::new(3, 1).leader_id, index)
    }

    fn requests() -> Vec<Request> {
        let command = Command::SetNodeState {
            node: NodeId(2),
            expected_incarnation: 1,
            expected: NodeState::Up,
            state: NodeState::Draining,
        };
        let chunk = SnapshotChunk {
            vote: Vote::new(1, 1),
            meta: SnapshotMeta::default(),
            total_bytes: 9,
            offset: 4,
            bytes: vec![1; 5],
        };
        let append = AppendEntriesRequest {
            vote: Vote::new(1, 1),
            prev_log_id: Some(log_id(7)),
            entries: vec![Entry::new_normal(log_id(8), command.clone())],
            leader_commit: Some(log_id(6)),
        };
        let bodies = [
            RequestBody::Propose(command),
            RequestBody::Snapshot(chunk),
            RequestBody::Append(append),
            RequestBody::Vote(VoteRequest::new(Vote::new(4, 2), Some(log_id(7)))),
            RequestBody::PreVote(VoteRequest::new(Vote::new(4, 2), None)),
            RequestBody::ReadIndex,
            RequestBody::TransferLeader(TransferLeaderRequest::new(Vote::new(4, 2), 3, None)),
        ];
        let request = |body| Request {
            cluster_id: 5,
            from: 1,
            body,
        };
        bodies.into_iter().map(request).collect()
    }

    fn answers() -> [Answer; 10] {
        let vote = Vote::new(4, 2);
        [
            Answer::Append(Ok(Some(log_id(8)))),
            Answer::Append(Err(StreamAppendError::Conflict(log_id(7)))),
            Answer::Append(Err(StreamAppendError::HigherVote(vote))),
            Answer::Vote(VoteResponse::new(vote, Some(log_id(7)), true)),
            Answer::SnapshotMore,
            Answer::Snapshot(SnapshotResponse::new(vote)),
            Answer::Proposed(Proposed::Applied {
                index: 8,
                outcome: Outcome(Ok(Applied::Done)),
            }),
            Answer::ReadIndex(ReadIndex::Index(8)),
            Answer::Refused {
                reason: "no".to_owned(),
            },
            Answer::TransferLeader(Ok(())),
        ]
    }

    /// A new version of openraft can change these bytes. The golden file is a part of the protocol between nodes.
    #[test]
    fn messages_have_the_bytes_of_their_golden_file() {
        let requests = requests().into_iter().map(|request| request.encode());
        let messages = requests.chain(answers().map(|answer| answer.encode()));
        let lines = messages.map(|bytes| const_hex::encode(bytes.unwrap()) + "\n");
        let text = String::from_iter(lines);
        assert!(
            text == include_str!("../tests/golden/messages.hex"),
            "\n{text}"
        );
    }

    proptest! {
        /// A later version or a faulty node may send any value with a valid checksum.
        #[test]
        fn damaged_messages_are_decoded_or_refused(
            which in 0..requests().len(),
            damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        ) {
            let bytes = requests()[which].encode().unwrap();
            let damaged = resealed(&bytes, |value| {
                for (at, byte) in &damage {
                    *at.get_mut(value) = *byte;
                }
            });
            check_message(&damaged);
        }
    }
}
