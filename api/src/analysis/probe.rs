//! Small questions that help to read or to explain a query. Each gives up at a deadline, and a failure is no answer.

use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::query::Spansets;
use spandrel_model::search::{
    NamesAnswer, NamesKind, NamesRequest, SearchAnswer, SearchFilter, SearchOrder, SearchRequest,
};
use tokio::time::timeout_at;

use super::budget::Budget;

/// The share of the remaining time that a search gets, in percent. In the rest its partial answer arrives.
const SEARCH_SHARE_PERCENT: u32 = 90;

/// The traces that are asked about, and the time for all questions.
#[derive(Clone, Copy)]
pub(crate) struct Probe<'a> {
    pub(crate) query: &'a dyn Query,
    pub(crate) tenant: &'a TenantId,
    /// The earliest start, and the end of the range.
    pub(crate) range: (UnixNanos, UnixNanos),
    pub(crate) include_dropped: bool,
    pub(crate) budget: Budget,
}

impl<'a> Probe<'a> {
    /// A probe of the open and kept traces.
    pub(crate) fn new(
        query: &'a dyn Query,
        tenant: &'a TenantId,
        range: (UnixNanos, UnixNanos),
        budget: Budget,
    ) -> Self {
        Self {
            query,
            tenant,
            range,
            include_dropped: false,
            budget,
        }
    }

    /// The same with a share of the remaining time.
    pub(super) fn share(self, percent: u32) -> Self {
        let budget = self.budget.share(percent);
        Self { budget, ..self }
    }

    /// The same with [`Budget::half`].
    pub(super) fn half(self) -> Self {
        let budget = self.budget.half();
        Self { budget, ..self }
    }

    pub(super) async fn names(
        &self,
        kind: NamesKind,
        prefix: &str,
        limit: usize,
    ) -> Option<NamesAnswer> {
        let request = NamesRequest {
            tenant: self.tenant.clone(),
            kind,
            from: self.range.0,
            to: self.range.1,
            limit,
            prefix: prefix.to_owned(),
        };
        if self.budget.is_over() {
            return None;
        }
        let names = timeout_at(self.budget.deadline(), self.query.names(request));
        names.await.ok()?.ok()
    }

    pub(super) async fn search(&self, query: Spansets, limit: usize) -> Option<SearchAnswer> {
        let request = SearchRequest {
            tenant: self.tenant.clone(),
            filter: SearchFilter {
                query,
                from: self.range.0,
                to: self.range.1,
                overlaps: false,
            },
            limit,
            order: SearchOrder::Newest,
            cursor: None,
            include_dropped: self.include_dropped,
            spans_per_set: 0,
            timeout_ms: self.budget.share(SEARCH_SHARE_PERCENT).left_ms(),
        };
        if self.budget.is_over() {
            return None;
        }
        let search = timeout_at(self.budget.deadline(), self.query.search(request));
        let mut answer = search.await.ok()?.ok()?;
        answer.receipt.accept_expired_drops();
        Some(answer)
    }

    /// Whether a trace matches; `None` if the search has failed or has not seen everything.
    pub(super) async fn finds(&self, query: Spansets) -> Option<bool> {
        let answer = self.search(query, 1).await?;
        let is_found = !answer.traces.is_empty();
        (is_found || answer.receipt.is_complete()).then_some(is_found)
    }
}
