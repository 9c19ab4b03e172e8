//! The part of the emptier node in a move: it asks for offers, and tells the giver when it may let go.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_cluster::copies::CopyJob;
use spandrel_cluster::moves::{DiskFill, Move, MoveStep};
use spandrel_cluster::withdrawal::end_terms;
use spandrel_model::ids::{Bucket, NodeId};
use spandrel_raft::ClusterState;
use spandrel_raft::state::NodeState;
use spandrel_runtime::wire::inventory_answer::Answer;
use spandrel_runtime::wire::inventory_request::Ask;
use spandrel_runtime::wire::{
    InventoryRequest, MoveAnswer, MoveOffer, MoveRelease, MoveRequest, MovedShard,
};
use tokio::time::Instant;

use super::{counted, own_disk};
use crate::anti_entropy::{PeerError, call};
use crate::limits::{COMPARE_RETRY_MS, MOVE_POLL_MS, RELEASE_PATIENCE_MS};
use crate::re_replication::CopierArguments;

pub(crate) struct Taker {
    node: CopierArguments,
    /// The time of the next question.
    ask_at: Instant,
    /// The hours of other nodes whose move has failed, and the time until which this node does not want them.
    declined: BTreeMap<(NodeId, Bucket), Instant>,
    /// The hour whose giver should let go, and since when.
    releasing: Option<((NodeId, Bucket), Instant)>,
}

/// What the copier does for moves.
pub(crate) enum Taking {
    Nothing,
    /// A move is under way, and has nothing to copy now.
    Waiting,
    Copy {
        job: CopyJob,
        /// The size of the block.
        bytes: u64,
        /// The bytes that this node should still take, with these.
        left: u64,
    },
}

impl Taker {
    pub(crate) fn new(node: CopierArguments) -> Self {
        Self {
            node,
            ask_at: Instant::now() + Duration::from_millis(MOVE_POLL_MS),
            declined: BTreeMap::new(),
            releasing: None,
        }
    }

    /// Leaves an hour of another node alone for a while.
    pub(crate) fn decline(&mut self, bucket: Bucket, giver: NodeId) {
        let until = Instant::now() + Duration::from_millis(COMPARE_RETRY_MS);
        self.declined.insert((giver, bucket), until);
    }

    /// Takes the next step with the fullest node that offers an hour.
    pub(crate) async fn next(&mut self) -> Taking {
        let (now, state) = (Instant::now(), self.node.settings.state());
        self.declined.retain(|_, until| *until > now);
        let own = state.nodes.get(&self.node.shared.node);
        if now < self.ask_at
            || state.nodes.len() <= usize::from(state.replication)
            || own.is_none_or(|own| own.state != NodeState::Up)
        {
            return Taking::Nothing;
        }
        let answers = self.ask_all(&state).await;
        let offers = answers.iter().filter_map(|(giver, disk, offer)| {
            // A copy must not stay beside the original while further ones are made.
            offer.map(|offer| ((offer.is_copied, disk.per_mille()), *giver, offer))
        });
        let Some((_, giver, offer)) = offers.max_by_key(|(order, ..)| *order) else {
            self.ask_at = now + Duration::from_millis(MOVE_POLL_MS);
            return Taking::Nothing;
        };
        let bucket = Bucket(offer.bucket);
        let step = if offer.is_copied {
            self.release(giver, bucket).await.map(|()| None)
        } else {
            self.job(&state, giver, bucket).await
        };
        match step {
            Ok(Some(job)) => {
                let disks = Vec::from_iter(answers.iter().map(|(_, disk, _)| *disk));
                let (bytes, own) = (offer.bytes, own_disk(&self.node.shared));
                // The nodes offer much the same hours, and each hour comes from one of them.
                let movable = answers
                    .iter()
                    .filter_map(|(.., it)| Some(it.as_ref()?.movable_bytes));
                let left = own.room_until_even(&disks).min(movable.max().unwrap_or(0));
                return Taking::Copy { job, bytes, left };
            }
            Ok(None) | Err(PeerError::NotReady(_)) => {}
            Err(PeerError::Failed(reason)) => {
                let (bucket, from) = (bucket.0, giver.0);
                tracing::info!(bucket, from, reason, "an hour cannot move here for now");
                self.decline(Bucket(bucket), giver);
            }
        }
        Taking::Waiting
    }

    async fn ask_all(&self, state: &ClusterState) -> Vec<(NodeId, DiskFill, Option<MoveOffer>)> {
        let (me, own) = (self.node.shared.node, own_disk(&self.node.shared));
        let others = state
            .nodes
            .keys()
            .copied()
            .filter(|node| *node != me && !state.is_down(*node));
        let asked = others.map(|giver| async move {
            let declined = self.declined.keys().filter(|(node, _)| *node == giver);
            let request = MoveRequest {
                used: own.used,
                usable: own.usable,
                declined: declined.map(|(_, bucket)| bucket.0).collect(),
                release: None,
            };
            let MoveAnswer {
                used,
                usable,
                offer,
            } = self.ask(giver, request).await.ok()?;
            Some((giver, DiskFill { used, usable }, offer))
        });
        let answers = join_all(Vec::from_iter(asked)).await;
        answers.into_iter().flatten().collect()
    }

    async fn ask(&self, giver: NodeId, request: MoveRequest) -> Result<MoveAnswer, PeerError> {
        let request = InventoryRequest {
            bucket: 0,
            ask: Some(Ask::Move(request)),
        };
        match call(self.node.link.as_ref(), giver, &request).await? {
            Answer::Move(answer) => Ok(answer),
            _ => Err(PeerError::Failed("malformed response".to_owned())),
        }
    }

    /// The copy of an hour; `None` while some of its terms are running, which this ends.
    async fn job(
        &self,
        state: &ClusterState,
        giver: NodeId,
        bucket: Bucket,
    ) -> Result<Option<CopyJob>, PeerError> {
        let planned = Move {
            bucket,
            giver,
            taker: self.node.shared.node,
        };
        let Some(MoveStep::Copy(keys)) = planned.next_step(state) else {
            return Err(PeerError::NotReady("the holders have changed".to_owned()));
        };
        if let Some(command) = end_terms(state, keys.iter().copied()) {
            let ended = self.node.settings.propose(command).await;
            ended.map_err(|error| PeerError::NotReady(error.to_string()))?;
            return Ok(None);
        }
        let from = giver;
        Ok(Some(CopyJob { bucket, from, keys }))
    }

    /// Asks the giver to withdraw from an hour that this node holds too.
    async fn release(&mut self, giver: NodeId, bucket: Bucket) -> Result<(), PeerError> {
        self.releasing.take_if(|(hour, _)| *hour != (giver, bucket));
        let (_, since) = self
            .releasing
            .get_or_insert(((giver, bucket), Instant::now()));
        if since.elapsed() > Duration::from_millis(RELEASE_PATIENCE_MS) {
            self.releasing = None;
            return Err(PeerError::Failed("it was not counted in time".to_owned()));
        }
        let (_, tallies) = counted(&self.node, bucket)?;
        let tallies = tallies.into_iter().map(|(shard, tally)| MovedShard {
            shard: shard.0.into(),
            spans: tally.spans,
            hashes: tally.hashes,
        });
        let request = MoveRequest {
            release: Some(MoveRelease {
                bucket: bucket.0,
                tallies: tallies.collect(),
            }),
            ..MoveRequest::default()
        };
        self.ask(giver, request).await.map(drop)
    }
}
