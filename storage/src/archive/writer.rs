//! Builds an archive object by object, so that it needs no room on the disk and little memory.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::shard_set::ShardSet;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::error::ArchiveError;
use super::head::{Head, HeadFields, Part, Piece, PlacedRun};
use super::limits::{SMALL_ARCHIVE_PARTS, SMALL_TENANT_FACTOR};
use super::part::encode_page;
use super::vocabulary::Vocabulary;
use super::{continued, names};
use crate::block::{BlockWrite, FrozenBlock, ShardTallies};
use crate::page::PageReader;
use crate::values::{HeldRuns, IdRunBuilder, RunCopy, ValueHasher};

/// A block that is archived.
#[derive(Debug)]
pub struct ArchiveSource {
    /// Its runs of the value index. They must be taken before the block is frozen: a seal replaces pages, and later runs
    /// lack the replaced ones.
    pub runs: HeldRuns,
    /// The block.
    pub block: FrozenBlock,
    /// Identifies the block among those of all nodes.
    pub id: u64,
}

/// An object to write to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// Its name.
    pub name: String,
    /// Its content.
    pub bytes: Bytes,
}

/// The section of the body that is being written.
enum Section {
    /// The numbers of the pages that remain.
    Pages(VecDeque<u64>),
    /// The next part, and the ids of those before it.
    Summaries(usize, IdRunBuilder),
    /// The offset of the run's first group, the run, and the ids.
    Values(u64, RunCopy, IdRunBuilder),
    /// The offset of the run's first group, and the run.
    Ids(u64, RunCopy),
    /// Only the head is left.
    Head(PlacedRun),
    Done,
}

/// Writes the archive of a tenant's shards in a block. Every call blocks.
pub struct ArchiveWriter {
    source: Arc<ArchiveSource>,
    tenant: TenantId,
    tallies: ShardTallies,
    shards: ShardSet,
    object_bytes: usize,
    section: Section,
    /// The object that is being filled.
    open: Vec<u8>,
    /// The bytes of the body so far.
    offset: u64,
    objects: Vec<(u128, u64)>,
    parts: Vec<Part>,
    vocabulary: Vocabulary,
    values: Option<PlacedRun>,
    head: Option<Head>,
}

impl std::fmt::Debug for ArchiveWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ArchiveWriter")
            .field("tenant", &self.tenant)
            .field("offset", &self.offset)
            .finish_non_exhaustive()
    }
}

impl ArchiveWriter {
    /// Begins an archive of the shards in `tallies`, which the count of this frozen block has given. An object ends with
    /// the piece that reaches `object_bytes`.
    ///
    /// # Errors
    /// When the block lacks the tenant.
    pub fn new(
        source: Arc<ArchiveSource>,
        (tenant, tallies): (TenantId, ShardTallies),
        object_bytes: usize,
    ) -> Result<Self, ArchiveError> {
        let pages = source.block.pages_of(&tenant)?.pages.keys();
        let mut writer = Self {
            section: Section::Pages(pages.copied().collect()),
            shards: tallies.keys().copied().collect(),
            source,
            tenant,
            tallies,
            object_bytes,
            open: Vec::new(),
            offset: 0,
            objects: Vec::new(),
            parts: Vec::new(),
            vocabulary: Vocabulary::default(),
            values: None,
            head: None,
        };
        let traces = writer
            .source
            .block
            .continued(&writer.tenant, &writer.shards)?;
        if !traces.is_empty() {
            writer.put(&continued::encode(&traces));
        }
        Ok(writer)
    }

    /// The next object; the head is the last one.
    ///
    /// # Errors
    /// When a page or a summary cannot be read. The writer is useless then.
    pub fn next_object(&mut self) -> Result<Option<Object>, ArchiveError> {
        while self.open.len() < self.object_bytes {
            self.section = match std::mem::replace(&mut self.section, Section::Done) {
                Section::Pages(pages) => self.write_page(pages)?,
                Section::Summaries(part, ids) => self.write_summaries(part, ids)?,
                Section::Values(offset, run, ids) => self.write_values(offset, run, ids)?,
                Section::Ids(offset, run) => self.write_ids(offset, run)?,
                Section::Head(ids) if self.open.is_empty() => {
                    return self.write_head(ids).map(Some);
                }
                Section::Head(ids) => {
                    self.section = Section::Head(ids);
                    break;
                }
                Section::Done => return Ok(None),
            };
        }
        let bytes = Bytes::from(std::mem::take(&mut self.open));
        let (hash, bucket) = (xxh3_128(&bytes), self.source.block.bucket());
        let name = names::object(&self.tenant, bucket, hash, &self.objects.len());
        self.objects.push((hash, bytes.len() as u64));
        Ok(Some(Object { name, bytes }))
    }

    /// The head, once [`Self::next_object`] has returned it.
    #[must_use]
    pub fn head(&self) -> Option<&Head> {
        self.head.as_ref()
    }

    fn put(&mut self, bytes: &[u8]) -> Piece {
        let piece = Piece {
            offset: self.offset,
            bytes: bytes.len() as u64,
            checksum: xxh3_64(bytes),
        };
        // Doubling a nearly full object would take twice its memory.
        if self.open.len() + bytes.len() > self.object_bytes / 2 {
            let rest = self.object_bytes.saturating_sub(self.open.len());
            self.open.reserve_exact(rest.max(bytes.len()));
        }
        self.open.extend_from_slice(bytes);
        self.offset += piece.bytes;
        piece
    }

    fn write_page(&mut self, mut pages: VecDeque<u64>) -> Result<Section, ArchiveError> {
        let Some(page_number) = pages.pop_front() else {
            self.put(&self.vocabulary.encode());
            return Ok(Section::Summaries(0, IdRunBuilder::default()));
        };
        let block = &self.source.block;
        if let Some(page) = block.page((&self.tenant, page_number), &self.shards)? {
            let raw_bytes = PageReader::open(&page.bytes).map_or(0, |page| page.raw_bytes());
            let piece = self.put(&encode_page(&page)?);
            self.vocabulary.add(self.parts.len(), &page);
            self.parts.push(Part {
                page_number,
                page: piece,
                summaries: Piece::default(),
                spans: page.span_count,
                raw_bytes: raw_bytes as u64,
                span_starts: page.min_start..=page.max_start,
                trace_starts: page.min_start..=page.max_start,
                latest_end: page.max_start,
                longest_nanos: 0,
                has_errors: false,
            });
        }
        Ok(Section::Pages(pages))
    }

    fn write_summaries(
        &mut self,
        at: usize,
        mut ids: IdRunBuilder,
    ) -> Result<Section, ArchiveError> {
        let Some(mut part) = self.parts.get(at).cloned() else {
            return self.begin_values(ids);
        };
        let block = &self.source.block;
        let (traces, summaries) = block.traces((&self.tenant, part.page_number), &self.shards)?;
        let hasher = ValueHasher::new(&self.tenant);
        let hashes = traces.iter().map(|trace| hasher.link(&trace.0));
        ids.add(part.page_number, hashes.collect())?;
        let starts = summaries.iter().map(|summary| summary.start);
        if let Some((first, last)) = starts.clone().min().zip(starts.max()) {
            part.trace_starts = first..=last;
        }
        for summary in &summaries {
            part.latest_end = UnixNanos::max(part.latest_end, summary.end);
            part.longest_nanos = part.longest_nanos.max(summary.duration_nanos());
            part.has_errors |= summary.error_count > 0 || summary.truncated;
        }
        let write = BlockWrite {
            bucket: block.bucket(),
            tenant: self.tenant.clone(),
            pages: Vec::new(),
            summaries,
        };
        part.summaries = self.put(&write.pack()?);
        if let Some(place) = self.parts.get_mut(at) {
            *place = part;
        }
        Ok(Section::Summaries(at + 1, ids))
    }

    fn begin_values(&self, ids: IdRunBuilder) -> Result<Section, ArchiveError> {
        let ArchiveSource { runs, block, .. } = &*self.source;
        let spans = block.pages_of(&self.tenant)?.spans;
        let is_small = self.parts.len() <= SMALL_ARCHIVE_PARTS
            && spans.saturating_mul(SMALL_TENANT_FACTOR) < block.version().spans;
        let is_part = |page| {
            let found = self
                .parts
                .binary_search_by_key(&page, |part| part.page_number);
            found.is_ok()
        };
        let run = (!is_small).then(|| runs.copy(ValueHasher::new(&self.tenant), &is_part));
        Ok(match run.flatten() {
            Some(run) => Section::Values(self.offset, run, ids),
            None => Section::Ids(self.offset, ids.finish()?),
        })
    }

    fn write_values(
        &mut self,
        offset: u64,
        mut run: RunCopy,
        ids: IdRunBuilder,
    ) -> Result<Section, ArchiveError> {
        match run.next_group() {
            Ok(Some(group)) => {
                self.put(&group);
                return Ok(Section::Values(offset, run, ids));
            }
            Ok(None) => {
                let run = run.finish();
                self.values = Some(PlacedRun { offset, run });
            }
            // The spans must not wait for an index.
            Err(error) => {
                let bucket = self.source.block.bucket().0;
                tracing::warn!(bucket, %error, "the value index cannot be read, so searches will scan this archive");
            }
        }
        Ok(Section::Ids(self.offset, ids.finish()?))
    }

    fn write_ids(&mut self, offset: u64, mut run: RunCopy) -> Result<Section, ArchiveError> {
        let Some(group) = run.next_group()? else {
            let run = run.finish();
            return Ok(Section::Head(PlacedRun { offset, run }));
        };
        self.put(&group);
        Ok(Section::Ids(offset, run))
    }

    fn write_head(&mut self, ids: PlacedRun) -> Result<Object, ArchiveError> {
        let fields = HeadFields {
            tenant: self.tenant.clone(),
            bucket: self.source.block.bucket(),
            source: self.source.id,
            tallies: std::mem::take(&mut self.tallies),
            objects: std::mem::take(&mut self.objects),
            parts: std::mem::take(&mut self.parts),
            values: self.values.take(),
            ids,
        };
        let bytes = Bytes::from(fields.encode());
        let head = self.head.insert(Head::decode(&bytes)?);
        let name = names::head(&head.entry.id);
        Ok(Object { name, bytes })
    }
}
