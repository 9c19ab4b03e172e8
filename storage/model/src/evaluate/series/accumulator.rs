//! The mergeable state of one aggregation.

use std::sync::Arc;

use super::SeriesError;
use super::codec::{Reader, checked, put_value};
use super::compare::Comparison;
use super::cost::CostTable;
use super::exemplars::{Exemplars, Offer};
use super::hits::{Groups, Hit, Intervals, Measured, at, counted};
use super::keys::{Keys, normalize};
use super::sketch::{POWER_CODES, power_above, power_code};
use super::sums::Sums;
use crate::evaluate::{Column, SpanRows};
use crate::ids::TraceId;
use crate::limits::{MAX_ACCUMULATOR_ENCODING_BYTES, MAX_SERIES};
use crate::query::{Aggregation, Field, Function, Value};
use crate::series::{Costs, Steps};
use crate::varint::put_varint;

/// The first byte of the encoding.
const ENCODING: u8 = 1;

/// Sums, extremes and histograms of spans, by series and step. After an error it must not be used further.
///
/// A clone of an empty one is cheaper than a new one, and is the way to give each scan its own.
#[derive(Debug, Clone)]
pub struct Accumulator {
    pub(super) function: Arc<Function>,
    pub(super) by: Arc<[Field]>,
    pub(super) steps: Steps,
    /// The values of `by`, and for a histogram the bucket after them.
    pub(super) keys: Keys,
    pub(super) sums: Sums,
    pub(super) exemplars: Exemplars,
    /// Some span has a value in the measured field that is no finite number.
    pub(super) has_others: bool,
    /// The counts of `compare`, which leaves the fields above empty.
    pub(super) comparison: Option<Comparison>,
    /// The rows of [`Function::Cost`], which leaves them empty too.
    cost: Option<Box<CostTable>>,
}

impl Accumulator {
    /// One without spans, which keeps candidates for at most so many exemplars.
    #[must_use]
    pub fn new(aggregation: &Aggregation, steps: Steps, exemplars: usize) -> Self {
        let function = &aggregation.function;
        let (series_of_key, comparison) = match function {
            Function::Quantiles(_, shares) => (shares.len().max(1), None),
            Function::Compare(selection) => (1, Some(Comparison::new(selection, steps.count))),
            _ => (1, None),
        };
        let exemplars = if comparison.is_some() { 0 } else { exemplars };
        Self {
            function: Arc::new(function.clone()),
            by: aggregation.by.as_slice().into(),
            steps,
            keys: Keys::new(series_of_key, steps.count),
            sums: Sums::new(function),
            exemplars: Exemplars::new(function, steps, exemplars),
            has_others: false,
            comparison,
            cost: (*function == Function::Cost)
                .then(|| Box::new(CostTable::new(aggregation.by.first()))),
        }
    }

    /// Counts rows, each for as many spans as its weight says. The caller has evaluated the aggregation's `spans`, and
    /// gives other rows the weight 0. Rows that start outside the steps are ignored. `traces` gives the trace of a row,
    /// and is called only for the few that may become exemplars.
    ///
    /// A source that knows its [`start_range`](SpanRows::start_range) saves work. Its starts are not read if all lie in
    /// one step. And where any span will do as an exemplar, the first such source of each part of the range gives it.
    ///
    /// # Errors
    /// When the rows cannot be read, or the series pass a limit.
    pub fn add(
        &mut self,
        rows: &mut dyn SpanRows,
        weights: &[f64],
        traces: &dyn Fn(usize) -> TraceId,
    ) -> Result<(), SeriesError> {
        let (from, to) = self.steps.covered();
        let range = rows.start_range();
        let (earliest, latest) = range.unwrap_or((0, u64::MAX));
        if latest < from.0 || earliest > to.0 || !weights.iter().any(|weight| *weight > 0.0) {
            return Ok(());
        }
        let steps = Intervals::of_steps(self.steps);
        let only_step = steps
            .of(earliest)
            .filter(|it| Some(*it) == steps.of(latest));
        let hits = match only_step {
            Some(_) => counted(weights, std::iter::repeat_n(only_step, rows.len())),
            None => counted(weights, rows.starts()?.iter().map(|it| steps.of(*it))),
        };
        let offers = range.is_none()
            || self.function.measured().is_some()
            || self.exemplars.lacks(earliest.max(from.0), latest.min(to.0));
        self.add_hits(rows, hits, offers.then_some(traces))
    }

    fn add_hits(
        &mut self,
        rows: &mut dyn SpanRows,
        hits: Vec<Hit>,
        traces: Option<&dyn Fn(usize) -> TraceId>,
    ) -> Result<(), SeriesError> {
        if hits.is_empty() {
            return Ok(());
        }
        if let Some(comparison) = &mut self.comparison {
            return comparison.add(rows, hits);
        }
        if let Some(cost) = &mut self.cost {
            return Ok(cost.add(rows, &hits)?);
        }
        let (hits, numbers) = match self.function.measured() {
            Some(field) => {
                let measured = Measured::read(rows, field, hits)?;
                self.has_others |= measured.has_others;
                (measured.hits, measured.numbers)
            }
            None => (hits, Vec::new()),
        };
        let (groups, series) = self.group(rows, &hits, &numbers)?;
        let steps = self.steps.count;
        let place =
            |(hit, group): (&Hit, &u32)| at(&series, *group) as usize * steps + hit.step as usize;
        let places = hits.iter().zip(&groups.of_hit).map(place);
        self.sums.grow(self.keys.all().len() * steps);
        self.sums.add(&hits, places, &numbers)?;
        let Some(traces) = traces else {
            return Ok(());
        };
        let offer = Offer {
            hits: &hits,
            numbers: &numbers,
            groups: &groups,
            series: &series,
            traces,
        };
        self.exemplars.add(rows, &offer, &self.keys)
    }

    /// Groups the hits by their entries in the dictionaries of `by`, and finds the series of each group.
    fn group(
        &mut self,
        rows: &mut dyn SpanRows,
        hits: &[Hit],
        numbers: &[f64],
    ) -> Result<(Groups, Vec<u32>), SeriesError> {
        let mut groups = Groups::new(hits.len());
        let is_histogram = self.is_histogram();
        if is_histogram {
            groups.split(numbers.iter().map(|it| power_code(*it)), POWER_CODES);
        }
        let mut columns: Vec<Column> = Vec::new();
        for field in self.by.iter() {
            let column = rows.column(field)?;
            groups.split_by_column(hits, &column);
            columns.push(column);
        }
        let series = groups.firsts.iter().map(|&first| {
            let row = hits.get(first as usize).map_or(0, |hit| hit.row as usize);
            let bucket = is_histogram.then(|| Value::Float(power_above(at(numbers, first))));
            let mut key: smallvec::SmallVec<[&Value; 8]> =
                columns.iter().map(|column| column.value(row)).collect();
            normalize(&mut key);
            key.extend(&bucket);
            self.keys.number(&key)
        });
        let series = series.collect::<Result<_, _>>()?;
        Ok((groups, series))
    }

    pub(super) fn is_histogram(&self) -> bool {
        matches!(*self.function, Function::Histogram(_))
    }

    pub(super) fn is_for(&self, function: &Function, by: &[Field], steps: Steps) -> bool {
        *self.function == *function && *self.by == *by && self.steps == steps
    }

    /// Adds the spans of another accumulator of the same aggregation and steps.
    ///
    /// # Errors
    /// When the series pass a limit, or the other one belongs to another query.
    pub fn merge(&mut self, other: Self) -> Result<(), SeriesError> {
        if !self.is_for(&other.function, &other.by, other.steps) {
            return Err(SeriesError::Mismatch);
        }
        if let (Some(comparison), Some(other)) = (&mut self.comparison, other.comparison) {
            comparison.merge(other);
        }
        if let (Some(cost), Some(other)) = (&mut self.cost, &other.cost) {
            cost.merge(other);
        }
        let keys = other.keys.all().iter();
        let series = keys.map(|key| self.keys.number(&Vec::from_iter(key)));
        let series: Vec<u32> = series.collect::<Result<_, _>>()?;
        let steps = self.steps.count;
        let firsts = series.iter().map(|series| *series as usize * steps);
        self.sums.grow(self.keys.all().len() * steps);
        self.sums
            .merge(other.sums, firsts.flat_map(|first| first..first + steps))?;
        for candidate in other.exemplars.slots().iter().flatten() {
            let series = at(&series, candidate.series);
            self.exemplars.offer(series, candidate.exemplar, &self.keys);
        }
        self.has_others |= other.has_others;
        Ok(())
    }

    /// The memory that it holds in bytes, with unused capacity and the allocator's share. It takes constant time.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.keys.memory_bytes()
            + self.sums.memory_bytes()
            + self.exemplars.memory_bytes()
            + self.comparison.as_ref().map_or(0, Comparison::memory_bytes)
            + self.cost.as_deref().map_or(0, CostTable::memory_bytes)
    }

    /// The result of [`Function::Cost`].
    ///
    /// # Errors
    /// When it belongs to another function.
    pub fn into_costs(self) -> Result<Costs, SeriesError> {
        Ok(self.cost.ok_or(SeriesError::Mismatch)?.finish())
    }

    /// Its bytes for another node, at most [`MAX_ACCUMULATOR_ENCODING_BYTES`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![ENCODING];
        put_varint(&mut out, self.steps.count as u64);
        if let Some(comparison) = &self.comparison {
            comparison.encode(&mut out);
            return out;
        }
        if let Some(cost) = &self.cost {
            cost.encode(&mut out);
            return out;
        }
        out.push(self.has_others.into());
        put_varint(&mut out, self.keys.all().len() as u64);
        for value in self.keys.all().iter().flatten() {
            put_value(&mut out, value);
        }
        self.sums.encode(&mut out);
        self.exemplars.encode(&mut out);
        out
    }

    /// The inverse of [`encode`](Self::encode), for the arguments with which the encoded one was made. The result is
    /// within all limits.
    ///
    /// # Errors
    /// [`SeriesError::Damaged`] for any other bytes.
    pub fn decode(
        aggregation: &Aggregation,
        steps: Steps,
        exemplars: usize,
        bytes: &[u8],
    ) -> Result<Self, SeriesError> {
        checked(steps.is_valid() && bytes.len() <= MAX_ACCUMULATOR_ENCODING_BYTES)?;
        let mut decoded = Self::new(aggregation, steps, exemplars);
        let mut reader = Reader(bytes);
        checked(reader.array()? == [ENCODING] && reader.varint()? == steps.count as u64)?;
        let read = match (&mut decoded.comparison, &mut decoded.cost) {
            (Some(comparison), _) => comparison.decode(&mut reader),
            (_, Some(cost)) => cost.decode(&mut reader),
            (None, None) => decoded.decode_series(&mut reader),
        };
        checked(read.is_ok() && reader.0.is_empty()).map(|()| decoded)
    }

    fn decode_series(&mut self, reader: &mut Reader<'_>) -> Result<(), SeriesError> {
        self.has_others = reader.flag()?;
        let count = reader.count(MAX_SERIES)?;
        for expected in 0..count {
            let key = reader.values(self.by.len() + usize::from(self.is_histogram()))?;
            checked(self.keys.number(&Vec::from_iter(&key))? as usize == expected)?;
        }
        self.sums.decode(reader, count * self.steps.count)?;
        self.exemplars.decode(reader, &self.keys)
    }
}
