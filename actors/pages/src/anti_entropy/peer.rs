//! Compares a bucket with another holder, and fetches missing spans from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use spandrel_cluster::withdrawal::held_by;
use spandrel_link::{Link, LinkClass, PeerService};
use spandrel_model::ids::{Bucket, NodeId, ShardId, TenantId, TraceId};
use spandrel_raft::ClusterState;
use spandrel_runtime::wire::inventory_answer::Answer;
use spandrel_runtime::wire::inventory_request::Ask;
use spandrel_runtime::wire::{
    AskSlice, AskTallies, CopyRequest, InventoryAnswer, InventoryRequest, Look, NamedTraces,
    SliceTally, TraceTally,
};
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::block::{Inventory, Slice, Tally};

use crate::error::TransferError;
use crate::limits::{COPY_CALL_MS, INVENTORY_TRACES, MAX_INVENTORY_SLICES};
use crate::re_replication::{PartFetcher, store_part};

/// Another node that should hold the same data of a bucket.
pub(super) struct Peer<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) link: &'a dyn Link,
    pub(super) node: NodeId,
    pub(super) bucket: Bucket,
    /// Unreadable pages of this node's block.
    pub(super) unreadable: BTreeSet<u64>,
}

/// Why a request to a peer failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PeerError {
    /// The peer is not ready yet.
    NotReady(String),
    /// Repeating the request is useless.
    Failed(String),
}

impl From<TransferError> for PeerError {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::NoMemory => Self::NotReady(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

impl Peer<'_> {
    /// The slices of these shards that differ at the peer.
    pub(super) async fn differing_slices(
        &self,
        own: &Inventory,
        shards: &BTreeSet<ShardId>,
    ) -> Result<Vec<Slice>, PeerError> {
        let theirs = self.slices(shards).await?.into_iter();
        let differs = |slice: &(Slice, Tally)| own.tallies.get(&slice.0) != Some(&slice.1);
        let differing = theirs.filter(differs).map(|(slice, _)| slice);
        // One copy may have removed the expired traces of a tenant before another.
        let is_kept = |slice: &Slice| self.shared.hidden_before(&slice.tenant) <= self.bucket;
        Ok(differing.filter(is_kept).collect())
    }

    /// Fetches the missing spans of a slice, and returns their number.
    pub(super) async fn repair_slice(&self, slice: &Slice) -> Result<u64, PeerError> {
        let (mut fetched, mut after) = (0, None);
        loop {
            let theirs = self.traces(slice, after).await?;
            let Some((last, _)) = theirs.last() else {
                return Ok(fetched);
            };
            after = Some(*last);
            let is_last = theirs.len() < INVENTORY_TRACES;
            let missing = self.missing(slice, theirs).await?;
            if !missing.is_empty() {
                fetched += self.fetch(slice, &missing).await?;
            }
            if is_last {
                return Ok(fetched);
            }
        }
    }

    /// The traces with spans that this node lacks. If this node has more spans of a trace, the peer fetches first, and
    /// this node at the next comparison.
    async fn missing(
        &self,
        slice: &Slice,
        theirs: Vec<(TraceId, Tally)>,
    ) -> Result<Vec<TraceId>, PeerError> {
        let (shared, slice, bucket) = (Arc::clone(self.shared), slice.clone(), self.bucket);
        let read = move || {
            let ids: Vec<TraceId> = theirs.iter().map(|(trace, _)| *trace).collect();
            let of = (&slice.tenant, slice.shard);
            let own = shared.storage.blocks.tallies_of(bucket, of, &ids)?;
            let both = theirs.into_iter().zip(own);
            let missing =
                both.filter(|((_, theirs), own)| theirs != own && theirs.spans >= own.spans);
            Ok(missing.map(|((trace, _), _)| trace).collect())
        };
        let missing: Result<_, spandrel_storage::block::BlockError> =
            self.shared.in_background(Stage::Copy, read).await;
        missing.map_err(|error| PeerError::Failed(error.to_string()))
    }

    async fn fetch(&self, slice: &Slice, traces: &[TraceId]) -> Result<u64, PeerError> {
        let request = CopyRequest {
            bucket: self.bucket.0.into(),
            traces: Some(named(&slice.tenant, slice.shard, traces)),
            ..CopyRequest::default()
        };
        let (mut fetcher, mut spans) = (PartFetcher::default(), 0);
        while !fetcher.is_finished() {
            let next = fetcher.next((self.link, self.node), request.clone(), &self.shared.pool);
            if let Some((part, _credit)) = next.await? {
                let (shards, unreadable) = ([slice.shard].into(), self.unreadable.clone());
                spans += store_part(self.shared, self.bucket, shards, part, unreadable).await?;
            }
        }
        Ok(spans)
    }

    async fn slices(
        &self,
        shards: &BTreeSet<ShardId>,
    ) -> Result<BTreeMap<Slice, Tally>, PeerError> {
        let mut slices = BTreeMap::new();
        loop {
            let ask = AskTallies {
                shards: shards.iter().map(|shard| shard.0.into()).collect(),
                first: u32::try_from(slices.len()).unwrap_or(u32::MAX),
            };
            let Answer::Slices(answer) = self.request(Ask::Tallies(ask)).await? else {
                return Err(malformed_response());
            };
            let (before, came) = (slices.len(), answer.slices.len());
            for slice in answer.slices {
                let (slice, tally) = read_slice(&slice).ok_or_else(malformed_response)?;
                slices.insert(slice, tally);
            }
            if answer.is_last {
                return Ok(slices);
            }
            if came == 0 || slices.len() != before + came || slices.len() > MAX_INVENTORY_SLICES {
                return Err(malformed_response());
            }
        }
    }

    async fn traces(
        &self,
        slice: &Slice,
        after: Option<TraceId>,
    ) -> Result<Vec<(TraceId, Tally)>, PeerError> {
        let ask = AskSlice {
            tenant: slice.tenant.as_str().to_owned(),
            shard: slice.shard.0.into(),
            slice: slice.number.into(),
            after: after.map_or_else(Bytes::new, |trace| Bytes::copy_from_slice(&trace.0)),
        };
        let traces = self.request_traces(Ask::Slice(ask)).await?;
        let ascends = traces.is_sorted_by(|one, next| one.0 < next.0);
        let follows = traces.first().is_none_or(|(first, _)| Some(*first) > after);
        if ascends && follows {
            Ok(traces)
        } else {
            Err(malformed_response())
        }
    }

    async fn request_traces(&self, ask: Ask) -> Result<Vec<(TraceId, Tally)>, PeerError> {
        let Answer::Traces(answer) = self.request(ask).await? else {
            return Err(malformed_response());
        };
        let traces = answer.traces.iter().map(read_trace);
        let traces: Option<Vec<_>> = traces.collect();
        traces
            .filter(|traces| traces.len() <= INVENTORY_TRACES)
            .ok_or_else(malformed_response)
    }

    async fn request(&self, ask: Ask) -> Result<Answer, PeerError> {
        let request = InventoryRequest {
            bucket: self.bucket.0.into(),
            ask: Some(ask),
        };
        call(self.link, self.node, &request).await
    }
}

pub(crate) async fn call(
    link: &dyn Link,
    node: NodeId,
    request: &InventoryRequest,
) -> Result<Answer, PeerError> {
    let request = request.encode_to_vec().into();
    let deadline = Duration::from_millis(COPY_CALL_MS);
    let (service, class) = (PeerService::Inventory, LinkClass::Bulk);
    let called = link.call(node, service, class, request, deadline);
    let answer = called
        .await
        .map_err(|error| PeerError::Failed(error.to_string()))?;
    let answer = InventoryAnswer::decode(answer).map_err(|_| malformed_response())?;
    match answer.answer {
        Some(Answer::Refused(refusal)) if refusal.later => Err(PeerError::NotReady(refusal.reason)),
        Some(Answer::Refused(refusal)) => Err(PeerError::Failed(refusal.reason)),
        Some(answer) => Ok(answer),
        None => Err(malformed_response()),
    }
}

/// Lets other nodes compare their data too, as far as they are reachable.
pub(crate) async fn start_comparisons(link: &dyn Link, nodes: impl Iterator<Item = NodeId>) {
    let request = InventoryRequest {
        bucket: 0,
        ask: Some(Ask::Look(Look {})),
    };
    let calls = nodes.map(|node| {
        let request = &request;
        async move {
            if let Err(reason) = call(link, node, request).await {
                tracing::debug!(node = node.0, ?reason, "node did not start a comparison");
            }
        }
    });
    futures_util::future::join_all(calls).await;
}

/// The number of records that name `me` and a running holder which cannot vouch for its copy.
pub(crate) async fn count_doubtful(link: &dyn Link, state: &ClusterState, me: NodeId) -> usize {
    let request = &InventoryRequest {
        bucket: 0,
        ask: Some(Ask::Doubts(Look {})),
    };
    let others = state
        .nodes
        .keys()
        .copied()
        .filter(|node| *node != me && !state.is_down(*node));
    let calls = others.map(|node| async move {
        let buckets: Vec<Bucket> = match call(link, node, request).await {
            Ok(Answer::Doubts(doubts)) => doubts.buckets.into_iter().map(Bucket).collect(),
            _ => state.holders.keys().copied().collect(),
        };
        let common = buckets.into_iter().flat_map(|bucket| {
            let common = held_by(state, me, bucket).filter(|(_, holders)| holders.contains(&node));
            common.map(move |(key, _)| (bucket, key))
        });
        Vec::from_iter(common)
    });
    let doubtful = futures_util::future::join_all(Vec::from_iter(calls)).await;
    BTreeSet::from_iter(doubtful.into_iter().flatten()).len()
}

fn malformed_response() -> PeerError {
    PeerError::Failed("malformed response".to_owned())
}

fn named(tenant: &TenantId, shard: ShardId, traces: &[TraceId]) -> NamedTraces {
    let ids = traces.iter().map(|trace| Bytes::copy_from_slice(&trace.0));
    NamedTraces {
        tenant: tenant.as_str().to_owned(),
        shard: shard.0.into(),
        trace_ids: ids.collect(),
    }
}

fn read_slice(wire: &SliceTally) -> Option<(Slice, Tally)> {
    let slice = Slice {
        tenant: wire.tenant.parse().ok()?,
        shard: ShardId(u16::try_from(wire.shard).ok()?),
        number: u8::try_from(wire.slice).ok()?,
    };
    Some((slice, read_tally(wire.tally.as_ref()?)))
}

fn read_trace(wire: &TraceTally) -> Option<(TraceId, Tally)> {
    let trace = TraceId(wire.trace_id.as_ref().try_into().ok()?);
    Some((trace, read_tally(wire.tally.as_ref()?)))
}

fn read_tally(wire: &spandrel_runtime::wire::Tally) -> Tally {
    Tally {
        spans: wire.spans,
        hashes: wire.hashes,
    }
}
