//! Reads the spans of a trace from several nodes, without duplicates.

use std::collections::VecDeque;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::PortFuture;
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
use crate::limits::{HOLDERS_RETRY_MS, READ_AHEAD_BYTES, TRACE_PIECE_BYTES};
use crate::paid::Paid;
use crate::store::{BLOCK_REMOVED, PieceWriter, TraceHead};

/// The stages of reading a trace. Only one that is counted first, and too large to hold, gets beyond the first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// New spans are returned.
    First,
    /// Only the hashes of new spans are stored.
    Counting,
    /// The sources are read again for the spans with these hashes.
    Second,
}

/// Reads the sources one after the other. If a node fails midway, the next holder is read from the start, and spans
/// that were read already are skipped.
///
/// Memory: one piece that was read, one that is being built, and a hash for each span. A count holds further pieces, and pays
/// for them.
pub(crate) struct MergedReader {
    fetch: Fetch,
    holders: Holders,
    sources: VecDeque<(NodeId, Box<dyn TraceReader>)>,
    /// The sampling probability to show on the spans, in units of 2^-32.
    probability: u64,
    /// Its sampler has gone by the randomness of earlier ones.
    is_unsalted: bool,
    pass: Pass,
    seen: HashSet<u64, FixedState>,
    /// The spans among these that are left for the second pass.
    unsent: HashSet<u64, FixedState>,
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
            paid: Paid::new(&holders.coordinator.local().shared),
            fetch,
            holders,
            sources: parts
                .into_iter()
                .map(|part| (part.node, part.found.reader))
                .collect(),
            probability: head.probability,
            pass: Pass::First,
            seen: HashSet::default(),
            unsent: HashSet::default(),
            pieces: PieceWriter::default(),
        }
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), PortError> {
        let walked = visit_spans(piece, &mut |context, span| {
            let hash = xxh3_64(span);
            let is_due = match self.pass {
                Pass::First | Pass::Counting => self.seen.insert(hash),
                Pass::Second => self.unsent.remove(&hash),
            };
            if is_due && self.pass == Pass::Counting {
                self.unsent.insert(hash);
            } else if is_due {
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

    /// Counts all spans. It holds as many as it can pay for, and reads the others again when they are wanted.
    pub(crate) async fn read_ahead(&mut self) -> Result<u32, PortError> {
        let mut bytes = 0;
        while !self.sources.is_empty() && self.pass != Pass::Second {
            let reads = &self.holders.coordinator.local().shared.reads;
            let is_much =
                bytes > READ_AHEAD_BYTES || (bytes > TRACE_PIECE_BYTES && reads.is_short());
            if self.pass == Pass::First && (is_much || !self.paid.covers(bytes)) {
                self.pass = Pass::Counting;
            }
            bytes += self.read_piece().await?;
        }
        Ok(u32::try_from(self.seen.len()).unwrap_or(u32::MAX))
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
        self.ask_holders().await?.then_some(()).ok_or(error)
    }

    /// Adds the holders that have not answered to the sources, and returns whether they have all the data.
    async fn ask_holders(&mut self) -> Result<bool, PortError> {
        let mut receipt = Receipt::default();
        let asked = self.holders.ask(&self.fetch, lookup_deadline()).await?;
        let replies = asked.add_to(&mut receipt)?.into_iter();
        self.sources
            .extend(replies.filter_map(|reply| Some((reply.node, reply.value.ok()?.reader))));
        Ok(receipt.is_complete())
    }

    async fn begin_second_pass(&mut self) -> Result<(), PortError> {
        if std::mem::replace(&mut self.pass, Pass::Second) == Pass::Second {
            let message = "spans of this trace expired or became unreachable while it was read";
            return Err(PortError::unavailable(
                "holders_unreachable",
                message,
                HOLDERS_RETRY_MS,
            ));
        }
        self.holders.status.answered.clear();
        self.ask_holders().await.map(drop)
    }
}

impl TraceReader for MergedReader {
    fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            self.pieces.pause_if_ready().await;
            while !self.pieces.has_piece() {
                if !self.sources.is_empty() {
                    self.read_piece().await?;
                } else if self.unsent.is_empty() {
                    return Ok(self.pieces.rest());
                } else {
                    Box::pin(self.begin_second_pass()).await?;
                }
            }
            Ok(self.pieces.next())
        })
    }

    fn count(&mut self) -> PortFuture<'_, Option<u32>> {
        Box::pin(async move { self.read_ahead().await.map(Some) })
    }
}
