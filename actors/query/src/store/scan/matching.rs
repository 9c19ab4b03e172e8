//! Finds the traces with a span that meets a condition in an even sample of the pages of blocks, for a census.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::{Condition, SpanRows, TraceRows, WeightedRows};
use spandrel_model::ids::{SpanId, TraceId};
use spandrel_model::predicate::Predicate;
use spandrel_model::survey::SurveyRequest;
use spandrel_runtime::TraceSpans;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::counter::Counter;
use super::pages::CountedTimes;
use super::{Effort, Scan, SpanSelection, SpanSink, Weights};
use crate::coverage::Fault;
use crate::limits::{MAX_MET_TRACES, MET_SPAN_NANOS, SPAN_NANOS};
use crate::paid::Paid;
use crate::store::Store;
use crate::store::sample::columns_of;
use crate::store::task::Task;

/// A trace with a matching span in the pages that were read.
#[derive(Clone, Copy)]
pub(crate) struct MetTrace {
    pub(crate) trace_id: TraceId,
    /// The matching fragments that those of this trace stand for.
    pub(crate) fragments: f64,
    /// The end of the starts in its last page. Neighbours in this order share pages and batches of summaries.
    page_end: u64,
}

/// The result of a scan.
pub(crate) struct MatchingTraces {
    /// The oldest first.
    pub(crate) traces: Vec<MetTrace>,
    /// All matching fragments were met, and none of their traces is left out.
    pub(crate) is_exact: bool,
    _memory: Paid,
}

/// Keeps the traces that a core meets: all, or the half, the quarter and so on that a hash chooses.
struct Collector {
    traces: HashMap<TraceId, (f64, u64), FixedState>,
    halvings: u32,
    memory: Paid,
}

impl Store {
    /// Reads as many pages as take about `work_ms`, or more if matches are rare.
    pub(crate) async fn sample_matching(
        self: &Arc<Self>,
        (asked, judged): (&SurveyRequest, &BTreeSet<TraceId>),
        condition: Predicate,
        work_ms: u64,
        deadline: Instant,
    ) -> Result<MatchingTraces, Fault> {
        let selection = SpanSelection {
            of_spans: vec![Condition::new(&condition)],
            of_traces: Vec::new(),
            of_sums: None,
            any: condition,
            projection: None,
            columns: None,
            has_open_traces: false,
            is_weighted: false,
            left_out: judged.clone(),
            steps: columns_of(asked),
            known: Vec::new(),
            may_sample: true,
            sample_beyond_ms: Some(work_ms),
            effort: Effort {
                span: SPAN_NANOS,
                selected: MET_SPAN_NANOS,
            },
        };
        let listing = Task::new(self, Scan::new(self, selection, self.starts.clone())?);
        listing.list_pages(CountedTimes::OfSummaries).await?;
        let scan = Arc::new(listing.into_state()?);
        let new_sink = || Collector::new(self);
        let first = Task::new(self, Counter::new(&scan, new_sink()?)?);
        let tasks = scan.count_blocks(first, new_sink, deadline).await?;
        let (mut all, is_sampled) = (new_sink()?, scan.is_sampled());
        let merge = move |_: &Self| {
            for task in tasks {
                all.merge(task.into_state()?.sink)?;
            }
            Ok(all.finish(is_sampled))
        };
        self.step(merge).await
    }
}

/// The seed makes this choice independent of those that a survey makes among these traces.
fn lot(trace_id: TraceId) -> u64 {
    xxh3_64_with_seed(&trace_id.0, 1)
}

impl Collector {
    fn new(store: &Store) -> Result<Self, PortError> {
        Ok(Self {
            traces: HashMap::default(),
            halvings: 0,
            memory: Paid::for_scan(&store.shared, 0)?,
        })
    }

    fn add(&mut self, trace_id: TraceId, (fragments, page_end): (f64, u64)) {
        if lot(trace_id).leading_zeros() >= self.halvings {
            let known = self.traces.entry(trace_id).or_default();
            *known = (known.0 + fragments, known.1.max(page_end));
        }
        while self.traces.len() > MAX_MET_TRACES {
            self.halve_to(self.halvings + 1);
        }
    }

    fn halve_to(&mut self, halvings: u32) {
        self.halvings = halvings;
        self.traces
            .retain(|id, _| lot(*id).leading_zeros() >= halvings);
    }

    /// The result does not depend on how the pages were divided among the cores.
    fn merge(&mut self, other: Self) -> Result<(), PortError> {
        self.halve_to(self.halvings.max(other.halvings));
        for (trace_id, met) in other.traces {
            self.add(trace_id, met);
        }
        self.memory.resize(self.traces.allocation_size())
    }

    fn finish(self, is_sampled: bool) -> MatchingTraces {
        let factor = f64::from(self.halvings).exp2();
        let met = |(trace_id, (fragments, page_end)): (_, (f64, _))| MetTrace {
            trace_id,
            fragments: fragments * factor,
            page_end,
        };
        let mut traces = Vec::from_iter(self.traces.into_iter().map(met));
        traces.sort_by_cached_key(|one| (one.page_end, lot(one.trace_id)));
        MatchingTraces {
            traces,
            is_exact: !is_sampled && self.halvings == 0,
            _memory: self.memory,
        }
    }
}

impl SpanSink for Collector {
    fn add_spans(
        &mut self,
        rows: &mut dyn SpanRows,
        _: Vec<Vec<u32>>,
        weights: &Weights,
    ) -> Result<(), Fault> {
        let (_, page_end) = rows.start_range().unwrap_or_default();
        for run in &weights.runs {
            self.add(run.trace_id, (weights.factor, page_end));
        }
        Ok(self.memory.resize(self.traces.allocation_size())?)
    }

    fn add_sums(
        &mut self,
        _: usize,
        _: &mut dyn SpanRows,
        _: WeightedRows,
        _: &[f64],
    ) -> Result<bool, Fault> {
        Ok(false)
    }

    fn add_traces(&mut self, _: &mut dyn TraceRows, _: &Weights) -> Result<(), Fault> {
        Err(no_whole_traces())
    }

    fn add_trace(
        &mut self,
        _: &TraceSpans,
        _: &Weights,
        _: Option<&BTreeSet<SpanId>>,
    ) -> Result<(), Fault> {
        Err(no_whole_traces())
    }

    /// The most that it will take, since the first pages do not tell.
    fn memory_bytes(&self) -> usize {
        MAX_MET_TRACES * size_of::<MetTrace>()
    }
}

fn no_whole_traces() -> Fault {
    PortError::internal("a scan for matching spans has read a whole trace").into()
}
