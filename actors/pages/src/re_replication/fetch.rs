//! Fetches fragments from the block of another node, piece by piece, and stores them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use spandrel_link::{Link, LinkClass, PeerService};
use spandrel_model::credit::{Credit, CreditPool};
use spandrel_model::ids::{Bucket, NodeId, ShardId};
use spandrel_runtime::wire::copy_answer::Answer;
use spandrel_runtime::wire::{CopyAnswer, CopyPiece, CopyRequest};
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::block::{BlockWrite, PagePlace};

use crate::error::TransferError::{self, Malformed};
use crate::limits::{COPY_CALL_MS, MAX_COPY_PART_BYTES};
use crate::pager::{SpansFrom, commit_pages};

/// Fetches the parts of a block in their order.
#[derive(Debug, Default)]
pub(crate) struct PartFetcher {
    /// The last page of the previous part.
    after: PagePlace,
    is_finished: bool,
    /// The block that the parts are from; 0 before the first.
    block_id: u64,
    pages_read: u64,
    block_pages: u64,
}

impl PartFetcher {
    /// Fetches the next part, with the credit for it; `None` if it is empty. `request` selects the data, and the position is
    /// added here. After an error, the next call asks for the same part.
    pub(crate) async fn next(
        &mut self,
        (link, from): (&dyn Link, NodeId),
        request: CopyRequest,
        pool: &Arc<CreditPool>,
    ) -> Result<Option<(Bytes, Credit)>, TransferError> {
        let mut request = CopyRequest {
            after_tenant: self.after.tenant.into(),
            after_page: self.after.page,
            ..request
        };
        let first = request_piece(link, from, &request).await?;
        let wrong_length = || Malformed("a part has the wrong length");
        if first.part_bytes > MAX_COPY_PART_BYTES {
            return Err(wrong_length());
        }
        if ![0, first.block_id].contains(&self.block_id) {
            return Err(Malformed("the block was replaced meanwhile"));
        }
        let credit = (first.part_bytes > 0).then(|| pool.try_take(first.part_bytes));
        let credit = credit.map(|it| it.ok_or(TransferError::NoMemory));
        let credit = credit.transpose()?;
        let length = usize::try_from(first.part_bytes).map_err(|_| wrong_length())?;
        let mut part = Vec::with_capacity(length);
        part.extend_from_slice(&first.bytes);
        while part.len() < length {
            request.offset = part.len() as u64;
            let piece = request_piece(link, from, &request).await?;
            if piece.bytes.is_empty() || piece.part_bytes != first.part_bytes {
                return Err(wrong_length());
            }
            part.extend_from_slice(&piece.bytes);
        }
        if part.len() != length {
            return Err(wrong_length());
        }
        self.pass(&first)?;
        Ok(credit.map(|credit| (part.into(), credit)))
    }

    /// Moves on to the part after that of a piece.
    fn pass(&mut self, piece: &CopyPiece) -> Result<(), TransferError> {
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
        self.is_finished = piece.is_last;
        (self.block_id, self.block_pages) = (piece.block_id, piece.block_pages);
        self.pages_read = self.pages_read.saturating_add(piece.pages_read);
        Ok(())
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.is_finished
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.after != PagePlace::default()
    }

    /// Whether it would notice that the holder has another block after a pause.
    pub(crate) fn can_resume(&self) -> bool {
        self.block_id != 0
    }

    /// The share of the block's pages that it has passed, 0 to 1.
    pub(crate) fn share(&self) -> f64 {
        spandrel_runtime::Progress::share(self.pages_read, self.block_pages)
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
        let mut write = BlockWrite::unpack(&part)?;
        let fragments = write.pages.iter().flat_map(|page| &page.fragments);
        let of_shards = fragments.map(|fragment| fragment.head.shard);
        let summaries = write.summaries.iter().map(|summary| summary.shard);
        let mut named = of_shards.chain(summaries);
        if write.bucket != bucket || !named.all(|shard| shards.contains(&shard)) {
            return Err(Malformed("the part contains other data than requested"));
        }
        write.prepare()?;
        let spans = || {
            let block = worker.storage.blocks.block(bucket);
            block.map_or(0, |block| block.map_or(0, |block| block.spans))
        };
        let before = spans();
        commit_pages(&worker, write, &SpansFrom::Node { unreadable })?;
        Ok(spans().saturating_sub(before))
    };
    shared.in_background(Stage::Copy, write).await
}
