//! Prepares the sums of this node for another one.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use spandrel_model::error::PortError;
use spandrel_model::ports::TraceReader;
use spandrel_runtime::{Shared, Stage};

use super::SeriesPart;
use crate::limits::TRACE_PIECE_BYTES;
use crate::message::{OpenedSums, encode_sums};
use crate::paid::Paid;
use crate::readers::Chunks;

/// Encoded sums that are read piece by piece, with the credit for them.
struct SumsReader {
    rest: Bytes,
    _memory: Paid,
}

#[async_trait]
impl TraceReader for SumsReader {
    async fn next(&mut self) -> Result<Option<Bytes>, PortError> {
        let piece = self.rest.split_to(self.rest.len().min(TRACE_PIECE_BYTES));
        Ok((!piece.is_empty()).then_some(piece))
    }
}

impl SeriesPart {
    /// The first message of the response, still without a reader, and the rest of the sums.
    pub(crate) async fn open(
        self,
        shared: &Arc<Shared>,
    ) -> Result<(OpenedSums, Chunks), PortError> {
        let mut sums = self.sums;
        let (is_weighted, is_journal_sampled) = (sums.is_weighted, sums.is_journal_sampled);
        let size = sums.memory_bytes();
        // An encoding is no larger than its accumulator, and is copied once.
        sums.memory.resize(2 * size)?;
        let encode = move || (encode_sums(sums.accumulators), sums.memory);
        let (rest, mut memory) = shared.compute(Stage::Query, size, encode).await;
        let bytes = rest.len();
        memory.resize(bytes)?;
        let reader = SumsReader {
            rest,
            _memory: memory,
        };
        let mut chunks = Chunks::open(Box::new(reader)).await?;
        let opened = OpenedSums {
            receipt: self.receipt,
            damage: self.damage,
            edition: self.edition,
            is_weighted,
            is_journal_sampled,
            bytes,
            first: chunks.next().await?,
            reader: 0,
        };
        Ok((opened, chunks))
    }
}
