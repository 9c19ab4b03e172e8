//! Reads the spans of some cells in all tiers. Each span comes once, because of the order of the steps:
//!
//! 1. The shards list their live traces. An entry leaves its shard only when its spans are in a block.
//! 2. A snapshot of the blocks is taken, and then the archives are listed. A block goes only when archives cover it. So
//!    every span is in at least one of the three.
//! 3. A span of the journal counts unless the snapshot has it (`journal`).
//! 4. A span of a page counts in the first place that has it (`page`): the journal and the blocks, then the archives,
//!    newest first. Within an archive originals come first, and the other fragments in the order of their rows (`repeats`).
//!
//! A trace that is needed whole counts where it is first met (`traces`): on the columns of its page if that has all of it, and
//! else with the spans of all its places (`counter`). These are looked for in the blocks and the catalogue as they are, so
//! the read is repeated if a move changes them meanwhile.
//!
//! A scan skips the steps that its caller knows (`versions`). If the rest is too much (`pace`), it reads a `sample`. It
//! opens no page whose `sums` give the same answer.

mod archives;
mod blocks;
mod counter;
mod frames;
mod journal;
mod matching;
mod pace;
mod page;
mod pages;
mod repeats;
mod sums;
mod traces;
mod versions;
mod weights;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::{
    Condition, Projection, RowsError, SpanRows, TraceRows, WeightedRows, set_rows,
};
use spandrel_model::ids::{Bucket, ShardId, SpanId, TraceId};
use spandrel_model::policy::fraction;
use spandrel_model::predicate::Predicate;
use spandrel_model::series::Steps;
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::TraceSpans;
use spandrel_storage::block::{BlockInfo, BlockSnapshot, ListedPage};

use self::counter::{Counter, Waiting};
use self::frames::LiveFrames;
use self::journal::{JournalScan, LiveSpans};
use self::pages::CountedTimes;
use self::sums::PagesWith;
use self::traces::Scattered;
use super::allowance::Allowance;
use super::archives::ListedArchive;
use super::archives::parts::{ArchiveKey, Place};
use super::sample::{self, Pending};
use super::task::Task;
use super::traces::{Located, TraceKey};
use super::{Purpose, Store, WantedDivided};
use crate::coverage::{Fault, Gap, Starts, overlap};
use crate::limits::SERIES_TRACE_REACH_NANOS;
use crate::paid::Paid;

pub(super) use self::matching::{MatchingTraces, MetTrace};
pub(crate) use self::pace::Effort;
pub(crate) use self::sums::sums_know;
pub(crate) use self::weights::Weights;

/// The spans that a scan reads.
pub(crate) struct SpanSelection {
    /// The conditions for spans that are needed one at a time, so that they come in columns.
    pub(crate) of_spans: Vec<Condition>,
    /// For spans that are needed with their trace: a condition that they meet, and others that each some span of it meets.
    pub(crate) of_traces: Vec<(Condition, Vec<Condition>)>,
    /// If the sums of pages have all that is needed: for each of the conditions on single spans, whether that includes durations.
    pub(crate) of_sums: Option<Vec<bool>>,
    /// Every selected span meets it.
    pub(crate) any: Predicate,
    /// The parts of spans that whole traces need; `None` for all.
    pub(crate) projection: Option<Projection>,
    /// The parts of spans that are fetched from archives; `None` for whole pages.
    pub(crate) columns: Option<Projection>,
    pub(crate) has_open_traces: bool,
    /// A trace stands for those that its sampler has dropped.
    pub(crate) is_weighted: bool,
    /// The traces that count elsewhere.
    pub(crate) left_out: BTreeSet<TraceId>,
    pub(crate) steps: Steps,
    /// For each step the version whose sums the caller has. If it is empty, the scan computes no versions.
    pub(crate) known: Vec<Option<u64>>,
    /// A sample of the journal may stand for all of it.
    pub(crate) may_sample: bool,
    /// A sample of the pages may stand for all, if these would take longer.
    pub(crate) sample_beyond_ms: Option<u64>,
    pub(crate) effort: Effort,
}

impl SpanSelection {
    /// The rows that meet each of the conditions on single spans.
    pub(crate) fn select(&self, rows: &mut dyn SpanRows) -> Result<Vec<Vec<u32>>, RowsError> {
        self.of_spans
            .iter()
            .map(|one| Ok(set_rows(&one.rows(rows)?)))
            .collect()
    }

    /// The number of traces that one stands for if it was kept with this probability.
    pub(crate) fn weight(&self, probability: f64) -> f64 {
        match () {
            () if !self.is_weighted => 1.0,
            () if probability > 0.0 => probability.recip(),
            // No sampler chose it, so it stands for no part of the traffic.
            () => 0.0,
        }
    }
}

/// Takes the spans of a scan. Each core has its own.
pub(crate) trait SpanSink: Send + 'static {
    /// `selected` has the rows that meet each of the conditions on single spans.
    fn add_spans(
        &mut self,
        rows: &mut dyn SpanRows,
        selected: Vec<Vec<u32>>,
        weights: &Weights,
    ) -> Result<(), Fault>;
    /// Takes the rows that meet the condition with this number, with the weights of their verdicts and the stored spans of each.
    /// Returns false if it needs their spans instead.
    fn add_sums(
        &mut self,
        condition: usize,
        rows: &mut dyn SpanRows,
        counted: WeightedRows,
        spans: &[f64],
    ) -> Result<bool, Fault>;
    /// Each run of the weights is a whole trace, without placeholders and untimed spans.
    fn add_traces(&mut self, rows: &mut dyn TraceRows, weights: &Weights) -> Result<(), Fault>;
    /// If there are `only` some ids, the other spans are seen by the query but do not count.
    fn add_trace(
        &mut self,
        spans: &TraceSpans,
        weights: &Weights,
        only: Option<&BTreeSet<SpanId>>,
    ) -> Result<(), Fault>;
    /// The memory by which to judge how many more sinks the scan can afford.
    fn memory_bytes(&self) -> usize;
}

/// The parts of its range that a scan has sampled or skipped.
#[derive(Default)]
pub(crate) struct Scanned {
    /// A sample stands for the live traces.
    pub(crate) is_journal_sampled: bool,
    /// The spans of pages for which a sample stands.
    pub(crate) skipped_spans: u64,
    /// The steps that the caller knows. The sinks have only some of their spans.
    pub(crate) known: BTreeSet<usize>,
    /// The version of each step; empty unless all their pages were read.
    pub(crate) versions: Vec<Option<u64>>,
}

/// The state that the cores of a scan share.
pub(crate) struct Scan {
    store: Arc<Store>,
    selection: SpanSelection,
    /// The starts of the spans that it may read: the range, and for whole traces some time around it.
    reach: Starts,
    snapshot: BlockSnapshot,
    /// The pages that no core has taken yet. The last one comes first, so that a deadline cuts off the oldest spans.
    pages: Mutex<Vec<Pending<ListedPage>>>,
    /// The spans of the pages that a sample leaves out.
    skipped: AtomicU64,
    /// The spans of pages that were selected, or evaluated with their traces.
    selected: AtomicU64,
    /// The spans of the pages whose sums could serve.
    summed: AtomicU64,
    with_left_out: PagesWith,
    with_reweighed: PagesWith,
    /// Set once the journal is counted.
    versions: OnceLock<Vec<Option<u64>>>,
    /// For the blocks that some core is reading.
    scattered: Mutex<BTreeMap<Bucket, Weak<Scattered>>>,
    /// The archives with spans that the snapshot may lack.
    archives: BTreeMap<ArchiveKey, ListedArchive>,
    /// The traces whose probability may be above that in the marks of some of their fragments.
    reweighed: HashMap<TraceId, u64, FixedState>,
    /// The live traces and the hashes of their spans, if there are such archives.
    live: OnceLock<LiveSpans>,
    /// The traces with several places that were counted whole, and the credit for that set.
    claimed: Mutex<(HashSet<TraceId, FixedState>, Paid)>,
    memory: Paid,
}

impl Store {
    /// Reads as many spans as the time allows.
    pub(crate) async fn scan<Sink: SpanSink>(
        self: &Arc<Self>,
        selection: SpanSelection,
        new_sink: impl Fn() -> Result<Sink, PortError>,
    ) -> Result<(Vec<Sink>, Scanned), PortError> {
        let Some((scan, frames)) =
            self.tolerate(Scan::begin(self, selection).await, &self.starts)?
        else {
            return Ok(Default::default());
        };
        let is_journal_sampled = frames.factor().is_some();
        let first = Task::new(
            self,
            JournalScan::run(frames, Counter::new(&scan, new_sink()?)?).await?,
        );
        if !scan.selection.known.is_empty() {
            // Without versions it reads all steps, and meets the same damage if that matters.
            let skipped = first
                .step(|counter, _| Ok(counter.scan.skip_known_steps(&counter.live_steps).ok()));
            self.tolerate(skipped.await, &self.starts)?;
        }
        *self.place.lock() = None;

        let deadline = self.after_percent(if scan.archives.is_empty() { 100 } else { 50 });
        let tasks = scan.count_blocks(first, new_sink, deadline).await?;
        tasks[0].count_archives(&scan).await?;
        let is_whole = !scan.is_sampled() && !self.coverage.lock().has_gaps();
        let scanned = Scanned {
            is_journal_sampled,
            skipped_spans: scan.skipped.load(Ordering::Relaxed),
            known: (0..scan.selection.known.len())
                .filter(|step| scan.is_known(*step))
                .collect(),
            versions: scan
                .versions
                .get()
                .filter(|_| is_whole)
                .cloned()
                .unwrap_or_default(),
        };
        let sinks = tasks.into_iter().map(|task| Ok(task.into_state()?.sink));
        Ok((sinks.collect::<Result<_, PortError>>()?, scanned))
    }
}

impl Scan {
    fn new(store: &Arc<Store>, selection: SpanSelection, reach: Starts) -> Result<Self, PortError> {
        Ok(Self {
            store: Arc::clone(store),
            selection,
            reach,
            snapshot: store.snapshot(),
            pages: Mutex::default(),
            skipped: AtomicU64::new(0),
            selected: AtomicU64::new(0),
            summed: AtomicU64::new(0),
            with_left_out: PagesWith::new(),
            with_reweighed: PagesWith::new(),
            versions: OnceLock::new(),
            scattered: Mutex::default(),
            archives: BTreeMap::new(),
            reweighed: HashMap::default(),
            live: OnceLock::new(),
            claimed: Mutex::new((HashSet::default(), Paid::for_scan(&store.shared, 0)?)),
            memory: Paid::for_scan(&store.shared, 0)?,
        })
    }

    /// Lists the live traces, the pages and the archives. The tenant's place is kept until the live traces are counted, so
    /// that few such lists are in memory at once.
    async fn begin(
        store: &Arc<Store>,
        selection: SpanSelection,
    ) -> Result<(Arc<Self>, LiveFrames), Fault> {
        store.await_confirmed().await?;
        let place = store.place(store.deadline).await?;
        *store.place.lock() = Some(place);
        let mut frames = LiveFrames::list(store, &selection).await?;
        let wanted = WantedDivided {
            from: *store.starts.start(),
            checked_to: store.starts.end().plus(1),
            purpose: Purpose::Series,
        };
        store.note_unjudged(wanted, &selection.left_out).await?;
        let needs_traces = !selection.of_traces.is_empty();
        store.is_sensitive.store(needs_traces, Ordering::Relaxed);
        let around = u64::from(needs_traces) * SERIES_TRACE_REACH_NANOS;
        let reach = store.starts.start().minus(around)..=store.starts.end().plus(around);
        let first = store.first_bucket(*reach.start());
        let task = Task::new(store, Self::new(store, selection, reach)?);
        let blocks = task.list_pages(CountedTimes::OfSpans).await?;
        if store.open_archives(first).await.is_some() {
            let listed = task
                .step(move |scan, _| Ok(scan.list_archives(&blocks)?))
                .await;
            store.tolerate(listed, &store.starts)?;
        }
        if task.state().selection.is_weighted {
            let live = std::mem::take(&mut frames.continuing);
            let listed = task.step(move |scan, _| scan.list_reweighed(live)).await;
            store.tolerate(listed, &store.starts)?;
        }
        Ok((Arc::new(task.into_state()?), frames))
    }

    /// Adds the lists of blocks and archives to the probabilities of live traces.
    fn list_reweighed(&mut self, live: Vec<(TraceId, u64)>) -> Result<(), Fault> {
        let (store, end) = (&self.store, self.store.starts.end().plus(1));
        // The block of a divided trace may not know its start.
        let is_read = |block: &BlockInfo| block.min_start < end || store.archives.get().is_some();
        let listed = store.continued_in_blocks(*store.starts.start(), is_read, |_, trace| {
            trace.is_divided || (trace.is_reweighed && trace.start < end)
        })?;
        let listed = listed
            .into_iter()
            .map(|(_, trace)| trace)
            .chain(store.continued_in_archives(end)?);
        for (trace_id, probability) in listed
            .map(|trace| (trace.trace_id, trace.probability))
            .chain(live)
        {
            let known = self.reweighed.entry(trace_id).or_default();
            *known = probability.max(*known);
        }
        let pages = self.pages.get_mut().capacity() * size_of::<Pending<ListedPage>>();
        Ok(self
            .memory
            .resize(pages + self.reweighed.allocation_size())?)
    }

    /// The weight of a fragment with this probability in its mark.
    fn weight(&self, trace_id: TraceId, probability: u64) -> f64 {
        if self.selection.left_out.contains(&trace_id) {
            return 0.0;
        }
        let raised = (probability < CERTAIN)
            .then(|| self.reweighed.get(&trace_id))
            .flatten();
        let probability = raised.map_or(probability, |raised| probability.max(*raised));
        self.selection.weight(fraction(probability))
    }

    /// Returns true to the first caller that wants to count a trace whole.
    fn claim(&self, trace_id: TraceId) -> Result<bool, PortError> {
        let (traces, memory) = &mut *self.claimed.lock();
        let is_first = traces.insert(trace_id);
        memory.resize(traces.allocation_size()).map(|()| is_first)
    }

    /// The hashes of the spans that some traces have in the snapshot.
    fn stored_hashes<'a>(
        &self,
        traces: impl IntoIterator<Item = &'a Waiting>,
    ) -> Result<HashSet<u64, FixedState>, Gap> {
        let fragments = traces
            .into_iter()
            .flat_map(|one| one.located.fragments.clone());
        let hashes = self.snapshot.span_hashes(&Vec::from_iter(fragments));
        Ok(hashes
            .map_err(Gap::damaged)?
            .into_iter()
            .flatten()
            .collect())
    }

    /// The pages of each trace.
    fn locate(&self, keys: &[TraceKey]) -> Result<Vec<Located>, Gap> {
        let fragments = self
            .store
            .fragments_of_all(keys, Some(&self.reach))
            .map_err(Gap::damaged)?;
        let all = keys
            .iter()
            .zip(fragments)
            .zip(self.parts_of(keys, &self.reach)?);
        let located = Vec::from_iter(all.map(|((key, fragments), parts)| Located {
            fragments,
            parts,
            ..Located::new(*key)
        }));
        for trace in located.iter().filter(|trace| !trace.parts.is_empty()) {
            self.note_divided(trace, &self.store.starts);
        }
        Ok(located)
    }

    /// The parts of the listed archives that may have spans of each trace with such starts.
    fn parts_of(&self, keys: &[TraceKey], starts: &Starts) -> Result<Vec<Vec<Place>>, Gap> {
        let mut buckets = self.archives.keys().map(|(bucket, _)| bucket.0);
        let Some(newest) = buckets.next() else {
            return Ok(vec![Vec::new(); keys.len()]);
        };
        let buckets = buckets.next_back().unwrap_or(newest)..Bucket(newest.0.saturating_add(1));
        let mut found = self.store.archives()?.locate(keys, buckets)?;
        for (parts, (shard, _)) in found.iter_mut().zip(keys) {
            parts.retain(|place| {
                self.reads(place, *shard) && overlap(&place.facts().span_starts, starts)
            });
        }
        Ok(found)
    }

    /// Whether the scan reads a shard in a part.
    fn reads(&self, place: &Place, shard: ShardId) -> bool {
        self.archives
            .get(&place.key().0)
            .is_some_and(|archive| archive.shards.contains(shard))
    }

    /// Notes a trace that has pages in cells which another node counts.
    fn note_divided(&self, trace: &Located, starts: &Starts) {
        let mut buckets = trace
            .fragments
            .iter()
            .map(|one| one.bucket)
            .chain(trace.parts.iter().map(Place::bucket));
        if !buckets.all(|bucket| self.store.counts(bucket, trace.shard))
            && !self.selection.left_out.contains(&trace.trace_id)
        {
            self.store.note_in(Gap::Divided, starts, Some(trace.shard));
        }
    }

    /// Whether it leaves out some pages.
    fn is_sampled(&self) -> bool {
        self.skipped.load(Ordering::Relaxed) > 0
    }

    /// Leaves a sample of the pages.
    fn thin<Page>(&self, pages: &mut Vec<Pending<Page>>, allowed: Allowance) {
        let skipped = sample::thin(pages, self.selection.steps, allowed);
        self.skipped.fetch_add(skipped, Ordering::Relaxed);
    }
}
