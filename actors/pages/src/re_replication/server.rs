//! Sends stored data to the nodes that should hold it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use ractor::ActorRef;
use spandrel_link::{Caller, IncomingCall, PeerHandler, PeerService};
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Bucket, NodeId, ShardId, TenantId, Term, TraceId};
use spandrel_raft::ClusterState;
use spandrel_raft::limits::MAX_HOLDER_CHANGES;
use spandrel_raft::state::{HolderKey, NodeState};
use spandrel_runtime::wire::copy_answer::Answer;
use spandrel_runtime::wire::{CopyAnswer, CopyPiece, CopyRefusal, CopyRequest, NamedTraces};
use spandrel_runtime::{AssemblerMessage, Shared, Site, Stage};
use spandrel_storage::block::{BlockExport, PagePlace};
use spandrel_storage::page::FragmentHead;
use tokio::sync::{Semaphore, oneshot, watch};

use crate::limits::{
    COPY_CREDIT_BYTES, COPY_DEADLINE_MS, INVENTORY_TRACES, MIN_COPIES_AT_ONCE, PAGES_PIECE_BYTES,
};
use crate::pager::PagerMessage;

/// Handler of [`PeerService::Copies`]. Cheap to clone.
#[derive(Clone)]
pub(crate) struct CopyServer {
    pub(crate) shared: Arc<Shared>,
    pub(crate) shards: Arc<[ActorRef<AssemblerMessage>]>,
    pub(crate) pager: ActorRef<PagerMessage>,
    pub(crate) cluster: watch::Receiver<Arc<ClusterState>>,
    running: Arc<Semaphore>,
    /// The part that each node is fetching, so that it is built once for all its pieces.
    parts: Arc<Mutex<BTreeMap<NodeId, (PartSelection, Part)>>>,
}

/// Selects a part.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PartSelection {
    bucket: Bucket,
    /// All data of these shards in the bucket. It cannot be selected by term: a fragment has the lsn of the last record
    /// that the node knew when it wrote it, and that record may be of an earlier or later term than the spans.
    shards: BTreeSet<ShardId>,
    /// If set, only these traces, of one shard.
    traces: Option<(TenantId, BTreeSet<TraceId>)>,
    after: PagePlace,
}

/// Packed fragments. Empty if the pages that were read contain none of the requested data.
#[derive(Debug, Clone)]
struct Part {
    bytes: Bytes,
    /// The rest of the export, without its write.
    place: BlockExport,
    _credit: Arc<Credit>,
}

impl PeerHandler for CopyServer {
    fn deliver(&self, call: IncomingCall) {
        let IncomingCall {
            from,
            service,
            request,
            reply,
            ..
        } = call;
        let (Caller::Node(from), PeerService::Copies) = (from, service) else {
            let _ = reply.send(Err("only cluster members may request data".to_owned()));
            return;
        };
        if self.shared.env.buggify.triggers(Site::CopyRefused) {
            let _ = reply.send(Ok(message(refusal("refused by the simulation"))));
            return;
        }
        let Ok(permit) = Arc::clone(&self.running).try_acquire_owned() else {
            let _ = reply.send(Ok(message(refusal("busy with other copies"))));
            return;
        };
        let server = self.clone();
        self.shared.spawn_job("copies", async move {
            let deadline = Duration::from_millis(COPY_DEADLINE_MS);
            let answer = tokio::time::timeout(deadline, server.handle(from, request)).await;
            let answer = answer.unwrap_or_else(|_| Err("timed out".to_owned()));
            let answer = answer.unwrap_or_else(|reason| refusal(&reason));
            let _ = reply.send(Ok(message(answer)));
            drop(permit);
        });
    }
}

fn refusal(reason: &str) -> Answer {
    let reason = reason.to_owned();
    Answer::Refused(CopyRefusal { reason })
}

fn message(answer: Answer) -> Bytes {
    let answer = CopyAnswer {
        answer: Some(answer),
    };
    answer.encode_to_vec().into()
}

impl CopyServer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        shards: Arc<[ActorRef<AssemblerMessage>]>,
        pager: ActorRef<PagerMessage>,
        cluster: watch::Receiver<Arc<ClusterState>>,
    ) -> Self {
        let most = shared.background.turns().max(MIN_COPIES_AT_ONCE);
        Self {
            shared,
            shards,
            pager,
            cluster,
            running: Arc::new(Semaphore::new(most)),
            parts: Arc::default(),
        }
    }

    async fn handle(&self, from: NodeId, request: Bytes) -> Result<Answer, String> {
        let request = CopyRequest::decode(request).map_err(|error| error.to_string())?;
        let bucket = Bucket(u32::try_from(request.bucket).map_err(|_| "no such bucket")?);
        if request.keys.len() > MAX_HOLDER_CHANGES {
            return Err(format!("more than {MAX_HOLDER_CHANGES} keys"));
        }
        let mut keys = Vec::with_capacity(request.keys.len());
        for key in &request.keys {
            let shard = u16::try_from(key.shard).map_err(|_| "no such shard")?;
            keys.push(HolderKey {
                shard: ShardId(shard),
                term: Term(key.term),
            });
        }
        let tenant = u16::try_from(request.after_tenant).map_err(|_| "no such tenant")?;
        let after = PagePlace {
            tenant,
            page: request.after_page,
        };
        let selection = match &request.traces {
            // A comparison accepts incomplete data.
            Some(named) => {
                let (tenant, shard, traces) = named_traces(named)?;
                PartSelection {
                    bucket,
                    shards: BTreeSet::from([shard]),
                    traces: Some((tenant, traces.into_iter().collect())),
                    after,
                }
            }
            None => {
                if (after, request.offset) == (PagePlace::default(), 0) {
                    self.check_complete(bucket, &keys, request.applied).await?;
                }
                let named = keys.iter().map(|key| key.shard);
                let all = (0..self.shared.storage.router.shards()).map(ShardId);
                PartSelection {
                    bucket,
                    shards: named
                        .chain(all.filter(|_| request.wants_all_shards))
                        .collect(),
                    traces: None,
                    after,
                }
            }
        };
        let is_whole = selection.traces.is_none();
        let part = self.part(from, selection, request.offset).await?;
        // After the export, because a new file may take the place of a lost one at any moment.
        if is_whole && self.shared.storage.blocks.unopenable().contains(&bucket) {
            return Err("this node has lost a block of the bucket".to_owned());
        }
        piece(&part, request.offset)
    }

    /// Returns an error unless the blocks of this node contain all data from these terms in the bucket.
    async fn check_complete(
        &self,
        bucket: Bucket,
        keys: &[HolderKey],
        applied: u64,
    ) -> Result<(), String> {
        let has_lost_records = self.shared.storage.journal.has_lost_records(bucket);
        let mut cluster = self.cluster.clone();
        let state = cluster
            .wait_for(|state| state.applied_index >= applied)
            .await;
        let state = Arc::clone(&*state.map_err(|_| "the node is stopping")?);
        let me = self.shared.node;
        let mut last_terms: BTreeMap<ShardId, Term> = BTreeMap::new();
        for key in keys {
            let records = state.holders.get(&bucket);
            let holders = records.and_then(|records| records.get(key));
            if !holders.is_some_and(|holders| holders.contains(&me)) {
                return Err(format!(
                    "not a holder of shard {} in term {}",
                    key.shard.0, key.term.0
                ));
            }
            // Incomplete data is copied only if no other node has the data.
            let mut others = holders.into_iter().flatten().filter(|node| **node != me);
            if has_lost_records && others.any(|node| state.nodes.contains_key(node)) {
                return Err("the journal lost records, and other nodes have the data".to_owned());
            }
            let shard = state.shard(key.shard);
            if shard.is_none_or(|shard| shard.term <= key.term) {
                return Err(format!(
                    "term {} of shard {} is not finished",
                    key.term.0, key.shard.0
                ));
            }
            let last = last_terms.entry(key.shard).or_insert(key.term);
            *last = key.term.max(*last);
        }
        for (shard, term) in last_terms {
            let Some(assembler) = self.shards.get(usize::from(shard.0)) else {
                return Err("no such shard".to_owned());
            };
            if !is_settled(assembler, bucket, term).await? {
                self.flush_pager(&state).await;
                if !is_settled(assembler, bucket, term).await? {
                    return Err(format!(
                        "kept traces of shard {} are not in a page yet",
                        shard.0
                    ));
                }
            }
        }
        Ok(())
    }

    /// Flushes the pager, because the requesting node should not wait until pages are full. Not under high pressure: then
    /// all kept traces are written soon anyway, and flushing small ones would use resources that this node lacks. A node that
    /// leaves the cluster always flushes.
    async fn flush_pager(&self, state: &ClusterState) {
        let record = state.nodes.get(&self.shared.node);
        let leaves = record.is_some_and(|record| record.state == NodeState::Draining);
        if leaves || self.shared.pressure.level() < 2 {
            let (reply, flushed) = oneshot::channel();
            let _ = self.pager.cast(PagerMessage::Flush(reply));
            let _ = flushed.await;
        }
    }

    async fn part(
        &self,
        from: NodeId,
        selection: PartSelection,
        offset: u64,
    ) -> Result<Part, String> {
        let known = self.parts.lock().remove(&from);
        let part = match known {
            Some((known, part)) if known == selection && offset > 0 => part,
            _ => {
                let (shared, wanted) = (Arc::clone(&self.shared), selection.clone());
                let export = move || export(&shared, &wanted);
                self.shared.in_background(Stage::Copy, export).await?
            }
        };
        let answered = offset.saturating_add(PAGES_PIECE_BYTES as u64);
        if answered < part.bytes.len() as u64 {
            self.parts.lock().insert(from, (selection, part.clone()));
        }
        Ok(part)
    }
}

/// Whether the block of a bucket has all that the records up to a term have added to it.
async fn is_settled(
    assembler: &ActorRef<AssemblerMessage>,
    bucket: Bucket,
    term: Term,
) -> Result<bool, &'static str> {
    let (reply, settled) = oneshot::channel();
    let _ = assembler.cast(AssemblerMessage::Settled(bucket, term, reply));
    settled.await.map_err(|_| "the node is stopping")
}

/// Reads the traces of a request.
fn named_traces(ask: &NamedTraces) -> Result<(TenantId, ShardId, Vec<TraceId>), String> {
    if ask.trace_ids.len() > INVENTORY_TRACES {
        return Err(format!("more than {INVENTORY_TRACES} traces"));
    }
    let tenant = ask
        .tenant
        .parse()
        .map_err(|_| "no such tenant".to_owned())?;
    let shard = u16::try_from(ask.shard).map_err(|_| "no such shard".to_owned())?;
    let traces = ask
        .trace_ids
        .iter()
        .map(|id| id.as_ref().try_into().map(TraceId));
    let traces: Result<Vec<TraceId>, _> = traces.collect();
    let traces = traces.map_err(|_| "a trace id has 16 bytes".to_owned())?;
    Ok((tenant, ShardId(shard), traces))
}

fn export(shared: &Shared, selection: &PartSelection) -> Result<Part, String> {
    let node = shared.node;
    // Credit for the spans and the page built from them, held until the part is fetched.
    let credit = shared.pool.try_take(COPY_CREDIT_BYTES);
    let credit = credit.ok_or("not enough memory for a copy")?;
    let wanted = |head: &FragmentHead| selection.shards.contains(&head.shard);
    let (blocks, bucket, after) = (&shared.storage.blocks, selection.bucket, selection.after);
    let exported = match (&selection.traces, selection.shards.first()) {
        (Some((tenant, traces)), Some(shard)) => {
            blocks.export_traces(bucket, (tenant, *shard), traces, node, after)
        }
        _ => blocks.export(bucket, &wanted, node, after),
    };
    if let Err(error) = &exported
        && error.is_damage()
        && let Ok(Some(block)) = blocks.block(bucket)
    {
        // The other node tries again forever, so the operator has to be told.
        let progress = &shared.copy_progress;
        progress.note_damage(bucket, block.block_id, error);
    }
    let mut exported = exported.map_err(|error| error.to_string())?;
    let write = exported.write.take();
    let packed = write.map(|write| write.pack()).transpose();
    let bytes = packed.map_err(|error| error.to_string())?;
    Ok(Part {
        bytes: bytes.unwrap_or_default(),
        place: exported,
        _credit: Arc::new(credit),
    })
}

/// The piece of a part that starts at `offset`.
fn piece(part: &Part, offset: u64) -> Result<Answer, String> {
    let outside = || "offset outside of the part".to_owned();
    let from = usize::try_from(offset).map_err(|_| outside())?;
    if from > part.bytes.len() {
        return Err(outside());
    }
    let to = from.saturating_add(PAGES_PIECE_BYTES).min(part.bytes.len());
    let next = part.place.next.unwrap_or_default();
    Ok(Answer::Piece(CopyPiece {
        bytes: part.bytes.slice(from..to),
        part_bytes: part.bytes.len() as u64,
        is_last: part.place.next.is_none(),
        next_tenant: next.tenant.into(),
        next_page: next.page,
        block_id: part.place.block_id,
        pages_read: part.place.pages_read,
        block_pages: part.place.block_pages,
    }))
}
