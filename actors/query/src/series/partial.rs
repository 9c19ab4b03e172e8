//! Adds spans to the accumulators of a query, each with its weight.

use spandrel_model::error::PortError;
use spandrel_model::evaluate::{
    Accumulator, MessageRows, RowsError, SeriesError, SpanRows, upstream_weights,
};
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::policy::fraction;
use spandrel_model::search::{ColdReads, Receipt};
use spandrel_model::series::SeriesRequest;
use spandrel_runtime::Shared;

use super::SeriesPart;
use super::gaps::Gaps;
use super::scan::{Scan, Starts};
use crate::cold::reads::ColdFailure;
use crate::paid::Paid;

/// The accumulators of a query, with the credit for them.
#[derive(Debug)]
pub(crate) struct Sums {
    /// One for each aggregation.
    pub(crate) accumulators: Vec<Accumulator>,
    /// Some span counted for more or less than one, because its trace was sampled.
    pub(crate) is_weighted: bool,
    /// A sample of a journal stands for all of it.
    pub(crate) is_journal_sampled: bool,
    pub(crate) memory: Paid,
}

impl Sums {
    /// Sums without spans.
    pub(crate) fn new(shared: &Shared, request: &SeriesRequest) -> Result<Self, PortError> {
        let aggregations = request.query.aggregations().into_iter();
        let empty = |one| Accumulator::new(one, request.steps, request.exemplars);
        let mut sums = Self {
            accumulators: aggregations.map(empty).collect(),
            is_weighted: false,
            is_journal_sampled: false,
            memory: Paid::for_scan(shared, 0)?,
        };
        sums.pay().map(|()| sums)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.accumulators
            .iter()
            .map(Accumulator::memory_bytes)
            .sum()
    }

    /// Adjusts the credit to the accumulators.
    pub(crate) fn pay(&mut self) -> Result<(), PortError> {
        self.memory.resize(self.memory_bytes())
    }

    pub(crate) fn merge(&mut self, other: Self) -> Result<(), PortError> {
        for (own, other) in self.accumulators.iter_mut().zip(other.accumulators) {
            own.merge(other)?;
        }
        self.is_weighted |= other.is_weighted;
        self.is_journal_sampled |= other.is_journal_sampled;
        drop(other.memory);
        self.pay()
    }
}

/// Why some spans were not counted.
#[derive(Debug)]
pub(super) enum Fault {
    /// They cannot be read. The query goes on, and its receipt says so.
    Unreadable(String),
    /// They are in archives that were not read. The receipt says so too.
    Cold(ColdFailure),
    /// The query fails.
    Fatal(PortError),
}

impl Fault {
    pub(super) fn unreadable(error: impl std::fmt::Display) -> Self {
        Self::Unreadable(error.to_string())
    }
}

impl From<PortError> for Fault {
    fn from(error: PortError) -> Self {
        Self::Fatal(error)
    }
}

impl From<ColdFailure> for Fault {
    fn from(failure: ColdFailure) -> Self {
        Self::Cold(failure)
    }
}

impl From<RowsError> for Fault {
    fn from(error: RowsError) -> Self {
        Self::unreadable(error)
    }
}

impl From<SeriesError> for Fault {
    fn from(error: SeriesError) -> Self {
        match error {
            SeriesError::Rows(error) => error.into(),
            error => Self::Fatal(error.into()),
        }
    }
}

/// Spans to count.
pub(super) struct Weighed<'a> {
    /// For each row the spans that it stands for; 0 if it does not count.
    weights: Vec<f64>,
    traces: &'a dyn Fn(usize) -> TraceId,
    /// Some weight is neither 0 nor 1.
    is_uneven: bool,
}

impl<'a> Weighed<'a> {
    /// `verdicts` has for each row the [weight of its verdict](verdict_weight), or 0. It is multiplied by that of earlier
    /// samplers. Stored spans have only their threshold: the verdict's is added when a trace is fetched.
    pub(super) fn new(
        scan: &Scan,
        rows: &mut dyn SpanRows,
        mut verdicts: Vec<f64>,
        traces: &'a dyn Fn(usize) -> TraceId,
    ) -> Result<Self, RowsError> {
        if scan.request.query.extrapolate {
            let upstream = upstream_weights(rows)?;
            let both = verdicts.iter_mut().zip(upstream);
            both.for_each(|(weight, upstream)| *weight *= upstream);
        }
        // Without an early exit, so that it is vectorised.
        let is_uneven = verdicts.iter().fold(false, |is, it| is | (*it > 1.0));
        Ok(Self {
            weights: verdicts,
            traces,
            is_uneven,
        })
    }
}

/// The number of traces that one stands for if it was kept with this probability.
pub(super) fn verdict_weight(scan: &Scan, probability: u64) -> f64 {
    match probability {
        _ if !scan.request.query.extrapolate => 1.0,
        // No sampler chose it, so it stands for no part of the traffic.
        0 => 0.0,
        _ => fraction(probability).recip(),
    }
}

/// The results of some steps of a scan.
pub(super) struct PartialResult {
    pub(super) sums: Sums,
    pub(super) gaps: Gaps,
    pub(super) inspected_spans: u64,
    pub(super) inspected_bytes: u64,
}

impl PartialResult {
    pub(super) fn new(scan: &Scan) -> Result<Self, PortError> {
        Ok(Self {
            sums: Sums::new(&scan.shared, &scan.request)?,
            gaps: Gaps::default(),
            inspected_spans: 0,
            inspected_bytes: 0,
        })
    }

    /// Adds the `selected` rows to the aggregation with this number. Each weight is multiplied by `factor`.
    pub(super) fn add(
        &mut self,
        (scan, number): (&Scan, usize),
        rows: &mut dyn SpanRows,
        weighed: &Weighed<'_>,
        (selected, factor): (&[bool], f64),
    ) -> Result<(), Fault> {
        let weights = weighed.weights.iter().zip(selected);
        let weights = weights.map(|(weight, is)| if *is { weight * factor } else { 0.0 });
        let weights: Vec<f64> = weights.collect();
        let may_be_first = weighed.is_uneven && !self.sums.is_weighted;
        if may_be_first && weights.iter().any(|weight| *weight > factor) {
            let mut spans = weights.iter().zip(rows.starts()?);
            let counts = |start: &u64| scan.starts.contains(&UnixNanos(*start));
            self.sums.is_weighted = spans.any(|(weight, start)| *weight > factor && counts(start));
        }
        if let Some(accumulator) = self.sums.accumulators.get_mut(number) {
            accumulator.add(rows, &weights, weighed.traces)?;
        }
        Ok(self.sums.pay()?)
    }

    /// Adds spans of the journal to the aggregations that need no whole traces. `owners` has the trace and its
    /// probability for each row, and each row stands for `factor` spans of the journal.
    pub(super) fn add_messages(
        &mut self,
        scan: &Scan,
        rows: &mut MessageRows<'_>,
        (owners, factor): (&[(TraceId, u64)], f64),
    ) -> Result<(), Fault> {
        if owners.is_empty() || scan.selections.of_spans.is_empty() {
            return Ok(());
        }
        let verdicts = owners.iter().map(|owner| verdict_weight(scan, owner.1));
        let traces = |row: usize| owners.get(row).map_or(TraceId([0; 16]), |owner| owner.0);
        let weighed = Weighed::new(scan, rows, verdicts.collect(), &traces)?;
        for (number, condition) in &scan.selections.of_spans {
            let selected = condition.rows(rows)?;
            self.add((scan, *number), rows, &weighed, (&selected, factor))?;
        }
        Ok(())
    }

    /// Notes spans with these starts that could not be read, and returns any other fault.
    pub(super) fn tolerate(
        &mut self,
        done: Result<(), Fault>,
        starts: &Starts,
    ) -> Result<(), PortError> {
        match done {
            Ok(()) => {}
            Err(Fault::Unreadable(reason)) => self.gaps.unreadable(starts.clone(), &reason),
            Err(Fault::Cold(failure)) => self.gaps.cold(starts.clone(), failure),
            Err(Fault::Fatal(error)) => return Err(error),
        }
        Ok(())
    }

    pub(super) fn merge(&mut self, other: Self) -> Result<(), PortError> {
        self.gaps.add(other.gaps);
        self.inspected_spans += other.inspected_spans;
        self.inspected_bytes += other.inspected_bytes;
        self.sums.merge(other.sums)
    }

    pub(super) fn into_part(
        self,
        scan: &Scan,
        index_watermark: UnixNanos,
        (cold, edition): (Option<ColdReads>, u64),
    ) -> SeriesPart {
        let (missing, damage) = self.gaps.into_parts(scan);
        SeriesPart {
            sums: self.sums,
            receipt: Receipt {
                index_watermark,
                missing,
                inspected_spans: self.inspected_spans,
                inspected_bytes: self.inspected_bytes,
                cold,
                ..Receipt::empty(*scan.starts.start(), scan.starts.end().plus(1))
            },
            damage,
            edition,
        }
    }
}
