//! Copies from each member the records of all origins that this node lacks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::services::Minute;
use spandrel_runtime::Stage;
use spandrel_runtime::wire::counts_request::Body;
use spandrel_runtime::wire::{self, CountsPart, CountsPull, CountsRequest, CountsRevision};
use spandrel_storage::counts::{Copied, Overview, Partial, Piece};
use tokio::time::Instant;

use super::CountsNode;
use crate::limits::{COUNTS_CALL_MS, COUNTS_CHECK_MS, COUNTS_PARTS_PER_TURN, COUNTS_SAVE_MS};

/// The result of a turn of copying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pulled {
    All,
    Part,
}

impl CountsNode {
    /// Pulls from one member after the other, so that a record is not fetched twice. A member that has become reachable
    /// is asked within a second. Members with much to copy take turns.
    pub(super) async fn keep_mirroring(self: Arc<Self>) {
        let (mut round, mut unfinished) = (Instant::now(), Vec::new());
        loop {
            let is_due = round.elapsed() >= Duration::from_millis(COUNTS_SAVE_MS);
            if is_due {
                round = Instant::now();
            }
            let begun = std::mem::take(&mut unfinished);
            for node in self.member.connected() {
                let is_wanted =
                    is_due || begun.contains(&node) || !self.shared.counts.is_current(node);
                if is_wanted && self.pull(node).await == Some(Pulled::Part) {
                    unfinished.push(node);
                }
            }
            if unfinished.is_empty() {
                tokio::time::sleep(Duration::from_millis(COUNTS_CHECK_MS)).await;
            }
        }
    }

    /// Asks the other nodes to pull now, and waits for them briefly.
    pub(super) async fn announce(&self) {
        let body = || Body::Announcement(wire::CountsAnnouncement {});
        let calls = self.member.connected().into_iter();
        join_all(calls.map(|node| self.call(node, body()))).await;
    }

    async fn call(&self, node: NodeId, body: Body) -> Option<CountsPart> {
        let request = CountsRequest { body: Some(body) };
        self.member.call(node, &request, COUNTS_CALL_MS).await.ok()
    }

    /// Copies what the member has, or some parts of it. Receipts name the member until this node has it all.
    pub(super) async fn pull(&self, node: NodeId) -> Option<Pulled> {
        let (counts, mut partial) = (&self.shared.counts, Partial::default());
        let mut parts = 0;
        while parts < COUNTS_PARTS_PER_TURN || !partial.bytes.is_empty() {
            parts += 1;
            let (overview, began) = (counts.store.overview(), Instant::now());
            // A store that has never opened could keep nothing.
            overview.origins.get(&overview.own)?;
            let answer = self.call(node, Body::Pull(request(&overview, &partial)));
            let part = answer.await?;
            let (has_more, is_current, own) = (part.has_more, part.is_current, overview.own);
            for one in &part.backlogs {
                let period = (UnixNanos(one.from), UnixNanos(one.to));
                counts.backlogs.add(
                    (NodeId(one.node), UnixNanos(one.saved_at)),
                    Some(period),
                    false,
                );
            }
            if !part.pieces.is_empty() {
                let (shared, copied) = (Arc::clone(&self.shared), copied(part)?);
                let add = move || {
                    let added = shared.counts.store.add_copied(own, copied, &mut partial);
                    added.map(|()| partial)
                };
                let added = self.shared.block(Stage::Count, add).await;
                partial = added
                    .inspect_err(|error| tracing::debug!(%error, "counts not copied"))
                    .ok()?;
            }
            if !has_more {
                if is_current && counts.store.overview().own == own {
                    counts.note_current(node, began);
                }
                return Some(Pulled::All);
            }
        }
        Some(Pulled::Part)
    }
}

fn request(overview: &Overview, partial: &Partial) -> CountsPull {
    let known = overview.revisions.iter();
    let known = known.map(|(&origin, &revision)| CountsRevision {
        origin,
        revision: if origin == overview.own {
            u64::MAX
        } else {
            revision
        },
    });
    let (origin, revision) = partial.key;
    CountsPull {
        known: known.collect(),
        begun: Some(CountsRevision { origin, revision }),
        begun_bytes: partial.bytes.len() as u64,
    }
}

fn copied(part: CountsPart) -> Option<Copied> {
    let piece = |piece: wire::CountsPiece| {
        let record = piece.record?;
        Some(Piece {
            key: (record.origin, record.revision),
            offset: usize::try_from(piece.offset).ok()?,
            bytes: piece.content,
            is_last: piece.is_last,
        })
    };
    Some(Copied {
        pieces: part.pieces.into_iter().map(piece).collect::<Option<_>>()?,
        has_more: part.has_more,
        kept_from: (Minute(part.minutes_from), Minute(part.hours_from)),
    })
}
