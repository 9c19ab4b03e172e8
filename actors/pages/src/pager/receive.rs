//! Receives pages that primaries ship.
//!
//! A page is accepted if this node has each of its traces as kept, with spans from the same records, with as many
//! spans, and with the same sum of their hashes. So a primary that lost a frame does not spread the loss. The sum
//! covers the spans that the primary read; the columns of the page are not read again. This node always uses its own
//! summaries and index. It refuses a page with a trace that a copy has brought already.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use ractor::ActorRef;
use spandrel_assembler::{Differs, KeptTrace, PagedTrace, ShippedTrace};
use spandrel_link::{Caller, IncomingCall, PeerHandler};
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Bucket, NodeId, ShardId, TenantId, TraceId};
use spandrel_runtime::wire::{PagesAnswer, PagesRequest};
use spandrel_runtime::{AssemblerMessage, Shared, Stage};
use spandrel_storage::block::BlockWrite;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::commit::{SpansFrom, commit_pages};
use super::shipment::{ReceivedShipment, unpack};
use super::stored_spans::has_copy;
use crate::limits::{
    MAX_SHIPMENT_BYTES, SHIPMENT_APPLY_WAIT_MS, SHIPMENT_CALL_MS, SHIPMENT_RETRY_MS,
};
use crate::meters;

/// Handler of [`PeerService::Pages`](spandrel_link::PeerService).
pub(crate) struct PageReceiver(Arc<Receiver>);

struct Receiver {
    shared: Arc<Shared>,
    shards: Arc<[ActorRef<AssemblerMessage>]>,
    /// Incomplete shipments, by sender.
    partial: Mutex<BTreeMap<NodeId, PartialShipment>>,
}

/// A shipment whose pieces are arriving.
struct PartialShipment {
    number: u64,
    total: usize,
    bytes: Vec<u8>,
    credit: Credit,
}

/// Traces that the shards have handed over for pages, or the reasons why not.
type Collected = BTreeMap<(ShardId, TraceId), Result<KeptTrace, Differs>>;

impl PageReceiver {
    pub(crate) fn new(shared: Arc<Shared>, shards: Arc<[ActorRef<AssemblerMessage>]>) -> Self {
        Self(Arc::new(Receiver {
            shared,
            shards,
            partial: Mutex::default(),
        }))
    }
}

impl Receiver {
    /// Discards a shipment if its next piece does not arrive in time: the sender may have failed.
    async fn expire(&self, from: NodeId, number: u64, bytes: u64) {
        tokio::time::sleep(Duration::from_millis(SHIPMENT_CALL_MS)).await;
        let mut partial = self.partial.lock();
        let known = partial.get(&from);
        if known.is_some_and(|one| one.number == number && one.bytes.len() as u64 == bytes) {
            partial.remove(&from);
        }
    }

    /// Adds a piece. Returns the shipment if it is complete.
    fn add(&self, from: NodeId, request: &PagesRequest) -> Result<Option<(Bytes, Credit)>, String> {
        let mut partial = self.partial.lock();
        // After an error the shipment stays removed.
        let known = partial.remove(&from);
        let mut one = match known {
            _ if request.offset == 0 => self.begin(request)?,
            Some(known) if known.number == request.shipment => known,
            _ => return Err("earlier pieces are missing".to_owned()),
        };
        let offset = usize::try_from(request.offset);
        let is_next = offset.is_ok_and(|offset| offset == one.bytes.len());
        let fits = request.piece.len() <= one.total - one.bytes.len();
        if !is_next || !fits || request.piece.is_empty() {
            return Err("piece out of order".to_owned());
        }
        one.bytes.extend_from_slice(&request.piece);
        if one.bytes.len() == one.total {
            return Ok(Some((one.bytes.into(), one.credit)));
        }
        partial.insert(from, one);
        Ok(None)
    }

    fn begin(&self, request: &PagesRequest) -> Result<PartialShipment, String> {
        if request.total > MAX_SHIPMENT_BYTES {
            return Err(format!("shipment larger than {MAX_SHIPMENT_BYTES} bytes"));
        }
        let credit = self.shared.pool.try_take(request.total);
        Ok(PartialShipment {
            number: request.shipment,
            total: usize::try_from(request.total).map_err(|error| error.to_string())?,
            bytes: Vec::new(),
            credit: credit.ok_or("not enough memory for pages")?,
        })
    }
}

impl PeerHandler for PageReceiver {
    fn deliver(&self, call: IncomingCall) {
        let Caller::Node(from) = call.from else {
            let _ = call
                .reply
                .send(Err("only cluster members may ship pages".to_owned()));
            return;
        };
        let request = match PagesRequest::decode(call.request) {
            Ok(request) => request,
            Err(error) => {
                let _ = call.reply.send(Err(error.to_string()));
                return;
            }
        };
        let receiver = Arc::clone(&self.0);
        match receiver.add(from, &request) {
            Err(reason) => respond(call.reply, Err(reason)),
            Ok(None) => {
                let bytes = request.offset + request.piece.len() as u64;
                self.0.shared.spawn_job("pages", async move {
                    receiver.expire(from, request.shipment, bytes).await;
                });
                respond(call.reply, Ok(0));
            }
            Ok(Some((bytes, credit))) => {
                self.0.shared.spawn_job("pages", async move {
                    respond(call.reply, receiver.store(bytes).await);
                    drop(credit);
                });
            }
        }
    }
}

fn respond(reply: oneshot::Sender<Result<Bytes, String>>, taken: Result<u32, String>) {
    let answer = match taken {
        Ok(refused_pages) => PagesAnswer {
            refused: String::new(),
            refused_pages,
        },
        Err(refused) => PagesAnswer {
            refused,
            refused_pages: 0,
        },
    };
    let _ = reply.send(Ok(answer.encode_to_vec().into()));
}

impl Receiver {
    /// Stores the pages that match, and returns the number of refused ones.
    async fn store(&self, bytes: Bytes) -> Result<u32, String> {
        let shared = Arc::clone(&self.shared);
        let read = move || unpack(bytes).map(|it| (copied_traces(&shared, &it), it));
        let received = self.shared.block(Stage::Page, read).await;
        let (copied, ReceivedShipment { write, traces }) =
            received.map_err(|error| error.to_string())?;
        let mut collected = self.collect(&write.tenant, traces).await?;
        let continuing = collected.values().flatten().filter(|kept| kept.has_earlier);
        let continuing = continuing.map(|kept| kept.trace_id).collect();
        let (write, taken, refused) = select_pages(write, &mut collected, &copied);
        // The traces of refused pages wait for pages that this node builds.
        self.notify_shards(paged_by_shard(&collected), AssemblerMessage::PagingFailed);
        meters::pages_accepted(write.pages.len() as u64);
        if write.pages.is_empty() {
            return Ok(refused);
        }
        let shared = Arc::clone(&self.shared);
        let from = SpansFrom::Journal {
            compared: BTreeMap::new(),
            continuing,
        };
        let commit = move || commit_pages(&shared, write, &from);
        let committed = self.shared.block(Stage::Page, commit).await;
        match committed {
            Ok(()) => self.notify_shards(taken, AssemblerMessage::Paged),
            Err(_) => self.notify_shards(taken, AssemblerMessage::PagingFailed),
        }
        committed.map_err(|error| error.to_string())?;
        Ok(refused)
    }

    /// Collects the traces from their shards, if they match.
    async fn collect(
        &self,
        tenant: &TenantId,
        traces: BTreeMap<(ShardId, TraceId), ShippedTrace>,
    ) -> Result<Collected, String> {
        let mut by_shard: BTreeMap<ShardId, Vec<ShippedTrace>> = BTreeMap::new();
        for ((shard, _), trace) in traces {
            by_shard.entry(shard).or_default().push(trace);
        }
        let deadline = Instant::now() + Duration::from_millis(SHIPMENT_APPLY_WAIT_MS);
        let mut collected = Collected::new();
        for (shard, wanted) in by_shard {
            match self
                .collect_from_shard(shard, tenant, &wanted, deadline)
                .await
            {
                Ok(taken) => collected.extend(taken),
                Err(reason) => {
                    self.notify_shards(paged_by_shard(&collected), AssemblerMessage::PagingFailed);
                    return Err(reason);
                }
            }
        }
        Ok(collected)
    }

    async fn collect_from_shard(
        &self,
        shard: ShardId,
        tenant: &TenantId,
        wanted: &[ShippedTrace],
        deadline: Instant,
    ) -> Result<Collected, String> {
        let assembler = self.shards.get(usize::from(shard.0));
        let assembler = assembler.ok_or("no such shard")?;
        loop {
            let (reply, answer) = oneshot::channel();
            let collect = AssemblerMessage::CollectShipped(tenant.clone(), wanted.to_vec(), reply);
            assembler
                .cast(collect)
                .map_err(|_| "the node is stopping")?;
            match answer.await.map_err(|_| "the node is stopping")? {
                Ok(taken) => {
                    let keys = wanted.iter().map(|trace| (shard, trace.trace_id));
                    return Ok(keys.zip(taken).collect());
                }
                // The other pages can still be stored.
                Err(_) if Instant::now() >= deadline => return Ok(Collected::new()),
                Err(_) => tokio::time::sleep(Duration::from_millis(SHIPMENT_RETRY_MS)).await,
            }
        }
    }

    fn notify_shards(
        &self,
        traces: BTreeMap<ShardId, Vec<PagedTrace>>,
        message: fn(Vec<PagedTrace>) -> AssemblerMessage,
    ) {
        for (shard, traces) in traces {
            if let Some(assembler) = self.shards.get(usize::from(shard.0)) {
                let _ = assembler.cast(message(traces));
            }
        }
    }
}

fn paged_by_shard(collected: &Collected) -> BTreeMap<ShardId, Vec<PagedTrace>> {
    let mut by_shard: BTreeMap<ShardId, Vec<PagedTrace>> = BTreeMap::new();
    for ((shard, _), kept) in collected {
        let kept = kept.iter().map(KeptTrace::paged);
        by_shard.entry(*shard).or_default().extend(kept);
    }
    by_shard
}

/// The traces of a shipment that a copy may have brought already. Only a page that this node builds can leave their spans out.
fn copied_traces(shared: &Shared, shipment: &ReceivedShipment) -> BTreeSet<(ShardId, TraceId)> {
    let BlockWrite { tenant, bucket, .. } = &shipment.write;
    let traces = shipment.traces.keys().copied();
    traces
        .filter(|&trace| has_copy(shared, tenant, *bucket, trace).unwrap_or(true))
        .collect()
}

/// Splits a write. Returns the pages whose traces were all collected, with this node's summaries; the traces on them;
/// and the number of refused pages. `collected` keeps the traces of refused pages.
fn select_pages(
    write: BlockWrite,
    collected: &mut Collected,
    copied: &BTreeSet<(ShardId, TraceId)>,
) -> (BlockWrite, BTreeMap<ShardId, Vec<PagedTrace>>, u32) {
    let mut selected = BlockWrite {
        pages: Vec::new(),
        summaries: Vec::new(),
        ..write
    };
    let mut taken: BTreeMap<ShardId, Vec<PagedTrace>> = BTreeMap::new();
    let mut refused = 0;
    for page in write.pages {
        let heads = page.fragments.iter().map(|fragment| fragment.head);
        let keys: Vec<_> = heads.map(|head| (head.shard, head.trace_id)).collect();
        if let Some(why) = keys.iter().find_map(|key| {
            let reason = refusal_reason(collected.get(key), selected.bucket);
            reason.or(copied.contains(key).then_some(Differs::Paged))
        }) {
            meters::page_refused(why.as_str());
            refused += 1;
            continue;
        }
        for key in keys {
            if let Some(Ok(kept)) = collected.remove(&key) {
                taken.entry(key.0).or_default().push(kept.paged());
                selected.summaries.extend(kept.summary);
            }
        }
        selected.pages.push(page);
    }
    (selected, taken, refused)
}

/// The reason why a trace makes its page unacceptable.
fn refusal_reason(
    collected: Option<&Result<KeptTrace, Differs>>,
    bucket: Bucket,
) -> Option<Differs> {
    match collected {
        Some(Ok(kept)) if kept.summary.is_some() && kept.bucket == bucket => None,
        Some(Ok(_)) => Some(Differs::Paged),
        Some(Err(why)) => Some(*why),
        None => Some(Differs::Absent),
    }
}
