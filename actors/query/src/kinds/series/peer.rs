//! Sends sums from one node to another, piece by piece.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use spandrel_link::{LinkClass, LinkError};
use spandrel_model::error::PortError;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::TraceId;
use spandrel_model::ports::TraceReader;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::{Shared, Stage};
use tokio::time::timeout_at;

use super::Summing;
use super::message::{
    CellsRequest, OpenedSums, decode_series, decode_sums, encode_series_request, encode_sums,
};
use super::sums::Sums;
use crate::coordinator::{ClusterQuery, Peer, PeerError, PeerFuture, RemoteReader, WRONG_ANSWER};
use crate::limits::TRACE_PIECE_BYTES;
use crate::message::{Chunks, malformed};
use crate::paid::Paid;

impl ClusterQuery for Summing<'_> {
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value> {
        Box::pin(async move {
            let (shared, share) = (&peer.coordinator.local().shared, &peer.share);
            let asked = CellsRequest {
                request: self.request.clone(),
                judged: self.judged.clone(),
                cells: share.cells.clone().unwrap_or_default(),
                // Random and not zero. It keeps a node that has restarted from returning pieces of other sums.
                ticket: TraceId((u128::from(shared.env.random_number()) << 64 | 1).to_be_bytes()),
                sharers: share.sharers,
                applied_index: share.applied_index,
            };
            let Answer::Series(answer) = peer
                .call(
                    LinkClass::Bulk,
                    Question::Series(encode_series_request(&asked)),
                )
                .await?
            else {
                return Err(WRONG_ANSWER);
            };
            let (opened, part) = decode_series(answer, self.request)?.replace(());
            let memory = Paid::for_scan(shared, opened.bytes)?;
            let pulled = timeout_at(
                peer.deadline,
                pull(
                    RemoteReader::new(peer, asked.ticket, opened.reader, opened.first),
                    opened.bytes,
                ),
            )
            .await;
            let bytes = pulled.map_err(|_| LinkError::NoAnswer {
                to: peer.node,
                reason: "its sums did not arrive in time".to_owned(),
            })??;
            let mut sums = Sums {
                accumulators: Vec::new(),
                is_weighted: opened.is_weighted,
                may_overcount: opened.may_overcount,
                is_journal_sampled: opened.is_journal_sampled,
                skipped_spans: opened.skipped_spans,
                memory: Paid::for_scan(shared, 0)?,
            };
            let decode = move || {
                let _memory = memory;
                for decoded in decode_sums(bytes, &asked.request)? {
                    sums.accumulators.push(decoded?);
                    sums.pay()?;
                }
                Ok(part.with(sums))
            };
            shared.compute(Stage::Query, opened.bytes, decode).await
        })
    }
}

async fn pull(mut reader: RemoteReader, length: usize) -> Result<Bytes, PeerError> {
    let mut bytes = BytesMut::with_capacity(length);
    while bytes.len() <= length
        && let Some(piece) = reader.next().await?
    {
        bytes.extend_from_slice(&piece);
    }
    Ok(Some(bytes.freeze())
        .filter(|bytes| bytes.len() == length)
        .ok_or_else(malformed("bytes"))?)
}

/// Encoded sums that are read piece by piece, with the credit for them.
struct SumsReader {
    rest: Bytes,
    _memory: Paid,
}

impl TraceReader for SumsReader {
    fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let piece = self.rest.split_to(self.rest.len().min(TRACE_PIECE_BYTES));
            Ok((!piece.is_empty()).then_some(piece))
        })
    }
}

impl Sums {
    /// The first message of the response, still without a reader, and the rest of the sums.
    pub(crate) async fn open(
        self,
        shared: &Arc<Shared>,
    ) -> Result<(OpenedSums, Chunks), PortError> {
        let mut sums = self;
        let Self {
            is_weighted,
            may_overcount,
            is_journal_sampled,
            skipped_spans,
            ..
        } = sums;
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
            is_weighted,
            may_overcount,
            is_journal_sampled,
            skipped_spans,
            bytes,
            first: chunks.next().await?,
            reader: 0,
        };
        Ok((opened, chunks))
    }
}
