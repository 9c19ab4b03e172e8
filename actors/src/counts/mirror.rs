//! Copies from each member the records of all origins that this node lacks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::services::Minute;
use spandrel_model::tenancy::Erasure;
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

/// The counts that a pull asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Saved,
    /// Also those that the member has yet to save.
    Newest,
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
                if is_wanted && self.pull(node, Wanted::Saved).await == Some(Pulled::Part) {
                    unfinished.push(node);
                }
            }
            if unfinished.is_empty() {
                tokio::time::sleep(Duration::from_millis(COUNTS_CHECK_MS)).await;
            }
        }
    }

    /// Brings the newest counts of this node and of all reachable members into the store.
    pub(crate) async fn gather(&self) {
        // The saver logs its errors.
        let _ = self.save().await;
        let members = self.member.connected().into_iter();
        join_all(members.map(|node| self.pull(node, Wanted::Newest))).await;
    }

    /// Whether the store has the counts of the cluster, except for the last seconds and for members that cannot be reached.
    pub(crate) fn has_copies(&self) -> bool {
        let (counts, members) = (&self.shared.counts, self.member.connected());
        counts.is_current(self.shared.node)
            && (members.is_empty() || members.into_iter().any(|node| counts.is_current(node)))
    }

    /// Whether a member may still have erased names.
    fn is_erasing(&self) -> bool {
        Erasure::is_under_way(&*self.member.settings.state())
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
    pub(super) async fn pull(&self, node: NodeId, wanted: Wanted) -> Option<Pulled> {
        let (counts, mut partial) = (&self.shared.counts, Partial::default());
        let mut parts = 0;
        while parts < COUNTS_PARTS_PER_TURN || !partial.bytes.is_empty() {
            parts += 1;
            let (overview, began) = (counts.store.overview(), Instant::now());
            // A store that has never opened could keep nothing.
            overview.origins.get(&overview.own)?;
            let pull = CountsPull {
                saves_first: wanted == Wanted::Newest && parts == 1,
                ..request(&overview, &partial)
            };
            let was_erasing = self.is_erasing();
            let part = self.call(node, Body::Pull(pull)).await?;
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
                // An erasure that this copy does not know rewrites the store after it.
                let _writing = self.saver.lock().await;
                let erased = if was_erasing || self.is_erasing() {
                    shared.erased(&self.member.settings.state())
                } else {
                    Arc::default()
                };
                let add = move || {
                    let added =
                        shared
                            .counts
                            .store
                            .add_copied(own, copied, &mut partial, &erased.names);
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
    let begun = partial.begun();
    let (origin, revision) = begun.key;
    CountsPull {
        known: known.collect(),
        begun: Some(CountsRevision { origin, revision }),
        begun_bytes: begun.len as u64,
        begun_hash: begun.hash,
        saves_first: false,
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
