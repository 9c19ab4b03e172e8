//! Explains a small result: names that do not exist, types that differ, and conditions that hold on different spans.
//!
//! Hints are made from the query tree, so they serve native parameters and TraceQL alike. They ask further questions
//! within [`HINT_TIMEOUT_MS`]. A search that has filled its page is only checked for renamed keys.

mod apart;
mod keys;
mod names;
mod parts;
pub(crate) mod policy;
mod renamed;
pub(crate) mod similar;
mod tree;
mod types;
pub(crate) mod units;

use spandrel_model::ports::Query;
use spandrel_model::query::{Statement, Value};
use spandrel_model::search::{Receipt, SearchRequest};
use spandrel_model::series::{SeriesAnswer, SeriesRequest};

use super::budget::Budget;
use super::probe::Probe;
use crate::dto::Suggestion;
use crate::input::time::format_second;
use crate::limits::{HINT_TIMEOUT_MS, LARGE_SEARCH_HINT_PERCENT, LARGE_SEARCH_SPANS};

/// A human-readable sentence without a full stop, and the query that it proposes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hint {
    sentence: String,
    query: Option<String>,
}

impl Hint {
    fn new(sentence: String, query: Option<Statement>) -> Self {
        let query = query.map(|query| query.to_string());
        Self { sentence, query }
    }

    /// A hint that ends with its query, for clients that show no suggestions.
    fn ending_with(sentence: &str, query: Statement) -> Self {
        Self::new(format!("{sentence}: {query}"), Some(query))
    }
}

/// The hints of an answer.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    pub(crate) sentences: Vec<String>,
    pub(crate) suggestions: Vec<Suggestion>,
}

impl Extend<Hint> for Hints {
    fn extend<I: IntoIterator<Item = Hint>>(&mut self, hints: I) {
        for Hint { sentence, query } in hints {
            self.suggestions.extend(query.map(|query| Suggestion {
                hint: sentence.clone(),
                query,
            }));
            self.sentences.push(sentence);
        }
    }
}

/// The result of a search's first page.
#[derive(Debug, Clone, Copy)]
pub(super) enum Found {
    /// This many traces; there may be more if the receipt is not complete.
    Traces { count: usize, is_complete: bool },
    /// The page is full.
    Full,
    /// Only a selection of the traces, which says nothing about the conditions.
    Selected,
    /// This many traces, in a range with archives. Each probe repeats the requests to the cold store, so only
    /// renamed keys are tried.
    InArchives { count: usize },
}

/// The hints for the first page of a search.
pub(super) async fn for_search(
    query: &dyn Query,
    request: &SearchRequest,
    (found, inspected_spans): (Found, u64),
    budget: Budget,
) -> Vec<Hint> {
    let search = &request.filter.query;
    if search.is_everything() {
        return Vec::new();
    }
    let range = (request.filter.from, request.filter.to);
    let probe = Probe {
        include_dropped: request.include_dropped,
        ..Probe::new(query, &request.tenant, range, for_hints(budget))
    };
    let statement = Statement::Search(search.clone());
    // The user has an answer and waits for it, so only keys that are known to exist are tried, and briefly.
    let for_full_page = || {
        renamed::hint(probe.share(LARGE_SEARCH_HINT_PERCENT), &statement, |key| {
            query.knows_key(probe.tenant, key)
        })
    };
    let (count, is_complete) = match found {
        Found::Full => return Vec::from_iter(for_full_page().await),
        Found::Traces { count, is_complete } => (count, is_complete),
        Found::InArchives { count } if count >= request.limit => {
            return Vec::from_iter(for_full_page().await);
        }
        Found::InArchives { count } => {
            let renamed = renamed::hint(probe.half(), &statement, |_| true).await;
            return Vec::from_iter(
                renamed.or_else(|| parts::hint(&statement).filter(|_| count == 0)),
            );
        }
        Found::Selected => match probe.search(search.clone(), request.limit).await {
            Some(all) if all.traces.len() < request.limit => {
                (all.traces.len(), all.receipt.is_complete())
            }
            _ => return Vec::from_iter(for_full_page().await),
        },
    };
    // Most hints search for similar conditions. Without a match, each would read as much again.
    let is_large = inspected_spans >= LARGE_SEARCH_SPANS;
    let share = if is_large {
        LARGE_SEARCH_HINT_PERCENT
    } else {
        100
    };
    let mut hints =
        Vec::from_iter(renamed::hint(probe.share(share).half(), &statement, |_| true).await);
    if count == 0
        && hints.is_empty()
        && let Some(hint) = missing_name(probe.half(), &statement).await
    {
        return vec![hint];
    }
    let probe = probe.share(share);
    hints.extend(types::for_query(probe.half(), &statement).await);
    if is_complete {
        hints.extend(apart::hint(probe, search, count, request.limit).await);
    }
    if count == 0 && hints.is_empty() {
        hints.extend(other_text(probe, &statement).await);
    }
    hints
}

/// The hints for series. Names are looked up only if they count nothing or a label is missing in all of them; values of
/// another type may be missing from any.
pub(super) async fn for_series(
    query: &dyn Query,
    request: &SeriesRequest,
    answer: &SeriesAnswer,
    budget: Budget,
) -> Vec<Hint> {
    let mut samples = answer.series.iter().flat_map(|series| &series.samples);
    let is_blank = samples.all(|(_, value)| *value == 0.0 || value.is_nan());
    let is_nil = |(_, value): &(String, Value)| *value == Value::Nil || *value == "nil".into();
    let is_ungrouped = matches!(&*answer.series, [only] if only.labels.iter().any(is_nil));
    let (from, last) = request.steps.covered();
    let probe = Probe::new(
        query,
        &request.tenant,
        (from, last.plus(1)),
        for_hints(budget),
    );
    let statement = Statement::Metrics(request.query.clone());
    let may_exist = |key: &str| is_blank || query.knows_key(probe.tenant, key);
    let mut hints = Vec::from_iter(renamed::hint(probe.half(), &statement, may_exist).await);
    if answer.receipt.cold.is_some() {
        // See `Found::InArchives`.
        hints.extend(parts::hint(&statement).filter(|_| is_blank && hints.is_empty()));
        return hints;
    }
    if (is_blank || is_ungrouped)
        && hints.is_empty()
        && let Some(hint) = missing_name(probe.half(), &statement).await
    {
        return vec![hint];
    }
    hints.extend(types::for_query(probe.half(), &statement).await);
    if is_blank && hints.is_empty() {
        hints.extend(other_text(probe, &statement).await);
    }
    hints
}

/// The part of the time of a query that its hints may take.
fn for_hints(budget: Budget) -> Budget {
    Budget::new(HINT_TIMEOUT_MS.min(budget.left_ms()))
}

/// A hint about the first service, operation or key of a query that no trace in the range has.
async fn missing_name(probe: Probe<'_>, query: &Statement) -> Option<Hint> {
    match names::service_or_operation(probe, query).await {
        None => keys::hint(probe, query).await,
        hint => hint,
    }
}

/// A hint about a text of the query that may have been meant otherwise.
async fn other_text(probe: Probe<'_>, query: &Statement) -> Option<Hint> {
    let similar = names::similar_value(probe, query).await;
    similar.or_else(|| parts::hint(query))
}

/// Says since when dropped traces are known.
pub(super) fn deleted_drops(request: &SearchRequest, receipt: &Receipt) -> Option<String> {
    let since = receipt.dropped_since;
    let is_asked_for = request.include_dropped && request.filter.from < since;
    is_asked_for.then(|| {
        let since = format_second(since);
        format!("dropped traces are known since {since}; older ones are forgotten")
    })
}
