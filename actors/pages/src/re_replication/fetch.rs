//! Fetches fragments from the block of another node, piece by piece, and stores them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use spandrel_link::{Link, LinkClass, PeerService};
use spandrel_model::ids::{Bucket, NodeId, ShardId};
use spandrel_runtime::wire::copy_answer::Answer;
use spandrel_runtime::wire::{CopyAnswer, CopyPiece, CopyRequest};
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::block::{BlockWrite, PagePlace};

use crate::error::TransferError::{self, Malformed};
use crate::limits::{COPY_CALL_MS, MAX_COPY_PART_BYTES};
use crate::pager::{SpansFrom, commit_pages};

/// Assembles a part from its pieces.
#[derive(Debug, Default)]
pub(crate) struct PartFetcher {
    /// The last page of the previous part.
    pub(crate) after: PagePlace,
    part: Vec<u8>,
}

/// Progress after a piece.
pub(crate) enum FetchStep {
    /// The part is incomplete. Contains the number of received bytes.
    Piece(usize),
    /// The part is complete; it may be empty. The flag is true for the last part.
    Part(Bytes, bool),
}

impl PartFetcher {
    /// Requests the next piece. `request` selects the data; the position is added here.
    pub(crate) async fn next(
        &mut self,
        link: &dyn Link,
        from: NodeId,
        request: CopyRequest,
    ) -> Result<FetchStep, TransferError> {
        let request = CopyRequest {
            after_tenant: self.after.tenant.into(),
            after_page: self.after.page,
            offset: self.part.len() as u64,
            reads_raw_fields: true,
            ..request
        };
        let piece = request_piece(link, from, &request).await?;
        let bytes = piece.bytes.len();
        self.part.extend_from_slice(&piece.bytes);
        let has = self.part.len() as u64;
        if has < piece.part_bytes && bytes > 0 && piece.part_bytes <= MAX_COPY_PART_BYTES {
            return Ok(FetchStep::Piece(bytes));
        }
        if has != piece.part_bytes {
            return Err(Malformed("a part has the wrong length"));
        }
        if !piece.is_last {
            let after = PagePlace {
                tenant: u16::try_from(piece.next_tenant)
                    .map_err(|_| Malformed("no such tenant"))?,
                page: piece.next_page,
            };
            if after <= self.after {
                return Err(Malformed("the parts are out of order"));
            }
            self.after = after;
        }
        let part = std::mem::take(&mut self.part);
        Ok(FetchStep::Part(part.into(), piece.is_last))
    }
}

async fn request_piece(
    link: &dyn Link,
    from: NodeId,
    request: &CopyRequest,
) -> Result<CopyPiece, TransferError> {
    let request = request.encode_to_vec().into();
    let deadline = Duration::from_millis(COPY_CALL_MS);
    let (service, class) = (PeerService::Copies, LinkClass::Bulk);
    let called = link.call(from, service, class, request, deadline);
    let answer = called.await?;
    let answer = CopyAnswer::decode(answer)?;
    match answer.answer {
        Some(Answer::Piece(piece)) => Ok(piece),
        Some(Answer::Refused(refusal)) => Err(TransferError::Refused(refusal.reason)),
        None => Err(Malformed("empty response")),
    }
}

/// Writes a part to the block of the bucket, after checking that it contains only these shards. `unreadable` are
/// unreadable pages of the block. Returns the number of new spans.
pub(crate) async fn store_part(
    shared: &Arc<Shared>,
    bucket: Bucket,
    shards: BTreeSet<ShardId>,
    part: Bytes,
    unreadable: BTreeSet<u64>,
) -> Result<u64, TransferError> {
    let worker = Arc::clone(shared);
    let write = move || -> Result<u64, TransferError> {
        let write = BlockWrite::unpack(&part)?;
        let fragments = write.pages.iter().flat_map(|page| &page.fragments);
        let of_shards = fragments.map(|fragment| fragment.head.shard);
        let summaries = write.summaries.iter().map(|summary| summary.shard);
        let mut named = of_shards.chain(summaries);
        if write.bucket != bucket || !named.all(|shard| shards.contains(&shard)) {
            return Err(Malformed("the part contains other data than requested"));
        }
        let spans = || {
            let block = worker.storage.blocks.block(bucket);
            block.map_or(0, |block| block.map_or(0, |block| block.spans))
        };
        let before = spans();
        commit_pages(&worker, write, &SpansFrom::Node { unreadable })?;
        Ok(spans().saturating_sub(before))
    };
    shared.block(Stage::Copy, write).await
}
