//! Adds spans to the accumulators of a query, each with its weight.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::{
    Accumulator, SeriesError, SpanRows, TraceRows, WeightedRows, upstream_weights,
};
use spandrel_model::ids::{SpanId, UnixNanos};
use spandrel_model::limits::{MAX_COMPARE_BYTES, MAX_RANKING_BYTES};
use spandrel_model::policy::Upstream;
use spandrel_model::query::{Aggregation, Function, Value};
use spandrel_model::series::{SeriesRequest, Steps};
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::{Shared, TraceSpans};

use super::selection::{Aggregations, TraceAggregation};
use crate::coverage::{Fault, Gap};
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
    /// The spans of pages for which a sample stands.
    pub(crate) skipped_spans: u64,
    pub(crate) memory: Paid,
}

pub(crate) fn no_spans(aggregation: &Aggregation, request: &SeriesRequest) -> Accumulator {
    Accumulator::new(aggregation, request.steps, request.exemplars)
        .ranked_from(request.options.ranked_from)
}

impl Sums {
    /// Sums without spans.
    pub(crate) fn new(shared: &Shared, request: &SeriesRequest) -> Result<Self, PortError> {
        let aggregations = request.query.aggregations().into_iter();

        let mut sums = Self {
            accumulators: aggregations.map(|one| no_spans(one, request)).collect(),
            is_weighted: false,
            may_overcount: false,
            is_journal_sampled: false,
            skipped_spans: 0,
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
        self.skipped_spans = self.skipped_spans.saturating_add(other.skipped_spans);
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
    steps: Steps,
    /// For each step, whether a span in it had a weight.
    pub(crate) weighted: Vec<bool>,
    /// The bound of its memory, if it fills that whatever its first pages show.
    full_bytes: Option<usize>,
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
        let shared = &port.shared;
        Ok(Self {
            sums: Sums::new(shared, request)?,
            shared: Arc::clone(shared),
            steps: request.steps,
            weighted: vec![false; request.steps.count],
            full_bytes: match request.query.aggregations()[..] {
                _ if request.options.ranked_from.is_some() => Some(MAX_RANKING_BYTES),
                [only] if matches!(only.function, Function::Compare(_)) => Some(MAX_COMPARE_BYTES),
                _ => None,
            },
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
        counted: &mut WeightedRows,
        weights: &Weights,
    ) -> Result<(), Fault> {
        let Some(upstream) = upstream_weights(rows, &counted.rows)? else {
            return Ok(());
        };
        if counted
            .weights
            .iter()
            .zip(&upstream)
            .any(|(own, earlier)| own.min(*earlier) > 1.0)
        {
            let (states, starts) = (rows.trace_states()?, rows.starts_of(&counted.rows)?);
            for ((row, weight), start) in counted.rows.iter().zip(&mut counted.weights).zip(starts)
            {
                if *weight > 1.0
                    && let Value::Text(state) = states.value(*row as usize)
                    && let Some(earlier) =
                        Upstream::read(state.as_bytes(), weights.trace(*row as usize))
                    && !earlier.is_sampled_with(probability_of(*weight))
                {
                    if self.unsalted_since.is_some_and(|since| since.0 <= start) {
                        *weight = 0.0;
                    } else {
                        self.sums.may_overcount |= self.steps.index_of(UnixNanos(start)).is_some();
                    }
                }
            }
        }
        for (weight, upstream) in counted.weights.iter_mut().zip(upstream) {
            *weight *= upstream;
        }
        Ok(())
    }

    /// Notes the steps in which a span counts for more than one.
    fn note_weights(
        &mut self,
        rows: &mut dyn SpanRows,
        counted: &WeightedRows,
    ) -> Result<(), Fault> {
        let (first, last) = rows.start_range().unwrap_or((0, u64::MAX));
        let steps = self.steps.indexes_of(&(UnixNanos(first)..=UnixNanos(last)));
        // Without an early exit, so that it is vectorised.
        let is_uneven = counted
            .weights
            .iter()
            .fold(false, |is, it| is | (*it > 1.0));
        if is_uneven && self.weighted[steps].contains(&false) {
            for (weight, start) in counted.weights.iter().zip(rows.starts_of(&counted.rows)?) {
                if *weight > 1.0
                    && let Some(step) = self.steps.index_of(UnixNanos(start))
                {
                    (self.weighted[step], self.sums.is_weighted) = (true, true);
                }
            }
        }
        Ok(())
    }

    /// Adds the selected rows to the aggregation with this number.
    fn add(
        &mut self,
        rows: &mut dyn SpanRows,
        (number, selected): (usize, Vec<u32>),
        weights: &Weights,
    ) -> Result<(), Fault> {
        if selected.is_empty() {
            return Ok(());
        }
        let mut counted = weights.of(selected);
        if self.extrapolate {
            self.weigh_upstream(rows, &mut counted, weights)?;
            self.note_weights(rows, &counted)?;
        }
        counted
            .weights
            .iter_mut()
            .for_each(|weight| *weight *= weights.factor);
        self.sums.accumulators[number].add(rows, counted, &|row| weights.trace(row))?;
        Ok(self.sums.pay()?)
    }

    /// The rows of some whole traces that an aggregation selects, ascending.
    fn select(
        &self,
        one: &TraceAggregation,
        rows: &mut dyn TraceRows,
        traces: &[Range<u32>],
    ) -> Result<Vec<u32>, Fault> {
        let spans: usize = traces.iter().map(ExactSizeIterator::len).sum();
        let _sets = Paid::for_scan(&self.shared, spans * one.query.bytes_per_span())?;
        let sets = one.query.evaluate_all(rows, traces, &one.fields)?;
        let mut selected = Vec::from_iter(sets.into_iter().flat_map(|set| set.rows));
        selected.sort_unstable();
        selected.dedup();
        Ok(selected)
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
        selected: Vec<Vec<u32>>,
        weights: &Weights,
    ) -> Result<(), Fault> {
        let aggregations = Arc::clone(&self.aggregations);
        let mut pairs = aggregations.of_spans.iter().copied().zip(selected);
        pairs.try_for_each(|pair| self.add(rows, pair, weights))
    }

    fn add_sums(
        &mut self,
        condition: usize,
        rows: &mut dyn SpanRows,
        mut counted: WeightedRows,
        spans: &[f64],
    ) -> Result<bool, Fault> {
        self.note_weights(rows, &counted)?;
        for (weight, spans) in counted.weights.iter_mut().zip(spans) {
            *weight *= spans;
        }
        let is_added = self.sums.accumulators[self.aggregations.of_spans[condition]]
            .add_without_ids(rows, counted)?;
        self.sums.pay()?;
        Ok(is_added)
    }

    fn add_traces(&mut self, rows: &mut dyn TraceRows, weights: &Weights) -> Result<(), Fault> {
        let traces = Vec::from_iter(weights.runs.iter().map(|run| run.rows.clone()));
        for one in &Arc::clone(&self.aggregations).of_traces {
            let selected = self.select(one, rows, &traces)?;
            self.add(rows, (one.number, selected), weights)?;
        }
        Ok(())
    }

    fn add_trace(
        &mut self,
        spans: &TraceSpans,
        weights: &Weights,
        only: Option<&BTreeSet<SpanId>>,
    ) -> Result<(), Fault> {
        for one in &Arc::clone(&self.aggregations).of_traces {
            let rows = &mut spans.trace_rows(one.counts_placeholders);
            let all = 0..u32::try_from(rows.len()).unwrap_or(u32::MAX);
            let mut selected = match self.select(one, rows, std::slice::from_ref(&all)) {
                // There was no memory for its sets.
                Err(Fault::Fatal(_)) => Err(Gap::TooLarge(weights.trace(0)).into()),
                selected => selected,
            }?;
            if let Some(only) = only {
                let ids = rows.span_ids()?;
                selected.retain(|row| only.contains(&ids[*row as usize]));
            }
            self.add(rows, (one.number, selected), weights)?;
        }
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        // Scans allow for growth by more than four times.
        self.full_bytes
            .map_or(self.sums.memory_bytes(), |bytes| bytes / 4)
    }
}
