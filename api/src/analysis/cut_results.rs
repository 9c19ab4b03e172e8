//! Marks the cut traces among the results of a search, and corrects their counts. Results come from summaries, which take
//! a placeholder for a span like any other.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{SpanId, TraceId, UnixNanos};
use spandrel_model::limits::{MAX_MATCHED_SPANS, MAX_QUERY_CONDITIONS, MAX_SEARCH_LIMIT};
use spandrel_model::otlp::{CUT_KEY, RawSpan, visit_spans};
use spandrel_model::ports::{Query, TraceReader};
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::{Field, Spansets};
use spandrel_model::search::{FoundTrace, SearchFilter, SearchOrder, SearchRequest};
use tokio::time::timeout_at;

use super::budget::{Budget, in_time};
use super::distinct::DistinctReader;
use super::read::lookup;
use super::slots::offloaded;

/// The cut traces among the results of a search.
pub(super) struct CutResults<'a> {
    query: &'a dyn Query,
    request: &'a SearchRequest,
    budget: Budget,
    traces: BTreeMap<TraceId, CutTrace>,
    is_incomplete: bool,
}

#[derive(Default)]
struct CutTrace {
    limits: BTreeSet<&'static str>,
    placeholders: Vec<SpanId>,
    /// Its spans and errors, if they were counted again.
    counts: Option<(u32, u32)>,
}

impl<'a> CutResults<'a> {
    /// Searches for placeholders once for each size limit that the tenant has. Cut traces are large, so only those that may
    /// have a span twice are read.
    pub(super) async fn find(
        query: &'a dyn Query,
        request: &'a SearchRequest,
        found: &[FoundTrace],
        budget: Budget,
    ) -> Self {
        let mut results = Self {
            query,
            request,
            budget,
            traces: BTreeMap::new(),
            is_incomplete: false,
        };
        let starts = BTreeMap::from_iter(found.iter().map(|trace| (trace.trace_id, trace.start)));
        for limit in query.size_limits(&request.tenant) {
            let is_cut = Test::tag(CUT_KEY, limit.name()).into();
            for trace in results.search_among(&starts, is_cut).await {
                let cut = results.traces.entry(trace.trace_id).or_default();
                cut.limits.insert(limit.name());
                cut.placeholders.extend(trace.matched_spans);
            }
        }
        for trace_id in results.with_replaced_placeholders(starts).await {
            let counts = timeout_at(budget.deadline(), results.count(trace_id)).await;
            let counts = counts.ok().flatten();
            results.is_incomplete |= counts.is_none();
            results.traces.entry(trace_id).or_default().counts = counts;
        }
        results
    }

    /// The traces in which another span may have the id of a placeholder.
    async fn with_replaced_placeholders(
        &mut self,
        mut starts: BTreeMap<TraceId, UnixNanos>,
    ) -> BTreeSet<TraceId> {
        starts.retain(|trace_id, _| self.traces.contains_key(trace_id));
        let (mut doubted, mut rejected) = (BTreeSet::new(), Vec::new());
        for (trace_id, cut) in &self.traces {
            // Both limits may have rejected the same span, or the search has not listed all placeholders.
            if cut.limits.len() > 1 || !(1..MAX_MATCHED_SPANS).contains(&cut.placeholders.len()) {
                doubted.insert(*trace_id);
            } else {
                rejected.extend(cut.placeholders.iter().map(|id| (*trace_id, *id)));
            }
        }
        for some in rejected.chunks(MAX_QUERY_CONDITIONS / 4) {
            let query = Spansets::Filter(Predicate::All(vec![
                Predicate::one_of(&Field::TraceId, some.iter().map(|ids| ids.0)),
                Predicate::one_of(&Field::SpanId, some.iter().map(|ids| ids.1)),
                Predicate::no_placeholder(),
            ]));
            let found = self.search_among(&starts, query).await;
            doubted.extend(found.iter().map(|trace| trace.trace_id));
        }
        doubted
    }

    /// Searches over the time in which some traces start, and returns those of them that match.
    async fn search_among(
        &mut self,
        starts: &BTreeMap<TraceId, UnixNanos>,
        query: Spansets,
    ) -> Vec<FoundTrace> {
        let Some((first, last)) = starts.values().min().zip(starts.values().max()) else {
            return Vec::new();
        };
        let mut search = SearchRequest {
            tenant: self.request.tenant.clone(),
            filter: SearchFilter {
                query,
                from: *first,
                to: last.plus(1),
                overlaps: false,
            },
            limit: MAX_SEARCH_LIMIT,
            order: SearchOrder::Newest,
            cursor: None,
            include_dropped: self.request.include_dropped,
            spans_per_set: 0,
            timeout_ms: self.budget.left_ms(),
        };
        let mut found = Vec::new();
        while !self.budget.is_over()
            && let Ok(mut answer) =
                in_time(search.timeout_ms, self.query.search(search.clone())).await
        {
            answer.receipt.accept_expired_drops();
            self.is_incomplete |= !answer.receipt.is_complete();
            let traces = answer.traces.into_iter();
            found.extend(traces.filter(|trace| starts.contains_key(&trace.trace_id)));
            if answer.next.is_none() || found.len() >= starts.len() {
                return found;
            }
            (search.cursor, search.timeout_ms) = (answer.next, self.budget.left_ms());
        }
        self.is_incomplete = true;
        found
    }

    /// The spans and errors of a trace; `None` if it cannot be read whole.
    async fn count(&self, trace_id: TraceId) -> Option<(u32, u32)> {
        let trace = lookup(self.query, &self.request.tenant, trace_id).await;
        let trace = trace.ok().filter(|trace| trace.is_complete())?;
        let (mut reader, mut counts) = (DistinctReader::new(trace.reader), (0, 0));
        while let Some(piece) = reader.next().await.ok()? {
            let add = move || {
                // The reader has refused malformed spans.
                let _ = visit_spans(&piece, &mut |_, span| {
                    counts.0 += 1;
                    counts.1 += u32::from(RawSpan::read(span).status == StatusCode::Error);
                });
                Ok(counts)
            };
            counts = offloaded(add).await.ok()?;
        }
        Some(counts)
    }

    /// A result with each span counted once, and the names of the limits that have cut it.
    pub(super) fn mark(&self, mut trace: FoundTrace) -> (FoundTrace, Vec<String>) {
        let Some(cut) = self.traces.get(&trace.trace_id) else {
            return (trace, Vec::new());
        };
        if let Some(counts) = cut.counts {
            (trace.span_count, trace.error_count) = counts;
        }
        (trace, cut.limits.iter().map(ToString::to_string).collect())
    }

    /// Says so if a result may lack its mark or its correction.
    pub(super) fn hint(&self) -> Option<String> {
        self.is_incomplete.then(|| {
            "a limit may have cut traces that are not marked here, or that show a span too many; each trace's own page tells"
                .to_owned()
        })
    }
}
