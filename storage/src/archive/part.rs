//! The bytes of a part and of its summaries.

use bytes::Bytes;
use spandrel_model::summary::TraceSummary;
use spandrel_model::varint::put_varint;

use super::codec;
use super::error::ArchiveError;
use super::head::Head;
use super::limits::{CONTEXT_LEVEL, MAX_CONTEXT_BYTES};
use crate::block::{BlockWrite, page_of};
use crate::compression::decompress;
use crate::page::EncodedPage;
use crate::wire::{Wire, put_bytes};

/// A page as it is, and its resources and scopes. These are compressed, because every part repeats them.
pub(super) fn encode_page(page: &EncodedPage) -> std::io::Result<Vec<u8>> {
    let mut contexts = Vec::new();
    put_varint(&mut contexts, page.contexts.len() as u64);
    for context in &page.contexts {
        put_bytes(&mut contexts, &context.bytes);
    }
    let compressed = zstd::bulk::compress(&contexts, CONTEXT_LEVEL)?;
    let mut out = Vec::with_capacity(page.bytes.len() + compressed.len() + 16);
    put_bytes(&mut out, &page.bytes);
    put_varint(&mut out, contexts.len() as u64);
    out.extend_from_slice(&compressed);
    Ok(out)
}

pub(super) fn decode_page(piece: &Bytes) -> Option<EncodedPage> {
    let mut wire = Wire::new(piece);
    let page = piece.slice_ref(wire.minimal_bytes()?);
    let length = wire.minimal_varint()?;
    let length = usize::try_from(length)
        .ok()
        .filter(|_| length <= MAX_CONTEXT_BYTES)?;
    let raw = Bytes::from(decompress(wire.rest(), length).ok()?);
    let context = |wire: &mut Wire<'_>| Some(raw.slice_ref(wire.minimal_bytes()?));
    page_of(page, codec::list(&mut Wire::new(&raw), context)?).ok()
}

impl Head {
    /// Decodes the piece of [`Self::page_request`].
    ///
    /// # Errors
    /// When it is no page.
    pub fn decode_page(&self, piece: &Bytes) -> Result<EncodedPage, ArchiveError> {
        decode_page(piece).ok_or(ArchiveError::Damaged("page of an archive"))
    }

    /// Decodes a piece of [`Self::summaries_request`]: the summaries of the fragments of one part.
    ///
    /// # Errors
    /// When these are no summaries of the archive's tenant and hour.
    pub fn decode_summaries(&self, piece: &Bytes) -> Result<Vec<TraceSummary>, ArchiveError> {
        let id = &self.entry.id;
        match BlockWrite::unpack(piece) {
            Ok(write) if (&write.tenant, write.bucket) == (&id.tenant, id.bucket) => {
                Ok(write.summaries)
            }
            _ => Err(ArchiveError::Damaged("list of summaries of an archive")),
        }
    }
}
