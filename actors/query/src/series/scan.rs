//! The state that the steps of one query for series share, and their turns.

use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

use spandrel_model::ids::UnixNanos;
use spandrel_model::series::SeriesRequest;
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::{ScanPermit, Shared, Stage};
use tokio::time::{Instant, timeout_at};

use super::archives::ArchiveList;
use super::selection::Selections;
use crate::cells::Cells;
use crate::limits::SERIES_TRACE_REACH_NANOS;

/// The starts of some spans.
pub(super) type Starts = RangeInclusive<UnixNanos>;

/// Whether two ranges have a time in common.
pub(super) fn overlap(a: &Starts, b: &Starts) -> bool {
    a.start() <= b.end() && b.start() <= a.end()
}

/// The smallest range that contains both.
pub(super) fn hull(a: Starts, b: Starts) -> Starts {
    *a.start().min(b.start())..=*a.end().max(b.end())
}

/// A running query.
pub(super) struct Scan {
    pub(super) shared: Arc<Shared>,
    pub(super) request: SeriesRequest,
    pub(super) cells: Cells,
    /// The shards of which other nodes count some cells.
    pub(super) split: ShardSet,
    pub(super) selections: Selections,
    /// The starts of the spans that count.
    pub(super) starts: Starts,
    /// No step begins after it.
    pub(super) deadline: Instant,
    /// Set before any span is counted, if there are archives to read.
    pub(super) archives: OnceLock<Arc<ArchiveList>>,
}

impl Scan {
    pub(super) fn new(
        shared: Arc<Shared>,
        request: SeriesRequest,
        cells: Cells,
        deadline: Instant,
    ) -> Self {
        let (from, to) = request.steps.covered();
        Self {
            split: cells.split(),
            selections: Selections::new(&request.query),
            starts: from..=to,
            deadline,
            archives: OnceLock::new(),
            shared,
            request,
            cells,
        }
    }

    /// The starts among which the other spans of a trace are looked for.
    pub(super) fn surroundings(&self) -> Starts {
        let (from, to) = (self.starts.start(), self.starts.end());
        from.minus(SERIES_TRACE_REACH_NANOS)..=to.plus(SERIES_TRACE_REACH_NANOS)
    }

    /// Whether an aggregation needs whole traces.
    pub(super) fn needs_traces(&self) -> bool {
        !self.selections.of_traces.is_empty()
    }

    /// The starts of the spans that the query may read.
    pub(super) fn reach(&self) -> Starts {
        if self.needs_traces() {
            self.surroundings()
        } else {
            self.starts.clone()
        }
    }

    /// The starts whose counts may be wrong without the spans that have these. Outside the range, those can belong to any
    /// trace within it.
    pub(super) fn affected(&self, starts: Starts) -> Starts {
        if overlap(&starts, &self.starts) {
            starts
        } else {
            self.starts.clone()
        }
    }

    /// Waits for a place of the tenant; `None` at the deadline.
    pub(super) async fn place(&self) -> Option<ScanPermit> {
        let place = self.shared.scans.place(&self.request.tenant);
        timeout_at(self.deadline, place).await.ok()
    }

    /// Waits for the turn for one step; `None` at the deadline.
    pub(super) async fn turn(&self, place: &ScanPermit) -> Option<ScanPermit> {
        let turn = timeout_at(self.deadline, self.shared.scans.turn(place)).await;
        turn.ok().filter(|_| Instant::now() < self.deadline)
    }

    /// Runs a step. The turn ends with the step, even if the query has ended before.
    pub(super) async fn step<T: Send + 'static>(
        self: &Arc<Self>,
        turn: ScanPermit,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let scan = Arc::clone(self);
        let work = move || {
            let _turn = turn;
            work(&scan)
        };
        self.shared.block(Stage::Query, work).await
    }
}
