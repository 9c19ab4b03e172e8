//! Lists each trace of some cells that may match a filter, by its entry, its summary or its document in the index.
//!
//! Each trace comes once, as its newest version, because of the order of the steps:
//!
//! 1. The shards list their entries (`live`). An entry leaves its shard only when its spans are in a block.
//! 2. The blocks follow from the newest to the oldest, each with its newest summaries first (`stored`). Of a large index it
//!    reads a `sample`.
//! 3. The verdicts of dropped traces follow from the newest to the oldest (`dropped`).
//!
//! A step remembers only the traces that a later one may meet again. If classes cannot decide the condition on spans, a
//! scan finds the traces that meet it (`matches`), or a sample of `pages` stands for them. Traces with spans in moved hours
//! are left to `SampledCandidates`.

mod dropped;
mod live;
mod matches;
mod pages;
mod sample;
mod stored;

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_assembler::SurveyedEntry;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_model::predicate::Answer;
use spandrel_model::survey::{DroppedTraces, SurveyRequest, SurveyedTrace, fingerprint};
use spandrel_storage::block::BlockInfo;

use self::matches::Matches;
use self::pages::Method;
use self::sample::IndexSample;
use super::archives::Archives;
use super::candidates::Candidate;
use super::candidates::planned::PlannedSearch;
use super::task::Task;
use super::{Purpose, Store, WantedDivided};
use crate::coverage::{Fault, Gap};
use crate::limits::RESULT_CREDIT_BYTES;

/// Percent of the time after which a census scans no more spans.
const MATCH_TIME_PERCENT: u32 = 30;
/// Percent of the time after which it ends. The rest is for verifying its candidates.
const LIST_TIME_PERCENT: u32 = 80;

/// Takes the traces of a census.
pub(crate) trait TraceSink: Send + 'static {
    /// The trace stands for as many stored ones as its weight says.
    fn add_matching(&mut self, trace: &SurveyedTrace<impl AsRef<str>>, weight: f64);
    /// Takes a trace that only its spans can decide.
    fn add_undecided(
        &mut self,
        trace: &SurveyedTrace<impl AsRef<str>>,
        weight: f64,
        candidate: impl FnOnce() -> Candidate,
    );
    /// Some traces are skipped, so the counts are estimates even if no other one matches.
    fn note_sample(&mut self);
    /// Takes the credit for what it holds, and for so many bytes of the census.
    fn pay(&mut self, more: usize) -> Result<(), PortError>;
}

/// Traces by their fingerprints, which take half the memory of their ids.
#[derive(Default)]
pub(crate) struct TraceSet(HashSet<u64, FixedState>);

impl TraceSet {
    /// Returns false if the set has the trace already.
    pub(crate) fn insert(&mut self, trace_id: TraceId) -> bool {
        self.0.insert(fingerprint(trace_id))
    }

    pub(crate) fn contains(&self, trace_id: TraceId) -> bool {
        !self.0.is_empty() && self.0.contains(&fingerprint(trace_id))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// A running census.
pub(crate) struct Count<Sink> {
    store: Arc<Store>,
    request: Arc<PlannedSearch>,
    dropped: DroppedTraces,
    sink: Sink,
    /// The traces whose newest version was met, if a later step may meet another one.
    seen: TraceSet,
    /// The traces that may have spans in archives whatever their start.
    continued: TraceSet,
    matches: Matches,
    sample: IndexSample,
    /// The index gives the traces that last until this time. A sample of pages stands for the others.
    indexed_from: UnixNanos,
    /// Entries with late spans, which wait for the scan of the blocks.
    late: Vec<SurveyedEntry>,
}

impl Store {
    /// Gives the sink as many traces as the time allows, except those that are `judged` elsewhere.
    pub(crate) async fn census<Sink: TraceSink>(
        self: &Arc<Self>,
        request: &Arc<PlannedSearch>,
        (asked, judged): (&SurveyRequest, &BTreeSet<TraceId>),
        sink: Sink,
    ) -> Result<Sink, PortError> {
        if !self.is_local() {
            return Ok(sink);
        }
        self.open_archives(self.first_bucket(request.filter.from))
            .await;
        let count = Count {
            store: Arc::clone(self),
            request: Arc::clone(request),
            dropped: asked.dropped,
            sample: IndexSample::new(asked.examined),
            indexed_from: request.plan.from,
            sink,
            seen: TraceSet(judged.iter().copied().map(fingerprint).collect()),
            continued: TraceSet::default(),
            matches: Matches::default(),
            late: Vec::new(),
        };
        let task = Task::new(self, count).until(self.after_percent(LIST_TIME_PERCENT));
        self.tolerate(task.count_all((asked, judged)).await, &self.starts)?;
        Ok(task.into_state()?.sink)
    }

    /// If the catalogue lacks the ids of an archive, its traces may count here and again on the coordinator. And a block of a
    /// moved hour may have spans that rule a trace out, so that its index does not give it, while its archives match.
    fn note_unarchived(&self) -> Result<(), Fault> {
        let (archives, (from, to)) = (self.archives()?, self.starts.clone().into_inner());
        let is_left = |one: &BlockInfo| one.bucket < archives.buckets.end && one.min_start <= to;
        if (archives.lacking()?.iter()).any(|id| archives.needed().contains(&id.bucket))
            || self.blocks(from)?.iter().any(is_left)
        {
            self.note(Gap::Unarchived);
        }
        Ok(())
    }
}

impl<Sink: TraceSink> Task<Count<Sink>> {
    async fn count_all(&self, asked: (&SurveyRequest, &BTreeSet<TraceId>)) -> Result<(), Fault> {
        // What the scans do not reach in time stays undecided.
        let optional = |scanned| match scanned {
            Err(Fault::Gap(Gap::Time)) => Ok(()),
            other => other,
        };
        // The journal comes before the blocks, so that no span is missed on its way there.
        let scanning = self.until(self.store.after_percent(MATCH_TIME_PERCENT));
        optional(scanning.match_journal().await)?;
        let in_effect = self.count_live().await?;
        let wanted = WantedDivided::of_traces(&asked.0.filter, Purpose::Survey);
        self.store.note_unjudged(wanted, asked.1).await?;
        let method = self.choose_method(asked).await?;
        if let Method::Scan(latest) = method {
            optional(scanning.match_blocks(latest).await)?;
        }
        self.walk(Count::add_late).await?;
        if self.store.archives.get().is_some() {
            let divided = self
                .store
                .step(|store| {
                    store.note_unarchived()?;
                    let from = *store.starts.start();
                    Ok(store.continued_in_blocks(from, |_| true, |_, trace| trace.is_divided)?)
                })
                .await?;
            let count = &mut *self.state();
            count
                .continued
                .0
                .extend(divided.iter().map(|(_, trace)| fingerprint(trace.trace_id)));
        }
        if let Method::Sample(mut lookups) = method {
            self.state().indexed_from = asked.0.filter.to;
            self.walk(move |count| lookups.step(count)).await?;
        }
        self.count_stored().await?;
        self.count_dropped(in_effect).await
    }

    /// Runs steps until one returns false, and pays for what each has added.
    async fn walk(
        &self,
        mut work: impl FnMut(&mut Count<Sink>) -> Result<bool, PortError> + Send + 'static,
    ) -> Result<(), Fault> {
        self.repeat(move |count, _| {
            let goes_on = work(count)?;
            let sets = count.seen.0.allocation_size() + count.matches.traces.0.allocation_size();
            count.sink.pay(
                sets + count.late.len() * usize::try_from(RESULT_CREDIT_BYTES).unwrap_or_default(),
            )?;
            Ok(goes_on)
        })
        .await
    }
}

impl<Sink: TraceSink> Count<Sink> {
    /// Passes on the newest version of a trace, which lies in `bucket`.
    fn add<Name: AsRef<str>>(
        &mut self,
        (trace, bucket): (&SurveyedTrace<Name>, Bucket),
        weight: f64,
        answer: Answer,
        candidate: impl FnOnce() -> Candidate,
    ) {
        let is_moved = self
            .store
            .archives
            .get()
            .is_some_and(|open| bucket < open.buckets.end);
        match answer {
            // Its archives may lack the spans that rule it out.
            Answer::No if !is_moved => {}
            _ if !self.request.plan.admits_id(trace.trace_id) => {}
            _ if self.is_archived(trace.trace_id, trace.start, bucket) => {
                if is_moved {
                    self.store.note(Gap::Unarchived);
                }
            }
            Answer::No => {}
            Answer::Yes => self.sink.add_matching(trace, weight),
            Answer::Perhaps => self.sink.add_undecided(trace, weight, candidate),
        }
    }

    /// Whether the archive of a moved hour has spans of the trace.
    fn is_archived(&self, trace_id: TraceId, start: UnixNanos, bucket: Bucket) -> bool {
        let store = &self.store;
        let may_have = |open: &&Archives| {
            bucket < open.buckets.end
                || start < open.buckets.end.start(store.port.bucket_nanos())
                || self.continued.contains(trace_id)
        };
        store
            .archives
            .get()
            .filter(may_have)
            .is_some_and(|archives| {
                let located = archives.locate(
                    &[(store.shard(trace_id), trace_id)],
                    archives.buckets.clone(),
                );
                located
                    .map_err(|gap| store.note(gap))
                    .is_ok_and(|parts| !parts.concat().is_empty())
            })
    }
}
