//! Finds the errors from which a request has recovered: a later attempt succeeded, or a server still answered well.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::meaning::{Failure, Role};

use super::clocks::{Aligned, ends_by};
use super::loops::{is_loop, retried_items};
use super::spans::Facts;
use super::tree::Tree;

/// The description of an error, which says if its request has recovered.
pub(crate) fn described(failure: &Failure, is_recovered: bool) -> String {
    match failure.description() {
        text if !is_recovered => text,
        text if text.is_empty() => "recovered".to_owned(),
        text => text + ", recovered",
    }
}

/// The repeated calls of a trace, and the errors from which it has recovered.
#[derive(Default)]
pub(super) struct Attempts {
    /// For each node at which an error counts as recovered, the number of attempts. It is 1 if nothing was repeated.
    pub(super) recovered: Vec<Option<u32>>,
    /// The nodes that are one of several attempts, whether or not the last one succeeded.
    pub(super) turns: BTreeMap<usize, Turn>,
}

#[derive(Clone, Copy)]
pub(crate) struct Turn {
    /// The first attempt has the number 1.
    pub(super) number: u32,
    /// The time since the end of the attempt before.
    pub(crate) pause_nanos: i64,
}

impl Attempts {
    pub(super) fn of(tree: &Tree, spans: &[Facts], aligned: &Aligned) -> Self {
        let calls = equal_calls(tree, spans, aligned);
        Self {
            recovered: recoveries(tree, spans, aligned, retries(tree, &calls)),
            turns: turns(tree, &calls),
        }
    }
}

fn recoveries(
    tree: &Tree,
    spans: &[Facts],
    aligned: &Aligned,
    mut retries: Vec<Option<Retry>>,
) -> Vec<Option<u32>> {
    // A span around an attempt has recovered with it, if it ended before the successful one began.
    for (at, node) in tree.nodes.iter().enumerate().rev() {
        if let (Some(retry), Some(parent)) = (retries[at], node.parent)
            && ends_by(aligned.times(tree, at), aligned.times(tree, parent).1)
            && tree
                .span(spans, parent)
                .is_some_and(|span| span.role != Role::Serve)
            && ends_by(aligned.times(tree, parent), retry.success_start)
        {
            retries[parent] = Some(retry);
        }
    }
    let mut attempts: Vec<Option<u32>> = Vec::with_capacity(retries.len());
    for (at, retry) in retries.iter().enumerate() {
        let answers_well = |span: &Facts| !span.is_error && span.own.answers_well == Some(true);
        // Work that goes on after the response is no part of the request.
        let above = tree.nodes[at].parent.filter(|parent| {
            let (times, end) = (aligned.times(tree, at), aligned.times(tree, *parent).1);
            // A server often ends after its caller has got the error, or has given up.
            let is_passed_on =
                times.0 <= end && tree.span(spans, *parent).is_some_and(|span| span.is_error);
            let has_waited = ends_by(times, end) || is_passed_on;
            tree.is_awaited(spans, at) && (has_waited || attempts[*parent] > Some(1))
        });
        let inherited = above.and_then(|parent| attempts[parent]);
        let answered = tree.span(spans, at).is_some_and(answers_well).then_some(1);
        attempts.push(retry.map(|retry| retry.attempts).or(inherited).or(answered));
    }
    attempts
}

#[derive(Clone, Copy)]
struct Retry {
    attempts: u32,
    success_start: i64,
}

fn turns(tree: &Tree, equal_calls: &[Vec<Attempt>]) -> BTreeMap<usize, Turn> {
    let mut turns = BTreeMap::new();
    for pair in equal_calls.iter().flat_map(|calls| calls.windows(2)) {
        let [((_, end), first, has_failed), ((start, _), next, _)] = [pair[0], pair[1]];
        if has_failed && precedes(tree, pair[0], pair[1]) {
            let number = turns
                .entry(first)
                .or_insert(Turn {
                    number: 1,
                    pause_nanos: 0,
                })
                .number
                + 1;
            turns.insert(
                next,
                Turn {
                    number,
                    pause_nanos: start.saturating_sub(end).max(0),
                },
            );
        }
    }
    turns
}

/// The times and the node of a call, and whether it has failed.
pub(super) type Attempt = ((i64, i64), usize, bool);

/// Whether a call has ended before the next began, and no other service has answered it.
fn precedes(tree: &Tree, (times, at, _): Attempt, ((start, _), next, _): Attempt) -> bool {
    let callees = tree.callees[at].zip(tree.callees[next]);
    ends_by(times, start) && callees.is_none_or(|(one, other)| one == other)
}

/// For each node, the first node of its request, and whether it begins a request that has an error.
fn requests(tree: &Tree, spans: &[Facts]) -> (Vec<usize>, Vec<bool>) {
    let mut requests = Vec::with_capacity(tree.nodes.len());
    let mut has_error = vec![false; tree.nodes.len()];
    for (at, node) in tree.nodes.iter().enumerate() {
        let span = tree
            .span(spans, at)
            .filter(|span| span.role != Role::Serve && tree.is_awaited(spans, at));
        requests.push(span.and(node.parent).map_or(at, |parent| requests[parent]));
        has_error[requests[at]] |= tree.span(spans, at).is_some_and(|span| span.is_error);
    }
    (requests, has_error)
}

/// The calls of one request that ask for the same, and the consumers of one message, in the order of their starts.
fn equal_calls(tree: &Tree, spans: &[Facts], aligned: &Aligned) -> Vec<Vec<Attempt>> {
    // A retry may go to another address of the same service.
    let served = (0..tree.nodes.len())
        .filter_map(|at| Some((tree.span(spans, at)?.own.call.peer, tree.callees[at]?)));
    let services = BTreeMap::from_iter(served);
    let (requests, has_error) = requests(tree, spans);
    let parent = |at: usize| tree.span(spans, tree.nodes[at].parent?);
    let mut equal_calls = BTreeMap::<_, Vec<_>>::new();
    for (at, &request) in requests.iter().enumerate() {
        let Some(span) = tree.span(spans, at) else {
            continue;
        };
        let (call, times) = (&span.own.call, aligned.times(tree, at));
        let (request, times, has_failed) = match span.role {
            Role::Call | Role::Query => (Some(request), times, span.is_error),
            // A task of Celery sends itself again and does not fail. Its next attempt may begin before it has ended.
            role if role.consumes()
                && call.request != 0
                && parent(at).is_none_or(|it| it.role != role || !it.shares_service(span)) =>
            {
                let end = if span.is_error { times.1 } else { times.0 };
                (None, (times.0, end), has_error[at] || span.is_error)
            }
            // Without an id, only a producer tells that two consumers have got the same message.
            role if role.consumes() && parent(at).is_some_and(|it| it.role == Role::Send) => {
                (tree.nodes[at].parent, times, has_error[at])
            }
            _ => continue,
        };
        let key = (
            request,
            span.service,
            span.own.name,
            span.queue,
            services.get(&call.peer).ok_or(call.peer),
            call.request,
        );
        equal_calls
            .entry(key)
            .or_default()
            .push((times, at, has_failed));
    }
    let troubled = (0..requests.len()).filter(|at| has_error[requests[*at]]);
    let times = BTreeSet::from_iter(troubled.map(|at| (requests[at], aligned.times(tree, at))));
    let runs = equal_calls
        .into_iter()
        .flat_map(|((request, ..), mut calls)| {
            calls.sort_unstable();
            match request.filter(|_| is_loop(tree, spans, &calls)) {
                Some(request) => retried_items(&calls, request, &times),
                None => vec![calls],
            }
        });
    runs.collect()
}

/// Marks each failed call that its request has made again with success, and each consumer with an error whose message was
/// processed again without any.
fn retries(tree: &Tree, equal_calls: &[Vec<Attempt>]) -> Vec<Option<Retry>> {
    let mut retries = vec![None; tree.nodes.len()];
    for calls in equal_calls {
        for run in calls.split_inclusive(|(.., is_error)| !is_error) {
            let [failed @ .., success @ ((success_start, _), _, false)] = run else {
                continue;
            };
            let failed = failed.iter().filter(|one| precedes(tree, **one, *success));
            let attempts = u32::try_from(failed.clone().count() + 1).unwrap_or(u32::MAX);
            for (_, at, _) in failed {
                retries[*at] = Some(Retry {
                    attempts,
                    success_start: *success_start,
                });
            }
        }
    }
    retries
}
