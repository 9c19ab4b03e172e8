//! Reduces a trace to its observations.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use spandrel_model::meaning::{ResponseCode, Role};
use spandrel_model::otlp::{links_of, visit_attributes, visit_spans};

use super::places::PlaceId;
use super::plan::Planned;
use super::record::{Key, Measure, Observation, Record, Trace};
use super::values::{Owner, SetId};
use crate::analysis::outline::{Spans, Step, Waits};
use crate::limits::{MAX_EXPLAINED_KEYS, TIME_TOLERANCE_NANOS};

/// The impact of a failure that has not ended its request, such as that of a call that was repeated.
const LESSER_FAILURE: f64 = 0.5;
/// A running call that fails within so many nanoseconds after the error that ends its request was cancelled.
const CANCELLING_NANOS: i64 = 20_000_000;
/// The weight of a span that nothing has waited for, in the mean time of its trace. Of parallel calls the last one counts.
const UNAWAITED_WEIGHT: f64 = 0.001;
/// The most spans between an attempt and the span that retries it.
const MOST_WRAPPERS: usize = 8;

/// What the spans around a span say about it.
#[derive(Clone, Copy, Default)]
pub(super) struct Context<'a> {
    pub(super) place: PlaceId,
    pub(super) message: &'a [u8],
    pub(super) resource: SetId,
    batch: u16,
    /// The first span of its service on the way from the root.
    pub(super) entry: usize,
    /// The last server span that answers this call.
    pub(super) server: Option<usize>,
    /// The durations of all of them.
    served_nanos: i64,
    pub(super) is_answered: bool,
    has_failure_below: bool,
    /// It only reports the failure of its server, as the span does in which ASGI sends the status.
    is_echo: bool,
    /// The part of its own time in which it waited to retry a call.
    paused_nanos: i64,
    /// Whether its last child has a failure. Then it may have left out further calls.
    has_broken_off: Option<bool>,
}

/// A trace while it is measured.
pub(super) struct Measured<'a> {
    pub(super) waits: Waits<'a>,
    pub(super) contexts: Vec<Context<'a>>,
    pub(super) root: usize,
    /// The step with the error that has ended the request.
    pub(super) fatal: Option<usize>,
    /// By key and by the resources at both ends.
    tallies: BTreeMap<(Key, SetId, Option<SetId>), Tally>,
}

#[derive(Default)]
struct Tally {
    sum: f64,
    spans: f64,
    impact: f64,
    /// The greatest value, and its step.
    top: Option<(f64, usize)>,
}

pub(super) fn ms(nanos: i64) -> f64 {
    nanos.max(0) as f64 / 1e6
}

/// The messages of a span's resource and of the span.
type Messages<'a> = (&'a [u8], &'a [u8]);

/// The spans of a trace, and the messages of each; `None` if they are invalid.
pub(super) fn spans_of(pieces: &[Bytes]) -> Option<(Spans, Vec<Messages<'_>>)> {
    let (mut spans, mut messages) = (Spans::default(), Vec::new());
    for piece in pieces {
        visit_spans(piece, &mut |context, span| {
            messages.push((context.resource, span))
        })
        .ok()?;
        spans.add(piece).ok()?;
    }
    Some((spans.placed_within(None), messages))
}

/// The number of messages that a span handles; at least 1.
fn batch_of(step: &Step<'_>, message: &[u8]) -> u16 {
    let mut count = 1;
    if step.span.role.consumes() {
        count = u16::try_from(links_of(message).count()).unwrap_or(u16::MAX);
        // Stored spans are valid. If not, the attributes before the fault are used.
        let _ = visit_attributes(message, &mut |key, value| {
            if key == "messaging.batch.message_count" {
                count = count.max(value.text().and_then(|text| text.parse().ok()).unwrap_or(0));
            }
        });
    }
    count.max(1)
}

impl Record {
    pub(super) fn add(&mut self, planned: Planned, pieces: &[Bytes]) {
        let Some((spans, messages)) = spans_of(pieces) else {
            return;
        };
        self.spans += messages.len();
        let waits = spans.waits();
        let order = |(_, step): &(usize, &Step<'_>)| {
            (step.parent.is_some(), step.span.parent_id != 0, step.start)
        };
        let Some((root, _)) = waits.steps.iter().enumerate().min_by_key(order) else {
            return;
        };
        let Some(contexts) = self.contexts(&waits.steps, &messages) else {
            self.is_cut = true;
            return;
        };
        let mut trace = Measured {
            fatal: waits.steps.iter().position(|step| step.is_fatal),
            waits,
            contexts,
            root,
            tallies: BTreeMap::new(),
        };
        trace.look_below();
        trace.tally(
            root,
            Measure::Request,
            ms(trace.waits.steps[root].nanos()),
            1.0,
        );
        for at in 0..trace.contexts.len() {
            trace.measure(at, self);
        }
        self.observe(&trace);
        self.note_handover(&trace, planned.side);
        let in_tree = self.tree.add(self.traces.len(), &trace, &self.places);
        if let Some(calls) = &mut self.calls {
            calls.add(self.traces.len(), &trace, &in_tree, &self.values);
        }
        let reasons = trace.reasons(&self.places);
        self.text_bytes += reasons
            .values()
            .map(|one| size_of_val(one) + one.text.len())
            .sum::<usize>();
        let services = BTreeSet::from_iter(
            trace
                .contexts
                .iter()
                .map(|one| self.places[one.place].service),
        );
        let traits = trace.traits(self);
        self.text_bytes += traits
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum::<usize>();
        self.traces.push(Trace {
            planned,
            root: trace.contexts[root].place,
            reasons,
            traits,
            is_refused: trace.is_refused(),
            scope: trace.waits.steps[root].span.scope,
            services: Vec::from_iter(services),
            sent: 0.0,
            weight: 0.0,
        });
    }

    /// `None` if there are too many places.
    fn contexts<'a>(
        &mut self,
        steps: &[Step<'_>],
        messages: &[Messages<'a>],
    ) -> Option<Vec<Context<'a>>> {
        let (mut contexts, mut resources) =
            (Vec::<Context>::with_capacity(steps.len()), HashMap::new());
        for (at, step) in steps.iter().enumerate() {
            let (resource, message) = *messages.get(step.index)?;
            let place = self.places.number(step, message)?;
            let owner = Owner {
                service: self.places[place].service,
                is_resource: true,
            };
            let resource = *resources
                .entry(resource.as_ptr())
                .or_insert_with(|| self.values.set_of(owner, resource));
            let inside = step.parent.filter(|parent| {
                steps[*parent].span.shares_service(step.span) && !step.span.role.consumes()
            });
            let entry = inside.map_or(at, |parent| contexts[parent].entry);
            contexts.push(Context {
                place,
                message,
                resource,
                entry,
                batch: batch_of(step, message),
                is_echo: entry != at && steps[entry].span.is_error && step.span.is_echo(),
                ..Context::default()
            });
        }
        Some(contexts)
    }

    fn observe(&mut self, trace: &Measured<'_>) {
        let (steps, mut sets) = (&trace.waits.steps, vec![None; trace.contexts.len()]);
        let mut set_of = |at: usize| {
            let Context { place, message, .. } = trace.contexts[at];
            let owner = Owner {
                service: self.places[place].service,
                is_resource: false,
            };
            *sets[at].get_or_insert_with(|| self.values.set_of(owner, message))
        };
        for (&(key, resource, other_end), tally) in &trace.tallies {
            if self.observations.len() >= MAX_EXPLAINED_KEYS
                && !self.observations.contains_key(&key)
            {
                self.is_cut = true;
                continue;
            }
            let (_, at) = tally.top.unwrap_or_default();
            let (step, around) = (
                &steps[at],
                other_end.unwrap_or_else(|| set_of(trace.contexts[at].entry)),
            );
            self.observed += 1;
            self.observations.entry(key).or_default().push(Observation {
                trace: self.traces.len(),
                sum: tally.sum,
                spans: tally.spans,
                impact: tally.impact,
                request_ms: ms(if matches!(key.1, Measure::Answer(_)) {
                    step.end
                } else {
                    steps[step.request].nanos()
                }),
                factor: 1.0,
                batch: trace.contexts[step.request].batch,
                sets: [resource, around, set_of(at), set_of(trace.root)],
                span_id: step.span.id,
                kind: step.span.kind as u8,
                is_error: step.span.is_error,
            });
        }
    }
}

impl Measured<'_> {
    /// The time of a call outside of the spans that serve it. Durations need no common clock.
    pub(super) fn gap_ms(&self, call: usize) -> f64 {
        ms(self.waits.steps[call]
            .nanos()
            .saturating_sub(self.contexts[call].served_nanos))
    }

    fn is_refused(&self) -> bool {
        let root = self.waits.steps[self.root].span;
        root.role == Role::Serve
            && !root.is_error
            && ResponseCode::of(self.contexts[self.root].message).is_some_and(|code| code.is_error)
    }

    /// The messages of a consumer whose parent has not sent them; 0 for other spans.
    pub(super) fn linked_messages(&self, at: usize) -> u16 {
        let (step, context) = (&self.waits.steps[at], &self.contexts[at]);
        let is_child = step
            .parent
            .is_some_and(|parent| answers(step, &self.waits.steps[parent]));
        let is_linked =
            step.span.role.consumes() && !is_child && links_of(context.message).next().is_some();
        u16::from(is_linked) * context.batch
    }

    fn look_below(&mut self) {
        let steps = &self.waits.steps;
        for (at, step) in steps.iter().enumerate().rev() {
            let has_failure = step.span.is_error && !self.contexts[at].is_echo
                || self.contexts[at].has_failure_below;
            let Some(parent) = step.parent else { continue };
            if let Some(turn) = step.attempt.filter(|_| step.waiter.is_some()) {
                // Each attempt may have spans around it, which begin after the pause.
                let began = step.start.saturating_sub(turn.pause_nanos);
                let mut ancestors =
                    std::iter::successors(step.waiter, |it| steps[*it].waiter).take(MOST_WRAPPERS);
                if let Some(pausing) = ancestors.find(|it| steps[*it].start <= began) {
                    let paused = &mut self.contexts[pausing].paused_nanos;
                    *paused = paused.saturating_add(turn.pause_nanos);
                }
            }
            let above = &mut self.contexts[parent];
            above.is_answered |= answers(step, &steps[parent]);
            if !step.span.role.consumes() {
                above.has_failure_below |= has_failure;
                above.has_broken_off.get_or_insert(has_failure);
            }
            if answers(step, &steps[parent]) && step.waiter == Some(parent) {
                above.server.get_or_insert(at);
                above.served_nanos = above.served_nanos.saturating_add(step.nanos());
            }
        }
    }

    fn measure(&mut self, at: usize, record: &Record) {
        let (
            Step {
                span,
                own_nanos,
                waited,
                ..
            },
            context,
        ) = (self.waits.steps[at], self.contexts[at]);
        // In a trace that a limit has cut, the time of the rejected spans would count for their parents.
        let is_whole = !self.waits.is_cut && !span.is_untimed;
        match context.server {
            Some(server) => {
                let key = (
                    self.contexts[server].place,
                    Measure::Gap(record.places[context.place].service),
                );
                let (gap, ends) = (
                    self.gap_ms(at),
                    (key, self.contexts[server].resource, Some(context.resource)),
                );
                self.tallies
                    .entry(ends)
                    .or_default()
                    .add(server, gap, waited);
            }
            None => {
                self.measure_failure(at);
                // Fetching takes longer when a queue has fewer messages.
                if is_whole && span.role != Role::Receive {
                    self.tally(
                        at,
                        Measure::Time,
                        ms(own_nanos.saturating_sub(context.paused_nanos)),
                        waited,
                    );
                }
            }
        }
        if is_whole && matches!(span.role, Role::Call | Role::Send) {
            self.tally(
                at,
                Measure::Unanswered,
                f64::from(!context.is_answered),
                1.0,
            );
        }
        if context.entry == at {
            self.tally(at, Measure::Outcome, f64::from(span.is_error), 1.0);
        }
        if let messages @ 1.. = self.linked_messages(at) {
            self.tally(at, Measure::Taken, messages.into(), 1.0);
        }
        self.measure_calls(at);
    }

    /// A failed call counts for the span that has served it, unless the caller gave up first or the answer was a success.
    fn measure_failure(&mut self, at: usize) {
        let step = &self.waits.steps[at];
        let caller = step
            .parent
            .filter(|parent| self.contexts[*parent].server == Some(at));
        let caller = caller.map_or(step, |caller| &self.waits.steps[caller]);
        let echo = self
            .fatal
            .map(|it| &self.contexts[it])
            .filter(|it| it.is_echo);
        let is_fatal = step.is_fatal || caller.is_fatal || echo.is_some_and(|it| it.entry == at);
        let cancels = |fatal: Step<'_>| {
            let follows = (0..CANCELLING_NANOS).contains(&caller.end.saturating_sub(fatal.end));
            follows
                && caller.start < fatal.end
                && !fatal.span.shares_service(step.span)
                && fatal.request == step.request
        };
        let is_cancelled = !is_fatal
            && self
                .fatal
                .is_some_and(|fatal| cancels(self.waits.steps[fatal]));
        let is_innocent = || {
            step.nanos().saturating_sub(caller.nanos()) > TIME_TOLERANCE_NANOS
                || ResponseCode::of(self.contexts[at].message).is_some_and(|code| !code.is_error)
        };
        let has_failed =
            !is_cancelled && (step.span.is_error || caller.span.is_error && !is_innocent());
        let has_begun = has_failed
            && !self.contexts[at].is_echo
            && (step.is_fatal || !self.contexts[at].has_failure_below);
        self.tally(
            at,
            Measure::Failed,
            f64::from(has_begun),
            if is_fatal {
                1.0
            } else {
                LESSER_FAILURE * f64::from(has_begun)
            },
        );
    }

    fn measure_calls(&mut self, at: usize) {
        let (step, place) = (self.waits.steps[at], self.contexts[at].place);
        if self.counts_children(at) {
            self.tally(at, Measure::Parent, ms(step.nanos()), 1.0);
        }
        let Some(parent) = step.parent else { return };
        if self.counts_children(parent) {
            self.tally(parent, Measure::Calls(place), 1.0, 1.0);
        }
        let above = &self.waits.steps[parent];
        if answers(&step, above) {
            let (caller, own) = (self.contexts[parent], self.contexts[at].resource);
            let answer = ((caller.place, Measure::Answer(place)), 0, None);
            self.tallies.entry(answer).or_default().add(at, 1.0, 1.0);
            if above.span.role == Role::Send {
                let wait = (
                    (place, Measure::Wait(caller.place)),
                    own,
                    Some(caller.resource),
                );
                let waited = ms(step.start.saturating_sub(above.end));
                self.tallies.entry(wait).or_default().add(at, waited, 1.0);
            }
        }
    }

    fn counts_children(&self, at: usize) -> bool {
        let (span, context) = (self.waits.steps[at].span, &self.contexts[at]);
        match span.role {
            // The size of a batch goes with the traffic.
            Role::Call | Role::Query | Role::Receive => false,
            Role::Send => context.is_answered,
            _ => !span.is_error && context.has_broken_off != Some(true),
        }
    }

    fn tally(&mut self, at: usize, measure: Measure, value: f64, impact: f64) {
        let Context {
            place, resource, ..
        } = self.contexts[at];
        let tally = self
            .tallies
            .entry(((place, measure), resource, None))
            .or_default();
        let weight = if measure == Measure::Time {
            impact.max(UNAWAITED_WEIGHT)
        } else {
            1.0
        };
        tally.add_weighted(at, (value, weight), impact);
    }
}

/// Whether a span is at the other end of its parent's call or message.
fn answers(step: &Step<'_>, parent: &Step<'_>) -> bool {
    let role = step.span.role;
    parent.span.role.is_outgoing()
        && (role == Role::Serve || role.consumes() || !step.span.shares_service(parent.span))
}

impl Tally {
    fn add(&mut self, at: usize, value: f64, impact: f64) {
        self.add_weighted(at, (value, 1.0), impact);
    }

    fn add_weighted(&mut self, at: usize, (value, weight): (f64, f64), impact: f64) {
        self.sum += value * weight;
        self.spans += weight;
        self.impact += impact;
        if self.top.is_none_or(|(top, _)| value > top) {
            self.top = Some((value, at));
        }
    }
}
