//! Reads the spans of one trace, from the journal's frames and from blocks, each span once.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId};
use spandrel_model::otlp::{RawContext, with_sampling_threshold};
use spandrel_model::ports::TraceReader;
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::{RemovalMark, Shared, Stage};
use spandrel_storage::block::FragmentLocation;
use xxhash_rust::xxh3::xxh3_64;

use super::pieces::PieceWriter;
use super::removals::block_removed;
use super::{block_error, storage_error};

/// The locations of a trace's spans.
#[derive(Debug, Clone)]
pub(crate) struct TraceParts {
    pub(crate) tenant: TenantId,
    pub(crate) shard: ShardId,
    pub(crate) trace_id: TraceId,
    /// Records of the journal.
    pub(crate) references: VecDeque<Lsn>,
    /// Fragments in blocks.
    pub(crate) fragments: VecDeque<FragmentLocation>,
    /// The probability, in units of 2^-32, with which the trace was kept. Spans show it as `ot=th`.
    pub(crate) probability: u64,
}

impl TraceParts {
    /// The same without the sampling mark on spans: the node that merges them with others adds it.
    pub(crate) fn unmarked(self) -> Self {
        Self {
            probability: CERTAIN,
            ..self
        }
    }
}

/// Reads the spans of [`TraceParts`].
pub(crate) struct PartsReader {
    shared: Arc<Shared>,
    /// `None` while a piece is being read.
    progress: Option<Progress>,
}

struct Progress {
    parts: TraceParts,
    located_at: RemovalMark,
    seen: HashSet<u64, FixedState>,
    pieces: PieceWriter,
}

impl PartsReader {
    pub(crate) fn new(shared: Arc<Shared>, parts: TraceParts, located_at: RemovalMark) -> Self {
        let seen = HashSet::default();
        Self {
            shared,
            progress: Some(Progress {
                parts,
                located_at,
                seen,
                pieces: PieceWriter::default(),
            }),
        }
    }
}

#[async_trait]
impl TraceReader for PartsReader {
    async fn next(&mut self) -> Result<Option<Bytes>, PortError> {
        let Some(mut progress) = self.progress.take() else {
            return Ok(None);
        };
        let shared = Arc::clone(&self.shared);
        let read = move || {
            let piece = progress.piece(&shared);
            (piece, progress)
        };
        let (piece, progress) = self.shared.block(Stage::Query, read).await;
        if matches!(piece, Ok(Some(_))) {
            self.progress = Some(progress);
        }
        piece
    }
}

impl Progress {
    fn piece(&mut self, shared: &Shared) -> Result<Option<Bytes>, PortError> {
        while !self.pieces.has_piece() {
            let (seen, probability) = (&mut self.seen, self.parts.probability);
            let pieces = &mut self.pieces;
            let mut push = |context: &RawContext<'_>, span: &[u8]| {
                if seen.insert(xxh3_64(span)) {
                    pieces.push(context, &with_sampling_threshold(span, probability));
                }
            };
            if let Some(lsn) = self.parts.references.pop_front() {
                visit_record(shared, &self.parts, lsn, &mut push)?;
            } else if let Some(fragment) = self.parts.fragments.pop_front() {
                let mut push = |context: &RawContext<'_>, _, span: &[u8]| push(context, span);
                let visited = shared.storage.blocks.visit(&fragment, &mut push);
                let removed = shared.storage.removals.since(self.located_at);
                if removed.contains(&fragment.bucket) {
                    return Err(block_removed());
                }
                visited.map_err(block_error)?;
            } else {
                return Ok(self.pieces.rest());
            }
        }
        Ok(self.pieces.next())
    }
}

/// Visits the trace's spans in one record. Returns false if the journal no longer has the record.
pub(crate) fn visit_record(
    shared: &Shared,
    parts: &TraceParts,
    lsn: Lsn,
    visit: &mut dyn FnMut(&RawContext<'_>, &[u8]),
) -> Result<bool, PortError> {
    let Some(id) = shared
        .storage
        .journal
        .locate(parts.shard, lsn)
        .map_err(storage_error)?
    else {
        return Ok(false);
    };
    let frame = match shared.storage.journal.frame(id) {
        Ok(frame) => frame,
        Err(error) if error.class() == ErrorClass::Corrupt => {
            return Err(PortError::new(
                ErrorClass::Corrupt,
                "corrupt_frame",
                error.to_string(),
            ));
        }
        Err(error) => return Err(storage_error(error)),
    };
    let Some(number) = frame.find(parts.shard, lsn) else {
        return Ok(false);
    };
    if frame.tenant(number) != Some(&parts.tenant) {
        return Ok(false);
    }
    for span in frame.spans(number) {
        if span.trace_id == parts.trace_id {
            visit(&span.context, span.bytes);
        }
    }
    Ok(true)
}

/// Whether the journal has a record and can read it.
pub(crate) fn holds(shared: &Shared, parts: &TraceParts, lsn: Lsn) -> bool {
    visit_record(shared, parts, lsn, &mut |_, _| {}).unwrap_or(false)
}

/// The number of distinct spans in the trace's records up to `last`, without those that cannot be read.
pub(crate) fn distinct_spans(shared: &Shared, parts: &TraceParts, last: Lsn) -> usize {
    let mut seen: HashSet<u64, FixedState> = HashSet::default();
    for &lsn in parts.references.iter().filter(|lsn| **lsn <= last) {
        // Spans that were read before an error count too.
        let _ = visit_record(shared, parts, lsn, &mut |_, span| {
            seen.insert(xxh3_64(span));
        });
    }
    seen.len()
}
