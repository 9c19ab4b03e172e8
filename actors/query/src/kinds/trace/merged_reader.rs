//! Reads the spans of a trace from several nodes, without duplicates.

use std::collections::VecDeque;

use async_trait::async_trait;
use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::NodeId;
use spandrel_model::otlp::{RawSpan, visit_spans, with_sampling_threshold};
use spandrel_model::policy::Upstream;
use spandrel_model::ports::TraceReader;
use spandrel_model::search::Receipt;
use spandrel_model::verdict::CERTAIN;
use xxhash_rust::xxh3::xxh3_64;

use super::Fetch;
use super::parts::HolderPart;
use crate::coordinator::{Holders, lookup_deadline};
use crate::paid::Paid;
use crate::store::{BLOCK_REMOVED, PieceWriter, TraceHead};

/// Reads the sources one after the other. If a node fails midway, the next holder is read from the start, and spans
/// that were read already are skipped.
///
/// Memory: one piece that was read, one that is being built, and 8 bytes per span.
pub(crate) struct MergedReader {
    fetch: Fetch,
    holders: Holders,
    sources: VecDeque<(NodeId, Box<dyn TraceReader>)>,
    /// The sampling probability to show on the spans, in units of 2^-32.
    probability: u64,
    /// Its sampler has gone by the randomness of earlier ones.
    is_unsalted: bool,
    seen: HashSet<u64, FixedState>,
    pieces: PieceWriter,
    /// The credit for the pieces that were read ahead.
    paid: Paid,
}

impl MergedReader {
    pub(crate) fn new(
        (fetch, holders): (Fetch, Holders),
        parts: Vec<HolderPart>,
        head: &TraceHead,
    ) -> Self {
        let (settings, state) = (
            &holders.coordinator.local().shared.settings,
            holders.coordinator.state(),
        );
        let sampled = head
            .decision
            .as_ref()
            .filter(|_| head.probability < CERTAIN);
        Self {
            is_unsalted: sampled.is_some_and(|keep| {
                settings
                    .unsalted_since(&state)
                    .is_some_and(|since| since <= keep.decided_at)
            }),
            paid: Paid::new(&holders.coordinator.local().shared.pool),
            fetch,
            holders,
            sources: parts
                .into_iter()
                .map(|part| (part.node, part.found.reader))
                .collect(),
            probability: head.probability,
            seen: HashSet::default(),
            pieces: PieceWriter::default(),
        }
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), PortError> {
        let walked = visit_spans(piece, &mut |context, span| {
            if self.seen.insert(xxh3_64(span)) {
                let marked = with_sampling_threshold(span, self.probability_of(span));
                self.pieces.push(context, &marked);
            }
        });
        walked.map_err(|error| PortError::new(ErrorClass::Corrupt, "peer", error.to_string()))
    }

    /// The probability that a span shows: 0 if it is kept only because others of its trace had a higher rate.
    fn probability_of(&self, span: &[u8]) -> u64 {
        let earlier = self
            .is_unsalted
            .then(|| Upstream::read(RawSpan::read(span).trace_state, self.fetch.trace_id));
        match earlier.flatten() {
            Some(earlier) if !earlier.is_sampled_with(self.probability) => 0,
            _ => self.probability,
        }
    }

    /// Reads all spans, as far as there is credit for them, and returns their number and whether these are all.
    pub(crate) async fn read_ahead(&mut self) -> Result<(u32, bool), PortError> {
        let mut bytes = 0;
        while !self.sources.is_empty() && self.paid.covers(bytes) {
            bytes += self.read_piece().await?;
        }
        let spans = u32::try_from(self.seen.len()).unwrap_or(u32::MAX);
        Ok((spans, self.sources.is_empty()))
    }

    /// Reads the next piece of the first source, and returns its bytes.
    async fn read_piece(&mut self) -> Result<usize, PortError> {
        let Some(source) = self.sources.front_mut() else {
            return Ok(0);
        };
        let node = source.0;
        let error = match source.1.next().await {
            Ok(Some(piece)) => match self.add(&piece) {
                Ok(()) => return Ok(piece.len()),
                Err(error) => Some(error),
            },
            Ok(None) => None,
            Err(error) => Some(error),
        };
        self.sources.pop_front();
        if let Some(error) = error {
            self.replace(node, error).await?;
        }
        Ok(0)
    }

    /// Finds other sources for the data that a node failed to send; for all data, if that has moved under it. Returns `error`
    /// if spans may be missing.
    async fn replace(&mut self, node: NodeId, error: PortError) -> Result<(), PortError> {
        let status = &mut self.holders.status;
        if error.code == BLOCK_REMOVED {
            self.sources.clear();
            status.answered.clear();
        } else if self.holders.coordinator.has_no_peers() {
            return Err(error);
        } else {
            status.answered.remove(&node);
            status.failed.insert(node, error.to_string());
        }
        let mut receipt = Receipt::default();
        let replies = self
            .holders
            .ask(&self.fetch, lookup_deadline())
            .await?
            .add_to(&mut receipt)?;
        self.sources.extend(
            replies
                .into_iter()
                .filter_map(|reply| Some((reply.node, reply.value.ok()?.reader))),
        );
        receipt.is_complete().then_some(()).ok_or(error)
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
