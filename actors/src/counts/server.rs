//! Answers the calls of other nodes about counts.

use std::sync::{Arc, Weak};

use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_runtime::Stage;
use spandrel_runtime::wire::counts_request::Body;
use spandrel_runtime::wire::{
    CountsBacklog, CountsPart, CountsPiece, CountsPull, CountsRequest, CountsRevision,
};
use spandrel_storage::counts::{Begun, Piece};

use super::CountsNode;
use super::mirror::{Pulled, Wanted};
use crate::limits::COUNTS_PART_BYTES;
use crate::membership::{Answered, Asker, Serves, UNKNOWN_REQUEST};

pub(super) struct CountsServer(pub(super) Weak<CountsNode>);

impl Serves<CountsRequest> for CountsServer {
    async fn reply(&self, asker: &Asker, request: CountsRequest) -> Answered<CountsRequest> {
        let node = self.0.upgrade().ok_or("it is stopping")?;
        match request.body.ok_or(UNKNOWN_REQUEST)? {
            Body::Pull(pull) => {
                if pull.saves_first {
                    // The saver logs its errors.
                    let _ = node.save().await;
                }
                node.part(pull).await
            }
            Body::Announcement(_) => {
                let mut pulled = Some(Pulled::Part);
                while pulled == Some(Pulled::Part) && asker.is_waiting() {
                    pulled = node.pull(asker.node, Wanted::Saved).await;
                }
                let pulled = (pulled == Some(Pulled::All)).then(CountsPart::default);
                pulled.ok_or_else(|| "the counts were not copied".to_owned())
            }
        }
    }
}

impl CountsNode {
    async fn part(&self, pull: CountsPull) -> Result<CountsPart, String> {
        let shared = Arc::clone(&self.shared);
        let is_current = shared.counts.is_current(shared.node);
        let read = move || {
            let known = pull
                .known
                .iter()
                .map(|it| (it.origin, it.revision))
                .collect();
            let begun = pull.begun.unwrap_or_default();
            let begun = Begun {
                key: (begun.origin, begun.revision),
                len: usize::try_from(pull.begun_bytes).unwrap_or(0),
                hash: pull.begun_hash,
            };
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
        Ok(CountsPart {
            backlogs: backlogs.into_iter().map(backlog).collect(),
            pieces: copied.pieces.into_iter().map(piece).collect(),
            has_more: copied.has_more,
            is_current,
            minutes_from: copied.kept_from.0.0,
            hours_from: copied.kept_from.1.0,
        })
    }
}
