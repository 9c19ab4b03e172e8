//! Tells which candidates match: by their summaries, by columns, and if necessary by all their spans. They are verified in
//! groups, so that a page is opened once for all of them.

use std::collections::VecDeque;
use std::sync::Arc;

use spandrel_assembler::{ResultFacts, Sampling, UnverifiedTrace};
use spandrel_model::batch::StatusCode;
use spandrel_model::error::PortError;
use spandrel_model::ids::SpanId;
use spandrel_model::predicate::{Answer, Predicate, Test};
use spandrel_model::search::{Cursor, FoundTrace, SearchOrder, TraceState};
use spandrel_model::summary::TraceSummary;

use super::evaluation::{Facts, Pending};
use crate::coverage::{Fault, Gap};
use crate::limits::ORDERED_SPANS;
use crate::store::{
    Candidate, Described, Loaded, Located, Needs, Origin, PlannedSearch, Store, Task, WholeReader,
    judge_summary, loaded_together,
};

/// Takes the verdicts on candidates, in their order.
pub(crate) trait Results: Send + 'static {
    /// Returns false if it needs no more.
    fn add(&mut self, candidate: Cursor, found: Option<FoundTrace>) -> bool;
    /// Notes that the next result may lack spans, so that the coordinator must judge its trace.
    fn note_divided(&mut self, _: &FoundTrace) {}
}

/// Returns false if the results needed no more before the last candidate.
pub(crate) async fn verify<R: Results>(
    task: &Task<R>,
    request: &Arc<PlannedSearch>,
    candidates: Vec<Candidate>,
) -> Result<bool, Fault> {
    if candidates.is_empty() {
        return Ok(true);
    }
    let mut running = Verification {
        request: Arc::clone(request),
        unlocated: candidates,
        later: VecDeque::new(),
        group: Vec::new(),
        loaded: Loaded::default(),
    };
    loop {
        let step;
        (step, running) = task
            .step(|results, store| Ok((running.advance(store, results)?, running)))
            .await?;
        match step {
            Step::Done(is_all) => return Ok(is_all),
            Step::Load(needs) => needs.load(&task.store, &mut running.loaded).await,
        }
        running.loaded.check()?;
    }
}

enum Step {
    Load(Needs),
    Done(bool),
}

struct Verification {
    request: Arc<PlannedSearch>,
    unlocated: Vec<Candidate>,
    later: VecDeque<Prepared>,
    /// The candidates whose summaries are read, and whose spans come next.
    group: Vec<Prepared>,
    loaded: Loaded,
}

/// A candidate with what the store knows of it.
struct Prepared {
    candidate: Candidate,
    located: Located,
    /// `None` for live traces, and if it is gone or cannot be read.
    summary: Option<Described>,
    /// The verdict of that summary.
    answer: Answer,
    matched: Vec<SpanId>,
}

impl Verification {
    /// Goes on until something must be loaded.
    fn advance(&mut self, store: &Store, results: &mut impl Results) -> Result<Step, Fault> {
        for candidate in self.unlocated.drain(..) {
            let located = store.locate(&candidate)?;
            self.later.push_back(Prepared {
                candidate,
                located,
                summary: None,
                answer: Answer::No,
                matched: Vec::new(),
            });
        }
        while self.group.len() + self.later.len() > 0 {
            if self.group.is_empty() {
                let later = || self.later.iter().map(|one| &one.located);
                let count = loaded_together(later());
                if let Some(needs) = Needs::summaries(&self.loaded, later().take(count)) {
                    return Ok(Step::Load(needs));
                }
                self.group = self.later.drain(..count).collect();
                self.read_summaries(store)?;
            }
            let wanted = self
                .group
                .iter()
                .filter(|one| one.needs_pages(&self.request));
            if let Some(needs) = Needs::spans(&self.loaded, wanted.map(|one| &one.located)) {
                return Ok(Step::Load(needs));
            }
            self.read_matched(store)?;
            if !self.judge(store, results)? {
                return Ok(Step::Done(false));
            }
        }
        Ok(Step::Done(true))
    }

    fn read_summaries(&mut self, store: &Store) -> Result<(), PortError> {
        let mut unread = Vec::new();
        for one in &mut self.group {
            match &one.candidate.origin {
                Origin::Live(_) | Origin::Unverified(_) => {}
                Origin::Recent(only) if one.located.pages() <= 1 => {
                    one.summary = Some(Arc::clone(only).into())
                }
                Origin::Recent(_) | Origin::Stored { .. } | Origin::Sampled(_) => unread.push(one),
            }
        }
        let summaries = store.summaries(
            &Vec::from_iter(unread.iter().map(|one| &one.located)),
            &self.loaded,
        )?;
        unread
            .into_iter()
            .zip(summaries)
            .for_each(|(one, summary)| one.summary = summary);
        for one in &mut self.group {
            // The index knows less than a summary, and may have found an earlier version of a trace that has grown since.
            one.answer = match one.summary.as_ref().map_or(Answer::No, |one| {
                judge_summary(&one.summary, &self.request.plan)
            }) {
                Answer::Perhaps if one.candidate.exact => Answer::Yes,
                answer => answer,
            };
        }
        Ok(())
    }

    /// Reads the spans that a result lists: those that meet the condition, or without one those of the services.
    fn read_matched(&mut self, store: &Store) -> Result<(), PortError> {
        let plan = &self.request.plan;
        let services = plan.services.iter().map(|one| Test::service(one).into());
        let predicate = plan
            .span()
            .cloned()
            .unwrap_or_else(|| Predicate::Any(services.collect()));
        let wanted = Vec::from_iter(
            self.group
                .iter_mut()
                .filter(|one| one.needs_columns(&self.request)),
        );
        let matched = store.matching_spans(
            &Vec::from_iter(wanted.iter().map(|one| &one.located)),
            &self.loaded,
            &predicate,
        )?;
        wanted
            .into_iter()
            .zip(matched)
            .for_each(|(one, matched)| one.matched = matched);
        Ok(())
    }

    /// Gives the verdicts on the group. Returns false if the results needed no more before the last candidate.
    fn judge(&mut self, store: &Store, results: &mut impl Results) -> Result<bool, Gap> {
        let (request, loaded) = (&*self.request, std::mem::take(&mut self.loaded));
        let mut checked = VecDeque::from_iter(self.group.drain(..).map(|one| {
            (
                one.candidate.key,
                one.is_first_nomination(request),
                one.located.first_block(),
                one.check(request, &loaded),
            )
        }));
        let mut reader = WholeReader::new(&store.shared, request.query());
        while let Some((place, is_first, first_hour, pending)) = checked.pop_front() {
            store.check_time()?;
            let found = pending.and_then(|pending| {
                if !pending.needs_spans(request) {
                    return pending.facts.certain();
                }
                let later = checked
                    .iter()
                    .flat_map(|(.., one)| one)
                    .filter(|one| one.needs_spans(request));
                let read = reader.next(
                    store,
                    &loaded,
                    [&pending].into_iter().chain(later).map(|one| &one.located),
                );
                pending.evaluate(store, request, read)
            });
            let found = found.and_then(|mut found| match () {
                () if request.order.place_of(&found).is_after(request.cursor) => Some(found),
                // Its parts last longer together than any summary says, so no earlier page was led to it.
                () if is_first => {
                    found.duration = place.rank;
                    Some(found)
                }
                // A trace that has grown since may have been on an earlier page.
                () => None,
            });
            if let Some((found, first_hour)) = found.as_ref().zip(first_hour)
                && store.is_divided_before_start(found, first_hour)
            {
                results.note_divided(found);
            }
            if !results.add(place, found) && checked.len() + self.later.len() > 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Prepared {
    /// Whether none of its summaries comes earlier among the slowest than this candidate.
    fn is_first_nomination(&self, request: &PlannedSearch) -> bool {
        let longest = self.summary.as_ref().map(|one| one.longest_nanos);
        request.order == SearchOrder::Slowest && longest == Some(self.candidate.key.rank)
    }

    /// Whether its summary is not enough for its result.
    fn needs_pages(&self, request: &PlannedSearch) -> bool {
        let is_read =
            self.needs_columns(request) || self.needs_spans(request) || request.spans_per_set > 0;
        (is_read && self.answer != Answer::No)
            || self
                .summary
                .as_ref()
                .is_some_and(|one| one.is_in_doubt(&self.located))
    }

    /// Whether only all spans together can tell if the trace matches.
    fn needs_spans(&self, request: &PlannedSearch) -> bool {
        let is_truncated = self
            .summary
            .as_ref()
            .is_some_and(|one| one.summary.truncated);
        !request.plan.is_whole || (is_truncated && self.answer != Answer::Yes)
    }

    /// Whether the columns are searched for its matching spans. Details tell them too, so with details only a trace that
    /// may not match is worth it.
    fn needs_columns(&self, request: &PlannedSearch) -> bool {
        let has_conditions = request.plan.span().is_some() || !request.plan.services.is_empty();
        let is_told =
            (request.spans_per_set > 0 || !request.lists_spans) && self.answer == Answer::Yes;
        has_conditions && self.answer != Answer::No && !self.needs_spans(request) && !is_told
    }

    /// `None` if its summary or the columns rule it out.
    fn check(self, request: &PlannedSearch, loaded: &Loaded) -> Option<Pending> {
        let needs_spans = self.needs_spans(request);
        let lacks_match =
            self.needs_columns(request) && request.plan.span().is_some() && self.matched.is_empty();
        // The columns of several pages do not tell which of the matching spans are the earliest.
        let is_unordered = request.lists_spans
            && self.matched.len() > 1
            && self.located.pages() > 1
            && self
                .summary
                .as_ref()
                .is_some_and(|one| one.summary.span_count <= ORDERED_SPANS);
        let unknown =
            |trace: UnverifiedTrace| Facts::Unknown(trace.extent, trace.state, trace.sampling);
        let facts = match (self.candidate.origin, self.summary) {
            (Origin::Live(live), _) if self.located.pages() == 0 => Facts::Matching(live.0),
            (Origin::Live(live), _) => unknown(live.1),
            (Origin::Unverified(trace), _) => unknown(trace),
            (_, Some(part)) if !part.is_whole(&self.located, loaded) => Facts::Unknown(
                (part.summary.start, part.summary.end),
                TraceState::Kept,
                Sampling::from(&part.summary.decision),
            ),
            _ if self.answer == Answer::No || lacks_match => return None,
            (_, whole) if needs_spans || is_unordered => {
                Facts::Known(found(&whole?.summary, Vec::new()))
            }
            (_, whole) => Facts::Matching(found(&whole?.summary, self.matched)),
        };
        Some(Pending {
            located: self.located,
            facts,
        })
    }
}

fn found(summary: &TraceSummary, matched: Vec<SpanId>) -> FoundTrace {
    let root = summary.root.as_ref();
    let root_status = root.and_then(|root| {
        let classes = summary.classes.iter();
        let of_root = classes
            .filter(|class| class.service == root.service && class.operation == root.operation);
        of_root.map(|class| class.status).max()
    });
    let facts = ResultFacts {
        trace_id: summary.trace_id,
        root,
        root_status: root_status.unwrap_or(StatusCode::Unset),
        start: summary.start,
        duration: summary.duration_nanos(),
        span_count: summary.span_count,
        error_count: summary.error_count,
        state: TraceState::Kept,
        sampling: Sampling::from(&summary.decision),
    };
    let services = summary.classes.iter().map(|class| &*class.service);
    facts.found(services, matched.into_iter())
}
