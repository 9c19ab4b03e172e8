//! `spandrel query tail`: prints traces when they end.
//!
//! Searches select traces by their start, so each poll has two parts. The first reads recent starts, back to the oldest
//! trace that was still open. The second searches earlier starts for the few traces that lasted long enough to have
//! ended just now.

use std::collections::BTreeMap;
use std::time::Duration;

use spandrel_api::client::{Client, SearchOptions, SearchParameters};
use spandrel_api::dto::FoundTrace;
use spandrel_api::time::{ms_to_nanos, nanos_to_ms, now};
use spandrel_model::ids::UnixNanos;
use tokio::time::Instant;

use super::connect;
use super::query::{options, parameters, render_hints, render_spans, row, with_place};
use crate::cli::SearchArgs;
use crate::output::print;

const MINUTE: u64 = 60 * UnixNanos::PER_SECOND;
/// Least range of a poll. Most traces are decided within seconds, and all within a minute and a half.
const RECENT_NANOS: u64 = 2 * MINUTE;
/// Most that the range is extended for a trace that is still open.
const OPEN_NANOS: u64 = 10 * MINUTE;
/// Longest time from the end of a trace to its decision.
const VERDICT_NANOS: u64 = 75 * UnixNanos::PER_SECOND;
/// Number of searches for earlier starts. Each range reaches four times as far back as the one before, eight hours in
/// total.
const LONG_PARTS: u32 = 4;
const PART_GROWTH: u64 = 4;
/// Traces per page, and most pages per poll of recent starts.
const PAGE_TRACES: u32 = 1_000;
const MAX_PAGES: usize = 10;
/// Number of printed traces to remember. Beyond it, only those of the last poll are kept.
const REMEMBERED_TRACES: usize = 100_000;
const LEAST_INTERVAL: Duration = Duration::from_millis(200);
/// Least pause after a poll, as a multiple of its duration, so that slow searches do not overload the node.
const PAUSE_FACTOR: u32 = 4;

/// Polls and prints the traces that have ended since the previous poll.
pub(super) async fn run(args: &SearchArgs, interval: Duration) -> anyhow::Result<()> {
    let client = connect(&args.client).await?;
    let mut tail = Tail {
        options: options(args),
        ..Tail::default()
    };
    let mut most = usize::try_from(args.limit).unwrap_or(usize::MAX);
    loop {
        let began = Instant::now();
        let found = tail.poll(&client, parameters(args)?).await?;
        let ended = tail.ended(found);
        // The limit applies only to traces that had ended before the first poll.
        let left_out = ended
            .len()
            .saturating_sub(std::mem::replace(&mut most, usize::MAX));
        for trace in ended.iter().skip(left_out) {
            if args.client.json {
                print(&format!("{}\n", serde_json::to_string(trace)?))?;
            } else {
                print(&format!(
                    "{}\n{}",
                    row(trace).join("  "),
                    render_spans(trace)
                ))?;
            }
        }
        let pause = interval.max(LEAST_INTERVAL);
        tokio::time::sleep(pause.max(began.elapsed() * PAUSE_FACTOR)).await;
    }
}

/// The results of earlier polls.
#[derive(Default)]
struct Tail {
    options: SearchOptions,
    polls: u64,
    /// The start of the oldest recent trace that was still open.
    oldest_open: Option<UnixNanos>,
    /// Printed traces, with the last poll that found them.
    shown: BTreeMap<String, u64>,
}

impl Tail {
    async fn poll(
        &mut self,
        client: &Client,
        search: SearchParameters,
    ) -> anyhow::Result<Vec<FoundTrace>> {
        let now = now();
        let from = self.recent_from(now, search.from);
        let mut recent = SearchParameters {
            from: Some(from),
            limit: Some(PAGE_TRACES),
            cursor: None,
            ..search
        };
        let mut found = Vec::new();
        for _ in 0..MAX_PAGES {
            let page = client.search_with(&recent, &self.options).await;
            let page = page.map_err(|error| with_place(error, "", &self.options))?;
            // Hints cost the node further searches, so only the first page asks for them.
            if !std::mem::replace(&mut self.options.without_hints, true) {
                eprint!("{}", render_hints(&page.hints, &page.suggestions));
            }
            found.extend(page.traces);
            recent.cursor = page.next_cursor;
            if recent.cursor.is_none() {
                break;
            }
        }
        let open = found.iter().filter(|trace| trace.state == "open");
        self.oldest_open = open.map(|trace| trace.start_time.0).min();
        recent.cursor = None;
        for part in long_parts(&recent, from, now, search.from) {
            found.extend(client.search_with(&part, &self.options).await?.traces);
        }
        Ok(found)
    }

    /// Start of the recent range. The first poll starts at the time that the user gave.
    fn recent_from(&self, now: UnixNanos, given: Option<UnixNanos>) -> UnixNanos {
        let recent = now.minus(RECENT_NANOS);
        let Some(given) = given else {
            return self.reaching_open(now, recent);
        };
        match self.polls {
            0 => given,
            _ => self.reaching_open(now, recent).max(given),
        }
    }

    fn reaching_open(&self, now: UnixNanos, recent: UnixNanos) -> UnixNanos {
        let open = self.oldest_open.unwrap_or(recent);
        open.max(now.minus(OPEN_NANOS)).min(recent)
    }

    /// Selects decided traces that were not yet printed, sorted by their end.
    fn ended(&mut self, found: Vec<FoundTrace>) -> Vec<FoundTrace> {
        self.polls += 1;
        let poll = self.polls;
        let decided = found.into_iter().filter(|trace| trace.state != "open");
        let is_new = |trace: &FoundTrace| self.shown.insert(trace.trace_id.clone(), poll).is_none();
        let mut ended: Vec<FoundTrace> = decided.filter(is_new).collect();
        if self.shown.len() > REMEMBERED_TRACES {
            self.shown.retain(|_, found_in| *found_in == poll);
        }
        ended.sort_by_key(|trace| {
            let start = trace.start_time.0;
            start.plus(ms_to_nanos(trace.duration_ms).unwrap_or_default())
        });
        ended
    }
}

/// The searches for traces that started before `until` and may have ended just now.
fn long_parts(
    recent: &SearchParameters,
    until: UnixNanos,
    now: UnixNanos,
    earliest: Option<UnixNanos>,
) -> Vec<SearchParameters> {
    let mut parts = Vec::new();
    let mut to = until;
    for _ in 0..LONG_PARTS {
        let age = now.since(to);
        let from = now.minus(age.saturating_mul(PART_GROWTH));
        let from = from.max(earliest.unwrap_or_default());
        let lasted = nanos_to_ms(age.saturating_sub(VERDICT_NANOS));
        let min_duration_ms = recent.min_duration_ms.unwrap_or(0.0).max(lasted);
        let is_too_long = recent
            .max_duration_ms
            .is_some_and(|most| most < min_duration_ms);
        if from >= to || is_too_long {
            break;
        }
        parts.push(SearchParameters {
            from: Some(from),
            to: Some(to),
            min_duration_ms: Some(min_duration_ms),
            ..recent.clone()
        });
        to = from;
    }
    parts
}

#[cfg(test)]
mod tests {
    use spandrel_api::time::Instant as StartTime;

    use super::*;

    const NOW: UnixNanos = UnixNanos(1_000_000 * UnixNanos::PER_SECOND);

    fn found(id: &str, state: &str, ago_nanos: u64, duration_ms: f64) -> FoundTrace {
        FoundTrace {
            trace_id: id.to_owned(),
            root_service: String::new(),
            root_operation: String::new(),
            root_is_guessed: false,
            start_time: StartTime(NOW.minus(ago_nanos)),
            duration_ms,
            status: "ok".to_owned(),
            span_count: 1,
            error_count: 0,
            services: Vec::new(),
            state: state.to_owned(),
            policy: String::new(),
            probability: 1.0,
            failed_in: None,
            graphql_operation: None,
            columns: Vec::new(),
            cut_by: Vec::new(),
            matched_spans: Vec::new(),
            span_sets: Vec::new(),
        }
    }

    fn ids(traces: Vec<FoundTrace>) -> Vec<String> {
        traces.into_iter().map(|trace| trace.trace_id).collect()
    }

    #[test]
    fn traces_are_shown_once_when_decided() {
        let mut tail = Tail::default();
        let open = found("a", "open", MINUTE, 1.0);
        let long = found("b", "kept", 6 * MINUTE, 350_000.0);
        let short = found("c", "dropped", 2 * MINUTE, 5.0);
        assert_eq!(ids(tail.ended(vec![open, long.clone(), short])), ["c", "b"]);
        let decided = found("a", "kept", MINUTE, 1.0);
        assert_eq!(ids(tail.ended(vec![long, decided.clone()])), ["a"]);
        assert_eq!(ids(tail.ended(vec![decided])), [""; 0]);
    }

    #[test]
    fn polls_reach_back_to_open_traces() {
        let mut tail = Tail::default();
        let recent = NOW.minus(RECENT_NANOS);
        assert_eq!(tail.recent_from(NOW, None), recent);
        let hour = NOW.minus(60 * MINUTE);
        assert_eq!(tail.recent_from(NOW, Some(hour)), hour);
        tail.polls = 1;
        assert_eq!(tail.recent_from(NOW, Some(hour)), recent);
        for (open, from) in [(1, 2), (5, 5), (60, 10)] {
            tail.oldest_open = Some(NOW.minus(open * MINUTE));
            assert_eq!(tail.recent_from(NOW, None), NOW.minus(from * MINUTE));
        }
    }

    /// A trace that has just ended is in one of the ranges, for any duration and start.
    #[test]
    fn long_traces_are_found_when_they_end() {
        let until = NOW.minus(RECENT_NANOS);
        let parts = long_parts(&SearchParameters::default(), until, NOW, None);
        for minutes in [3, 5, 10, 60, 500] {
            for decided_after in [0, VERDICT_NANOS] {
                let start = NOW.minus(minutes * MINUTE + decided_after);
                let lasted = nanos_to_ms(minutes * MINUTE);
                let finds = |part: &&SearchParameters| {
                    part.from <= Some(start)
                        && Some(start) < part.to
                        && part.min_duration_ms <= Some(lasted)
                };
                assert_eq!(parts.iter().filter(finds).count(), 1, "{minutes} minutes");
            }
        }
        let most = SearchParameters {
            max_duration_ms: Some(1_000.0),
            ..SearchParameters::default()
        };
        assert_eq!(long_parts(&most, until, NOW, None), []);
        assert_eq!(
            long_parts(&SearchParameters::default(), until, NOW, Some(until)),
            []
        );
    }
}
