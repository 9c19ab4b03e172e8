//! Streams the spans of one trace from the journal's frames and from blocks, each span once.

use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::error::PortError;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::Lsn;
use spandrel_model::otlp::RawContext;
use spandrel_model::ports::TraceReader;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_storage::block::FragmentLocation;
use xxhash_rust::xxh3::xxh3_64;

use super::pieces::PieceWriter;
use super::{Located, TraceKey};
use crate::store::Store;
use crate::store::port::{block_error, storage_error};
use crate::store::task::Task;

/// The code of the error for a trace whose block was removed while it was read. Its reader then looks it up again.
pub(crate) const BLOCK_REMOVED: &str = "block_removed";

/// Reads a located trace piece by piece.
pub(crate) struct LocalReader(Task<Progress>);

struct Progress {
    trace: TraceKey,
    records: std::vec::IntoIter<Lsn>,
    fragments: std::vec::IntoIter<FragmentLocation>,
    seen: HashSet<u64, FixedState>,
    pieces: PieceWriter,
}

impl LocalReader {
    pub(crate) fn new(store: &Arc<Store>, trace: Located) -> Self {
        let progress = Progress {
            trace: trace.key(),
            records: trace.records.into_iter(),
            fragments: trace.fragments.into_iter(),
            seen: HashSet::default(),
            pieces: PieceWriter::default(),
        };
        Self(Task::new(store, progress))
    }
}

impl TraceReader for LocalReader {
    fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let piece = self
                .0
                .step(|progress, store| Ok(progress.piece(store)))
                .await;
            piece.map_err(storage_error)?
        })
    }
}

impl Progress {
    fn piece(&mut self, store: &Store) -> Result<Option<Bytes>, PortError> {
        let storage = &store.shared.storage;
        while !self.pieces.has_piece() {
            let mut push = |context: &RawContext<'_>, span: &[u8]| {
                if self.seen.insert(xxh3_64(span)) {
                    self.pieces.push(context, span);
                }
            };
            if let Some(lsn) = self.records.next() {
                store.visit_record(self.trace, lsn, &mut push)?;
            } else if let Some(fragment) = self.fragments.next() {
                let visited = storage
                    .blocks
                    .visit(&fragment, &mut |context, _, span| push(context, span));
                if storage
                    .removals
                    .since(store.opened_at)
                    .contains(&fragment.bucket)
                {
                    let message = "a block was removed while it was read, because its hour has moved or expired";
                    return Err(PortError::unavailable(
                        BLOCK_REMOVED,
                        message,
                        PRESSURE_RETRY_MS,
                    ));
                }
                visited.map_err(block_error)?;
            } else {
                return Ok(self.pieces.rest());
            }
        }
        Ok(self.pieces.next())
    }
}
