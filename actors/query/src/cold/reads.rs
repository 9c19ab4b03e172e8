//! The requests of one query to the cold store: bounded, concurrent, on credit and cached.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::search::{ColdReads, MissingPart, add_missing};
use spandrel_runtime::{ColdSettings, Shared, StoreError};
use spandrel_storage::archive::{ArchiveError, ArchiveId, Request};
use tokio::time::Instant;

use super::ColdAccess;
use crate::limits::{
    COLD_REQUESTS_AT_ONCE, MAX_COLD_BYTES, MAX_COLD_FAILURES, MAX_COLD_REQUESTS, MAX_MISSING_PARTS,
};

/// The reason why a query lacks something of an archive. The text is that of the missing part.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ColdFailure {
    #[error(
        "not inspected: a query reads at most {} MiB of archives, with {MAX_COLD_REQUESTS} requests; \
         narrow its range, or lift the bound for these hours with `spandrel cold restore`",
        MAX_COLD_BYTES >> 20
    )]
    Bound,
    #[error(
        "not inspected: the archives were not read in time; narrow the range, \
         or make these hours faster with `spandrel cold restore`"
    )]
    Time,
    #[error("not inspected: there is no memory to read archives; try later, or raise --memory")]
    Memory,
    #[error("archives cannot be read: {0}")]
    Unreadable(String),
    #[error("this node has not downloaded the lists of these archives from the cold store yet")]
    Lagging,
}

impl ColdFailure {
    /// Whether the query must stop reading. Otherwise other archives may still be readable.
    pub(crate) fn ends_query(&self) -> bool {
        matches!(self, Self::Bound | Self::Time | Self::Memory)
    }

    /// The failure for bytes that have passed their checksum and cannot be decoded.
    pub(crate) fn unreadable(error: impl std::fmt::Display) -> Self {
        Self::Unreadable(error.to_string())
    }
}

impl From<ArchiveError> for ColdFailure {
    fn from(error: ArchiveError) -> Self {
        Self::unreadable(error)
    }
}

/// The verified pieces of a request, with the credit for their bytes.
pub(crate) struct Pieces {
    pub(crate) pieces: Vec<Bytes>,
    pub(crate) credit: Credit,
}

/// The part of its bound that a query has used.
#[derive(Default)]
pub(super) struct Used {
    /// The hashes of the archives.
    archives: BTreeSet<u128>,
    requests: u64,
    bytes: u64,
    /// The requests and bytes of the bound that belong to other nodes, or that an earlier attempt has used.
    withheld: (u64, u64),
    failures: u64,
    last_failure: Option<ColdFailure>,
}

/// One query's access to the archives of its tenant.
pub(crate) struct ArchiveReader {
    pub(super) access: Arc<ColdAccess>,
    pub(crate) tenant: TenantId,
    /// The moved hours that the tenant keeps.
    pub(crate) buckets: Range<Bucket>,
    pub(crate) settings: Arc<ColdSettings>,
    /// The moved hours whose manifests the catalogue lacks, ascending. It may have outdated ones.
    pub(crate) lagging: Vec<Bucket>,
    /// Other nodes have newer settings, so later hours may have moved too.
    pub(crate) is_behind: bool,
    /// The store has changed without this cluster.
    pub(super) is_behind_store: bool,
    pub(crate) deadline: Instant,
    pub(super) used: Mutex<Used>,
}

impl ArchiveReader {
    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.access.shared
    }

    /// Continues the query of an earlier reader, within the same bound.
    pub(crate) fn continuing(mut self, earlier: Option<Self>) -> Self {
        self.used = earlier.map_or(self.used, |earlier| earlier.used);
        self
    }

    /// Leaves it one of so many equal shares of the bound, less the `earlier` reads of that share.
    pub(crate) fn share_bound(&self, shares: u32, earlier: ColdReads) {
        let others = |all: u64| all - all / u64::from(shares.max(1));
        self.used.lock().withheld = (
            others(MAX_COLD_REQUESTS) + earlier.requests,
            others(MAX_COLD_BYTES) + earlier.bytes,
        );
    }

    /// Reads pieces of an archive. Restored and cached ones do not count towards the bound.
    pub(crate) async fn read(
        &self,
        archive: &ArchiveId,
        request: &Request,
    ) -> Result<Pieces, ColdFailure> {
        if Instant::now() >= self.deadline {
            return Err(ColdFailure::Time);
        }
        let credit = self.shared().pool.try_take(request.bytes());
        let credit = credit.ok_or(ColdFailure::Memory)?;
        let pieces = match self.shared().cold.pieces.get(request) {
            Some(pieces) => pieces,
            None => self.request(request).await?,
        };
        self.used.lock().archives.insert(archive.hash);
        Ok(Pieces { pieces, credit })
    }

    /// Runs several requests at once, and gives their results in the same order, each with its tag.
    pub(crate) fn read_all<'a, T: Send + 'a>(
        &'a self,
        requests: Vec<(T, ArchiveId, Request)>,
    ) -> BoxStream<'a, (T, Result<Pieces, ColdFailure>)> {
        let mut reads = Vec::with_capacity(requests.len());
        for (tag, archive, request) in requests {
            reads.push(async move { (tag, self.read(&archive, &request).await) }.boxed());
        }
        let reads = futures_util::stream::iter(reads);
        reads.buffered(COLD_REQUESTS_AT_ONCE).boxed()
    }

    async fn request(&self, request: &Request) -> Result<Vec<Bytes>, ColdFailure> {
        let tier = self.settings.tier.as_ref().ok_or(ColdFailure::Lagging)?;
        let is_counted = !self.shared().cold.restored.contains(&request.object);
        if is_counted {
            self.used.lock().take(request.bytes())?;
        }
        let read = self.shared().read_archive(tier, request);
        let read = tokio::time::timeout_at(self.deadline, read).await;
        let read = read.map_err(|_| ColdFailure::Time)?;
        if let Ok(read) = &read {
            self.shared().cold.pieces.keep(request, &read.pieces);
        }
        let mut used = self.used.lock();
        if !is_counted && !read.as_ref().is_ok_and(|read| read.is_restored) {
            // The restored copy is gone or damaged, so the store was asked after all.
            used.add(request.bytes());
        }
        read.map(|read| read.pieces).map_err(|error| {
            tracing::warn!(%error, object = request.object, "a query cannot read an archive");
            let failure = match error {
                // Without the object's name, the missing parts of many hours merge into one.
                StoreError::NotFound(_) => ColdFailure::unreadable("the store lacks their objects"),
                StoreError::WrongBytes(_) => {
                    ColdFailure::unreadable("the store returns wrong bytes")
                }
                error => {
                    used.failures += 1;
                    ColdFailure::unreadable(error)
                }
            };
            used.last_failure = Some(failure.clone());
            failure
        })
    }

    /// The field `cold` of the receipt.
    pub(crate) fn reads(&self) -> ColdReads {
        let used = self.used.lock();
        ColdReads {
            archives: used.archives.len() as u64,
            requests: used.requests,
            bytes: used.bytes,
        }
    }

    /// Adds a missing part for the times from `from` up to, but not including, `to`. A long list gets no further entries:
    /// its last one of this node grows instead.
    pub(crate) fn add_missing(
        &self,
        missing: &mut Vec<MissingPart>,
        (from, to): (UnixNanos, UnixNanos),
        reason: &dyn std::fmt::Display,
    ) {
        let (node, reason) = (self.shared().node, reason.to_string());
        let is_long = missing.len() >= MAX_MISSING_PARTS;
        let is_own = |part: &&mut MissingPart| part.node == node && part.shards.is_empty();
        match missing.iter_mut().rfind(is_own).filter(|_| is_long) {
            Some(last) => (last.from, last.to) = (last.from.min(from), last.to.max(to)),
            None => {
                let part = MissingPart {
                    node,
                    shards: Vec::new(),
                    from,
                    to,
                    reason,
                };
                add_missing(missing, [part]);
            }
        }
    }

    /// The missing parts of a query over these times for archives that this node does not know of, in the buckets from
    /// `first` on. Such an archive can have spans of any earlier time.
    pub(crate) fn unknown_archives(
        &self,
        first: Bucket,
        (from, to): (UnixNanos, UnixNanos),
    ) -> Vec<MissingPart> {
        let mut missing = Vec::new();
        if self.is_behind {
            let reason = "other nodes have newer settings than this one, \
                and may have moved hours to the cold tier that it does not know of";
            self.add_missing(&mut missing, (from, to), &reason);
        }
        if self.is_behind_store {
            self.add_missing(&mut missing, (from, to), &super::STORE_IS_AHEAD);
        }
        if self.lagging.last().is_some_and(|last| *last >= first) {
            self.add_missing(&mut missing, (from, to), &ColdFailure::Lagging);
        }
        missing
    }
}

impl Used {
    /// Counts a request, unless the query may not send it.
    fn take(&mut self, bytes: u64) -> Result<(), ColdFailure> {
        let has_failed = self.failures >= MAX_COLD_FAILURES;
        if let Some(failure) = self.last_failure.as_ref().filter(|_| has_failed) {
            return Err(failure.clone());
        }
        let used = (
            self.requests + self.withheld.0,
            self.bytes + self.withheld.1,
        );
        if used.0 >= MAX_COLD_REQUESTS || used.1 + bytes > MAX_COLD_BYTES {
            return Err(ColdFailure::Bound);
        }
        self.add(bytes);
        Ok(())
    }

    fn add(&mut self, bytes: u64) {
        self.requests += 1;
        self.bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_ends_at_its_requests_or_its_bytes() {
        let mut used = Used::default();
        assert!((0..MAX_COLD_REQUESTS).all(|_| used.take(1).is_ok()));
        assert_eq!(used.take(1), Err(ColdFailure::Bound));
        let mut used = Used::default();
        assert_eq!(used.take(MAX_COLD_BYTES), Ok(()));
        assert_eq!(used.take(1), Err(ColdFailure::Bound));
        assert_eq!((used.requests, used.bytes), (1, MAX_COLD_BYTES));
        assert!(ColdFailure::Bound.to_string().contains("cold restore"));
    }
}
