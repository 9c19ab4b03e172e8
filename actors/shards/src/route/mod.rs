//! Sends the spans of a request to the primaries of their shards, on this node or others.

mod forward;
mod forwarded;
mod packing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ractor::ActorRef;
use spandrel_assembler::CompiledSettings;
use spandrel_link::Link;
use spandrel_model::batch::SpanBatch;
use spandrel_model::credit::{Credit, Need, Purpose};
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, ShardId};
use spandrel_model::routing::ShardRouter;
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{RecordSpans, Shared, Site, credit_for};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::ingest::MEMORY;
use crate::limits::{
    ENTRY_BYTES_PER_SPAN, ENTRY_BYTES_PER_TRACE, EXPORT_DEADLINE_MS, MAX_RECORD_BYTES,
    ROUTE_RETRY_MS, ROW_BYTES, STORE_CREDIT_WAIT_MS,
};
use crate::writer::{Append, AppendAnswer, BatchDelay, NOT_DURABLE, Part, Ticket, WriterMessage};
pub(crate) use forward::{Forwards, full_traces};
pub(crate) use forwarded::take_forwarded;

/// A shard's part of the rows of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ShardRows {
    pub(crate) shard: ShardId,
    pub(crate) start: usize,
    pub(crate) end: usize,
    /// Credit charged for the growth of the shard's entries.
    pub(crate) growth: u64,
    /// Approximate size of a record with these rows.
    pub(crate) bytes: usize,
}

/// A request whose rows are sorted by shard and trace.
pub(crate) struct Routed {
    pub(crate) batch: Arc<SpanBatch>,
    pub(crate) settings: Arc<CompiledSettings>,
    pub(crate) rows: Arc<[u32]>,
    /// The credit for the request's bytes.
    pub(crate) request: Arc<Credit>,
}

/// Sends spans to the primaries of their shards. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Dispatcher {
    pub(crate) shared: Arc<Shared>,
    pub(crate) writer: ActorRef<WriterMessage>,
    pub(crate) link: Arc<dyn Link>,
    pub(crate) cluster: watch::Receiver<Arc<ClusterState>>,
    pub(crate) batch_delay: Arc<BatchDelay>,
    /// Spans that wait to be sent to primaries.
    pub(crate) forwards: Arc<Forwards>,
}

impl Dispatcher {
    /// Returns when all spans are committed. Spans of shards whose primary is changing are offered again.
    ///
    /// # Errors
    /// `Unavailable` when some spans are not committed within [`EXPORT_DEADLINE_MS`], or there is no memory for them.
    /// `TooLarge` if there never will be. Others may be committed then.
    pub(crate) async fn take(
        &self,
        request: &Routed,
        shards: Vec<ShardRows>,
    ) -> Result<(), PortError> {
        let (pool, needed) = (&self.shared.pool, self.needed_bytes(request, &shards));
        let taken = if needed > pool.capacity() {
            // Trying would only fill the nodes, and have the traces of others decided early.
            Err(no_memory())
        } else {
            self.offer(request, shards).await
        };
        taken.map_err(|error| match error.code {
            MEMORY => pool.never_fits(needed).unwrap_or(error),
            _ => error,
        })
    }

    /// The most credit that a request needs on any one node: its own bytes here, and entries on each replica.
    fn needed_bytes(&self, request: &Routed, shards: &[ShardRows]) -> u64 {
        let (cluster, here) = (self.cluster.borrow(), self.shared.node);
        let mut nodes = BTreeMap::from([(here, request.request.bytes())]);
        for part in shards {
            let replicas = cluster.shard(part.shard).into_iter();
            for node in replicas.flat_map(|record| record.isr.iter().chain(&record.joining)) {
                *nodes.entry(*node).or_default() += part.growth;
            }
        }
        nodes.into_values().max().unwrap_or_default()
    }

    async fn offer(&self, request: &Routed, mut shards: Vec<ShardRows>) -> Result<(), PortError> {
        let deadline = Instant::now() + Duration::from_millis(EXPORT_DEADLINE_MS);
        let twice = self.shared.env.buggify.triggers(Site::SpansSentTwice);
        let mut repetition = twice.then(|| shards.clone());
        loop {
            let mut nodes = self.by_primary(shards);
            let here = nodes.remove(&self.shared.node);
            shards = match here {
                Some(here) if nodes.is_empty() => self.append(request, here, deadline).await?,
                here => {
                    // The spans for this node go with the others: they share frames and a commit.
                    nodes.extend(here.map(|here| (self.shared.node, here)));
                    self.forward(request, nodes, deadline).await?
                }
            };
            if shards.is_empty() {
                let Some(repeated) = repetition.take() else {
                    return Ok(());
                };
                shards = repeated;
            }
            let pause = Duration::from_millis(ROUTE_RETRY_MS);
            if Instant::now() + pause >= deadline {
                return Err(deadline_passed());
            }
            tokio::time::sleep(pause).await;
        }
    }

    fn by_primary(&self, shards: Vec<ShardRows>) -> BTreeMap<NodeId, Vec<ShardRows>> {
        let cluster = self.cluster.borrow();
        let mut nodes: BTreeMap<NodeId, Vec<ShardRows>> = BTreeMap::new();
        for part in shards {
            let primary = cluster.shard(part.shard).map(|record| record.primary);
            let primary = primary.unwrap_or(self.shared.node);
            nodes.entry(primary).or_default().push(part);
        }
        nodes
    }

    /// Gives spans to this node's own writer. Returns the parts that it refused.
    async fn append(
        &self,
        request: &Routed,
        parts: Vec<ShardRows>,
        deadline: Instant,
    ) -> Result<Vec<ShardRows>, PortError> {
        let spans = parts.iter().map(|part| part.end - part.start).sum();
        self.shared.fair_shares.count(&request.batch.tenant, spans);
        let growth = parts.iter().map(|part| part.growth).sum();
        let need = Need {
            tenant: request.batch.tenant.clone(),
            purpose: Purpose::Store,
            bytes: growth,
            held: request.request.bytes(),
        };
        let patience = Duration::from_millis(STORE_CREDIT_WAIT_MS);
        let growth = credit_for(&self.shared.pool, need, patience).await;
        let mut growth = growth.ok_or_else(no_memory)?;
        let (ticket, answer) = Ticket::new(parts.len());
        let append = parts.iter().map(|part| Part {
            shard: part.shard,
            spans: RecordSpans {
                batch: Arc::clone(&request.batch),
                settings: Arc::clone(&request.settings),
                rows: Arc::clone(&request.rows),
                start: part.start,
                end: part.end,
                repeated: false,
            },
            credit: growth.split(part.growth),
            request: Arc::clone(&request.request),
            ticket: ticket.clone(),
            own: None,
        });
        let append = append.collect();
        drop(ticket);
        let append = WriterMessage::Append(Append { parts: append });
        self.writer.cast(append).map_err(|_| stopping())?;
        self.answered(parts, answer, deadline).await
    }

    /// Waits for the response about some parts. Returns those that were refused.
    async fn answered(
        &self,
        parts: Vec<ShardRows>,
        answer: oneshot::Receiver<AppendAnswer>,
        deadline: Instant,
    ) -> Result<Vec<ShardRows>, PortError> {
        let refused = match tokio::time::timeout_at(deadline, answer).await {
            // Another node leads the shard by now. It accepts the spans, and recognises those that it has already.
            Ok(Ok(Err(error))) if error.code == NOT_DURABLE => return Ok(parts),
            Ok(Ok(answer)) => answer?,
            Ok(Err(_)) => return Err(stopping()),
            Err(_) => return Err(deadline_passed()),
        };
        Ok(parts_of(parts, &refused))
    }
}

fn parts_of(mut parts: Vec<ShardRows>, shards: &[ShardId]) -> Vec<ShardRows> {
    parts.retain(|part| shards.contains(&part.shard));
    parts
}

/// The error code of a node that is stopping.
const STOPPING: &str = "stopping";

fn stopping() -> PortError {
    PortError::unavailable(STOPPING, "the node is stopping", PRESSURE_RETRY_MS)
}

fn deadline_passed() -> PortError {
    PortError::unavailable(
        "deadline",
        format!("not durable on every replica within {EXPORT_DEADLINE_MS} ms: send it again"),
        PRESSURE_RETRY_MS,
    )
}

fn no_memory() -> PortError {
    PortError::unavailable(MEMORY, "no memory credit left for spans", PRESSURE_RETRY_MS)
}

/// Sorts the rows of a batch by shard and trace, and returns each shard's part of them. A large part is split, so that
/// each record fits a message between nodes. The size of a record includes the context of a span if it differs from
/// that of the span before: the record stores it once.
pub(crate) fn route(router: ShardRouter, batch: &SpanBatch) -> (Arc<[u32]>, Vec<ShardRows>) {
    let seed = router.tenant_seed(&batch.tenant);
    let mut keyed: Vec<(u64, u32)> = (0u32..)
        .zip(&batch.spans)
        .map(|(row, span)| {
            let hash = router.hash(seed, span.trace_id);
            // The shard comes first, so that its rows are adjacent; the rest of the hash does the same for its traces.
            (u64::from(router.shard(hash).0) << 48 | hash >> 16, row)
        })
        .collect();
    keyed.sort_unstable();
    let mut shards: Vec<ShardRows> = Vec::new();
    let (mut previous, mut bytes, mut context) = (None, 0, None);
    for (at, (key, row)) in keyed.iter().enumerate() {
        let span = &batch.spans[*row as usize];
        let shard = ShardId((key >> 48) as u16); // 16 bits are left
        let new_trace = previous != Some(*key);
        previous = Some(*key);
        let growth = ENTRY_BYTES_PER_SPAN
            + u64::from(span.name.len)
            + if new_trace { ENTRY_BYTES_PER_TRACE } else { 0 };
        let alone = span.span.len as usize + ROW_BYTES;
        let beside = batch.context(span).stored_bytes();
        let is_new = context.replace(span.context) != Some(span.context);
        bytes += alone + if is_new { beside } else { 0 };
        match shards.last_mut() {
            Some(part) if part.shard == shard && bytes <= MAX_RECORD_BYTES => {
                part.end = at + 1;
                part.growth += growth;
                part.bytes = bytes;
            }
            _ => {
                bytes = alone + beside;
                shards.push(ShardRows {
                    shard,
                    start: at,
                    end: at + 1,
                    growth,
                    bytes,
                });
            }
        }
    }
    (keyed.into_iter().map(|(_, row)| row).collect(), shards)
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
    use spandrel_model::ids::{Lsn, TenantId, Term, UnixNanos};
    use spandrel_model::interest::Interests;
    use spandrel_model::otlp::{ScanRules, scan_request};
    use spandrel_storage::journal::FrameBuilder;
    use spandrel_test_spans::{encoded, without_resource};

    use super::*;
    use crate::writer::FRAME_LEVEL;

    /// Spans of one trace, each with a resource of its own, with approximately these sizes.
    fn batch(spans: u8, resource_bytes: usize, span_bytes: usize) -> SpanBatch {
        batch_of(spans, |_| vec![7; 16], resource_bytes, span_bytes)
    }

    /// The same, with a trace id for each span.
    pub(super) fn batch_of(
        spans: u8,
        trace_id: impl Fn(u8) -> Vec<u8>,
        resource_bytes: usize,
        span_bytes: usize,
    ) -> SpanBatch {
        let of_resource = |id: u8| ResourceSpans {
            schema_url: char::from(b'A' + id % 50)
                .to_string()
                .repeat(resource_bytes),
            ..without_resource([Span {
                trace_id: trace_id(id + 1),
                span_id: vec![id + 1; 8],
                trace_state: "x".repeat(span_bytes),
                start_time_unix_nano: 1_800_000_000_000_000_000,
                end_time_unix_nano: 1_800_000_000_000_000_000,
                ..Span::default()
            }])
        };
        let request = encoded((0..spans).map(of_resource)).into();
        let (now, tenant) = (UnixNanos(1_800_000_000_000_000_000), TenantId::default());
        let rules = ScanRules::new(Arc::new(Interests::default()));
        scan_request(request, tenant, now, &rules).unwrap().batch
    }

    /// The size of a record must include the resources of its spans, or a frame with large ones does not fit a message.
    #[test]
    fn every_record_fits_a_message_with_the_resources_of_its_spans() {
        let router = ShardRouter::new(1, 1).unwrap();
        for (resource_bytes, span_bytes) in [(30_000, 10), (10, 30_000), (300_000, 200_000), (0, 0)]
        {
            let batch = batch(48, resource_bytes, span_bytes);
            assert_eq!(batch.spans.len(), 48);
            let (rows, parts) = route(router, &batch);
            let mut next = 0;
            for part in parts {
                assert_eq!(part.start, next);
                next = part.end;
                let mut builder = FrameBuilder::new(FRAME_LEVEL).unwrap();
                let rows = &rows[part.start..part.end];
                let pushed = builder.push_spans(part.shard, Term(1), Lsn(1), &batch, rows);
                pushed.unwrap();
                let head = 64;
                let bytes = builder.raw_bytes();
                assert!(bytes <= MAX_RECORD_BYTES + head, "{bytes}");
            }
            assert_eq!(next, 48);
        }
    }
}
