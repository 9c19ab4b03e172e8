//! Adds spans to the accumulators of a query, each with its weight.

use std::ops::Range;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::{
    Accumulator, SeriesError, SpanRows, add_trace_columns, upstream_weights,
};
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::policy::Upstream;
use spandrel_model::query::Value;
use spandrel_model::series::SeriesRequest;
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::{Shared, TraceSpans};

use super::range_of;
use super::selection::Aggregations;
use crate::coverage::Fault;
use crate::paid::Paid;
use crate::store::{QueryPort, SpanSink, Weights};

/// The accumulators of a query, with the credit for them.
#[derive(Debug)]
pub(crate) struct Sums {
    /// One for each aggregation.
    pub(crate) accumulators: Vec<Accumulator>,
    /// Some span counted for more or less than one, because its trace was sampled.
    pub(crate) is_weighted: bool,
    /// Some weights are too great if earlier samplers kept the spans of one trace at different rates.
    pub(crate) may_overcount: bool,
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
            may_overcount: false,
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
        self.may_overcount |= other.may_overcount;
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
    /// Since then all samplers have gone by the randomness of earlier ones.
    unsalted_since: Option<UnixNanos>,
}

impl Adder {
    pub(crate) fn new(
        port: &QueryPort,
        request: &SeriesRequest,
        aggregations: &Arc<Aggregations>,
    ) -> Result<Self, PortError> {
        let (shared, (from, to)) = (&port.shared, range_of(request));
        Ok(Self {
            sums: Sums::new(shared, request)?,
            shared: Arc::clone(shared),
            range: from..to,
            aggregations: Arc::clone(aggregations),
            extrapolate: request.query.extrapolate,
            unsalted_since: shared.settings.unsalted_since(&port.cluster.borrow()),
        })
    }

    /// Multiplies the weights of verdicts by those of earlier samplers. Stored spans have only their threshold: the verdict's
    /// is added when a trace is fetched. A span that is kept only because others of its trace had a higher rate counts as 0.
    fn weigh_upstream(
        &mut self,
        rows: &mut dyn SpanRows,
        weights: &mut [f64],
        traces: &dyn Fn(usize) -> TraceId,
    ) -> Result<(), Fault> {
        let upstream = upstream_weights(rows)?;
        let is_twice_sampled = |(own, earlier): (&f64, &f64)| own.min(*earlier) > 1.0;
        // Without an early exit, so that it is vectorised.
        if weights
            .iter()
            .zip(&upstream)
            .fold(false, |is, it| is | is_twice_sampled(it))
        {
            let (states, starts) = (rows.trace_states()?, rows.starts()?);
            for (row, (weight, start)) in weights.iter_mut().zip(starts).enumerate() {
                let state = states
                    .indexes
                    .get(row)
                    .and_then(|at| states.values.get(*at as usize));
                if let Some(Value::Text(state)) = state.filter(|_| *weight > 1.0)
                    && let Some(earlier) = Upstream::read(state.as_bytes(), traces(row))
                    && !earlier.is_sampled_with(probability_of(*weight))
                {
                    if self.unsalted_since.is_some_and(|since| since.0 <= *start) {
                        *weight = 0.0;
                    } else {
                        self.sums.may_overcount |= self.range.contains(&UnixNanos(*start));
                    }
                }
            }
        }
        weights
            .iter_mut()
            .zip(upstream)
            .for_each(|(weight, upstream)| *weight *= upstream);
        Ok(())
    }

    /// Adds the selected rows to each of the aggregations with these numbers.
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
            self.weigh_upstream(rows, &mut of_rows, traces)?;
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

/// The probability in 2^-32 of which a weight is the inverse.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss
)] // a double holds 2^32 exactly
fn probability_of(weight: f64) -> u64 {
    (CERTAIN as f64 / weight).round() as u64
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
        for one in &Arc::clone(&self.aggregations).of_traces {
            let rows = &mut spans.trace_rows(one.counts_placeholders);
            let _sets = Paid::for_scan(&self.shared, spans.len() * one.query.bytes_per_span())?;
            let sets = one.query.evaluate(rows)?;
            if sets.is_empty() {
                continue;
            }
            let mut selected = vec![false; rows.len()];
            for row in sets.iter().flat_map(|set| &set.rows) {
                if let Some(is_selected) = selected.get_mut(*row as usize) {
                    *is_selected = true;
                }
            }
            add_trace_columns(rows, &one.fields)?;
            let weights = Weights {
                of_rows: vec![weight; rows.len()],
                factor: 1.0,
                traces: &|_| trace_id,
            };
            self.add(rows, (&[one.number], &[selected]), weights)?;
        }
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        self.sums.memory_bytes()
    }
}
