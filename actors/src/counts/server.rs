//! Answers the calls of other nodes about counts.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use prost::Message;
use spandrel_link::{Caller, IncomingCall, PeerHandler};
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_runtime::Stage;
use spandrel_runtime::wire::counts_request::Body;
use spandrel_runtime::wire::{
    CountsBacklog, CountsPart, CountsPiece, CountsPull, CountsRequest, CountsRevision,
};
use spandrel_storage::counts::Piece;

use super::CountsNode;
use super::mirror::Pulled;
use crate::limits::COUNTS_PART_BYTES;

pub(super) struct CountsServer(pub(super) Weak<CountsNode>);

impl PeerHandler for CountsServer {
    fn deliver(&self, call: IncomingCall) {
        let request = CountsRequest::decode(call.request).ok();
        let request = request.and_then(|request| request.body);
        let (Caller::Node(from), Some(request), Some(node)) =
            (call.from, request, self.0.upgrade())
        else {
            let refusal = "an unknown request, or not from a member";
            let _ = call.reply.send(Err(refusal.to_owned()));
            return;
        };
        let (shared, reply) = (Arc::clone(&node.shared), call.reply);
        shared.spawn_job("counts", async move {
            let answer = match request {
                Body::Pull(pull) => node.part(pull).await,
                Body::Announcement(_) => {
                    let mut pulled = Some(Pulled::Part);
                    while pulled == Some(Pulled::Part) && !reply.is_closed() {
                        pulled = node.pull(from).await;
                    }
                    let pulled = (pulled == Some(Pulled::All)).then(Bytes::new);
                    pulled.ok_or_else(|| "the counts were not copied".to_owned())
                }
            };
            let _ = reply.send(answer);
        });
    }
}

impl CountsNode {
    async fn part(&self, pull: CountsPull) -> Result<Bytes, String> {
        let shared = Arc::clone(&self.shared);
        let is_current = shared.counts.is_current(shared.node);
        let read = move || {
            let known = pull
                .known
                .iter()
                .map(|it| (it.origin, it.revision))
                .collect();
            let begun = pull.begun.unwrap_or_default();
            let begun_bytes = usize::try_from(pull.begun_bytes).unwrap_or(0);
            let begun = ((begun.origin, begun.revision), begun_bytes);
            shared
                .counts
                .store
                .records_after(&known, begun, COUNTS_PART_BYTES)
        };
        let copied = self.shared.block(Stage::Count, read).await;
        let copied = copied.map_err(|error| error.to_string())?;
        let piece = |piece: Piece| CountsPiece {
            record: Some(CountsRevision {
                origin: piece.key.0,
                revision: piece.key.1,
            }),
            offset: piece.offset as u64,
            content: piece.bytes,
            is_last: piece.is_last,
        };
        let backlog =
            |(node, saved_at, (from, to)): (NodeId, UnixNanos, (UnixNanos, UnixNanos))| {
                CountsBacklog {
                    node: node.0,
                    saved_at: saved_at.0,
                    from: from.0,
                    to: to.0,
                }
            };
        let backlogs = self.shared.counts.backlogs.all();
        let part = CountsPart {
            backlogs: backlogs.into_iter().map(backlog).collect(),
            pieces: copied.pieces.into_iter().map(piece).collect(),
            has_more: copied.has_more,
            is_current,
            minutes_from: copied.kept_from.0.0,
            hours_from: copied.kept_from.1.0,
        };
        Ok(part.encode_to_vec().into())
    }
}
