//! Verifies candidates on all their parts, with the checks and the evaluation that a search in blocks uses.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use spandrel_assembler::Sampling;
use spandrel_model::evaluate::{Condition, Projection};
use spandrel_model::ids::{Bucket, ShardId, SpanId, TraceId, UnixNanos};
use spandrel_model::search::{Cursor, FoundTrace, TraceState};
use spandrel_model::summary::TraceSummary;
use spandrel_model::survey::SurveyedTrace;
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::page::{EncodedPage, PageReader};

use super::{Lead, Search, Wanted};
use crate::cold::page::{fragments_of, matching_spans, visit_fragments};
use crate::cold::parts::{PartPiece, PartPieces, Place, PlaceKey, fullest};
use crate::cold::reads::ColdFailure;
use crate::limits::{COLD_REQUESTS_AT_ONCE, MAX_VERIFIED_TOGETHER};
use crate::search::evaluation::{Facts, Pending};
use crate::verify::{Checked, Inspected, Prepared, check_one, shown_predicate, stored_parts};
use crate::whole::{Group, WholeReader};

/// A candidate with its parts.
struct Trace {
    id: (ShardId, TraceId),
    places: Vec<Place>,
    /// It has parts in hours that have not moved.
    is_in_both_tiers: bool,
    summaries: Vec<TraceSummary>,
    /// `None` if its fullest summary rules it out.
    prepared: Option<Prepared>,
}

/// Candidates that are verified together. Its steps block.
struct Batch {
    shared: Arc<Shared>,
    wanted: Arc<Wanted>,
    /// The candidates that it has taken, including those without parts.
    taken: Vec<Cursor>,
    traces: Vec<Trace>,
    pages: BTreeMap<PlaceKey, EncodedPage>,
    inspected: Inspected,
    failures: Vec<((UnixNanos, UnixNanos), ColdFailure)>,
}

impl Search<'_> {
    /// Verifies the next candidates: as many as will probably fill the page.
    pub(super) async fn verify(&mut self) -> Result<(), ColdFailure> {
        let (reader, group) = (self.reader, self.group());
        let mut batch = Batch {
            shared: Arc::clone(reader.shared()),
            wanted: Arc::clone(&self.wanted),
            taken: Vec::new(),
            traces: Vec::new(),
            pages: BTreeMap::new(),
            inspected: Inspected::default(),
            failures: Vec::new(),
        };
        let (shared, first) = (reader.shared(), reader.buckets.start);
        batch = (shared.block(Stage::Query, move || batch.locate(group, first))).await;
        let summaries = unless_stopped(reader.summaries(batch.places(|_| true)).await)?;
        batch = (shared.block(Stage::Query, move || batch.judge(&summaries))).await;
        let request = &self.wanted.request;
        let places = batch.places(|trace| {
            let prepared = trace.prepared.as_ref();
            trace.places.len() > 1 || prepared.is_some_and(|one| one.needs_pages(request))
        });
        let pages = unless_stopped(reader.pages(places).await)?;
        let evaluate = move || (batch.evaluate(&pages), batch);
        let (found, batch) = shared.block(Stage::Query, evaluate).await;
        self.add_verified(batch, found);
        Ok(())
    }

    fn group(&self) -> Vec<(Cursor, Lead)> {
        let per_result = (self.verified + 1).div_ceil(self.found.len() + 1);
        let wanted = self.wanted.request.limit.saturating_sub(self.found.len());
        let room = (wanted * per_result).clamp(1, MAX_VERIFIED_TOGETHER);
        let (frontier, end) = (self.frontier(), self.page_end());
        let is_ready = |key: &Cursor| {
            [frontier, end]
                .into_iter()
                .flatten()
                .all(|last| *key <= last)
        };
        let ready = self.candidates.iter().map(|(key, lead)| (*key, *lead));
        let ready = ready.take_while(|(key, _)| is_ready(key));
        ready.take(room).collect()
    }

    fn add_verified(&mut self, batch: Batch, found: Vec<Option<FoundTrace>>) {
        for key in &batch.taken {
            self.candidates.remove(key);
        }
        self.verified += batch.taken.len();
        self.is_in_range |= !batch.traces.is_empty();
        self.inspected.spans += batch.inspected.spans;
        self.inspected.bytes += batch.inspected.bytes;
        let is_sound = batch.failures.is_empty() && batch.inspected.too_large.is_empty();
        self.inspected.too_large.extend(batch.inspected.too_large);
        for (times, failure) in batch.failures {
            self.fail(times, &failure);
        }
        for (trace, found) in batch.traces.into_iter().zip(found) {
            if trace.places.len() > 1 && !self.seen.insert(trace.id.1) {
                continue;
            }
            match (found, fullest(&trace.summaries)) {
                (Some(found), _) => self.add_result(found),
                (None, Some(summary)) if trace.is_in_both_tiers && is_sound => {
                    self.ruled_out.insert(trace.id.1, summary.span_count);
                }
                (None, _) => {}
            }
        }
    }

    fn add_result(&mut self, found: FoundTrace) {
        if let Some((survey, weight)) = &mut self.surveyed {
            return survey.add(&SurveyedTrace::from(&found), *weight);
        }
        let position = self.wanted.request.order.place_of(&found);
        if !position.is_after(self.wanted.request.cursor) {
            return;
        }
        if self.details.admits(&found) {
            self.found.insert(position, found);
        } else {
            self.cut = Some(self.cut.map_or(position, |cut| cut.min(position)));
        }
    }
}

fn unless_stopped(pieces: PartPieces) -> Result<PartPieces, ColdFailure> {
    let stop = pieces.values().find_map(PartPiece::stop);
    stop.map_or(Ok(pieces), Err)
}

impl Trace {
    /// The fullest summary, if it covers the whole trace. It does not if spans came after earlier ones had moved.
    fn whole_summary(&self, span_ids: usize) -> Option<&TraceSummary> {
        let whole = fullest(&self.summaries)?;
        let covers = |other: &TraceSummary| {
            let has = |class| whole.classes.binary_search(class).is_ok();
            whole.earliest <= other.earliest
                && other.end <= whole.end
                && (whole.truncated || other.classes.iter().all(has))
        };
        let is_whole = span_ids <= whole.span_count as usize && self.summaries.iter().all(covers);
        is_whole.then_some(whole)
    }
}

impl Batch {
    fn places(&self, is_wanted: impl Fn(&Trace) -> bool) -> Vec<Place> {
        let traces = self.traces.iter().filter(|trace| is_wanted(trace));
        traces.flat_map(|trace| trace.places.clone()).collect()
    }

    fn fail_anywhere(&mut self, failure: ColdFailure) {
        let filter = &self.wanted.request.filter;
        self.failures.push(((filter.from, filter.to), failure));
    }

    /// Takes candidates until they lie in as many parts as are read at once.
    fn locate(mut self, group: Vec<(Cursor, Lead)>, first: Bucket) -> Self {
        let (shared, wanted) = (Arc::clone(&self.shared), Arc::clone(&self.wanted));
        let (request, mut parts) = (&wanted.request, BTreeSet::new());
        for (position, lead) in group {
            if parts.len() >= COLD_REQUESTS_AT_ONCE {
                break;
            }
            self.taken.push(position);
            // A trace is a candidate twice if one of its parts does not know its start.
            if self
                .traces
                .iter()
                .any(|trace| trace.id.1 == position.trace_id)
            {
                continue;
            }
            let id = (
                shared.storage.shard(&request.tenant, position.trace_id),
                position.trace_id,
            );
            let trace = (&request.tenant, id.0, id.1);
            let located = match shared.cold.catalogue.locate(trace, first..Bucket(u32::MAX)) {
                Ok(located) => located,
                Err(error) => {
                    self.fail_anywhere(error.into());
                    continue;
                }
            };
            // Other searches list the archives of their range, and name those without a head then.
            let is_unknown = located
                .unknown
                .iter()
                .any(|one| one.bucket < wanted.moved_before);
            let places = Place::all_of(&located);
            let moved = places
                .iter()
                .filter(|one| one.bucket() < wanted.moved_before);
            let moved = moved.count();
            // An archive without a head may also have replaced the one that named the candidate.
            if is_unknown && (request.plan.ids.is_some() || lead == Lead::Named && moved == 0) {
                self.fail_anywhere(ColdFailure::Lagging);
            }
            let is_in_both_tiers = moved < places.len();
            if moved > 0 && (is_in_both_tiers || lead == Lead::Named) {
                parts.extend(places.iter().map(Place::key));
                self.traces.push(Trace {
                    id,
                    places,
                    is_in_both_tiers,
                    summaries: Vec::new(),
                    prepared: None,
                });
            }
        }
        self
    }

    fn judge(mut self, pieces: &PartPieces) -> Self {
        let ids: BTreeSet<TraceId> = self.traces.iter().map(|trace| trace.id.1).collect();
        let mut summaries: BTreeMap<TraceId, Vec<TraceSummary>> = BTreeMap::new();
        for piece in pieces.values() {
            let of_part = piece.summaries().unwrap_or_else(|failure| {
                self.failures.push((piece.place.times(), failure));
                Vec::new()
            });
            for summary in of_part
                .into_iter()
                .filter(|one| ids.contains(&one.trace_id))
            {
                summaries.entry(summary.trace_id).or_default().push(summary);
            }
        }
        for trace in &mut self.traces {
            trace.summaries = summaries.get(&trace.id.1).cloned().unwrap_or_default();
            let summary = fullest(&trace.summaries).cloned();
            trace.prepared = summary.and_then(|one| Prepared::of(one, &self.wanted.request));
        }
        self
    }

    /// The result for each trace.
    fn evaluate(&mut self, pieces: &PartPieces) -> Vec<Option<FoundTrace>> {
        for (place, piece) in pieces {
            match piece.page() {
                Ok(page) => drop(self.pages.insert(*place, page)),
                Err(failure) => self.failures.push((piece.place.times(), failure)),
            }
        }
        self.add_matched();
        let checked = (0..self.traces.len()).map(|at| (at, self.check(at)));
        let mut checked: VecDeque<(usize, Checked)> = checked.collect();
        let (shared, request) = (&*self.shared, &self.wanted.request);
        let (mut reader, mut found) = (WholeReader::new(shared, request.query()), Vec::new());
        while let Some((at, one)) = checked.pop_front() {
            found.push(match one {
                Checked::No => None,
                Checked::Found(found) => Some(*found),
                Checked::Pending(pending) => {
                    let later = checked
                        .iter()
                        .filter(|one| matches!(one.1, Checked::Pending(_)));
                    let traces = [at].into_iter().chain(later.map(|one| one.0));
                    let read = reader.next_from(
                        shared,
                        traces.map(|at| &self.traces[at]),
                        |group, traces, projection| read(&self.pages, group, traces, projection),
                    );
                    pending.evaluate(shared, request, read, &mut self.inspected)
                }
            });
        }
        if self.inspected.unreadable.count > 0 && self.failures.is_empty() {
            self.fail_anywhere(ColdFailure::unreadable("some spans cannot be decoded"));
        }
        found
    }

    /// Finds the spans that the results list, in the order in which blocks give them.
    fn add_matched(&mut self) {
        let wanted = Arc::clone(&self.wanted);
        let Some(predicate) = shown_predicate(&wanted.request.plan) else {
            return;
        };
        let (condition, request) = (Condition::new(&predicate), &wanted.request);
        let places = self.places(|trace| {
            let prepared = trace.prepared.as_ref();
            prepared.is_some_and(|one| one.needs_columns(request))
        });
        let places: BTreeMap<PlaceKey, Place> =
            places.into_iter().map(|one| (one.key(), one)).collect();
        let mut matched = BTreeMap::<_, Vec<SpanId>>::new();
        for (at, place) in places {
            match self
                .pages
                .get(&at)
                .map(|page| matching_spans(page, &condition))
            {
                Some(Ok(found)) => {
                    for one in found {
                        let order = (one.trace_id, at.0, one.fragment.0);
                        matched.entry(order).or_default().extend(one.matched);
                    }
                }
                Some(Err(failure)) => self.failures.push((place.times(), failure)),
                None => {}
            }
        }
        for trace in &mut self.traces {
            let first = (trace.id.1, Reverse(Bucket(u32::MAX)), 0);
            let own = matched
                .range(first..)
                .take_while(|(at, _)| at.0 == trace.id.1);
            if let Some(prepared) = trace.prepared.as_mut() {
                prepared.matched = own.flat_map(|(_, spans)| spans).copied().collect();
            }
        }
    }

    fn check(&mut self, at: usize) -> Checked {
        let prepared = self.traces[at].prepared.take();
        let (trace, request) = (&self.traces[at], &self.wanted.request);
        let Some(summary) = fullest(&trace.summaries) else {
            return Checked::No;
        };
        if trace.places.len() == 1 || trace.whole_summary(self.span_ids(trace)).is_some() {
            return prepared.map_or(Checked::No, |one| check_one(&self.shared, request, one));
        }
        let start = trace.summaries.iter().map(|one| one.start).min();
        let sampling = Sampling::from(&summary.decision);
        Checked::Pending(Box::new(Pending {
            parts: stored_parts(&self.shared, request, trace.id.1),
            facts: Facts::Unknown(start.unwrap_or(summary.start), TraceState::Kept, sampling),
        }))
    }

    /// The number of distinct ids among the spans of a trace that can be read.
    fn span_ids(&self, trace: &Trace) -> usize {
        let mut ids = BTreeSet::new();
        for page in trace
            .places
            .iter()
            .filter_map(|one| self.pages.get(&one.key()))
        {
            if let Ok(mut reader) = PageReader::open(&page.bytes) {
                let fragments = fragments_of(page, trace.id).iter();
                ids.extend(fragments.flat_map(|one| reader.ids_of(one).unwrap_or_default()));
            }
        }
        ids.len()
    }
}

/// Reads whole traces, page by page. Of a trace that is one fragment, it reads only what the query needs.
fn read(
    pages: &BTreeMap<PlaceKey, EncodedPage>,
    group: &mut Group<'_>,
    traces: &[&Trace],
    projection: &Projection,
) {
    let mut by_page: BTreeMap<(PlaceKey, bool), Vec<_>> = BTreeMap::new();
    for (at, trace) in traces.iter().enumerate() {
        for place in trace.places.iter().map(Place::key) {
            let Some(page) = pages.get(&place) else {
                group.note_unreadable(at);
                continue;
            };
            let fragments = fragments_of(page, trace.id);
            let is_single = trace.places.len() == 1 && fragments.len() == 1;
            let of_page = by_page.entry((place, is_single)).or_default();
            of_page.extend(fragments.iter().map(|fragment| (at, fragment)));
        }
    }
    for ((place, is_single), mut fragments) in by_page {
        fragments.sort_by_key(|(_, fragment)| fragment.first_row);
        let (owners, fragments): (Vec<usize>, Vec<_>) = fragments.into_iter().unzip();
        let projection = is_single.then_some(projection);
        let visited = visit_fragments(
            &pages[&place],
            &fragments,
            projection,
            &mut |at, context, span| {
                if is_single {
                    group.push_distinct(owners[at], context, span);
                } else {
                    group.push(owners[at], context, span);
                }
            },
        );
        if visited.is_err() {
            owners.into_iter().for_each(|at| group.note_unreadable(at));
        }
    }
}
