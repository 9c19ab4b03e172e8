//! openraft's network over a [`RaftTransport`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, OptionalSend};
use spandrel_model::ids::NodeId;

use crate::limits::{MAX_MESSAGE_BYTES, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_DEADLINE_MS};
use crate::message::{Answer, Request, RequestBody, SnapshotChunk};
use crate::store::Identity;
use crate::transport::{RaftTransport, TransportError};
use crate::types::{Snapshot, TypeConfig, Vote};

/// The other nodes of the group. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    transport: Arc<dyn RaftTransport>,
    identity: Identity,
}

impl Peers {
    pub(crate) fn new(transport: Arc<dyn RaftTransport>, identity: Identity) -> Self {
        Self {
            transport,
            identity,
        }
    }

    /// Sends a request and waits for the response until the deadline.
    pub(crate) async fn send(
        &self,
        to: u64,
        body: RequestBody,
        deadline: Duration,
    ) -> Result<Answer, TransportError> {
        let to = NodeId(to);
        let call = body.call();
        let unsent = |reason: String| TransportError::Unreachable { to, reason };
        let request = Request {
            cluster_id: self.identity.cluster_id,
            from: self.identity.node,
            body,
        };
        let request = request
            .encode()
            .map_err(|error| unsent(error.to_string()))?;
        if request.len() > MAX_MESSAGE_BYTES {
            let bytes = request.len();
            return Err(unsent(format!(
                "{bytes} bytes are over {MAX_MESSAGE_BYTES}"
            )));
        }
        let response = self.transport.call(to, call, request, deadline);
        let no_answer = |reason: String| TransportError::NoAnswer { to, reason };
        let answer = tokio::time::timeout(deadline, response)
            .await
            .map_err(|_elapsed| no_answer(format!("none within {} ms", deadline.as_millis())))??;
        Answer::decode(&answer).map_err(|error| no_answer(error.to_string()))
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Peer {
        Peer {
            peers: self.clone(),
            to: target,
        }
    }
}

/// One other node of the group.
pub(crate) struct Peer {
    peers: Peers,
    to: u64,
}

/// A response of another type than the request's, or a refusal.
#[derive(Debug, thiserror::Error)]
#[error("node {to} answered: {reason}")]
struct UnexpectedAnswer {
    to: u64,
    reason: String,
}

impl Peer {
    async fn send(
        &self,
        body: RequestBody,
        option: &RPCOption,
    ) -> Result<Answer, Unreachable<TypeConfig>> {
        let answer = self.peers.send(self.to, body, option.hard_ttl()).await;
        answer.map_err(|error| Unreachable::new(&error))
    }

    fn unexpected(&self, answer: Answer) -> Unreachable<TypeConfig> {
        let reason = match answer {
            Answer::Refused { reason } => reason,
            _ => "something else than was asked".to_owned(),
        };
        Unreachable::new(&UnexpectedAnswer {
            to: self.to,
            reason,
        })
    }

    async fn request_vote(
        &self,
        body: RequestBody,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.send(body, option).await? {
            Answer::Vote(answer) => Ok(answer),
            answer => Err(self.unexpected(answer).into()),
        }
    }

    /// Sends the chunks one after the other.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let deadline = RPCOption::new(Duration::from_millis(SNAPSHOT_CHUNK_DEADLINE_MS));
        let mut offset = 0;
        loop {
            let rest = snapshot.snapshot.get(offset..).unwrap_or_default();
            let piece = rest.get(..SNAPSHOT_CHUNK_BYTES).unwrap_or(rest);
            let chunk = SnapshotChunk {
                vote,
                meta: snapshot.meta.clone(),
                total_bytes: snapshot.snapshot.len() as u64,
                offset: offset as u64,
                bytes: piece.to_vec(),
            };
            offset += piece.len();
            let last = offset >= snapshot.snapshot.len();
            match self.send(RequestBody::Snapshot(chunk), &deadline).await? {
                Answer::Snapshot(answer) => return Ok(answer),
                Answer::SnapshotMore if !last => {}
                answer => return Err(self.unexpected(answer).into()),
            }
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        match self.send(RequestBody::Append(request), &option).await? {
            Answer::Append(answer) => Ok(answer.map_err(Into::into)),
            answer => Err(self.unexpected(answer).into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(RequestBody::Vote(request), &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(RequestBody::PreVote(request), &option)
            .await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = RequestBody::TransferLeader(request);
        match self.send(body, &option).await? {
            Answer::TransferLeader(answer) => Ok(answer),
            answer => Err(self.unexpected(answer).into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }
}
