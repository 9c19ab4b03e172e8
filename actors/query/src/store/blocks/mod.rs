//! The blocks of this node, with the shortcuts that they offer: the search index and the value index.

pub(crate) mod columns;
pub(crate) mod pages;
pub(crate) mod sift;
pub(crate) mod summaries;

use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::predicate::Predicate;
use spandrel_model::summary::TraceSummary;
use spandrel_storage::block::{BlockError, BlockInfo, BlockSnapshot, FragmentLocation, ListedPage};
use spandrel_storage::values::{Lookup, ValueHasher};

use super::Store;
use super::port::{block_error, storage_error};
use super::traces::TraceKey;
use crate::coverage::{ALL_TIMES, Gap, Starts};

type StoredTrace = (Option<TraceSummary>, Vec<FragmentLocation>);

impl Store {
    /// The blocks that the tenant keeps, the oldest first. Notes those that cannot be opened and may have spans from this
    /// time on.
    pub(crate) fn blocks(&self, from: UnixNanos) -> Result<Vec<BlockInfo>, PortError> {
        let mut blocks = self
            .shared
            .storage
            .blocks
            .buckets()
            .map_err(storage_error)?;
        let (oldest, first) = (
            self.shared.hidden_before(&self.tenant),
            self.first_bucket(from),
        );
        if blocks
            .iter()
            .any(|block| block.unopenable.is_some() && block.bucket >= first)
        {
            self.note(Gap::Damaged);
        }
        blocks.retain(|block| block.unopenable.is_none() && block.bucket >= oldest);
        blocks.sort_by_key(|block| block.bucket);
        Ok(blocks)
    }

    /// The fragments of a trace, without those in hours that have expired for its tenant.
    pub(crate) fn fragments(
        &self,
        (shard, trace_id): TraceKey,
    ) -> Result<Vec<FragmentLocation>, BlockError> {
        let oldest = self.shared.hidden_before(&self.tenant);
        self.shared
            .storage
            .blocks
            .fragments_since(oldest, &self.tenant, shard, trace_id)
    }

    /// [`Self::fragments`] for a search. A damaged locator is noted, so that the node still answers for its other data.
    pub(crate) fn readable_fragments(
        &self,
        key: TraceKey,
    ) -> Result<Vec<FragmentLocation>, PortError> {
        match self.fragments(key) {
            Err(error) if error.is_damage() => {
                self.note_in(Gap::damaged(error), &self.starts, Some(key.0));
                Ok(Vec::new())
            }
            found => found.map_err(block_error),
        }
    }

    /// [`Self::fragments`] for many traces, in all blocks or in those with such starts.
    pub(crate) fn fragments_of_all(
        &self,
        traces: &[TraceKey],
        starts: Option<&Starts>,
    ) -> Result<Vec<Vec<FragmentLocation>>, BlockError> {
        let (oldest, any) = (
            self.shared.hidden_before(&self.tenant),
            ALL_TIMES.0..=ALL_TIMES.1,
        );
        self.shared.storage.blocks.fragments_of_all(
            oldest,
            &self.tenant,
            traces,
            starts.unwrap_or(&any),
        )
    }

    /// The newest summary of each trace, if it has one. Damage is noted, and hides only the traces that it concerns.
    pub(crate) fn stored_summaries(
        &self,
        traces: impl Iterator<Item = TraceId>,
    ) -> Result<Vec<Option<TraceSummary>>, PortError> {
        Ok(self
            .stored_traces(traces)?
            .into_iter()
            .map(|(summary, _)| summary)
            .collect())
    }

    /// The same with the fragments of each trace.
    pub(crate) fn stored_traces(
        &self,
        traces: impl Iterator<Item = TraceId>,
    ) -> Result<Vec<StoredTrace>, PortError> {
        let traces = Vec::from_iter(traces.map(|id| (self.shard(id), id)));
        let fragments = match self.fragments_of_all(&traces, None) {
            Err(error) if error.is_damage() => {
                let each = traces.iter().map(|key| self.readable_fragments(*key));
                each.collect::<Result<_, _>>()?
            }
            found => found.map_err(block_error)?,
        };
        let summaries = self.shared.storage.blocks.newest_summaries(&fragments);
        let noted = summaries
            .into_iter()
            .zip(traces)
            .map(|(summary, key)| match summary {
                Err(error) if error.is_damage() => {
                    self.note_in(Gap::damaged(error), &self.starts, Some(key.0));
                    Ok(None)
                }
                summary => summary.map_err(block_error),
            });
        noted
            .zip(fragments)
            .map(|(summary, fragments)| Ok((summary?, fragments)))
            .collect()
    }

    /// Whether some of these starts lie so far after their hour that summaries may have the time of the arrival instead.
    pub(crate) fn is_far_ahead(&self, bucket: Bucket, starts: &Starts) -> bool {
        *starts.end()
            > bucket
                .start(self.port.bucket_nanos())
                .plus(MAX_TIME_AHEAD_NANOS)
    }

    /// A snapshot without blocks.
    pub(crate) fn snapshot(&self) -> BlockSnapshot {
        BlockSnapshot::new(Arc::clone(&self.shared.storage.blocks), self.tenant.clone())
    }

    /// The hashes by which value indexes find the spans that meet a condition.
    pub(crate) fn lookup(&self, predicate: &Predicate) -> Lookup {
        Lookup::of(predicate, &ValueHasher::new(&self.tenant))
    }

    /// Adds a block to a snapshot, unless it lacks the values of a condition. Returns its pages that may have a span with
    /// such a start which meets that.
    pub(crate) fn list_pages(
        &self,
        snapshot: &mut BlockSnapshot,
        block: &BlockInfo,
        (predicate, starts): (&Predicate, &Starts),
    ) -> Vec<ListedPage> {
        // Looked up before the list of pages is read: a seal replaces pages.
        let (values, lookup) = (&self.shared.storage.values, self.lookup(predicate));
        let found =
            (!lookup.is_empty()).then(|| values.pages(block.bucket, block.block_id, &lookup));
        if found
            .as_ref()
            .is_some_and(|found| found.excludes_all(block.last_page))
        {
            return Vec::new();
        }
        let listed = snapshot.add(block.bucket, starts, predicate, found.as_ref());
        let mut pages = self.unless_damaged(listed, block).unwrap_or_default();
        pages.sort_by_key(|page| *page.starts.end());
        pages
    }

    /// Notes an error of a block, unless its hour has expired or moved meanwhile.
    pub(crate) fn unless_damaged<T>(
        &self,
        read: Result<T, BlockError>,
        block: &BlockInfo,
    ) -> Option<T> {
        match read {
            Ok(value) => return Some(value),
            Err(BlockError::NoBlock { .. }) => {}
            Err(error) => self.note_in(Gap::damaged(error), &starts_of(block), None),
        }
        None
    }
}

pub(crate) fn starts_of(block: &BlockInfo) -> Starts {
    block.min_start..=block.max_start
}
