//! Continues a search that has stopped early, and joins its pages into one answer.

use std::fmt::Display;

use spandrel_actors::NEXT_PAGE_GOES_ON;
use spandrel_api::client::{SearchParameters, keep_slowest};
use spandrel_api::dto::{ColdReads, MissingPart, SearchResponse};
use spandrel_api::time::format_second;
use spandrel_model::amount::counted;

use crate::output::warn;
use crate::progress::ProgressLine;

/// Asks for pages until the limit or the end of the range is reached. If a later request fails, it returns what it has,
/// with the cursor.
pub(super) async fn search_to_limit<Error: Display>(
    first: &SearchParameters,
    ask: impl AsyncFn(SearchParameters) -> Result<SearchResponse, Error>,
) -> Result<SearchResponse, Error> {
    let (mut search, mut line) = (first.clone(), ProgressLine::new());
    let mut found = ask(search.clone()).await?;
    while found.next_cursor.is_some()
        && found.next_cursor != search.cursor
        && (found.rest_before.is_some() || found.receipt.missing.iter().any(is_after_cursor))
    {
        let count = u32::try_from(found.traces.len()).unwrap_or(u32::MAX);
        let room = first.limit.unwrap_or_default().saturating_sub(count);
        if room == 0 {
            leave_to_next_page(&mut found);
            break;
        }
        (search.limit, search.cursor) = (Some(room), found.next_cursor.clone());
        let Some(page) = next_page(&mut line, &found, ask(search.clone())).await else {
            break;
        };
        append(&mut found, page);
    }
    Ok(found)
}

/// Searches the times that the receipt names as missing, as long as they get fewer. Any of them may have the slowest trace.
pub(super) async fn search_slowest<Error: Display>(
    first: &SearchParameters,
    ask: impl AsyncFn(SearchParameters) -> Result<SearchResponse, Error>,
) -> Result<SearchResponse, Error> {
    let (mut search, mut line) = (first.clone(), ProgressLine::new());
    let mut found = search_to_limit(first, &ask).await?;
    (search.from, search.to) = (Some(found.receipt.from.0), Some(found.receipt.to.0));
    while let Some(rest) = found.receipt.missing.iter().map(|part| part.to).max()
        && rest > found.receipt.from
        && Some(rest.0) < search.to
    {
        (search.to, found.rest_before) = (Some(rest.0), Some(rest));
        let Some(page) = next_page(&mut line, &found, search_to_limit(&search, &ask)).await else {
            break;
        };
        let cursor = found.next_cursor.take();
        append(&mut found, page);
        keep_slowest(&mut found, cursor.as_deref(), first);
    }
    found.rest_before = None;
    Ok(found)
}

/// Shows how far the search has come while it waits for a page, and warns if that fails.
async fn next_page<Error: Display>(
    line: &mut ProgressLine,
    found: &SearchResponse,
    page: impl Future<Output = Result<SearchResponse, Error>>,
) -> Option<SearchResponse> {
    let traces = counted(
        u32::try_from(found.traces.len()).unwrap_or(u32::MAX),
        "trace",
        "traces",
    );
    line.show(&match found.rest_before {
        Some(rest) => format!("{traces}, searched back to {}", format_second(rest.0)),
        None => format!("{traces}, searching on"),
    });
    let page = page.await.map_err(|error| {
        line.clear();
        warn(&[format!("the search could not be continued: {error}")]);
    });
    page.ok()
}

fn is_after_cursor(part: &MissingPart) -> bool {
    part.reason.ends_with(NEXT_PAGE_GOES_ON)
}

/// Removes the missing parts that the next page covers.
fn leave_to_next_page(found: &mut SearchResponse) {
    let receipt = &mut found.receipt;
    // A receipt can be incomplete without naming a part.
    if !receipt.missing.is_empty() {
        receipt
            .missing
            .retain(|part| Some(part.to) > found.rest_before && !is_after_cursor(part));
        receipt.complete = receipt.missing.is_empty();
    }
}

fn append(found: &mut SearchResponse, mut page: SearchResponse) {
    leave_to_next_page(found);
    // The reasons for an empty result no longer hold.
    if found.traces.is_empty() && !page.traces.is_empty() {
        (found.hints, found.suggestions) = Default::default();
    }
    add_new(&mut found.hints, page.hints);
    // A trace that gains an earlier span moves to a later page.
    page.traces
        .retain(|new| found.traces.iter().all(|old| old.trace_id != new.trace_id));
    found.traces.extend(page.traces);
    (found.next_cursor, found.rest_before) = (page.next_cursor, page.rest_before);

    let (sum, added) = (&mut found.receipt, page.receipt);
    add_new(&mut sum.missing, added.missing);
    sum.complete &= added.complete;
    sum.store_unchecked |= added.store_unchecked;
    sum.inspected_spans = sum.inspected_spans.saturating_add(added.inspected_spans);
    sum.inspected_bytes = sum.inspected_bytes.saturating_add(added.inspected_bytes);
    sum.cold = sum
        .cold
        .into_iter()
        .chain(added.cold)
        .reduce(|a, b| ColdReads {
            archives: a.archives.saturating_add(b.archives),
            requests: a.requests.saturating_add(b.requests),
            bytes: a.bytes.saturating_add(b.bytes),
        });
}

fn add_new<T: PartialEq>(known: &mut Vec<T>, mut added: Vec<T>) {
    added.retain(|one| !known.contains(one));
    known.extend(added);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A page of the times 0 to 99 with a trace for each letter. `rest` is its cursor too, and its gaps end at `gaps`.
    fn page(ids: &str, rest: Option<&str>, gaps: &[&str]) -> SearchResponse {
        let trace = |id| {
            json!({
                "traceId": id, "rootService": "", "rootOperation": "", "startTime": "0", "durationMs": 1.0,
                "status": "ok", "spanCount": 1, "errorCount": 0, "services": [], "state": "kept", "matchedSpans": [],
            })
        };
        let part = |to| json!({"node": "1", "shards": [], "from": "0", "to": to, "reason": ""});
        let page = json!({
            "traces": Vec::from_iter(ids.chars().map(trace)), "nextCursor": rest, "restBefore": rest,
            "receipt": {
                "complete": gaps.is_empty(), "missing": Vec::from_iter(gaps.iter().map(part)),
                "from": "0", "to": "99", "indexWatermark": "0", "inspectedSpans": "0", "inspectedBytes": "0",
            },
        });
        serde_json::from_value(page).unwrap()
    }

    /// Searches for three traces. The request after the last page fails.
    async fn joined(pages: &[SearchResponse]) -> SearchResponse {
        let ask = async |search: SearchParameters| {
            let is_before = |page: &SearchResponse| {
                search.cursor.is_some() && page.next_cursor == search.cursor
            };
            let at = pages.iter().position(is_before).map_or(0, |at| at + 1);
            let mut page = pages.get(at).cloned().ok_or("busy")?;
            page.traces.truncate(search.limit.unwrap() as usize);
            Ok::<_, &str>(page)
        };
        let first = SearchParameters {
            limit: Some(3),
            ..SearchParameters::default()
        };
        search_to_limit(&first, ask).await.unwrap()
    }

    fn stopped(ids: &str, rest: &str) -> SearchResponse {
        page(ids, Some(rest), &[rest])
    }

    #[tokio::test]
    async fn a_search_goes_on_to_its_end_or_its_limit_and_is_complete() {
        let pages = [stopped("a", "70"), stopped("", "40"), page("ab", None, &[])];
        assert_eq!(joined(&pages).await, page("ab", None, &[]));
        let pages = [stopped("ab", "70"), stopped("cd", "40")];
        assert_eq!(joined(&pages).await, page("abc", Some("40"), &[]));
    }

    #[tokio::test]
    async fn the_slowest_of_all_parts_of_the_range_are_joined() {
        // Each digit is the id and the duration of a trace.
        let part = |ids, gaps| {
            let mut page = page(ids, None, gaps);
            for trace in &mut page.traces {
                trace.duration_ms = trace.trace_id.parse().unwrap();
                trace.trace_id = trace.trace_id.repeat(32);
            }
            page
        };
        for (last_gaps, limit, ids) in [
            (&[][..], 3, "975"),
            (&[], 5, "97521"),
            (&["40"], 5, "97521"),
        ] {
            let pages = [
                part("52", &["70"]),
                part("751", &["30", "40"]),
                part("9", last_gaps),
            ];
            let ask = async |search: SearchParameters| {
                let ends_there = |page: &SearchResponse| {
                    page.receipt
                        .missing
                        .iter()
                        .any(|part| Some(part.to.0) == search.to)
                };
                Ok::<_, &str>(
                    pages[pages.iter().position(ends_there).map_or(0, |at| at + 1)].clone(),
                )
            };
            let first = SearchParameters {
                limit: Some(limit),
                ..SearchParameters::default()
            };
            let mut found = search_slowest(&first, ask).await.unwrap();
            assert_eq!(found.next_cursor.take().is_some(), limit == 3);
            assert_eq!(found, part(ids, last_gaps));
        }
    }

    #[tokio::test]
    async fn a_search_for_the_slowest_follows_a_cursor_only_if_that_leads_to_its_gap() {
        let mut pages = [page("a", Some("70"), &["99"]), page("b", None, &[])];
        pages[0].rest_before = None;
        assert_eq!(joined(&pages).await, pages[0]);
        pages[0].receipt.missing[0].reason += NEXT_PAGE_GOES_ON;
        assert_eq!(joined(&pages).await, page("ab", None, &[]));
    }

    #[tokio::test]
    async fn gaps_that_no_later_page_has_covered_remain() {
        let pages = [page("a", Some("70"), &["70", "71"]), page("b", None, &[])];
        assert_eq!(joined(&pages).await, page("ab", None, &["71"]));
        let pages = [stopped("a", "70"), stopped("b", "40")];
        assert_eq!(joined(&pages).await, stopped("ab", "40"));
        let pages = [stopped("a", "70"), stopped("", "70")];
        assert_eq!(joined(&pages).await, stopped("a", "70"));
    }
}
