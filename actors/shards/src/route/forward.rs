//! Sends spans to the primaries of their shards, as journal frames whose records have no number yet.
//!
//! Spans of several requests for one node go together, in frames that the primary can journal as they are: each holds
//! shards with the same followers, and the scan of its spans goes beside it. Small frames cost every node that packs,
//! sends and reads them. This node is treated like the others. The primary packs spans again only when the followers
//! have changed, when it cannot take one of the shards, when a follower cannot read such frames, or when a frame is
//! below [`FORWARDED_FRAME_BYTES`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use spandrel_link::{LinkClass, LinkError, PeerService};
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, ShardId, TraceId};
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::quotas::TraceSize;
use spandrel_runtime::{Shared, Site, Stage, wire};
use spandrel_storage::journal::{FrameBuilder, JournalError};
use tokio::time::Instant;

use super::packing::{PackedFrame, Parcel, Part, group_into_calls, pack};
use super::{Dispatcher, Routed, STOPPING, ShardRows, no_memory, take_forwarded};
use crate::limits::{FORWARD_BYTES, FORWARD_DEADLINE_MS, FORWARDED_FRAME_BYTES, MAX_IDLE_BUILDERS};
use crate::writer::{DISK_RESERVE, FRAME_LEVEL, NOT_DURABLE, Ticket, disk_reserve};

/// Spans that wait to be sent to primaries, and builders for their frames.
#[derive(Default)]
pub(crate) struct Forwards {
    waiting: Mutex<Waiting>,
    builders: Mutex<Vec<FrameBuilder>>,
}

#[derive(Default)]
struct Waiting {
    parcels: Vec<Parcel>,
    /// The waiting bytes for each node.
    bytes: BTreeMap<NodeId, usize>,
    /// A task is going to fetch the parcels.
    is_fetch_scheduled: bool,
}

impl Forwards {
    /// Adds spans to the waiting ones.
    fn enqueue(&self, parcel: Parcel) -> Queued {
        let mut waiting = self.waiting.lock();
        let mut most = 0;
        for (node, parts) in &parcel.nodes {
            let bytes = waiting.bytes.entry(*node).or_default();
            *bytes += parts.iter().map(|part| part.bytes).sum::<usize>();
            most = most.max(*bytes);
        }
        waiting.parcels.push(parcel);
        if most >= FORWARD_BYTES {
            return Queued::Full(waiting.take());
        }
        if std::mem::replace(&mut waiting.is_fetch_scheduled, true) {
            Queued::Beside
        } else {
            Queued::First
        }
    }

    /// Takes the waiting spans; there are none if they were sent already.
    fn fetch(&self) -> Vec<Parcel> {
        let mut waiting = self.waiting.lock();
        waiting.is_fetch_scheduled = false;
        waiting.take()
    }
}

impl Waiting {
    fn take(&mut self) -> Vec<Parcel> {
        self.bytes.clear();
        std::mem::take(&mut self.parcels)
    }
}

/// How spans that were just added are sent.
enum Queued {
    /// They are the first: the caller starts a task that fetches them.
    First,
    /// A task is going to fetch them.
    Beside,
    /// Enough spans wait for a node: the caller sends them now.
    Full(Vec<Parcel>),
}

impl Dispatcher {
    /// Sends spans to the primaries of their shards. Returns the parts that were refused, including those for nodes
    /// that cannot be reached.
    pub(super) async fn forward(
        &self,
        request: &Routed,
        nodes: BTreeMap<NodeId, Vec<ShardRows>>,
        deadline: Instant,
    ) -> Result<Vec<ShardRows>, PortError> {
        let parts: Vec<ShardRows> = nodes.values().flatten().copied().collect();
        let (ticket, answer) = Ticket::new(parts.len());
        let parcel = Parcel {
            batch: Arc::clone(&request.batch),
            settings: Arc::clone(&request.settings),
            rows: Arc::clone(&request.rows),
            nodes,
            _request: Arc::clone(&request.request),
            ticket,
        };
        if self.shared.fair_shares.has_backlog() {
            self.batch_delay.hurry();
        }
        let this = self.clone();
        match self.forwards.enqueue(parcel) {
            Queued::Beside => {}
            Queued::Full(parcels) => {
                let send = async move { this.send(parcels).await };
                self.shared.spawn_job("forwards", send);
            }
            Queued::First => self.shared.spawn_job("forwards", async move {
                tokio::time::sleep(this.batch_delay.get()).await;
                let parcels = this.forwards.fetch();
                if !parcels.is_empty() {
                    this.send(parcels).await;
                }
            }),
        }
        self.answered(parts, answer, deadline).await
    }

    /// Packs the spans of several requests and sends them to their primaries.
    async fn send(&self, parcels: Vec<Parcel>) {
        let parts = parcels.iter().flat_map(|parcel| parcel.nodes.values());
        let bytes = parts.flatten().map(|part| part.bytes).sum();
        let cluster = Arc::clone(&self.cluster.borrow());
        let (forwards, parcels) = (Arc::clone(&self.forwards), Arc::new(parcels));
        let packed = Arc::clone(&parcels);
        let least = if self.shared.env.buggify.triggers(Site::SmallForward) {
            0
        } else {
            FORWARDED_FRAME_BYTES
        };
        let build = move || forwards.build(&cluster, &packed, least);
        let calls = match self.shared.compute(Stage::Frame, bytes, build).await {
            Ok(calls) => calls,
            Err(error) => {
                let error = PortError::internal(error.to_string());
                for parcel in parcels.iter() {
                    parcel.ticket.clone().fail(error.clone());
                }
                return;
            }
        };
        // The frames have tickets of their own. A request is answered when all tickets for it are gone.
        drop(parcels);
        let calls = calls.into_iter();
        let calls = calls.map(|(node, frames)| self.deliver(node, frames));
        futures_util::future::join_all(calls).await;
    }

    /// Sends frames to their primary and answers the requests that wait for them.
    async fn deliver(&self, node: NodeId, frames: Vec<PackedFrame>) {
        let answer = if node == self.shared.node {
            self.take_here(&frames).await
        } else {
            self.call(node, &frames).await
        };
        for (shard, ticket) in frames.into_iter().flat_map(|frame| frame.shares) {
            match &answer {
                Ok(Some(refused)) if !refused.contains(&shard) => ticket.durable(),
                Ok(_) => ticket.refuse(shard),
                Err(error) => ticket.fail(error.clone()),
            }
        }
    }

    /// Like [`Self::call`], but for this node.
    async fn take_here(&self, frames: &[PackedFrame]) -> Result<Option<Vec<ShardId>>, PortError> {
        let frames = frames.iter().map(|one| one.frame.to_send());
        match take_forwarded(&self.shared, &self.writer, frames.collect()).await {
            Err(error) if error.code == NOT_DURABLE => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Returns the refused shards; `None` when the node cannot be reached or did not answer. It may have accepted the
    /// spans then, and recognises them when they are sent again.
    async fn call(
        &self,
        node: NodeId,
        frames: &[PackedFrame],
    ) -> Result<Option<Vec<ShardId>>, PortError> {
        let mut forward = wire::Forward {
            has_backlog: self.shared.fair_shares.has_backlog(),
            ..wire::Forward::default()
        };
        for sent in frames.iter().map(|one| one.frame.to_send()) {
            forward.frames.push(sent.bytes);
            forward.scans.push(sent.scan);
            forward.filters.push(sent.filter);
        }
        let request = wire::ShardsRequest {
            body: Some(wire::shards_request::Body::Forward(forward)),
        };
        let deadline = Duration::from_millis(FORWARD_DEADLINE_MS);
        let request = Bytes::from(request.encode_to_vec());
        let called = self.link.call(
            node,
            PeerService::Shards,
            LinkClass::Bulk,
            request,
            deadline,
        );
        let answer = match called.await {
            Ok(answer) => answer,
            // A bug: accepted spans are smaller than this, and a record has at most one of the largest size.
            Err(error @ LinkError::TooLarge { .. }) => {
                return Err(PortError::internal(error.to_string()));
            }
            Err(error) => {
                tracing::debug!(node = node.0, %error, "spans not forwarded");
                return Ok(None);
            }
        };
        let answer = wire::ShardsAnswer::decode(answer).map(|answer| answer.body);
        let Ok(Some(wire::shards_answer::Body::Forward(answer))) = answer else {
            return Ok(None);
        };
        let full = answer.full_traces.into_iter().filter_map(from_wire);
        self.shared.quotas.full_traces.learn(full);
        if !answer.unavailable.is_empty() {
            return Err(match answer.code.as_str() {
                // The primary has lost its shards or is stopping. The next one accepts the spans, and recognises those
                // that it has already.
                NOT_DURABLE | STOPPING => return Ok(None),
                "memory" => no_memory(),
                DISK_RESERVE => disk_reserve(),
                _ => PortError::unavailable("forward", answer.unavailable, PRESSURE_RETRY_MS),
            });
        }
        let refused = answer.refused.into_iter();
        let refused = refused.filter_map(|shard| u16::try_from(shard).ok().map(ShardId));
        Ok(Some(refused.collect()))
    }
}

/// The full traces whose shards this node leads, for an answer to another one.
pub(crate) fn full_traces(shared: &Shared) -> Vec<wire::FullTrace> {
    let news = shared.quotas.full_traces.news().into_iter();
    let news = news.map(|trace| wire::FullTrace {
        tenant: trace.tenant.into(),
        trace_id: trace.trace_id.0.to_vec().into(),
        spans: trace.spans,
        bytes: trace.bytes,
    });
    news.collect()
}

/// `None` for a malformed name or id.
fn from_wire(trace: wire::FullTrace) -> Option<TraceSize> {
    Some(TraceSize {
        tenant: trace.tenant.parse().ok()?,
        trace_id: TraceId(trace.trace_id.as_ref().try_into().ok()?),
        spans: trace.spans,
        bytes: trace.bytes,
    })
}

impl Forwards {
    /// Builds the frames for each primary, grouped by call.
    fn build(
        &self,
        cluster: &ClusterState,
        parcels: &[Parcel],
        least: usize,
    ) -> Result<Vec<(NodeId, Vec<PackedFrame>)>, JournalError> {
        // Builders are reused: each has a compressor and buffers of about a megabyte.
        let idle = self.builders.lock().pop();
        let mut builder = match idle {
            Some(builder) => builder,
            None => FrameBuilder::new(FRAME_LEVEL)?.with_filters(),
        };
        let mut nodes: BTreeMap<NodeId, Vec<Part<'_>>> = BTreeMap::new();
        for parcel in parcels {
            for (node, parts) in &parcel.nodes {
                let parts = parts.iter().map(|part| (parcel, *part));
                nodes.entry(*node).or_default().extend(parts);
            }
        }
        let mut calls = Vec::new();
        for (node, parts) in nodes {
            let frames = pack(&mut builder, cluster, &parts, least)?;
            let calls_of_node = group_into_calls(frames).into_iter();
            calls.extend(calls_of_node.map(|frames| (node, frames)));
        }
        let mut idle = self.builders.lock();
        if idle.len() < MAX_IDLE_BUILDERS {
            idle.push(builder);
        }
        Ok(calls)
    }
}

#[cfg(test)]
mod tests {
    use super::super::packing::tests::{cluster, parcel, settings};
    use super::*;

    #[test]
    fn spans_of_several_requests_are_fetched_together() {
        let (settings, forwards) = (settings(), Forwards::default());
        let enqueue = |spans| forwards.enqueue(parcel(&settings, spans).0);

        assert!(matches!(enqueue(1), Queued::First));
        // when other requests follow, then no other task fetches them
        assert!(matches!(
            (enqueue(1), enqueue(1)),
            (Queued::Beside, Queued::Beside)
        ));
        assert_eq!(forwards.fetch().len(), 3);
        assert!(forwards.fetch().is_empty());

        // and enough spans for several frames do not wait
        let full = (0..).find_map(|_| match enqueue(200) {
            Queued::Full(parcels) => Some(parcels.len()),
            _ => None,
        });
        assert_eq!(full, Some(FORWARD_BYTES.div_ceil(200_000)));
        assert!(matches!(enqueue(1), Queued::Beside));
    }

    #[test]
    fn several_frames_go_in_one_call() {
        let (settings, cluster) = (settings(), cluster());
        let forwards = Forwards::default();
        let parcels: Vec<Parcel> = (0..8).map(|_| parcel(&settings, 200).0).collect();
        let calls = || {
            let calls = forwards.build(&cluster, &parcels, 0).unwrap();
            assert!(calls.iter().all(|(node, _)| *node == NodeId(2)));
            let frames = calls.iter().map(|(_, frames)| frames.len());
            frames.collect::<Vec<_>>()
        };
        // given shards of one node with two sets of followers
        assert_eq!(calls(), [2]);
    }
}
