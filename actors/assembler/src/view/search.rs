//! Finds the first traces of a search among the entries of a shard.

use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use spandrel_model::ids::{Lsn, TenantId, TraceId};
use spandrel_model::predicate::Answer;
use spandrel_model::search::{Cursor, FoundTrace, SearchOrder};
use spandrel_model::search_plan::SearchPlan;

use super::{Depth, PolicyName, UnverifiedTrace, is_whole};
use crate::entry::{Entry, Phase};
use crate::state::ShardState;

/// A trace that matches a search, or may match it.
#[derive(Debug, Clone, PartialEq)]
pub enum MemoryHit {
    /// It matches, according to its entry.
    Meets(Box<FoundTrace>, UnverifiedTrace),
    /// Its spans must be read to know.
    Unverified(UnverifiedTrace),
}

/// Maximum number of hits from one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HitLimits {
    /// All hits.
    pub all: usize,
    /// Hits that match without reading spans. They are final results.
    pub meeting: usize,
}

/// A search within one shard.
#[derive(Debug, Clone)]
pub struct ShardSearch {
    pub tenant: TenantId,
    pub plan: Arc<SearchPlan>,
    pub order: SearchOrder,
    /// Return only traces after this position.
    pub cursor: Option<Cursor>,
    pub limits: HitLimits,
    pub include_dropped: bool,
    pub depth: Depth,
    /// If set, the only traces with a span that meets the conditions, among those whose records the journal has.
    pub only: Option<Arc<BTreeSet<TraceId>>>,
}

impl ShardSearch {
    /// Whether an entry can match, as far as its trace id shows.
    fn may_be(&self, entry: &Entry) -> bool {
        let only = self.only.as_ref().filter(|_| is_whole(entry));
        self.plan.admits_id(entry.trace_id)
            && only.is_none_or(|only| only.contains(&entry.trace_id))
    }
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct MemoryHits {
    /// In the order of the search.
    pub hits: Vec<MemoryHit>,
    /// The traces whose place is unknown, because blocks may have further spans of them.
    pub unplaced: Vec<UnverifiedTrace>,
    /// Traces whose versions in blocks are outdated, and must not become results.
    pub outgrown: Vec<TraceId>,
    /// There are more hits after the last one.
    pub more: bool,
    /// The verdicts in the journal up to this record are in effect. The actor of the shard sets it.
    pub in_effect: Lsn,
    /// Dropped traces that have an entry again because of late spans. Only set if the search includes dropped traces.
    pub dropped: Vec<TraceId>,
}

impl ShardState {
    /// Finds the first traces after the cursor that match the filter or may match it.
    #[must_use]
    pub fn search(&self, search: &ShardSearch, policy_name: PolicyName<'_>) -> MemoryHits {
        let ShardSearch {
            tenant,
            plan,
            cursor,
            limits,
            ..
        } = search;
        let mut found = MemoryHits::default();
        let Some(number) = self.tenants.iter().position(|known| known == tenant) else {
            return found;
        };
        let resolved = self.resolve(plan);
        // The top of the heap is the last of the best hits.
        let mut best: BinaryHeap<(Cursor, u32, bool)> = BinaryHeap::new();
        for (slot, entry) in (0u32..).zip(&self.slots) {
            let Some(entry) = entry
                .as_ref()
                .filter(|entry| entry.tenant as usize == number && search.depth.includes(entry))
            else {
                continue;
            };
            if entry.dropped_by().is_some() {
                if !search.include_dropped {
                    continue;
                }
                found.dropped.push(entry.trace_id);
            }
            let start = entry.earliest();
            if !is_whole(entry) {
                if search.may_be(entry) {
                    found.unplaced.push(self.unverified(entry, policy_name));
                }
                continue;
            }
            let place = search
                .order
                .place(entry.trace_id, start, entry.latest().since(start));
            let is_passed = !place.is_after(*cursor);
            // A version with fewer spans would be listed apart: later among the slowest, earlier among the newest.
            let has_other_place = match (&entry.phase, search.order) {
                (Phase::Kept(_), SearchOrder::Slowest) => is_passed,
                (Phase::Kept(kept), SearchOrder::Newest) => start < kept.record.start,
                _ => false,
            };
            let is_listed = has_other_place && resolved.judge(entry) != Answer::No;
            if (is_listed && search.may_be(entry)) || resolved.has_outgrown(entry) {
                found.outgrown.push(entry.trace_id);
            }
            if is_passed || !search.may_be(entry) {
                continue;
            }
            let answer = resolved.judge(entry);
            if answer == Answer::No {
                continue;
            }
            best.push((place, slot, answer == Answer::Yes));
            if best.len() > limits.all {
                best.pop();
                found.more = true;
            }
        }
        let matched = resolved.matched();
        let mut meeting = 0;
        for (_, slot, exact) in best.into_sorted_vec() {
            let Some(entry) = self.slots[slot as usize].as_ref() else {
                continue;
            };
            if exact && meeting == limits.meeting {
                found.more = true;
                break;
            }
            meeting += usize::from(exact);
            found.hits.push(if exact {
                let found = Box::new(self.found(entry, &matched, policy_name));
                MemoryHit::Meets(found, self.unverified(entry, policy_name))
            } else {
                MemoryHit::Unverified(self.unverified(entry, policy_name))
            });
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::query::Spansets;
    use spandrel_model::search::SearchFilter;

    use super::*;
    use crate::test_shard::{ERRORS_ONLY, TestShard, error_span, search_of, span, trace};

    #[test]
    fn a_kept_trace_that_is_too_long_or_was_listed_hides_its_copied_part() {
        let mut shard = TestShard::new(ERRORS_ONLY);
        shard.send(1, &[error_span(1, 0)]);
        shard.send(2, &[span(1, 0)]);
        shard.commit();
        let passed = Some(Cursor {
            rank: 1,
            trace_id: trace(9),
        });
        for (most, order, cursor, expected) in [
            (Some(1), SearchOrder::Newest, None, vec![trace(1)]),
            (None, SearchOrder::Slowest, passed, vec![trace(1)]),
            (None, SearchOrder::Slowest, None, vec![]),
            (None, SearchOrder::Newest, passed, vec![]),
        ] {
            let filter = SearchFilter::of(Spansets::default().within_duration(None, most));
            let search = ShardSearch {
                order,
                cursor,
                ..search_of(&filter, HitLimits { all: 9, meeting: 9 })
            };
            assert_eq!(
                shard.state.search(&search, &|_| "errors".into()).outgrown,
                expected
            );
        }
    }
}
