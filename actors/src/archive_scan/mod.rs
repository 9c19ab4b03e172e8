//! Reads the traces of a time range straight from an object store, without a cluster.
//!
//! A fragment is selected by the start in its summary, as in a search. A root that arrives later can move that start back
//! across an edge of the range, so the summaries around both edges are read first.

mod part;
mod plan;
mod recent;

use std::ops::Range;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_runtime::{Store, StoreError};
use spandrel_storage::archive::ArchiveError;

use self::part::ReadPart;
use self::recent::Recent;
use crate::limits::{SCAN_PARTS_AT_ONCE, SCAN_REMEMBERED_SPANS};

/// A scan cannot deliver all spans of its range.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    /// A request has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store is empty, or its URL is wrong.
    #[error("the store has no archives; check its URL against `spandrel cold status`")]
    NoArchives,
    /// Only other tenants have archives.
    #[error("the store has no archives of tenant `{tenant}`, only of: {others}")]
    OtherTenants {
        /// The tenant of the scan.
        tenant: TenantId,
        /// The names of the others.
        others: String,
    },
    /// An archive that is needed has lost an object.
    #[error(
        "the archive `{head}` lacks the object `{object}`, or has it in a wrong size; if the archive is expiring, try again or leave its times out"
    )]
    Incomplete {
        /// The name of its head.
        head: String,
        /// The name of the object.
        object: String,
    },
    /// An archive cannot be decoded.
    #[error("the archive `{0}` cannot be read: {1}")]
    Unreadable(String, ArchiveError),
    /// Duplicates can no longer be recognised within the bound on memory.
    #[error(
        "more than {SCAN_REMEMBERED_SPANS} spans lie in pages whose times overlap; read a shorter range at a time"
    )]
    TooDense,
}

/// Spans of one trace. A trace with late spans comes in several pieces.
#[derive(Debug)]
pub struct ScannedSpans {
    /// The start of the trace.
    pub start: UnixNanos,
    /// No earlier piece had spans of this trace.
    pub is_new_trace: bool,
    /// Some show a threshold that is wrong unless their sampler had a `hash_salt`, which archives do not record.
    pub may_overcount: bool,
    /// A `TracesData`, with the spans as a fetch returns them.
    pub traces_data: Bytes,
}

/// Reads the archived spans of a tenant's traces that start in a range, each span once.
pub struct ArchiveScan {
    parts: BoxStream<'static, Result<ReadPart, ScanError>>,
    range: Range<UnixNanos>,
    corrections: plan::Corrections,
    spans: Recent,
    traces: Recent,
    read_parts: u64,
    all_parts: u64,
}

impl ArchiveScan {
    /// Lists the tenant's archives and reads their heads.
    ///
    /// # Errors
    /// When the store fails, has no archive of the tenant, or lacks an object that the range needs.
    pub async fn open(
        store: Store,
        tenant: &TenantId,
        range: Range<UnixNanos>,
    ) -> Result<Self, ScanError> {
        let (planned, corrections) = plan::parts_to_read(&store, tenant, &range).await?;
        let all_parts = planned.len() as u64;
        let reads = stream::iter(planned).map(move |part| ReadPart::read(store.clone(), part));
        Ok(Self {
            parts: reads.buffered(SCAN_PARTS_AT_ONCE).boxed(),
            range,
            corrections,
            spans: Recent::default(),
            traces: Recent::default(),
            read_parts: 0,
            all_parts,
        })
    }

    /// Whether some very late spans may be selected by their own start, because their archive does not know that of their trace.
    #[must_use]
    pub fn has_strays(&self) -> bool {
        self.corrections.has_strays
    }

    /// The pages that were read, and all that the range needs.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        (self.read_parts, self.all_parts)
    }

    /// The selected spans of the next page; `None` after the last page.
    ///
    /// # Errors
    /// When the page cannot be read. The scan is then incomplete.
    pub async fn next_page(&mut self) -> Result<Option<Vec<ScannedSpans>>, ScanError> {
        let Some(part) = self.parts.try_next().await? else {
            return Ok(None);
        };
        self.read_parts += 1;
        let pieces = part.new_spans(
            (&self.range, &self.corrections),
            &mut self.spans,
            &mut self.traces,
        )?;
        if self.spans.len() > SCAN_REMEMBERED_SPANS {
            return Err(ScanError::TooDense);
        }
        Ok(Some(pieces))
    }
}
