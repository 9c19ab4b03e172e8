//! Tells the items of a loop from the attempts of one call. Spans show no bodies, so only their outcomes and times can.

use std::collections::BTreeSet;

use super::recovery::Attempt;
use super::spans::Facts;
use super::tree::Tree;

/// A shorter pause after a failure may be the time that it takes to log it.
const LEAST_BACKOFF_NANOS: i64 = 10_000_000;
/// A pause is looked for among so many spans from a call on, such as a rollback. This keeps the work linear.
const MOST_SPANS_BETWEEN: usize = 32;

/// The request, the start and the end of spans.
type Times = BTreeSet<(usize, (i64, i64))>;

/// Retries end with the first success. Calls that go on after it are a loop over items or hosts, if they can differ in
/// those, unless the client counts its attempts.
pub(super) fn is_loop(tree: &Tree, spans: &[Facts], calls: &[Attempt]) -> bool {
    let all = calls
        .iter()
        .filter_map(|(_, at, has_failed)| Some((&tree.span(spans, *at)?.own.call, has_failed)));
    let mut successes = all.clone().filter(|(_, has_failed)| !**has_failed);
    successes.next().is_some_and(|(first, _)| {
        successes.any(|(next, _)| next.has_hidden_content || next.peer != first.peer)
    }) && !all.clone().any(|(call, _)| call.is_resent)
}

/// The attempts of each item of a loop, if it rests much longer after failures than after successes. `calls` is sorted.
pub(super) fn retried_items(calls: &[Attempt], request: usize, times: &Times) -> Vec<Vec<Attempt>> {
    let pause = |pair: &[Attempt]| longest_pause([pair[0].0, pair[1].0], request, times);
    let [usual_pause, after_failure] = medians(calls, pause);
    let least = usual_pause.saturating_mul(2).max(LEAST_BACKOFF_NANOS);
    // A loop with a fixed rate also rests longer after a quick failure.
    let [usual, failed] = medians(calls, |pair| pair[1].0.0.saturating_sub(pair[0].0.0));
    if after_failure < least || usual.abs_diff(failed) <= usual.unsigned_abs() / 10 {
        return Vec::new();
    }
    let mut has_waited = false;
    let items = calls.chunk_by(|call, next| {
        // The first retry may come at once. A client that has waited, and then does not, has given up.
        let waits = pause(&[*call, *next]) >= least;
        let is_retried = call.2 && (waits || !has_waited);
        has_waited = is_retried && waits;
        is_retried
    });
    items.map(<[_]>::to_vec).collect()
}

/// The median of a measure of successful calls with their next ones, and that of failed calls.
fn medians(calls: &[Attempt], measure: impl Fn(&[Attempt]) -> i64) -> [i64; 2] {
    [false, true].map(|has_failed| {
        let pairs = calls.windows(2).filter(|pair| pair[0].2 == has_failed);
        let mut values = Vec::from_iter(pairs.map(&measure));
        values.sort_unstable();
        values.get(values.len() / 2).copied().unwrap_or(0)
    })
}

/// The longest time between two calls in which their request has no other span.
fn longest_pause([call, next]: [(i64, i64); 2], request: usize, times: &Times) -> i64 {
    let (mut busy_until, mut longest) = (call.1, 0);
    let between = times.range((request, call)..=(request, next));
    for (_, (start, end)) in between.take(MOST_SPANS_BETWEEN) {
        longest = longest.max(start.saturating_sub(busy_until));
        // A span around the next call may have the pause inside it.
        if *end < next.1 {
            busy_until = busy_until.max(*end);
        }
    }
    longest
}
