//! Finds services that lose the context inside, so that the calls of their requests begin traces of their own. The calls
//! of a timer do that too, but they meet requests only by chance.

use std::collections::{BTreeMap, BTreeSet};

use super::address::Key;
use super::check::Check;
use super::findings::{Example, Fault, Findings};
use super::spans::{Facts, TraceSpans};
use crate::analysis::spans::Scope;
use crate::limits::{MAX_EXAMINED_NAMES, MAX_LOOSE_ENDS, MIN_LOSING_REQUESTS};

/// The requests, and the calls without a parent, of the newest traces. A sample is enough for this check.
#[derive(Debug, Default)]
pub(super) struct Strays {
    services: BTreeMap<(String, Scope), Service>,
    held: usize,
}

#[derive(Debug, Default)]
struct Service {
    /// The start and the end of each request.
    requests: Vec<(u64, u64)>,
    /// The number of calls that have a parent.
    connected: usize,
    /// The other calls with their starts, by their peers.
    strays: BTreeMap<Option<Key>, Vec<(u64, Example)>>,
}

impl Strays {
    /// Notes a span that handles a request or a message, or else a call.
    pub(super) fn add(&mut self, trace: &TraceSpans, span: &Facts) {
        if self.held >= MAX_LOOSE_ENDS || self.services.len() >= MAX_EXAMINED_NAMES {
            return;
        }
        self.held += 1;
        let service = self
            .services
            .entry((trace.service(span).to_owned(), span.scope))
            .or_default();
        if !span.role.is_outgoing() {
            service.requests.push((span.start, span.end));
        } else if span.parent_id != 0 || span.own.has_link {
            service.connected += 1;
        } else {
            let example = Example {
                trace_id: trace.trace_id,
                span_id: span.id,
                other_trace_id: None,
            };
            service
                .strays
                .entry(span.own.address.service)
                .or_default()
                .push((span.start, example));
        }
    }

    pub(super) fn report(self, findings: &mut Findings) {
        for ((name, _), service) in self.services {
            for example in service.lost() {
                findings.add(&Fault {
                    check: Check::LostContext,
                    service: &name,
                    peer: "",
                    example,
                    skew_nanos: None,
                });
            }
        }
    }
}

impl Service {
    fn lost(mut self) -> Vec<Example> {
        let (busy, requests) = (self.busy_share(), &self.requests);
        let request_at = |time: u64| {
            let last = requests
                .partition_point(|(start, _)| *start <= time)
                .checked_sub(1)?;
            (time <= requests[last].1).then_some(last)
        };
        let mut lost = Vec::new();
        for mut calls in self.strays.into_values() {
            let all = calls.len();
            let met =
                BTreeSet::from_iter(calls.iter().filter_map(|(start, _)| request_at(*start))).len();
            calls.retain(|(start, _)| request_at(*start).is_some());
            let outside = 1.0 - calls.len() as f64 / all as f64;
            // A timer would miss the requests four times as often, and meet so many once in a hundred examinations.
            let is_no_chance = outside * 4.0 <= 1.0 - busy && busy.powf(met as f64) < 0.01;
            // Times prove nothing in a service that is always busy, but it lacks the calls of its requests.
            let replaces_calls = outside <= 0.1 && self.connected == 0 && all * 2 >= requests.len();
            if met >= MIN_LOSING_REQUESTS && (is_no_chance || replaces_calls) {
                lost.extend(calls.into_iter().map(|(_, example)| example));
            }
        }
        lost
    }

    /// Sorts the requests, and gives each the latest end so far. Returns the share of their period in which any ran.
    fn busy_share(&mut self) -> f64 {
        self.requests.sort_unstable();
        let (mut busy, mut latest) = (0, 0);
        for (start, end) in &mut self.requests {
            *end = latest.max(*end);
            busy += *end - latest.max(*start);
            latest = *end;
        }
        let first = self.requests.first().map_or(0, |(start, _)| *start);
        busy as f64 / (latest - first).max(1) as f64
    }
}
