//! Searches and name listings as every protocol answers them.

use spandrel_model::error::PortError;
use spandrel_model::ids::NodeId;
use spandrel_model::ports::Query;
use spandrel_model::search::{
    FoundTrace, NamesAnswer, NamesRequest, Receipt, SearchAnswer, SearchRequest,
};

use super::budget::{Budget, in_time};
use super::cut_results::CutResults;
use super::hints::{self, Found, Hints};

use super::survey::Selection;
use crate::input::query::next_cursor;
use crate::input::time::now;
use crate::limits::{DEFAULT_QUERY_TIMEOUT_MS, MAX_NAMED_REASONS};

/// The node of a missing part that no node has caused. Ids begin with 1.
pub(super) const NO_NODE: NodeId = NodeId(0);

/// A page of results.
pub(crate) struct ResultPage {
    /// The traces, each with the names of the limits that have cut it.
    pub(crate) traces: Vec<(FoundTrace, Vec<String>)>,
    pub(crate) next_cursor: Option<String>,
    pub(crate) hints: Hints,
    pub(crate) receipt: Receipt,
}

impl ResultPage {
    /// Runs a search.
    pub(crate) async fn search(
        query: &dyn Query,
        request: &SearchRequest,
        budget: Budget,
    ) -> Result<Self, PortError> {
        let answer = in_time(request.timeout_ms, query.search(request.clone())).await?;
        let next_cursor = next_cursor(&request.filter, &answer, request.order);
        Ok(Self::explain(query, request, answer, next_cursor, budget).await)
    }

    /// Marks the cut traces of an answer, and says what it cannot show.
    pub(crate) async fn explain(
        query: &dyn Query,
        request: &SearchRequest,
        answer: SearchAnswer,
        next_cursor: Option<String>,
        budget: Budget,
    ) -> Self {
        let cuts = CutResults::find(query, request, &answer.traces, budget).await;
        let mut hints = Hints::default();
        let drops = hints::deleted_drops(request, &answer.receipt);
        hints.sentences.extend(drops.into_iter().chain(cuts.hint()));
        Self {
            traces: answer
                .traces
                .into_iter()
                .map(|trace| cuts.mark(trace))
                .collect(),
            next_cursor,
            hints,
            receipt: up_to_now(answer.receipt),
        }
    }

    /// Looks for the reasons why a first page lacks traces. `selection` is the one that the page was searched with.
    pub(crate) async fn add_hints(
        &mut self,
        query: &dyn Query,
        request: &SearchRequest,
        selection: Option<Selection>,
        budget: Budget,
    ) {
        let count = self.traces.len();
        if request.cursor.is_some() {
            return;
        }
        let mut existing = self.receipt.clone();
        existing.accept_expired_drops();
        let is_complete = existing.is_complete() && self.next_cursor.is_none();
        let has_archives = self.receipt.cold.is_some();
        let found = match selection {
            _ if count >= request.limit && !has_archives => Found::Full,
            None | Some(Selection::All) if has_archives => Found::InArchives { count },
            None | Some(Selection::All) => Found::Traces { count, is_complete },
            Some(_) if has_archives => return,
            Some(_) => Found::Selected,
        };
        self.hints.extend(
            hints::for_search(
                query,
                request,
                (found, self.receipt.inspected_spans),
                budget,
            )
            .await,
        );
    }
}

/// Lists names.
pub(crate) async fn names(
    query: &dyn Query,
    request: NamesRequest,
) -> Result<NamesAnswer, PortError> {
    let mut answer = in_time(DEFAULT_QUERY_TIMEOUT_MS, query.names(request)).await?;
    answer.receipt = up_to_now(answer.receipt);
    Ok(answer)
}

/// Notes that the time ran out between two queries of one answer.
pub(crate) fn run_out(receipt: &mut Receipt) {
    receipt.add_reasons(NO_NODE, ["the time ran out".to_owned()]);
}

/// A sentence about the data that was not read, for protocols without a receipt.
pub(crate) fn unread(receipt: &Receipt) -> Option<String> {
    if receipt.is_complete() {
        return None;
    }
    let parts = receipt.missing.iter();
    let mut reasons: Vec<String> = parts
        .map(|part| match part.node {
            NO_NODE => part.reason.clone(),
            node => format!("node {}: {}", node.0, part.reason),
        })
        .collect();
    reasons.sort();
    reasons.dedup();
    reasons.truncate(MAX_NAMED_REASONS);
    Some(format!("some data was not read ({})", reasons.join("; ")))
}

/// The receipt as the client sees it: its range ends now, even if the search covered later times.
pub(super) fn up_to_now(receipt: Receipt) -> Receipt {
    Receipt {
        to: receipt.to.min(now().plus(1)).max(receipt.from),
        ..receipt
    }
}
