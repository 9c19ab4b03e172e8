//! The mergeable state of one aggregation.

use std::sync::Arc;

use super::SeriesError;
use super::codec::{Reader, checked, put_value};
use super::compare::Comparison;
use super::cost::CostTable;
use super::exemplars::{Exemplars, Offer};
use super::hits::{Groups, Hits, Intervals, Measured, WeightedRows, at};
use super::keys::{Keys, key_of};
use super::ranking::Ranking;
use super::sketch::{POWER_CODES, power_above, power_code};
use super::sums::{NOWHERE, Sums};
use crate::evaluate::{Column, SpanRows};
use crate::ids::TraceId;
use crate::limits::{MAX_ACCUMULATOR_ENCODING_BYTES, MAX_SERIES};
use crate::query::{Aggregation, Field, Function, Rank, Value};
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
    /// The samples of a pass of `topk` or `bottomk`, in place of keys, sums and exemplars.
    pub(super) ranking: Option<Box<Ranking>>,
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
            ranking: None,
            cost: (*function == Function::Cost)
                .then(|| Box::new(CostTable::new(aggregation.by.first()))),
        }
    }

    /// With a hash, turns one without spans into that for a pass of a [ranking](crate::query::MetricsQuery::ranking). The
    /// first pass begins at 0.
    #[must_use]
    pub fn ranked_from(mut self, hash: Option<u32>) -> Self {
        let shape = (self.steps.count, self.by.len());
        self.ranking =
            hash.map(|hash| Box::new(Ranking::new(&self.function, shape, hash..=u32::MAX)));
        self
    }

    /// Ends a pass that has all spans, and keeps the winners of it and of the `earlier` ones. Returns the hash at which the
    /// next pass begins, if one is needed.
    ///
    /// # Errors
    /// When the winners pass a limit, or it is no pass.
    pub fn end_pass(
        &mut self,
        earlier: Option<Self>,
        rank: (Rank, usize),
    ) -> Result<Option<u32>, SeriesError> {
        let ranking = self.ranking.as_mut().ok_or(SeriesError::Mismatch)?;
        ranking.keep_winners(earlier.and_then(|it| Some(*it.ranking?)), rank)?;
        Ok(ranking.next_pass())
    }

    /// Counts rows, each for as many spans as its weight says. The caller has evaluated the aggregation's `spans`.
    /// Rows that start outside the steps are ignored. `traces` gives the trace of a row,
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
        counted: WeightedRows,
        traces: &dyn Fn(usize) -> TraceId,
    ) -> Result<(), SeriesError> {
        self.add_rows(rows, counted, Some(traces)).map(drop)
    }

    /// [`Self::add`] for rows without ids. If it wants one of their spans as an exemplar, it counts none and returns false.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub fn add_without_ids(
        &mut self,
        rows: &mut dyn SpanRows,
        counted: WeightedRows,
    ) -> Result<bool, SeriesError> {
        self.add_rows(rows, counted, None)
    }

    fn add_rows(
        &mut self,
        rows: &mut dyn SpanRows,
        counted: WeightedRows,
        traces: Option<&dyn Fn(usize) -> TraceId>,
    ) -> Result<bool, SeriesError> {
        let (from, to) = self.steps.covered();
        let range = rows.start_range();
        let (earliest, latest) = range.unwrap_or((0, u64::MAX));
        if latest < from.0 || earliest > to.0 || !counted.weights.iter().any(|weight| *weight > 0.0)
        {
            return Ok(true);
        }
        let steps = Intervals::of_steps(self.steps);
        let only_step = steps
            .of(earliest)
            .filter(|it| Some(*it) == steps.of(latest));
        let of_rows = match only_step {
            Some(step) => vec![step; counted.rows.len()],
            None => {
                let starts = rows.starts_of(&counted.rows)?;
                Vec::from_iter(
                    starts
                        .iter()
                        .map(|it| steps.of(*it).unwrap_or(Hits::NO_STEP)),
                )
            }
        };
        let hits = Hits::new(counted, of_rows);
        match (&mut self.comparison, &mut self.cost) {
            _ if hits.rows.is_empty() => {}
            (Some(comparison), _) => comparison.add(rows, hits)?,
            (_, Some(cost)) => cost.add(rows, &hits)?,
            (None, None) => return self.add_to_series(rows, hits, traces),
        }
        Ok(true)
    }

    fn add_to_series(
        &mut self,
        rows: &mut dyn SpanRows,
        hits: Hits,
        traces: Option<&dyn Fn(usize) -> TraceId>,
    ) -> Result<bool, SeriesError> {
        let measured = Measured::read(rows, self.function.measured(), hits)?;
        let Measured { hits, numbers, .. } = &measured;
        self.has_others |= measured.has_others;
        let columns = self
            .by
            .iter()
            .map(|field| rows.column_of(field, &hits.rows));
        let columns: Vec<Column> = columns.collect::<Result<_, _>>()?;
        if let Some(ranking) = &mut self.ranking {
            return ranking.add(&columns, &measured).map(|()| true);
        }
        let (groups, series) = self.group(&columns, &measured)?;
        let (steps, (from, to)) = (self.steps.count, self.steps.covered());
        let place =
            |(step, group): (&u32, &u32)| at(&series, *group) as usize * steps + *step as usize;
        let places = hits.steps.iter().zip(&groups.of_hit).map(place);
        self.sums.grow(self.keys.all().len() * steps);
        let offer = Offer {
            rows: &hits.rows,
            starts: rows
                .start_range()
                .map(|it| (it.0.max(from.0), it.1.min(to.0))),
            numbers,
            groups: &groups,
            series: &series,
            traces,
        };
        let has_exemplars = self.exemplars.add(rows, &offer, &self.keys)?;
        if has_exemplars {
            self.sums.add(&hits.weights, places, numbers)?;
        }
        Ok(has_exemplars)
    }

    /// Groups the hits by their entries in the columns of `by`, and finds the series of each group.
    fn group(
        &mut self,
        columns: &[Column],
        Measured { hits, numbers, .. }: &Measured,
    ) -> Result<(Groups, Vec<u32>), SeriesError> {
        let mut groups = Groups::new(hits.len());
        let is_histogram = self.is_histogram();
        if is_histogram {
            groups.split(numbers.iter().map(|it| power_code(*it)), POWER_CODES);
        }
        columns.iter().for_each(|it| groups.split_by_column(it));
        let series = groups.firsts.iter().map(|&first| {
            let bucket = is_histogram.then(|| Value::Float(power_above(at(numbers, first))));
            let mut key = key_of(columns, first);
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
    pub fn merge(&mut self, mut other: Self) -> Result<(), SeriesError> {
        if !self.is_for(&other.function, &other.by, other.steps) {
            return Err(SeriesError::Mismatch);
        }
        if let (Some(comparison), Some(other)) = (&mut self.comparison, other.comparison.take()) {
            comparison.merge(other);
        }
        if let (Some(cost), Some(other)) = (&mut self.cost, &other.cost) {
            cost.merge(other);
        }
        if let (Some(ranking), Some(other)) = (&mut self.ranking, other.ranking.take()) {
            ranking.merge(*other)?;
        }
        self.merge_steps(other, &Vec::from_iter((0..self.steps.count).map(Some)))
    }

    /// Whether all that it knows belongs to single steps, so that [`Self::merge_steps`] can take it apart.
    #[must_use]
    pub fn is_divisible(&self) -> bool {
        self.comparison.is_none()
            && self.cost.is_none()
            && self.ranking.is_none()
            && !self.has_others
    }

    /// Adds some steps of another accumulator of the same aggregation. `targets` has for each of its steps the own one with
    /// the same time, or `None` to leave it out.
    ///
    /// # Errors
    /// When the series pass a limit.
    pub fn merge_steps(
        &mut self,
        other: Self,
        targets: &[Option<usize>],
    ) -> Result<(), SeriesError> {
        let (mut series, steps) = (Vec::new(), self.steps.count);
        for (number, key) in other.keys.all().iter().enumerate() {
            let mut places = (number * targets.len()..).zip(targets);
            let has_spans = places.any(|(place, target)| target.is_some() && other.sums.has(place));
            series.push(
                has_spans
                    .then(|| self.keys.number(&Vec::from_iter(key)))
                    .transpose()?,
            );
        }
        let pairs = series
            .iter()
            .flat_map(|one| targets.iter().map(|step| one.zip(*step)));
        let places = pairs.map(|it| it.map_or(NOWHERE, |(one, step)| one as usize * steps + step));
        self.sums.grow(self.keys.all().len() * steps);
        self.sums.merge(other.sums, places)?;
        for candidate in other.exemplars.slots().iter().flatten() {
            if let Some(step) = other.steps.index_of(candidate.exemplar.time)
                && let Some(Some(_)) = targets.get(step)
                && let Some(series) = at(&series, candidate.series)
            {
                self.exemplars.offer(series, candidate.exemplar, &self.keys);
            }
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
            + self.ranking.as_deref().map_or(0, Ranking::memory_bytes)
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
        if let Some(ranking) = &self.ranking {
            ranking.encode(&mut out);
            return out;
        }
        put_varint(&mut out, self.keys.all().len() as u64);
        for value in self.keys.all().iter().flatten() {
            put_value(&mut out, value);
        }
        self.sums.encode(&mut out);
        self.exemplars.encode(&mut out);
        out
    }

    /// The inverse of [`encode`](Self::encode), for one without spans that was made like the encoded one. The result is
    /// within all limits.
    ///
    /// # Errors
    /// [`SeriesError::Damaged`] for any other bytes.
    pub fn decode(mut self, bytes: &[u8]) -> Result<Self, SeriesError> {
        let steps = self.steps;
        checked(steps.is_valid() && bytes.len() <= MAX_ACCUMULATOR_ENCODING_BYTES)?;
        let mut reader = Reader(bytes);
        checked(reader.array()? == [ENCODING] && reader.varint()? == steps.count as u64)?;
        let read = match (&mut self.comparison, &mut self.cost) {
            (Some(comparison), _) => comparison.decode(&mut reader),
            (_, Some(cost)) => cost.decode(&mut reader),
            (None, None) => self.decode_series(&mut reader),
        };
        checked(read.is_ok() && reader.0.is_empty()).map(|()| self)
    }

    fn decode_series(&mut self, reader: &mut Reader<'_>) -> Result<(), SeriesError> {
        self.has_others = reader.flag()?;
        if let Some(ranking) = &mut self.ranking {
            return ranking.decode(reader);
        }
        let count = reader.count(MAX_SERIES)?;
        for expected in 0..count {
            let key = reader.values(self.by.len() + usize::from(self.is_histogram()))?;
            checked(self.keys.number(&Vec::from_iter(&key))? as usize == expected)?;
        }
        self.sums.decode(reader, count * self.steps.count)?;
        self.exemplars.decode(reader, &self.keys)
    }
}
