//! The catalogue's copies of the lists of continued traces.

use redb::ReadableTable;
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};

use super::Catalogue;
use super::schema::{CONTINUED, HEADS, damaged};
use crate::archive::continued::{decode_continued, encode};
use crate::archive::error::ArchiveError;
use crate::archive::head::Head;
use crate::archive::manifest::ArchiveId;
use crate::block::ContinuedTrace;
use crate::guard::GuardedWrites;

impl Catalogue {
    /// Stores the list of an archive.
    ///
    /// # Errors
    /// When the catalogue cannot be written.
    pub fn set_continued(
        &self,
        id: &ArchiveId,
        traces: &[ContinuedTrace],
    ) -> Result<(), ArchiveError> {
        let earliest = traces
            .iter()
            .map(|trace| trace.start.0)
            .min()
            .unwrap_or(u64::MAX);
        let (has_divided, list) = (traces.iter().any(|trace| trace.is_divided), encode(traces));
        self.using(|files| {
            files.write(|transaction| {
                let key = (id.tenant.as_str(), id.bucket.0, id.hash);
                transaction
                    .open_table(CONTINUED)?
                    .put(key, (earliest, has_divided, list.as_slice()))?;
                Ok(())
            })
        })
    }

    /// The traces that a tenant's archives from a bucket on continue: the divided ones, and those that start before a time.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn continued(
        &self,
        tenant: &TenantId,
        first: Bucket,
        before: UnixNanos,
    ) -> Result<Vec<ContinuedTrace>, ArchiveError> {
        self.reading(|_, transaction| {
            let (name, mut traces) = (tenant.as_str(), Vec::new());
            for row in transaction
                .open_table(CONTINUED)?
                .range((name, first.0, 0)..=(name, u32::MAX, u128::MAX))?
            {
                let row = row?.1;
                let (earliest, has_divided, list) = row.value();
                if has_divided || earliest < before.0 {
                    let all = decode_continued(list).map_err(|_| damaged())?.into_iter();
                    traces.extend(all.filter(|trace| trace.is_divided || trace.start < before));
                }
            }
            Ok(traces)
        })
    }

    /// The archives whose lists it lacks, the oldest first: they or their rows are older than the lists.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn unlisted(&self) -> Result<Vec<ArchiveId>, ArchiveError> {
        self.reading(|_, transaction| {
            let (lists, mut unlisted) = (transaction.open_table(CONTINUED)?, Vec::new());
            for row in transaction.open_table(HEADS)?.iter()? {
                let head = Head::decode(row?.1.value()).map_err(|_| damaged())?;
                let may_have_one =
                    head.vocabulary_request().is_none() || head.continued_request().is_some();
                let id = head.entry.id;
                if may_have_one
                    && lists
                        .get((id.tenant.as_str(), id.bucket.0, id.hash))?
                        .is_none()
                {
                    unlisted.push(id);
                }
            }
            Ok(unlisted)
        })
    }
}
