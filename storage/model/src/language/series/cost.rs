//! Requests and responses about the cost of kept spans. Nodes count it as they count a series of one step.

use std::cmp::Ordering;
use std::fmt;
use std::ops::AddAssign;

use super::{ScanOptions, SeriesRequest, Steps};
use crate::ids::{TenantId, UnixNanos};
use crate::predicate::Predicate;
use crate::query::{Aggregation, Field, Function, Metrics, MetricsQuery, Spansets, Value};
use crate::search::Receipt;

/// The rows into which the cost is divided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CostBy {
    /// The spans with each value of a field.
    Field(Field),
    /// The attributes with each key, in any scope.
    Key,
}

impl CostBy {
    /// The bytes by which rows are ranked.
    #[must_use]
    pub fn measure(&self, cost: Cost) -> f64 {
        match self {
            Self::Field(_) => cost.bytes,
            Self::Key => cost.disk_bytes,
        }
    }

    /// The order of rows, the largest first.
    pub(crate) fn order(&self, a: &(Value, Cost), b: &(Value, Cost)) -> Ordering {
        let by_measure = self.measure(b.1).total_cmp(&self.measure(a.1));
        let by_bytes = b.1.bytes.total_cmp(&a.1.bytes);
        by_measure.then(by_bytes).then_with(|| a.0.cmp(&b.0))
    }
}

impl fmt::Display for CostBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(field) => field.fmt(f),
            Self::Key => f.write_str("key"),
        }
    }
}

/// One query for the cost of the kept spans that start in a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CostRequest {
    /// The tenant that owns the spans.
    pub tenant: TenantId,
    /// The spans that count.
    pub spans: Predicate,
    /// The rows.
    pub by: CostBy,
    /// Start of the range.
    pub from: UnixNanos,
    /// Its end, exclusive.
    pub to: UnixNanos,
    /// Milliseconds after which the query returns what it has counted, with `complete: false`.
    pub timeout_ms: u64,
    /// How the spans are read.
    pub options: ScanOptions,
}

impl From<CostRequest> for SeriesRequest {
    fn from(request: CostRequest) -> Self {
        let aggregation = Aggregation {
            spans: Spansets::Filter(request.spans),
            function: Function::Cost,
            by: match request.by {
                CostBy::Field(field) => vec![field],
                CostBy::Key => Vec::new(),
            },
        };
        Self {
            tenant: request.tenant,
            query: MetricsQuery {
                metrics: Metrics::Aggregation(Box::new(aggregation)),
                extrapolate: false,
                exemplars: false,
                sample: true,
            },
            // A step has its end and lacks its start, so it is one nanosecond earlier than the range.
            steps: Steps::instant(request.from.minus(1), request.to.minus(1)),
            exemplars: 0,
            timeout_ms: request.timeout_ms,
            options: request.options,
        }
    }
}

/// Kept spans and their bytes. Spans and bytes are whole numbers unless a sample was read.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Cost {
    /// The spans; for a key those that have it.
    pub spans: f64,
    /// The bytes of their messages, and of their resources and scopes; for a key those of its attributes.
    pub bytes: f64,
    /// An estimate of their part of the blocks.
    pub disk_bytes: f64,
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.spans += other.spans;
        self.bytes += other.bytes;
        self.disk_bytes += other.disk_bytes;
    }
}

/// The cost of some spans, in rows.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Costs {
    /// The largest first. Nil is the value of the spans that lack the field.
    pub rows: Vec<(Value, Cost)>,
    /// The sum of the small rows that were given up because there were too many. A value that came again afterwards has
    /// only the later part in its row.
    pub merged: Cost,
    /// All spans.
    pub total: Cost,
    /// The spans that were not read from the columns of a page, and so have no disk bytes.
    pub spans_without_page: f64,
}

/// The answer to a [`CostRequest`].
#[derive(Debug, Clone, PartialEq, Default)]
pub struct CostAnswer {
    /// The rows and their total.
    pub costs: Costs,
    /// A sample of the spans that wait for their page stands for all of them.
    pub is_journal_sampled: bool,
    /// The share of the spans that was read, if a sample of pages stands for the others.
    pub read_share: Option<f64>,
    /// The coverage of the answer.
    pub receipt: Receipt,
}
