//! What entries, summaries and indexes can check of a search without the spans.
//!
//! Invariant: every trace that matches the query passes each condition of its plan. If the plan
//! [is the whole query](SearchPlan::is_whole), the reverse holds too.

mod needed;
mod of_trace;
#[cfg(test)]
mod plan_test;
mod shape;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use self::needed::{OF_SERVICE, needed_filters, selectivity};
use self::of_trace::{on_root, trace_ids};
use self::shape::{duration_bounds, is_plain};
use crate::ids::{TraceId, UnixNanos};
use crate::limits::MAX_PLANNED_FILTERS;
use crate::predicate::{Answer, Predicate, Test};
use crate::search::{SearchFilter, TagCondition};

/// The conditions that every match of a search meets, derived once for many traces.
#[derive(Debug, Clone, Default)]
pub struct SearchPlan {
    /// Start of the range, inclusive.
    pub from: UnixNanos,
    /// End of the range, exclusive.
    pub to: UnixNanos,
    /// A trace may start before the range if it lasts into it.
    pub overlaps: bool,
    /// Least duration of the trace in nanoseconds, inclusive.
    pub min_duration: Option<u64>,
    /// Greatest duration of the trace in nanoseconds, inclusive.
    pub max_duration: Option<u64>,
    /// Services that must all occur in the trace, each from a filter that asks for nothing else.
    pub services: Vec<String>,
    /// Other conditions that each some span must meet, the most selective first. None of them needs the trace.
    pub spans: Vec<Predicate>,
    /// The attributes that these spans, and so the trace, must have.
    pub tags: Vec<TagCondition>,
    /// A condition on the name and the service of the root span.
    pub root: Option<Predicate>,
    /// If set, no other traces can match.
    pub ids: Option<BTreeSet<TraceId>>,
    /// These conditions are the whole query. Then `spans` has at most one.
    pub is_whole: bool,
}

/// A trace as far as it is known without its spans.
pub trait KnownTrace {
    /// The earliest start and the latest end of its spans.
    fn extent(&self) -> (UnixNanos, UnixNanos);
    /// Classes or attributes were left out for lack of room.
    fn is_truncated(&self) -> bool;
    /// Whether it has the service with this index in [`SearchPlan::services`].
    fn has_service(&self, index: usize) -> bool;
    /// The answer of each of its classes to the condition with this index in [`SearchPlan::spans`].
    fn span_answers(&self, index: usize) -> impl Iterator<Item = Answer>;
    /// The answer of its root span to [`SearchPlan::root`]; `Perhaps` while another span stands in for the root.
    fn root_answer(&self) -> Answer;
    /// False when it certainly lacks the attribute with this index in [`SearchPlan::tags`].
    fn may_have_tag(&self, index: usize) -> bool;
}

impl SearchPlan {
    /// Derives the plan of a search.
    #[must_use]
    pub fn new(filter: &SearchFilter) -> Self {
        let mut plan = Self {
            from: filter.from,
            to: filter.to,
            overlaps: filter.overlaps,
            is_whole: is_plain(&filter.query),
            ..Self::default()
        };
        for needed in &needed_filters(&filter.query) {
            plan.add_of_trace(needed);
            plan.add_span(&needed.relaxed());
        }
        if let Some(root) = plan.root.clone() {
            plan.add_span(&root);
        }
        plan.spans
            .sort_by_cached_key(|span| Reverse(selectivity(span)));
        plan.spans.truncate(MAX_PLANNED_FILTERS);
        let required = plan.spans.iter().flat_map(Predicate::required);
        plan.tags = required.filter_map(Test::implied_tag).collect();
        plan
    }

    fn add_of_trace(&mut self, needed: &Predicate) {
        let parts = needed.conjuncts();
        for (min, max) in parts.iter().copied().filter_map(duration_bounds) {
            self.min_duration = self.min_duration.max(min);
            self.max_duration = self.max_duration.into_iter().chain(max).min();
        }
        let of_trace = parts.into_iter().filter(|part| part.needs_trace());
        for root in of_trace.filter_map(on_root) {
            self.root = Some(Predicate::all_of(self.root.iter().chain([&root])));
        }
        self.ids = self.ids.take().or_else(|| trace_ids(needed));
    }

    fn add_span(&mut self, needed: &Predicate) {
        match Predicate::all_of([needed]) {
            Predicate::Test(Test::Service(service)) => {
                if !self.services.contains(&service) {
                    self.services.push(service);
                }
            }
            span if span.is_empty() || self.spans.contains(&span) => {}
            span => self.spans.push(span),
        }
    }

    /// The condition on spans by which columns and journal frames are searched. `None` if there is none, or if the
    /// services promise fewer candidates.
    #[must_use]
    pub fn span(&self) -> Option<&Predicate> {
        let is_best = |span: &&Predicate| {
            self.is_whole || self.services.is_empty() || selectivity(span) > OF_SERVICE
        };
        self.spans.first().filter(is_best)
    }

    /// Whether the trace with this id can match.
    #[must_use]
    pub fn admits_id(&self, trace_id: TraceId) -> bool {
        self.ids.as_ref().is_none_or(|ids| ids.contains(&trace_id))
    }

    /// Whether a trace with this start can match.
    #[must_use]
    pub fn admits_start(&self, start: UnixNanos) -> bool {
        (self.overlaps || start >= self.from) && start < self.to
    }

    /// Whether a trace with this start and this end can match.
    #[must_use]
    pub fn admits(&self, (start, end): (UnixNanos, UnixNanos)) -> bool {
        let duration = end.since(start);
        self.admits_start(start)
            && end.max(start) >= self.from
            && self.min_duration.is_none_or(|least| duration >= least)
            && self.max_duration.is_none_or(|most| duration <= most)
    }

    /// Whether a trace matches. `Yes` also means that the classes tell which of its spans meet the conditions.
    pub fn judge(&self, trace: &impl KnownTrace) -> Answer {
        if !self.admits(trace.extent()) {
            return Answer::No;
        }
        match self.judge_lists(trace) {
            Answer::No if trace.is_truncated() => Answer::Perhaps,
            Answer::Yes if !self.is_whole => Answer::Perhaps,
            answer => answer,
        }
    }

    /// The answer of the classes and attributes that are listed.
    fn judge_lists(&self, trace: &impl KnownTrace) -> Answer {
        let has_services = (0..self.services.len()).all(|index| trace.has_service(index));
        if !has_services || !(0..self.tags.len()).all(|index| trace.may_have_tag(index)) {
            return Answer::No;
        }
        if self.root.is_some() && trace.root_answer() == Answer::No {
            return Answer::No;
        }
        let of_filter = |index| {
            let answers = trace.span_answers(index);
            answers.fold(Answer::No, |known, answer| match (known, answer) {
                (Answer::No, answer) | (answer, Answer::No) => answer,
                (Answer::Yes, Answer::Yes) => Answer::Yes,
                _ => Answer::Perhaps,
            })
        };
        let answers = (0..self.spans.len()).map(of_filter);
        answers.min().unwrap_or(Answer::Yes)
    }
}
