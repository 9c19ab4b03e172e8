//! Searches page by page, up to the limit of the request.

use std::collections::BTreeSet;

use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::limits::MAX_RESULT_SPANS;
use spandrel_model::query::{Spansets, Statement};
use spandrel_model::search::{FoundSpanset, FoundTrace, SearchFilter, SearchOrder, SearchRequest};

use super::attributes::attributes;
use super::coverage::Coverage;
use super::legacy;
use super::question::{Range, Source, count, statement};
use super::shown::Shown;
use crate::analysis::budget::in_time;
use crate::limits::{
    DEFAULT_SEARCH_LIMIT, DEFAULT_TEMPO_SPANS_PER_SET, MAX_TEMPO_TRACES, TEMPO_PAGE_TRACES,
};
use crate::wire::proto::tempo::{SearchResponse, ServiceStats, SpanSet, TraceSearchMetadata};

/// The unchecked input of a search. Counts of 0 are not given.
pub(super) struct SearchQuestion {
    pub(super) q: String,
    pub(super) tags: Vec<(String, String)>,
    /// Bounds of the trace's duration in nanoseconds.
    pub(super) min_duration: Option<u64>,
    pub(super) max_duration: Option<u64>,
    pub(super) range: Range,
    pub(super) limit: u32,
    pub(super) spans_per_set: u32,
}

impl SearchQuestion {
    fn query(&self) -> Result<Spansets, PortError> {
        let statement = match (self.q.trim().is_empty(), self.tags.is_empty()) {
            (true, true) => return Ok(Spansets::default()),
            (false, true) => statement(&self.q)?,
            (true, false) => statement(&legacy::to_traceql(&self.tags)?)?,
            (false, false) => {
                let message = "`q` and `tags` exclude each other: write all conditions in `q`";
                return Err(PortError::invalid("tags", message));
            }
        };
        match statement {
            Statement::Search(query) => Ok(query),
            Statement::Metrics(_) => {
                let message = "this query computes metrics, not traces: send it to \
                               /api/metrics/query_range or /api/metrics/query";
                Err(PortError::invalid("q", message))
            }
        }
    }
}

/// A search in progress.
pub(super) struct Search {
    source: Source,
    /// The request for the next page, if there is one.
    next: Option<SearchRequest>,
    shown: Shown,
    coverage: Coverage,
    limit: usize,
    /// The traces so far. One that gains an earlier span comes again on a later page.
    found: BTreeSet<TraceId>,
}

impl Search {
    /// Checks a question.
    pub(super) fn new(source: Source, question: &SearchQuestion) -> Result<Self, PortError> {
        let (min, max) = (question.min_duration, question.max_duration);
        if min.zip(max).is_some_and(|(min, max)| min > max) {
            let message = "`minDuration` is greater than `maxDuration`";
            return Err(PortError::invalid("minDuration", message));
        }
        let query = question.query()?;
        let shown = Shown::new(&query);
        let spans = question.spans_per_set;
        let spans = count("spss", spans, DEFAULT_TEMPO_SPANS_PER_SET, MAX_RESULT_SPANS)?;
        let query = query.within_duration(min, max);
        Ok(Self {
            next: Some(request(&source, query, question.range, spans)),
            source,
            shown,
            coverage: Coverage::new(),
            limit: count(
                "limit",
                question.limit,
                DEFAULT_SEARCH_LIMIT,
                MAX_TEMPO_TRACES,
            )?,
            found: BTreeSet::new(),
        })
    }

    /// The traces of the next page, with the metrics of all pages so far; `None` after the last page.
    pub(super) async fn next_page(&mut self) -> Result<Option<SearchResponse>, PortError> {
        let Some(mut request) = self.next.take() else {
            return Ok(None);
        };
        request.limit = self
            .limit
            .saturating_sub(self.found.len())
            .min(TEMPO_PAGE_TRACES);
        request.timeout_ms = self.source.budget.left_ms();
        let answer = self.source.query.search(request.clone());
        let mut answer = in_time(request.timeout_ms, answer).await?;
        answer.traces.retain(|one| self.found.insert(one.trace_id));
        self.coverage.add(answer.receipt);
        if answer.next.is_some() && self.found.len() < self.limit {
            if self.source.budget.is_over() || answer.next == request.cursor {
                self.coverage.run_out();
            } else {
                request.cursor = answer.next;
                self.next = Some(request);
            }
        }
        self.coverage.has_more = self.next.is_some();
        self.coverage
            .check(self.next.is_none() && self.found.is_empty())?;
        Ok(Some(SearchResponse {
            traces: answer
                .traces
                .into_iter()
                .map(|one| self.trace(one))
                .collect(),
            metrics: Some(self.coverage.search_metrics(self.found.len())),
        }))
    }

    fn trace(&self, found: FoundTrace) -> TraceSearchMetadata {
        let details = found.details.unwrap_or_default();
        let span_set = |set: &FoundSpanset| SpanSet {
            spans: set.spans.iter().map(|span| self.shown.span(span)).collect(),
            matched: set.matched,
            attributes: attributes(&set.attributes),
        };
        let span_sets: Vec<SpanSet> = details.spansets.iter().map(span_set).collect();
        let service_stats = details.services.into_iter().map(|counts| {
            let stats = ServiceStats {
                span_count: counts.spans,
                error_count: counts.errors,
            };
            (counts.service, stats)
        });
        TraceSearchMetadata {
            trace_id: found.trace_id.to_string(),
            root_service_name: found.root_service,
            root_trace_name: found.root_operation,
            start_time_unix_nano: found.start.0,
            duration_ms: u32::try_from(found.duration / 1_000_000).unwrap_or(u32::MAX),
            span_set: span_sets.first().cloned(),
            span_sets,
            service_stats: service_stats.collect(),
        }
    }
}

/// The request for the first page of the traces that overlap a range.
pub(super) fn request(
    source: &Source,
    query: Spansets,
    range: Range,
    spans_per_set: usize,
) -> SearchRequest {
    SearchRequest {
        tenant: source.tenant.clone(),
        filter: SearchFilter {
            query,
            from: range.start,
            to: range.search_end(),
            overlaps: true,
        },
        limit: TEMPO_PAGE_TRACES,
        order: SearchOrder::Newest,
        cursor: None,
        include_dropped: false,
        timeout_ms: source.budget.left_ms(),
        spans_per_set,
    }
}
