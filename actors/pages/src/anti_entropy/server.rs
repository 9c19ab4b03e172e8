//! Responds to other nodes that compare a bucket with this node.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use ractor::ActorRef;
use spandrel_link::{Caller, IncomingCall, PeerHandler};
use spandrel_model::ids::{Bucket, NodeId, ShardId, TraceId};
use spandrel_runtime::wire::inventory_answer::Answer;
use spandrel_runtime::wire::inventory_request::Ask;
use spandrel_runtime::wire::{
    AskSlice, AskTallies, Doubts, InventoryAnswer, InventoryRefusal, InventoryRequest, Look,
    SliceTallies, SliceTally, TraceTallies, TraceTally,
};
use spandrel_runtime::{AssemblerMessage, Shared, Stage};
use spandrel_storage::block::{BlockError, Slice, Tally};
use tokio::sync::{Semaphore, oneshot};

use super::comparer::ComparerMessage;
use super::inventory_cache::InventoryCache;
use super::peer::PeerError;
use crate::limits::{INVENTORY_SLICES_PER_RESPONSE, INVENTORY_TRACES, MAX_INVENTORY_REQUESTS};
use crate::moves::Giver;

/// Handler of [`PeerService::Inventory`](spandrel_link::PeerService::Inventory). Cheap to clone.
#[derive(Clone)]
pub(crate) struct InventoryServer {
    shared: Arc<Shared>,
    shards: Arc<[ActorRef<AssemblerMessage>]>,
    inventories: Arc<InventoryCache>,
    comparer: ActorRef<ComparerMessage>,
    giver: Arc<Giver>,
    running: Arc<Semaphore>,
}

/// Why a request is refused.
struct Refusal {
    reason: String,
    /// The sender should repeat the request later.
    later: bool,
}

impl Refusal {
    fn not_ready(reason: &str) -> Self {
        let reason = reason.to_owned();
        Self {
            reason,
            later: true,
        }
    }

    fn failed(reason: impl ToString) -> Self {
        Self {
            reason: reason.to_string(),
            later: false,
        }
    }
}

impl PeerHandler for InventoryServer {
    fn deliver(&self, call: IncomingCall) {
        let IncomingCall {
            from,
            request,
            reply,
            ..
        } = call;
        let Caller::Node(from) = from else {
            let _ = reply.send(Err("only cluster members may compare data".to_owned()));
            return;
        };
        let Ok(request) = InventoryRequest::decode(request) else {
            let _ = reply.send(Ok(message(Err(Refusal::failed("malformed request")))));
            return;
        };
        let permit = Arc::clone(&self.running).try_acquire_owned();
        // All nodes may ask for hours at the same moment, and that reads no pages.
        if permit.is_err() && !matches!(request.ask, Some(Ask::Move(_))) {
            let refusal = Refusal::not_ready("busy with other requests");
            let _ = reply.send(Ok(message(Err(refusal))));
            return;
        }
        let server = self.clone();
        self.shared.spawn_job("inventory", async move {
            let answer = server.handle(from, request).await;
            // The reply is sent even if the sender has given up. Meanwhile the permit has limited how many requests
            // read pages.
            let _ = reply.send(Ok(message(answer)));
            drop(permit);
        });
    }
}

fn message(answer: Result<Answer, Refusal>) -> Bytes {
    let answer = answer.unwrap_or_else(|Refusal { reason, later }| {
        Answer::Refused(InventoryRefusal { reason, later })
    });
    let answer = InventoryAnswer {
        answer: Some(answer),
    };
    answer.encode_to_vec().into()
}

impl InventoryServer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        shards: Arc<[ActorRef<AssemblerMessage>]>,
        inventories: Arc<InventoryCache>,
        comparer: ActorRef<ComparerMessage>,
        giver: Arc<Giver>,
    ) -> Self {
        Self {
            shared,
            shards,
            inventories,
            comparer,
            giver,
            running: Arc::new(Semaphore::new(MAX_INVENTORY_REQUESTS)),
        }
    }

    async fn handle(&self, from: NodeId, request: InventoryRequest) -> Result<Answer, Refusal> {
        let bucket = u32::try_from(request.bucket).map_err(Refusal::failed)?;
        let bucket = Bucket(bucket);
        match request.ask {
            Some(Ask::Tallies(ask)) => self.slices(bucket, &ask).await.map(Answer::Slices),
            Some(Ask::Slice(ask)) => self.slice(bucket, ask).await.map(Answer::Traces),
            Some(Ask::Look(Look {})) => {
                start_comparison(&self.comparer)
                    .await
                    .map_err(Refusal::failed)?;
                Ok(Answer::Looks(Look {}))
            }
            Some(Ask::Doubts(Look {})) => self.doubts().await.map(Answer::Doubts),
            Some(Ask::Move(request)) => match self.giver.answer(from, request).await {
                Ok(answer) => Ok(Answer::Move(answer)),
                Err(PeerError::NotReady(reason)) => Err(Refusal::not_ready(&reason)),
                Err(PeerError::Failed(reason)) => Err(Refusal::failed(reason)),
            },
            None => Err(Refusal::failed("empty request")),
        }
    }

    async fn doubts(&self) -> Result<Doubts, Refusal> {
        let (shared, (reply, pending)) = (Arc::clone(&self.shared), oneshot::channel());
        self.comparer
            .cast(ComparerMessage::Pending(reply))
            .map_err(Refusal::failed)?;
        let pending = pending.await.map_err(Refusal::failed)?;
        let unopenable = move || {
            let _writer = shared.storage.lock_blocks();
            shared.storage.blocks.unopenable()
        };
        let unopenable = self.shared.block(Stage::Copy, unopenable).await;
        let buckets = pending
            .iter()
            .chain(&unopenable)
            .map(|bucket| bucket.0)
            .collect();
        Ok(Doubts { buckets })
    }

    async fn slices(&self, bucket: Bucket, ask: &AskTallies) -> Result<SliceTallies, Refusal> {
        let shards = ask.shards.iter().map(|shard| u16::try_from(*shard));
        let shards: Result<BTreeSet<u16>, _> = shards.collect();
        let shards = shards.map_err(Refusal::failed)?;
        for shard in &shards {
            let assembler = self.shards.get(usize::from(*shard));
            let assembler = assembler.ok_or_else(|| Refusal::failed("no such shard"))?;
            if waits_for_page(assembler, bucket).await.unwrap_or(true) {
                return Err(Refusal::not_ready("kept traces are not in a page yet"));
            }
        }
        let block = self
            .shared
            .storage
            .blocks
            .block(bucket)
            .map_err(Refusal::failed)?;
        let Some(block) = block else {
            return Ok(SliceTallies {
                slices: Vec::new(),
                is_last: true,
            });
        };
        let counted = match self.inventories.inventory(bucket, block.block_id) {
            Some(Ok(counted)) => counted,
            Some(Err(reason)) => return Err(Refusal::failed(reason)),
            None => {
                self.inventories.request(bucket);
                return Err(Refusal::not_ready("the bucket must be counted first"));
            }
        };
        let wanted = counted.tallies.iter();
        let wanted = wanted.filter(|(slice, _)| shards.contains(&slice.shard.0));
        let first = usize::try_from(ask.first).map_err(Refusal::failed)?;
        let mut left = wanted.skip(first);
        let sent = left.by_ref().take(INVENTORY_SLICES_PER_RESPONSE);
        let slices = sent.map(|(slice, tally)| SliceTally {
            tenant: slice.tenant.as_str().to_owned(),
            shard: slice.shard.0.into(),
            slice: slice.number.into(),
            tally: Some(to_wire(*tally)),
        });
        Ok(SliceTallies {
            slices: slices.collect(),
            is_last: left.next().is_none(),
        })
    }

    async fn slice(&self, bucket: Bucket, ask: AskSlice) -> Result<TraceTallies, Refusal> {
        let slice = Slice {
            tenant: ask
                .tenant
                .parse()
                .map_err(|_| Refusal::failed("no such tenant"))?,
            shard: ShardId(u16::try_from(ask.shard).map_err(Refusal::failed)?),
            number: u8::try_from(ask.slice).map_err(Refusal::failed)?,
        };
        let after = if ask.after.is_empty() {
            None
        } else {
            Some(trace_id(&ask.after)?)
        };
        let shared = Arc::clone(&self.shared);
        let read = move || {
            let blocks = &shared.storage.blocks;
            blocks.traces_of(bucket, &slice, after, INVENTORY_TRACES)
        };
        let traces = self.shared.block(Stage::Copy, read).await;
        Ok(trace_tallies(traces.map_err(block_refusal)?))
    }
}

/// Starts a comparison of all buckets on this node. Returns when it has started.
pub(crate) async fn start_comparison(
    comparer: &ActorRef<ComparerMessage>,
) -> Result<(), &'static str> {
    let stopping = "the node is stopping";
    let (reply, begun) = oneshot::channel();
    comparer
        .cast(ComparerMessage::CompareNow(reply))
        .map_err(|_| stopping)?;
    begun.await.map_err(|_| stopping)
}

/// Repeating a request does not help if the block is damaged.
fn block_refusal(error: BlockError) -> Refusal {
    Refusal {
        later: !error.is_damage(),
        reason: error.to_string(),
    }
}

/// Whether the shard has a kept trace that must still be written to the bucket; `None` if the node is stopping.
pub(super) async fn waits_for_page(
    assembler: &ActorRef<AssemblerMessage>,
    bucket: Bucket,
) -> Option<bool> {
    let (reply, waits) = oneshot::channel();
    assembler
        .cast(AssemblerMessage::WaitsForPage(bucket, reply))
        .ok()?;
    waits.await.ok()
}

fn trace_id(bytes: &[u8]) -> Result<TraceId, Refusal> {
    let id = bytes.try_into().map_err(Refusal::failed)?;
    Ok(TraceId(id))
}

fn trace_tallies(traces: Vec<(TraceId, Tally)>) -> TraceTallies {
    let traces = traces.into_iter().map(|(trace, tally)| TraceTally {
        trace_id: Bytes::copy_from_slice(&trace.0),
        tally: Some(to_wire(tally)),
    });
    TraceTallies {
        traces: traces.collect(),
    }
}

fn to_wire(tally: Tally) -> spandrel_runtime::wire::Tally {
    spandrel_runtime::wire::Tally {
        spans: tally.spans,
        hashes: tally.hashes,
    }
}
