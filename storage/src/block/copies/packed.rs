//! The form in which pages and their summaries go to another node.

use std::collections::BTreeSet;

use bytes::Bytes;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::summary::TraceSummary;
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::repeats::without_repeats;
use crate::block::error::{BlockError, corrupt};
use crate::block::limits::SUMMARY_BATCH;
use crate::block::summaries::{self, Batch};
use crate::block::write::commit::BlockWrite;
use crate::page::{ContextHash, Digest, EncodedPage, KnownDigest, PageReader, StoredContext};
use crate::wire::{Wire, put_bytes};

const VERSION: u8 = 1;

impl BlockWrite {
    /// Prepares pages from another node, so that other commits need not wait for that: it removes the spans that a fragment
    /// has twice, and derives what a commit stores beside each page.
    ///
    /// # Errors
    /// When a page is malformed, or memory is short.
    pub fn prepare(&mut self) -> Result<(), BlockError> {
        for page in &mut self.pages {
            if let Some(rebuilt) = without_repeats(page).map_err(|_| malformed())? {
                *page = rebuilt;
            }
            page.digest = Digest::of(page).map(Into::into).unwrap_or_default();
        }
        Ok(())
    }

    /// The form in which it goes to another node: docs/internals/formats.md, Block.
    ///
    /// # Errors
    /// When zstd fails, which means that memory is short.
    pub fn pack(&self) -> std::io::Result<Bytes> {
        let mut out = vec![VERSION];
        put_varint(&mut out, u64::from(self.bucket.0));
        put_bytes(&mut out, self.tenant.as_str().as_bytes());
        put_varint(&mut out, self.pages.len() as u64);
        for page in &self.pages {
            put_bytes(&mut out, &page.bytes);
            put_varint(&mut out, page.contexts.len() as u64);
            for context in &page.contexts {
                put_bytes(&mut out, &context.bytes);
            }
        }
        let summaries: Vec<&TraceSummary> = self.summaries.iter().collect();
        put_varint(&mut out, summaries.len().div_ceil(SUMMARY_BATCH) as u64);
        for batch in summaries.chunks(SUMMARY_BATCH) {
            put_bytes(&mut out, &summaries::encode(&self.tenant, batch)?);
        }
        let checksum = xxh3_64(&out);
        out.extend_from_slice(&checksum.to_le_bytes());
        Ok(out.into())
    }

    /// Decodes the output of [`Self::pack`].
    ///
    /// # Errors
    /// When the bytes are malformed or inconsistent.
    pub fn unpack(packed: &Bytes) -> Result<Self, BlockError> {
        let (covered, checksum) = packed.split_last_chunk::<8>().ok_or_else(malformed)?;
        if xxh3_64(covered) != u64::from_le_bytes(*checksum) {
            return Err(malformed());
        }
        let mut wire = Wire::new(covered);
        let write = Self::read(&mut wire, packed)?;
        if wire.is_empty() {
            Ok(write)
        } else {
            Err(malformed())
        }
    }

    fn read(wire: &mut Wire<'_>, packed: &Bytes) -> Result<Self, BlockError> {
        if wire.byte() != Some(VERSION) {
            return Err(malformed());
        }
        let bucket = wire.minimal_varint().and_then(|it| u32::try_from(it).ok());
        let bucket = Bucket(bucket.ok_or_else(malformed)?);
        let name = std::str::from_utf8(piece(wire)?).map_err(|_| malformed())?;
        let tenant: TenantId = name.parse().map_err(|_| malformed())?;
        let mut pages = Vec::new();
        for _ in 0..wire.minimal_varint().ok_or_else(malformed)? {
            let bytes = packed.slice_ref(piece(wire)?);
            let mut contexts = Vec::new();
            for _ in 0..wire.minimal_varint().ok_or_else(malformed)? {
                contexts.push(packed.slice_ref(piece(wire)?));
            }
            pages.push(page_of(bytes, contexts)?);
        }
        let mut summaries = Vec::new();
        for _ in 0..wire.minimal_varint().ok_or_else(malformed)? {
            let batch = Batch::open(piece(wire)?, bucket).ok_or_else(malformed)?;
            for number in 0..batch.len() {
                let summary = batch.summary(number).ok_or_else(malformed)?;
                if summary.tenant != tenant {
                    return Err(malformed());
                }
                summaries.push(summary);
            }
        }
        Ok(Self {
            bucket,
            tenant,
            pages,
            summaries,
        })
    }
}

fn malformed() -> BlockError {
    corrupt("fragments of another node")
}

fn piece<'a>(wire: &mut Wire<'a>) -> Result<&'a [u8], BlockError> {
    wire.minimal_bytes().ok_or_else(malformed)
}

/// A page that another node built, with the resources and scopes that it refers to.
pub(crate) fn page_of(bytes: Bytes, contexts: Vec<Bytes>) -> Result<EncodedPage, BlockError> {
    let invalid = |_| malformed();
    let contexts = contexts.into_iter().map(|bytes| StoredContext {
        hash: ContextHash::of(&bytes),
        bytes,
    });
    let contexts: Vec<StoredContext> = contexts.collect();
    let known: BTreeSet<_> = contexts.iter().map(|context| context.hash).collect();
    let mut reader = PageReader::open(&bytes).map_err(invalid)?;
    let fragments = reader.fragments().map_err(invalid)?;
    let mut named = reader.contexts().map_err(invalid)?.iter();
    if !named.all(|hash| known.contains(hash)) {
        return Err(malformed());
    }
    let (min_start, max_start) = reader.starts();
    let span_count = reader.span_count();
    drop(reader);
    Ok(EncodedPage {
        bytes,
        fragments,
        contexts,
        min_start,
        max_start,
        span_count,
        digest: KnownDigest::default(),
    })
}
