//! Filters of the traces in the newer runs of a block, without which a lookup reads a chunk of each run.
//!
//! They are only in memory, and only for the runs that this process has written. The oldest run has most traces, and no filter.

use std::sync::Arc;

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::LocatorKey;
use super::runs::Run;
use crate::bloom::Filter;

/// The start of a key that names its trace: tenant, shard and id.
const TRACE_BYTES: usize = 20;

pub(super) type Filtered = Vec<(Run, Arc<Filter>)>;

/// The filters of one block. A run never changes after its commit, so its filter holds for every reader.
#[derive(Debug, Default, Clone)]
pub(crate) struct RunFilters(Arc<Mutex<Filtered>>);

impl RunFilters {
    pub(super) fn all(&self) -> Filtered {
        self.0.lock().clone()
    }

    /// Keeps the filters of some runs, and adds one. This drops that of a run whose commit has failed.
    pub(super) fn replace(&self, kept: &[Run], new: Option<(Run, Filter)>) {
        let mut filters = self.0.lock();
        filters.retain(|(run, _)| kept.contains(run));
        filters.extend(new.map(|(run, filter)| (run, Arc::new(filter))));
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.lock().iter().map(|(_, it)| it.memory_bytes()).sum()
    }
}

pub(super) fn trace_hash(key: &LocatorKey) -> u64 {
    xxh3_64(&key[..TRACE_BYTES])
}

/// The hash of the trace to which all keys between these two belong, if there is one.
pub(super) fn only_trace(first: &LocatorKey, last: &LocatorKey) -> Option<u64> {
    (first[..TRACE_BYTES] == last[..TRACE_BYTES]).then(|| trace_hash(first))
}
