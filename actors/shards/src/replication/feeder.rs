//! Sends frames to one follower node, in order and several messages at a time. When a message is lost, it sends all
//! that were not acknowledged again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_link::{Link, LinkClass, PeerService};
use spandrel_model::ids::{NodeId, ShardId};
use spandrel_runtime::{FollowerReport, Shared, wire};
use spandrel_storage::journal::{LsnRange, SentFrame};

use crate::error::ReplicationError;
use crate::limits::{
    FEEDER_MESSAGES, FEEDER_RETRY_MS, NOTICE_BYTES, REPLICATE_DEADLINE_MS, REPLICATE_MESSAGE_BYTES,
};
use crate::writer::{CommitNotice, WriterMessage};

/// A frame for a follower.
#[derive(Debug)]
pub(crate) struct FedFrame {
    pub(crate) frame: SentFrame,
    /// The records in it.
    pub(crate) ranges: Vec<LsnRange>,
}

/// The feeder's messages. Frames are paid for by the credit of their requests, which is held until they are committed.
pub(crate) enum FeederMessage {
    Send(Vec<FedFrame>, Vec<CommitNotice>),
    /// The response to a call, by its number and round: the shards that were refused.
    Answered(u64, u64, Result<Vec<u32>, ReplicationError>),
    /// Begin the next round, which sends the calls without a response again.
    Retry(u64),
}

impl ractor::Message for FeederMessage {}

pub(crate) struct Feeder;

pub(crate) struct FeederArguments {
    pub(crate) shared: Arc<Shared>,
    pub(crate) link: Arc<dyn Link>,
    pub(crate) node: NodeId,
    pub(crate) writer: ActorRef<WriterMessage>,
}

/// A message to the follower.
struct Call {
    number: u64,
    request: Bytes,
    ranges: Vec<Vec<LsnRange>>,
    /// The refused shards; `None` until there is a response.
    answer: Option<Vec<u32>>,
}

/// Invariants: `calls` are in order, and the first `sent` of them were sent in this round. Frames are reported to the
/// writer in order.
pub(crate) struct FeederState {
    arguments: FeederArguments,
    waiting: VecDeque<FedFrame>,
    /// The newest commit position to report, by shard.
    committed: BTreeMap<ShardId, CommitNotice>,
    calls: VecDeque<Call>,
    next: u64,
    /// Calls that were sent in this round.
    sent: usize,
    round: u64,
    /// A call was lost: nothing is sent until the next round.
    lost: bool,
}

impl Actor for Feeder {
    type Msg = FeederMessage;
    type State = FeederState;
    type Arguments = FeederArguments;

    async fn pre_start(
        &self,
        _: ActorRef<FeederMessage>,
        arguments: FeederArguments,
    ) -> Result<FeederState, ActorProcessingErr> {
        Ok(FeederState {
            arguments,
            waiting: VecDeque::new(),
            committed: BTreeMap::new(),
            calls: VecDeque::new(),
            next: 0,
            sent: 0,
            round: 0,
            lost: false,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<FeederMessage>,
        message: FeederMessage,
        state: &mut FeederState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            FeederMessage::Send(frames, committed) => {
                state.waiting.extend(frames);
                let committed = committed.into_iter();
                let committed = committed.map(|notice| (notice.shard, notice));
                state.committed.extend(committed);
            }
            FeederMessage::Answered(number, round, answer) => {
                state.answered(&myself, number, round, answer);
            }
            FeederMessage::Retry(round) if round == state.round => {
                state.round += 1;
                state.lost = false;
                state.sent = 0;
            }
            FeederMessage::Retry(_) => {}
        }
        state.send(&myself).await;
        Ok(())
    }
}

impl FeederState {
    fn answered(
        &mut self,
        myself: &ActorRef<FeederMessage>,
        number: u64,
        round: u64,
        answer: Result<Vec<u32>, ReplicationError>,
    ) {
        match answer {
            Ok(refused) => {
                let call = self.calls.iter_mut().find(|call| call.number == number);
                if let Some(call) = call {
                    call.answer = Some(refused);
                }
            }
            Err(reason) if round == self.round && !self.lost => {
                tracing::debug!(node = self.arguments.node.0, %reason, "sending frames again");
                self.lost = true;
                let round = self.round;
                myself.send_after(Duration::from_millis(FEEDER_RETRY_MS), move || {
                    FeederMessage::Retry(round)
                });
            }
            Err(_) => {}
        }
        let mut fed = Vec::new();
        while let Some(refused) = self.calls.front_mut().and_then(|call| call.answer.take()) {
            let ranges = self.calls.pop_front().map(|call| call.ranges);
            self.sent = self.sent.saturating_sub(1);
            for ranges in ranges.unwrap_or_default() {
                let mut shards = ranges.iter().map(|range| u32::from(range.shard.0));
                let was_refused = shards.any(|shard| refused.contains(&shard));
                fed.push((ranges, was_refused));
            }
        }
        if !fed.is_empty() {
            let fed = WriterMessage::Fed(self.arguments.node, fed);
            let _ = self.arguments.writer.cast(fed);
        }
    }

    async fn send(&mut self, myself: &ActorRef<FeederMessage>) {
        while !self.lost && self.sent < FEEDER_MESSAGES {
            if self.sent == self.calls.len() && !self.compose() {
                break;
            }
            let Some(call) = self.calls.get(self.sent) else {
                break;
            };
            self.sent += 1;
            if call.answer.is_some() {
                continue;
            }
            let (number, request, round) = (call.number, call.request.clone(), self.round);
            let (link, node) = (Arc::clone(&self.arguments.link), self.arguments.node);
            let call = async move {
                let deadline = Duration::from_millis(REPLICATE_DEADLINE_MS);
                let class = LinkClass::Bulk;
                link.call(node, PeerService::Shards, class, request, deadline)
                    .await
            };
            let mut call = Box::pin(call);
            // Calls are sent in the order in which they are first polled. Separate tasks would not keep it.
            let first = futures_util::poll!(&mut call);
            let (myself, shared) = (myself.clone(), Arc::clone(&self.arguments.shared));
            self.arguments.shared.spawn_job("feeder", async move {
                let called = match first {
                    Poll::Ready(called) => called,
                    Poll::Pending => call.await,
                };
                let answer = match called {
                    Ok(answer) => refused_shards(&shared, node, answer),
                    Err(error) => Err(error.into()),
                };
                let _ = myself.cast(FeederMessage::Answered(number, round, answer));
            });
        }
    }

    /// Builds the next call from the waiting frames and notices. Returns false if there are none.
    fn compose(&mut self) -> bool {
        let mut replicate = wire::Replicate::default();
        let mut ranges = Vec::new();
        let committed = std::mem::take(&mut self.committed).into_values();
        let committed: Vec<_> = committed
            .map(|notice| wire::Committed {
                shard: u32::from(notice.shard.0),
                term: notice.term.0,
                lsn: notice.lsn.0,
            })
            .collect();
        let mut bytes = committed.len() * NOTICE_BYTES;
        while let Some(waiting) = self.waiting.front() {
            bytes += waiting.frame.sent_bytes();
            if !ranges.is_empty() && bytes > REPLICATE_MESSAGE_BYTES {
                break;
            }
            let Some(next) = self.waiting.pop_front() else {
                break;
            };
            replicate.frames.push(next.frame.bytes);
            replicate.scans.push(next.frame.scan);
            replicate.filters.push(next.frame.filter);
            ranges.push(next.ranges);
        }
        if ranges.is_empty() && committed.is_empty() {
            return false;
        }
        replicate.committed = committed;
        let request = wire::ShardsRequest {
            body: Some(wire::shards_request::Body::Replicate(replicate)),
        };
        self.calls.push_back(Call {
            number: self.next,
            request: request.encode_to_vec().into(),
            ranges,
            answer: None,
        });
        self.next += 1;
        true
    }
}

/// Returns the refused shards of a response, and notes what the follower reports about itself.
fn refused_shards(
    shared: &Shared,
    node: NodeId,
    answer: Bytes,
) -> Result<Vec<u32>, ReplicationError> {
    let answer = wire::ShardsAnswer::decode(answer)?;
    match answer.body {
        Some(wire::shards_answer::Body::Replicate(answer)) => {
            for refused in &answer.refused {
                let (shard, reason) = (refused.shard, &refused.reason);
                tracing::debug!(shard, reason, "a follower refused records");
            }
            let state = FollowerReport {
                pressure: u8::try_from(answer.pressure).unwrap_or(u8::MAX).min(3),
                disk_is_full: answer.disk_is_full,
            };
            shared.pressure.followers.record(node, state);
            Ok(answer.refused.iter().map(|refused| refused.shard).collect())
        }
        _ => Err(ReplicationError::failed("an answer to another request")),
    }
}
