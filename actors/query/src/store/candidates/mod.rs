//! Nominates the traces that may match a search, in its order, each once.
//!
//! The place of a candidate comes from some version of its trace, and only its verification tells the true one. Invariant:
//! a matching trace is nominated at its true place or before it.

pub(crate) mod archived;
pub(crate) mod local;
pub(crate) mod parts;
pub(crate) mod planned;
pub(crate) mod sampled;
mod sampled_part;

use std::cmp::Reverse;
use std::sync::Arc;

use spandrel_assembler::{MemoryHit, MemoryHits, UnverifiedTrace};
use spandrel_model::ids::{Lsn, ShardId};
use spandrel_model::search::{Cursor, FoundTrace, SearchOrder};
use spandrel_model::summary::TraceSummary;
use spandrel_storage::index::IndexHit;

use self::archived::ArchivedCandidates;
use self::local::LocalCandidates;
use self::planned::PlannedSearch;
use super::Store;
use super::task::Task;
use super::traces::Located;
use crate::coverage::Fault;
use crate::limits::{SEARCH_GROUP, VERIFIED_TOGETHER};

/// A trace that may be a result.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub(crate) key: Cursor,
    pub(crate) origin: Origin,
    /// The trace meets the conditions. If false, its spans must be read.
    pub(crate) exact: bool,
}

/// The source of a candidate, best first: if several have the trace, the first one is used.
#[derive(Debug, Clone)]
pub(crate) enum Origin {
    /// An entry in a shard's memory that meets the conditions.
    Live(Box<(FoundTrace, UnverifiedTrace)>),
    /// An entry in a shard's memory whose spans must be read.
    Unverified(UnverifiedTrace),
    /// A summary that is not indexed yet.
    Recent(Arc<TraceSummary>),
    /// The index, or a scan of pages or their summaries.
    Stored { shard: ShardId, fragment: Lsn },
    /// A sample of archives, which has found its parts already.
    Sampled(Box<Located>),
}

impl Origin {
    pub(crate) fn rank(&self) -> (u8, Reverse<(u64, u64)>) {
        match self {
            Self::Live(_) | Self::Unverified(_) => (0, Reverse((0, 0))),
            Self::Recent(summary) => (1, Reverse(summary.fragment.age())),
            Self::Stored { fragment, .. } => (2, Reverse(fragment.age())),
            Self::Sampled(_) => (2, Reverse((0, 0))),
        }
    }
}

impl Candidate {
    /// What its shard knows of it, if it has spans in the journal.
    pub(crate) fn live(&self) -> Option<&UnverifiedTrace> {
        match &self.origin {
            Origin::Live(live) => Some(&live.1),
            Origin::Unverified(trace) => Some(trace),
            Origin::Recent(_) | Origin::Stored { .. } | Origin::Sampled(_) => None,
        }
    }

    /// A trace of the journal whose spans must be read.
    pub(crate) fn unverified(trace: UnverifiedTrace, order: SearchOrder) -> Self {
        Self {
            key: trace.place(order),
            origin: Origin::Unverified(trace),
            exact: false,
        }
    }

    /// A trace in a block that may match by its summary.
    pub(crate) fn stored(summary: &TraceSummary, request: &PlannedSearch) -> Self {
        Self {
            key: request.place(summary),
            origin: Origin::Stored {
                shard: summary.shard,
                fragment: summary.fragment,
            },
            exact: false,
        }
    }

    /// A trace in archives.
    fn archived(store: &Store, key: Cursor) -> Self {
        Self {
            key,
            origin: Origin::Stored {
                shard: store.shard(key.trace_id),
                fragment: Lsn(0),
            },
            exact: false,
        }
    }

    pub(crate) fn indexed(hit: &IndexHit, order: SearchOrder) -> Self {
        Self {
            key: hit.place(order),
            origin: Origin::Stored {
                shard: hit.shard,
                fragment: hit.fragment,
            },
            exact: hit.exact,
        }
    }
}

/// The candidates of one source in a round.
pub(crate) struct Batch {
    /// In the total order. They may lie beyond the bound.
    pub(crate) candidates: Vec<Candidate>,
    /// All other candidates of the source come after this one; `None` if it has no others.
    pub(crate) bound: Option<Cursor>,
}

impl Batch {
    /// The first `limit` candidates, at least one, of all that a source found.
    pub(crate) fn of(mut candidates: Vec<Candidate>, limit: usize) -> Self {
        let order = |candidate: &Candidate| (candidate.key, candidate.origin.rank());
        let more = candidates.len() > limit;
        if more {
            candidates.select_nth_unstable_by_key(limit, order);
            candidates.truncate(limit);
        }
        candidates.sort_unstable_by_key(order);
        let last = candidates.last().map(|candidate| candidate.key);
        Self {
            bound: last.filter(|_| more),
            candidates,
        }
    }

    /// The candidates of a shard.
    pub(crate) fn live(found: MemoryHits, order: SearchOrder) -> Self {
        let candidates = found.hits.into_iter().map(|hit| match hit {
            MemoryHit::Meets(found, trace) => Candidate {
                key: order.place_of(&found),
                origin: Origin::Live(Box::new((*found, trace))),
                exact: true,
            },
            MemoryHit::Unverified(trace) => Candidate::unverified(trace, order),
        });
        let candidates: Vec<Candidate> = candidates.collect();
        let last = candidates.last().map(|candidate| candidate.key);
        Self {
            bound: last.filter(|_| found.more),
            candidates,
        }
    }
}

/// The candidates of a search in one store.
pub(crate) enum Candidates {
    Local(Task<LocalCandidates>),
    Archived(Box<ArchivedCandidates>),
}

impl Candidates {
    pub(crate) async fn new(
        store: &Arc<Store>,
        request: &Arc<PlannedSearch>,
    ) -> Result<Self, Fault> {
        Ok(if store.is_local() {
            Self::Local(LocalCandidates::start(store, request).await?)
        } else {
            Self::Archived(Box::new(ArchivedCandidates::start(store, request).await?))
        })
    }

    /// At most `room` further candidates, and possibly none. Nothing is loaded for places after `end`.
    pub(crate) async fn next(&mut self, room: usize, end: Option<Cursor>) -> Result<Batch, Fault> {
        match self {
            Self::Local(task) => LocalCandidates::next(task, room.min(SEARCH_GROUP)).await,
            Self::Archived(archived) => archived.next(room.min(VERIFIED_TOGETHER), end).await,
        }
    }
}
