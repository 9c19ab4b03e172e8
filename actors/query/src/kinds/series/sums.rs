//! Adds spans to the accumulators of a query, each with its weight.

use std::ops::Range;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::{
    Accumulator, SeriesError, SpanRows, add_trace_columns, upstream_weights,
};
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::series::SeriesRequest;
use spandrel_runtime::{Shared, TraceSpans};

use super::range_of;
use super::selection::Aggregations;
use crate::coverage::Fault;
use crate::paid::Paid;
use crate::store::{SpanSink, Weights};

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

impl From<SeriesError> for Fault {
    fn from(error: SeriesError) -> Self {
        match error {
            SeriesError::Rows(error) => error.into(),
            error => Self::Fatal(error.into()),
        }
    }
}

/// Adds the spans of one core.
pub(crate) struct Adder {
    pub(crate) sums: Sums,
    shared: Arc<Shared>,
    range: Range<UnixNanos>,
    aggregations: Arc<Aggregations>,
    extrapolate: bool,
}

impl Adder {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        request: &SeriesRequest,
        aggregations: &Arc<Aggregations>,
    ) -> Result<Self, PortError> {
        let (from, to) = range_of(request);
        Ok(Self {
            sums: Sums::new(shared, request)?,
            shared: Arc::clone(shared),
            range: from..to,
            aggregations: Arc::clone(aggregations),
            extrapolate: request.query.extrapolate,
        })
    }

    /// Adds the selected rows to each of the aggregations with these numbers. The weight of a verdict is multiplied by that
    /// of earlier samplers. Stored spans have only their threshold: the verdict's is added when a trace is fetched.
    fn add(
        &mut self,
        rows: &mut dyn SpanRows,
        (numbers, selected): (&[usize], &[Vec<bool>]),
        weights: Weights<'_>,
    ) -> Result<(), Fault> {
        let Weights {
            mut of_rows,
            factor,
            traces,
        } = weights;
        if self.extrapolate {
            of_rows
                .iter_mut()
                .zip(upstream_weights(rows)?)
                .for_each(|(weight, upstream)| *weight *= upstream);
        }
        // Without an early exit, so that it is vectorised.
        let is_uneven = of_rows.iter().fold(false, |is, it| is | (*it > 1.0));
        for (number, selected) in numbers.iter().zip(selected) {
            let weights = Vec::from_iter(
                of_rows
                    .iter()
                    .zip(selected)
                    .map(|(weight, is)| if *is { weight * factor } else { 0.0 }),
            );
            if is_uneven && !self.sums.is_weighted && weights.iter().any(|weight| *weight > factor)
            {
                let mut spans = weights.iter().zip(rows.starts()?);
                self.sums.is_weighted = spans.any(|(weight, start)| {
                    *weight > factor && self.range.contains(&UnixNanos(*start))
                });
            }
            if let Some(accumulator) = self.sums.accumulators.get_mut(*number) {
                accumulator.add(rows, &weights, traces)?;
            }
            self.sums.pay()?;
        }
        Ok(())
    }
}

impl SpanSink for Adder {
    fn add_spans(
        &mut self,
        rows: &mut dyn SpanRows,
        selected: &[Vec<bool>],
        weights: Weights<'_>,
    ) -> Result<(), Fault> {
        self.add(
            rows,
            (&Arc::clone(&self.aggregations).of_spans, selected),
            weights,
        )
    }

    fn add_trace(
        &mut self,
        spans: &TraceSpans,
        trace_id: TraceId,
        weight: f64,
    ) -> Result<(), Fault> {
        let (aggregations, mut rows) = (Arc::clone(&self.aggregations), spans.rows());
        for (number, query, fields) in &aggregations.of_traces {
            let _sets = Paid::for_scan(&self.shared, spans.len() * query.bytes_per_span())?;
            let sets = query.evaluate(&mut rows)?;
            if sets.is_empty() {
                continue;
            }
            let mut selected = vec![false; rows.len()];
            for row in sets.iter().flat_map(|set| &set.rows) {
                if let Some(is_selected) = selected.get_mut(*row as usize) {
                    *is_selected = true;
                }
            }
            add_trace_columns(&mut rows, fields)?;
            let weights = Weights {
                of_rows: vec![weight; rows.len()],
                factor: 1.0,
                traces: &|_| trace_id,
            };
            self.add(&mut rows, (&[*number], &[selected]), weights)?;
        }
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        self.sums.memory_bytes()
    }
}
