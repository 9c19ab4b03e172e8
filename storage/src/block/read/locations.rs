//! Locates the fragments of many traces at once.

use std::ops::RangeInclusive;
use std::sync::Arc;

use redb::ReadableTableMetadata;
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};

use super::{FragmentLocation, check_around, fragments_in};
use crate::block::error::{BlockError, panic_as_damage};
use crate::block::file::{BlockFile, Residency};
use crate::block::limits::LEAF_LOCATORS;
use crate::block::schema::{LOCATOR, Meta};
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
        panic_as_damage(|| {
            let mut found = vec![Vec::new(); traces.len()];
            for (file, residency) in self.with_residency(oldest) {
                if !overlaps(&file.meta(), starts) {
                    continue;
                }
                let mut possible = Vec::new();
                for (trace, found) in traces.iter().zip(&mut found) {
                    if file.may_hold(&self.open, tenant, trace.1, residency)? {
                        possible.push((*trace, found));
                    }
                }
                if possible.is_empty() {
                    continue;
                }
                let view = file.view(&self.open)?;
                let Some(number) = view.tenant(tenant)? else {
                    continue;
                };
                let locator = view.table(LOCATOR)?;
                // One walk over the table may be shorter than a walk over a leaf on each side of each trace.
                let all_rows = usize::try_from(locator.len()?).unwrap_or(usize::MAX);
                let is_walked = all_rows <= possible.len() * 2 * LEAF_LOCATORS;
                if is_walked {
                    check_around(&locator, (0, ShardId(0), TraceId([0; 16])), all_rows)?;
                }
                for (trace, found) in possible {
                    let key = (number, trace.0, trace.1);
                    let located = fragments_in(&locator, key)?.into_iter();
                    check_around(&locator, key, if is_walked { 0 } else { LEAF_LOCATORS })?;
                    let place = (file.bucket, tenant);
                    found.extend(located.map(|one| FragmentLocation::new(place, trace, one)));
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
