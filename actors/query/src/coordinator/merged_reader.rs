//! Reads the spans of a trace from several nodes, without duplicates.

use std::collections::VecDeque;

use async_trait::async_trait;
use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{NodeId, ShardId, TenantId, TraceId};
use spandrel_model::otlp::{visit_spans, with_sampling_threshold};
use spandrel_model::ports::TraceReader;
use xxhash_rust::xxh3::xxh3_64;

use super::super::pieces::PieceWriter;
use super::super::plan::NodeStatus;
use super::holder_parts::HolderAnswer;
use super::trace::{Marks, TraceQuery};
use super::{Coordinator, lookup_deadline};
use crate::paid::Paid;
use crate::removals::BLOCK_REMOVED;

/// One node's part of the trace.
pub(super) struct Source {
    pub(super) node: NodeId,
    pub(super) reader: Box<dyn TraceReader>,
}

/// Reads the sources one after the other. If a node fails midway, the next holder is read from the start, and spans
/// that were read already are skipped.
///
/// Memory: one piece that was read, one that is being built, and 8 bytes per span.
pub(super) struct MergedReader {
    coordinator: Coordinator,
    tenant: TenantId,
    trace_id: TraceId,
    shard: ShardId,
    sources: VecDeque<Source>,
    /// The sampling probability to show on the spans, in units of 2^-32.
    probability: u64,
    status: NodeStatus,
    seen: HashSet<u64, FixedState>,
    pieces: PieceWriter,
    /// The credit for the pieces that were read ahead.
    paid: Paid,
}

impl MergedReader {
    pub(super) fn new(
        question: &TraceQuery<'_>,
        sources: Vec<Source>,
        probability: u64,
        status: NodeStatus,
    ) -> Self {
        Self {
            coordinator: question.coordinator.clone(),
            tenant: question.tenant.clone(),
            trace_id: question.trace_id,
            shard: question.shard,
            sources: sources.into(),
            probability,
            status,
            seen: HashSet::default(),
            pieces: PieceWriter::default(),
            paid: Paid::new(&question.coordinator.local().shared.pool),
        }
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), PortError> {
        let (seen, pieces, probability) = (&mut self.seen, &mut self.pieces, self.probability);
        let walked = visit_spans(piece, &mut |context, span| {
            if seen.insert(xxh3_64(span)) {
                pieces.push(context, &with_sampling_threshold(span, probability));
            }
        });
        walked.map_err(|error| PortError::new(ErrorClass::Corrupt, "peer", error.to_string()))
    }

    /// Reads all spans, as far as there is credit for them, and returns their number.
    pub(super) async fn read_ahead(&mut self) -> Result<u32, PortError> {
        let mut bytes = 0;
        while !self.sources.is_empty() && self.paid.covers(bytes) {
            bytes += self.read_piece().await?;
        }
        Ok(u32::try_from(self.seen.len()).unwrap_or(u32::MAX))
    }

    /// Reads the next piece of the first source, and returns its bytes.
    async fn read_piece(&mut self) -> Result<usize, PortError> {
        let Some(source) = self.sources.front_mut() else {
            return Ok(0);
        };
        let node = source.node;
        let error = match source.reader.next().await {
            Ok(Some(piece)) => match self.add(&piece) {
                Ok(()) => return Ok(piece.len()),
                Err(error) => Some(error),
            },
            Ok(None) => None,
            Err(error) => Some(error),
        };
        self.sources.pop_front();
        match error {
            Some(error) if error.code == BLOCK_REMOVED => self.look_up_again(error).await?,
            Some(error) => self.replace(node, &error).await?,
            None => {}
        }
        Ok(0)
    }

    /// Replaces all sources after a block has moved under one of them.
    async fn look_up_again(&mut self, error: PortError) -> Result<(), PortError> {
        self.sources.clear();
        self.status.answered.clear();
        self.add_sources(&error).await
    }

    /// Finds other sources for the data that a node failed to send.
    async fn replace(&mut self, node: NodeId, error: &PortError) -> Result<(), PortError> {
        self.status.answered.remove(&node);
        self.status.failed.insert(node, error.to_string());
        self.add_sources(error).await
    }

    /// Queries the holders that have not answered, and then the archives, to which the hour may have moved meanwhile.
    /// Returns `error` if spans may be missing.
    async fn add_sources(&mut self, error: &PortError) -> Result<(), PortError> {
        let coordinator = self.coordinator.clone();
        let question = TraceQuery {
            coordinator: &coordinator,
            tenant: &self.tenant,
            trace_id: self.trace_id,
            shard: self.shard,
            // This reader marks the spans itself.
            marks: Marks::None,
        };
        let state = coordinator.state();
        let scope = question.scope(&state);
        let scattered = question.ask_holders(&scope, &mut self.status).await;
        if !scattered.missing.is_empty() {
            return Err(error.clone());
        }
        for reply in scattered.replies {
            if let HolderAnswer::Found(part) = reply.answer {
                self.sources.push_back(Source {
                    node: reply.node,
                    reader: part.reader,
                });
            }
        }
        let (trace, deadline) = ((&self.tenant, self.shard, self.trace_id), lookup_deadline());
        let cold = coordinator
            .cold
            .fetch(trace, None, (deadline, deadline))
            .await;
        if !cold.missing.is_empty() {
            return Err(error.clone());
        }
        self.sources.extend(cold.found.map(|found| Source {
            node: coordinator.parts.node,
            reader: Box::new(found),
        }));
        Ok(())
    }
}

#[async_trait]
impl TraceReader for MergedReader {
    async fn next(&mut self) -> Result<Option<Bytes>, PortError> {
        while !self.pieces.has_piece() {
            if self.sources.is_empty() {
                return Ok(self.pieces.rest());
            }
            self.read_piece().await?;
        }
        Ok(self.pieces.next())
    }
}
