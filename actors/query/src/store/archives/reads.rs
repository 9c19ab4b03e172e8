//! The requests of one query to the cold store: bounded, concurrent, on credit and cached.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use spandrel_model::credit::Credit;
use spandrel_model::ids::Bucket;
use spandrel_model::search::ColdReads;
use spandrel_model::tenancy::{EffectiveLimits, Limit};
use spandrel_runtime::StoreError;
use spandrel_runtime::limits::{SMALL_QUERY_REQUESTS, SMALL_REQUEST_BYTES};
use spandrel_storage::archive::{ArchiveId, Head, Request};
use tokio::time::Instant;

use super::Archives;
use crate::coverage::Gap;
use crate::limits::{COLD_REQUESTS_AT_ONCE, MAX_COLD_FAILURES};
use crate::store::Share;

/// The pieces of a request, with the credit for their bytes.
pub(crate) struct Pieces {
    pub(crate) pieces: Vec<Bytes>,
    pub(crate) credit: Credit,
}

/// The use that a query has made of the archives, and of its bound.
#[derive(Default)]
pub(crate) struct Used {
    /// The hashes of the archives.
    archives: BTreeSet<u128>,
    requests: u64,
    bytes: u64,
    /// The tenant's limits, without the shares of other nodes and what an earlier attempt has used.
    most_requests: u64,
    most_bytes: u64,
    failures: u64,
    last_failure: Option<Gap>,
    is_at_bound: bool,
    /// Some archive is in its range, even if none was read.
    pub(crate) is_in_range: bool,
    /// The first bucket on which its answer depends.
    pub(crate) needed: Bucket,
    /// The buckets in which it has looked for traces.
    pub(crate) searched: Range<Bucket>,
}

impl Archives {
    /// Reads pieces of an archive. Restored and cached ones do not count towards the bound.
    pub(crate) async fn read(&self, archive: &ArchiveId, request: &Request) -> Result<Pieces, Gap> {
        if Instant::now() >= self.deadline {
            return Err(Gap::ArchiveTime);
        }
        let credit = self.shared.reads.pool.try_take(request.bytes());
        let credit = credit.ok_or(Gap::Memory)?;
        let pieces = match self.shared.cold.pieces.get(request) {
            Some(pieces) => pieces,
            None => self.request(request).await?,
        };
        self.used.lock().archives.insert(archive.hash);
        Ok(Pieces { pieces, credit })
    }

    /// Runs several requests at once, and gives their results in the same order. It waits for all: a request that nobody
    /// polls would keep its place among those of the node.
    pub(crate) async fn read_all(
        &self,
        requests: Vec<(&Head, &Request)>,
    ) -> Vec<Result<Pieces, Gap>> {
        let at_once = match requests.iter().map(|(_, one)| one.bytes()).max() {
            Some(0..=SMALL_REQUEST_BYTES) => SMALL_QUERY_REQUESTS,
            _ => COLD_REQUESTS_AT_ONCE,
        };
        let mut reads = Vec::with_capacity(requests.len());
        for (head, request) in requests {
            reads.push(self.read(&head.entry.id, request).boxed());
        }
        stream::iter(reads)
            .buffered(at_once)
            .boxed()
            .collect()
            .await
    }

    /// Fails once a request has met the bound, unless the archive is restored.
    pub(crate) fn check_bound(&self, head: &Head) -> Result<(), Gap> {
        let is_restored = || {
            head.objects()
                .any(|object| self.shared.cold.restored.contains(&object.name))
        };
        (!self.used.lock().is_at_bound || is_restored())
            .then_some(())
            .ok_or(Gap::ArchiveBound)
    }

    async fn request(&self, request: &Request) -> Result<Vec<Bytes>, Gap> {
        let tier = self.settings.tier.as_ref().ok_or(Gap::Lagging)?;
        let is_counted = !self.shared.cold.restored.contains(&request.object);
        if is_counted {
            self.used.lock().take(request.bytes())?;
        }
        let read = self.shared.read_archive(tier, request);
        let read = tokio::time::timeout_at(self.deadline, read).await;
        let read = read.map_err(|_| Gap::ArchiveTime)?;
        if let Ok(read) = &read
            && request.is_verified()
        {
            self.shared.cold.pieces.keep(request, &read.pieces);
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
                StoreError::NotFound(_) => Gap::unreadable("the store lacks their objects"),
                StoreError::WrongBytes(_) => Gap::unreadable("the store returns wrong bytes"),
                error => {
                    used.failures += 1;
                    Gap::unreadable(error)
                }
            };
            used.last_failure = Some(failure.clone());
            failure
        })
    }

    /// The field `cold` of the receipt.
    pub(crate) fn reads(&self) -> Option<ColdReads> {
        let used = self.used.lock();
        let reads = ColdReads {
            archives: used.archives.len() as u64,
            requests: used.requests,
            bytes: used.bytes,
        };
        (used.is_in_range || reads != ColdReads::default()).then_some(reads)
    }
}

impl Used {
    pub(crate) fn new(limits: &EffectiveLimits, share: &Share, needed: Bucket) -> Self {
        let own = |limit| limits.value(limit).unwrap_or(u64::MAX) / u64::from(share.sharers.max(1));
        Self {
            most_requests: own(Limit::ColdRequests).saturating_sub(share.earlier.requests),
            most_bytes: own(Limit::ColdBytes).saturating_sub(share.earlier.bytes),
            needed,
            ..Self::default()
        }
    }

    /// The share of the whole bound that some reads take, by the limit that they reach first.
    #[allow(clippy::cast_precision_loss)] // an estimate
    pub(crate) fn share_of(&self, requests: u64, bytes: u64) -> f64 {
        let share = |some: u64, all: u64| some as f64 / all.max(1) as f64;
        share(requests, self.most_requests).max(share(bytes, self.most_bytes))
    }

    /// The share of the whole bound that is left.
    pub(crate) fn left(&self) -> f64 {
        1.0 - self.share_of(self.requests, self.bytes)
    }

    /// Counts a request, unless the query may not send it.
    fn take(&mut self, bytes: u64) -> Result<(), Gap> {
        let has_failed = self.failures >= MAX_COLD_FAILURES;
        if let Some(failure) = self.last_failure.as_ref().filter(|_| has_failed) {
            return Err(failure.clone());
        }
        if self.requests >= self.most_requests || self.bytes + bytes > self.most_bytes {
            self.is_at_bound = true;
            return Err(Gap::ArchiveBound);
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
        let unused = || Used {
            most_requests: 20,
            most_bytes: 500,
            ..Used::default()
        };
        let mut used = unused();
        assert!((0..20).all(|_| used.take(1).is_ok()));
        assert_eq!(used.take(1), Err(Gap::ArchiveBound));
        let mut used = unused();
        assert_eq!(used.take(500), Ok(()));
        assert_eq!(used.take(1), Err(Gap::ArchiveBound));
        assert_eq!((used.requests, used.bytes), (1, 500));
        assert!(Gap::ArchiveBound.to_string().contains("cold restore"));
    }
}
