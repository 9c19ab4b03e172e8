//! Locates the fragments of many traces at once.

use std::ops::RangeInclusive;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};

use super::FragmentLocation;
use crate::block::error::{BlockError, panic_as_damage};
use crate::block::file::{BlockFile, Residency};
use crate::block::schema::Meta;
use crate::block::store::BlockStore;

impl BlockStore {
    /// The readable blocks from bucket `oldest` on, newest first, each with the way to ask its filter: the newest ones
    /// stay in memory.
    pub(crate) fn with_residency(
        &self,
        oldest: Bucket,
    ) -> impl Iterator<Item = (Arc<BlockFile>, Residency)> {
        let mut filter_bytes = 0usize;
        self.newest_first(oldest).into_iter().map(move |file| {
            filter_bytes = filter_bytes.saturating_add(file.filter_bytes());
            if filter_bytes <= self.options.filter_bytes {
                (file, Residency::Keep)
            } else {
                (file, Residency::ReadRow)
            }
        })
    }

    /// Bytes that the filters of all readable blocks would take in memory. May wait for a filter that is being loaded.
    #[must_use]
    pub fn all_filter_bytes(&self) -> usize {
        let files = self.newest_first(Bucket(0));
        files.iter().map(|file| file.filter_bytes()).sum()
    }

    /// The traces that the filters of the blocks with these buckets do not rule out. A filter that cannot be read rules
    /// out none.
    #[must_use]
    pub fn possible_in(
        &self,
        buckets: &[Bucket],
        tenant: &TenantId,
        mut traces: Vec<TraceId>,
    ) -> Vec<TraceId> {
        let oldest = buckets.iter().copied().min().unwrap_or(Bucket(u32::MAX));
        let files = Vec::from_iter(
            self.with_residency(oldest)
                .filter(|(file, _)| buckets.contains(&file.bucket)),
        );
        traces.retain(|trace| {
            files.iter().any(|(file, residency)| {
                panic_as_damage(|| file.may_hold(&self.open, tenant, *trace, *residency))
                    .unwrap_or(true)
            })
        });
        traces
    }

    /// The fragments of each trace, in the blocks from bucket `oldest` on that have spans with such starts.
    ///
    /// # Errors
    /// When a block cannot be read, or damage may hide a fragment.
    pub fn fragments_of_all(
        &self,
        oldest: Bucket,
        tenant: &TenantId,
        traces: &[(ShardId, TraceId)],
        starts: &RangeInclusive<UnixNanos>,
    ) -> Result<Vec<Vec<FragmentLocation>>, BlockError> {
        self.locate(oldest, tenant, traces, &|file| {
            let is_asked = overlaps(&file.meta(), starts);
            Vec::from_iter((0..traces.len()).take_while(|_| is_asked))
        })
    }

    /// The fragments of each trace whose summary in another node's block lacks no earlier spans. `times` are the start and
    /// the end that each summary states. Only a block with such starts can have that trace, or one with a divided trace.
    ///
    /// # Errors
    /// As [`Self::fragments_of_all`].
    pub fn fragments_of_copies(
        &self,
        tenant: &TenantId,
        traces: &[(ShardId, TraceId)],
        times: &[RangeInclusive<UnixNanos>],
    ) -> Result<Vec<Vec<FragmentLocation>>, BlockError> {
        self.locate(Bucket(0), tenant, traces, &|file| {
            let (meta, has_divided) = (file.meta(), self.may_have_divided(file));
            let asked = times.iter().enumerate();
            let asked = asked.filter(|(_, times)| has_divided || overlaps(&meta, times));
            asked.map(|(number, _)| number).collect()
        })
    }

    /// The fragments of each trace in the blocks from bucket `oldest` on. `asked` returns the indexes of the traces
    /// that a block may have.
    pub(crate) fn locate(
        &self,
        oldest: Bucket,
        tenant: &TenantId,
        traces: &[(ShardId, TraceId)],
        asked: &dyn Fn(&BlockFile) -> Vec<usize>,
    ) -> Result<Vec<Vec<FragmentLocation>>, BlockError> {
        panic_as_damage(|| {
            let mut found = vec![Vec::new(); traces.len()];
            for (file, residency) in self.with_residency(oldest) {
                let mut possible = Vec::new();
                for at in asked(&file) {
                    if let Some(trace) = traces.get(at)
                        && file.may_hold(&self.open, tenant, trace.1, residency)?
                    {
                        possible.push((*trace, at));
                    }
                }
                if possible.is_empty() {
                    continue;
                }
                let view = file.view(&self.open)?;
                let Some(number) = view.tenant(tenant)? else {
                    continue;
                };
                let keys = possible.iter().map(|(trace, _)| (number, trace.0, trace.1));
                let located = view.locators()?.of_traces(&Vec::from_iter(keys))?;
                for ((trace, at), located) in possible.into_iter().zip(located) {
                    let new = |one| FragmentLocation::new((file.bucket, tenant), trace, one);
                    if let Some(found) = found.get_mut(at) {
                        found.extend(located.into_iter().map(new));
                    }
                }
            }
            Ok(found)
        })
    }
}

/// Whether a block may have spans with such starts.
pub(super) fn overlaps(meta: &Meta, starts: &RangeInclusive<UnixNanos>) -> bool {
    meta.max_start >= starts.start().0 && meta.min_start <= starts.end().0
}
