//! Finds the limits that have cut a trace, by the placeholders among its spans.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::TraceId;
use spandrel_model::limits::MAX_SEARCH_LIMIT;
use spandrel_model::otlp::{CUT_KEY, may_have_placeholders, visit_placeholders};
use spandrel_model::ports::Query;
use spandrel_model::predicate::Test;
use spandrel_model::search::{FoundTrace, SearchFilter, SearchOrder, SearchRequest};

use super::budget::{Budget, in_time};

/// The limits that have cut a trace, as far as its spans have been read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cuts(BTreeSet<&'static str>);

impl Cuts {
    /// Reads an encoded `TracesData`.
    pub(crate) fn add(&mut self, traces_data: &[u8]) {
        if may_have_placeholders(traces_data) {
            visit_placeholders(traces_data, &mut |limit| {
                self.0.insert(limit.name());
            });
        }
    }

    /// The names of the limits, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        self.0.iter().map(|name| (*name).to_owned()).collect()
    }
}

/// The cut traces among the results of a search.
#[derive(Default)]
pub(crate) struct CutResults {
    cuts: BTreeMap<TraceId, Cuts>,
    is_incomplete: bool,
}

impl CutResults {
    /// Summaries do not tell of placeholders, so this searches for them: once for each size limit that the tenant has,
    /// over the time in which the results start.
    pub(crate) async fn find(
        query: &dyn Query,
        request: &SearchRequest,
        found: &[FoundTrace],
        budget: Budget,
    ) -> Self {
        let mut results = Self::default();
        let starts = found.iter().map(|trace| trace.start);
        let Some((first, last)) = starts.clone().min().zip(starts.max()) else {
            return results;
        };
        for limit in query.size_limits(&request.tenant) {
            let search = SearchRequest {
                tenant: request.tenant.clone(),
                filter: SearchFilter {
                    query: Test::tag(CUT_KEY, limit.name()).into(),
                    from: first,
                    to: last.plus(1),
                    overlaps: false,
                },
                limit: MAX_SEARCH_LIMIT,
                order: SearchOrder::Newest,
                cursor: None,
                include_dropped: request.include_dropped,
                spans_per_set: 0,
                timeout_ms: budget.left_ms(),
            };
            let Ok(mut answer) = in_time(search.timeout_ms, query.search(search)).await else {
                results.is_incomplete = true;
                continue;
            };
            answer.receipt.accept_expired_drops();
            results.is_incomplete |= !answer.receipt.is_complete() || answer.next.is_some();
            for trace in answer.traces {
                results
                    .cuts
                    .entry(trace.trace_id)
                    .or_default()
                    .0
                    .insert(limit.name());
            }
        }
        results
    }

    /// The names of the limits that have cut a result.
    pub(crate) fn of(&self, trace: &FoundTrace) -> Vec<String> {
        self.cuts
            .get(&trace.trace_id)
            .map(Cuts::names)
            .unwrap_or_default()
    }

    /// Says so if a result may be cut although it is not marked.
    pub(crate) fn hint(&self) -> Option<String> {
        self.is_incomplete.then(|| {
            "a limit may have cut traces that are not marked here; each trace's own page tells"
                .to_owned()
        })
    }
}
