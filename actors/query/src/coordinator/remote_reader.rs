//! Reads a trace from another node, piece by piece.

use bytes::{Bytes, BytesMut};
use spandrel_link::LinkClass;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{NodeId, TenantId, TraceId};
use spandrel_model::ports::TraceReader;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{PullTrace, TracePiece};
use tokio::runtime::Handle;

use super::peer::{Peer, PeerError, WRONG_ANSWER};
use super::{Coordinator, lookup_deadline};
use crate::limits::{HOLDERS_RETRY_MS, MAX_PEER_PIECE_BYTES};
use crate::message::CLOSING_PULL;
use crate::store::BLOCK_REMOVED;

/// Pulls the pieces of a trace from a reader that another node keeps for this one.
pub(crate) struct RemoteReader {
    coordinator: Coordinator,
    node: NodeId,
    tenant: TenantId,
    trace_id: TraceId,
    /// The id of that reader.
    reader: u64,
    pulls: u64,
    /// The first message, until it is returned.
    first: Option<TracePiece>,
    is_done: bool,
}

impl TraceReader for RemoteReader {
    fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let mut piece = BytesMut::new();
            while !self.is_done {
                let chunk = match self.first.take() {
                    Some(first) => first,
                    None => self.pull().await?,
                };
                self.is_done = chunk.last;
                if !chunk.goes_on && piece.is_empty() {
                    // Most pieces fit one message, and their bytes need not be copied.
                    if chunk.bytes.is_empty() {
                        continue;
                    }
                    return Ok(Some(chunk.bytes));
                }
                if piece.len() + chunk.bytes.len() > MAX_PEER_PIECE_BYTES {
                    let message = format!("node {} sent an endless piece", self.node.0);
                    return Err(PortError::new(ErrorClass::Corrupt, "peer", message));
                }
                piece.extend_from_slice(&chunk.bytes);
                if !chunk.goes_on {
                    break;
                }
            }
            Ok((!piece.is_empty()).then(|| piece.freeze()))
        })
    }
}

impl RemoteReader {
    pub(crate) fn new(peer: &Peer<'_>, trace_id: TraceId, reader: u64, first: TracePiece) -> Self {
        Self {
            coordinator: peer.coordinator.clone(),
            node: peer.node,
            tenant: peer.tenant.clone(),
            trace_id,
            reader,
            pulls: 0,
            first: Some(first),
            is_done: false,
        }
    }

    fn question(&self, number: u64) -> Question {
        Question::Pull(PullTrace {
            reader: self.reader,
            trace_id: self.trace_id.0.to_vec().into(),
            number,
        })
    }

    async fn pull(&mut self) -> Result<TracePiece, PortError> {
        self.pulls += 1;
        let question = self.question(self.pulls);
        let peer = self
            .coordinator
            .peer(self.node, &self.tenant, lookup_deadline());
        let answer = peer.call(LinkClass::Bulk, question).await;
        let error = match answer {
            Ok(Answer::Piece(piece)) => return Ok(piece),
            Ok(_) => WRONG_ANSWER,
            Err(PeerError::Refused { error, .. }) if error.code == BLOCK_REMOVED => {
                return Err(error);
            }
            Err(error) => error,
        };
        let code = "holders_unreachable";
        Err(PortError::unavailable(
            code,
            error.to_string(),
            HOLDERS_RETRY_MS,
        ))
    }
}

impl Drop for RemoteReader {
    /// Returns the credit of the other node. If the message is lost, its reader expires.
    fn drop(&mut self) {
        if self.is_done || self.reader == 0 || Handle::try_current().is_err() {
            return;
        }
        let (coordinator, tenant) = (self.coordinator.clone(), self.tenant.clone());
        let (node, question) = (self.node, self.question(CLOSING_PULL));
        let close = async move {
            let peer = coordinator.peer(node, &tenant, lookup_deadline());
            let _ = peer.call(LinkClass::Control, question).await;
        };
        self.coordinator
            .local()
            .shared
            .spawn_job("coordinator", close);
    }
}
