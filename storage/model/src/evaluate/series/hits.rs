//! The rows that count, with their steps, weights, numbers and groups. These loops run once for each span of a query.

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::evaluate::{Column, RowsError, SpanRows};
use crate::query::{Field, Value};
use crate::series::Steps;
use crate::tracestate::{ALL, OtelState};

/// For each row, the number of spans that it stands for because of earlier samplers: the inverse of the probability in
/// the `th` of its trace state, or else 1.
///
/// # Errors
/// When the trace states cannot be read.
#[allow(clippy::cast_precision_loss)] // a weight needs no 56 bits
pub fn upstream_weights(rows: &mut dyn SpanRows) -> Result<Vec<f64>, RowsError> {
    let weight = |state: &Value| {
        let Value::Text(state) = state else {
            return 1.0;
        };
        let state = OtelState::parse(state);
        // A trace below the threshold would not have arrived, so such a threshold belongs to something else.
        let fits = |threshold: &u64| state.randomness.is_none_or(|it| it >= *threshold);
        ALL as f64 / (ALL - state.threshold.filter(fits).unwrap_or(0)) as f64
    };
    let states = rows.trace_states()?;
    let weights: Vec<f64> = states.values.iter().map(weight).collect();
    let of_row = |index: &u32| weights.get(*index as usize).copied().unwrap_or(1.0);
    Ok(states.indexes.iter().map(of_row).collect())
}

/// A row that counts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hit {
    pub(super) row: u32,
    pub(super) step: u32,
    pub(super) weight: f64,
}

/// Intervals of equal width that cover the times of some steps. A multiplication finds the interval of a time, which is
/// several times as fast as a division.
#[derive(Debug, Clone, Copy)]
pub(super) struct Intervals {
    from: u64,
    to: u64,
    /// The part of the first interval that lies before `from`, which cannot be earlier than 1970.
    cut_off: u64,
    width: u64,
    inverse: u64,
}

impl Intervals {
    /// One for each step.
    pub(super) fn of_steps(steps: Steps) -> Self {
        let (from, width) = (steps.covered().0, steps.step.max(1));
        Self::new(steps, width, width - 1 - steps.first.since(from))
    }

    /// At most `count`, whatever the number of steps.
    pub(super) fn dividing(steps: Steps, count: usize) -> Self {
        let (from, to) = steps.covered();
        let width = to.since(from) / count.max(1) as u64;
        Self::new(steps, width.saturating_add(1), 0)
    }

    fn new(steps: Steps, width: u64, cut_off: u64) -> Self {
        let (from, to) = steps.covered();
        Self {
            from: from.0,
            to: to.0,
            cut_off,
            width,
            inverse: u64::MAX / width,
        }
    }

    /// The number of the interval that has this time.
    #[inline]
    #[allow(clippy::cast_possible_truncation)] // the high half of a product; there are few intervals
    pub(super) fn of(&self, time: u64) -> Option<u32> {
        if time < self.from || time > self.to {
            return None;
        }
        let offset = (time - self.from).saturating_add(self.cut_off);
        // The inverse is rounded down, so this is the quotient or one less.
        let low = ((u128::from(offset) * u128::from(self.inverse)) >> 64) as u64;
        Some((low + u64::from(offset - low * self.width >= self.width)) as u32)
    }
}

/// The rows that have a weight and a step.
pub(super) fn counted(weights: &[f64], steps: impl Iterator<Item = Option<u32>>) -> Vec<Hit> {
    let mut hits = Vec::with_capacity(weights.len());
    for ((row, &weight), step) in (0..).zip(weights).zip(steps) {
        if let Some(step) = step
            && weight > 0.0
        {
            hits.push(Hit { row, step, weight });
        }
    }
    hits
}

/// The entry of a row in a list with one for each row.
#[inline]
pub(super) fn at<T: Copy + Default>(list: &[T], index: u32) -> T {
    list.get(index as usize).copied().unwrap_or_default()
}

/// The numbers of a field.
#[derive(Debug, Default)]
pub(super) struct Measured {
    /// A row occurs once for each of its numbers.
    pub(super) hits: Vec<Hit>,
    /// One for each hit; finite. Durations are in nanoseconds.
    pub(super) numbers: Vec<f64>,
    /// Some row has a value that is no finite number.
    pub(super) has_others: bool,
}

impl Measured {
    pub(super) fn read(
        rows: &mut dyn SpanRows,
        field: &Field,
        hits: Vec<Hit>,
    ) -> Result<Self, RowsError> {
        if *field == Field::Duration {
            let (starts, ends) = rows.times()?;
            let numbers = hits.iter().map(|hit| duration(starts, ends, hit.row));
            return Ok(Self {
                numbers: numbers.collect(),
                hits,
                has_others: false,
            });
        }
        let column = rows.column(field)?;
        let mut measured = Self::default();
        for hit in hits {
            let value = column.value(hit.row as usize);
            visit_elements(value, &mut |element| match element.number() {
                Some(number) if number.is_finite() => {
                    measured.hits.push(hit);
                    measured.numbers.push(number);
                }
                _ => measured.has_others = true,
            });
        }
        Ok(measured)
    }
}

/// The duration of a row in nanoseconds.
#[inline]
#[allow(clippy::cast_precision_loss)] // exact up to 104 days
pub(super) fn duration(starts: &[u64], ends: &[u64], row: u32) -> f64 {
    at(ends, row).saturating_sub(at(starts, row)) as f64
}

/// Calls `visit` with a value, or with the elements of a list, but never with nil. The scanner has bounded the depth.
pub(super) fn visit_elements<'v>(value: &'v Value, visit: &mut impl FnMut(&'v Value)) {
    match value {
        Value::Nil => {}
        Value::List(elements) => elements.iter().for_each(|one| visit_elements(one, visit)),
        single => visit(single),
    }
}

/// A partition of hits, so that what hits have in common is looked up once for all of them.
#[derive(Debug, Clone)]
pub(super) struct Groups {
    /// The group of each hit.
    pub(super) of_hit: Vec<u32>,
    /// The first hit of each group.
    pub(super) firsts: Vec<u32>,
}

impl Groups {
    /// One group of all hits.
    pub(super) fn new(hits: usize) -> Self {
        Self {
            of_hit: vec![0; hits],
            firsts: vec![0; hits.min(1)],
        }
    }

    /// Separates the hits whose rows have different entries in a column's dictionary.
    pub(super) fn split_by_column(&mut self, hits: &[Hit], column: &Column) {
        let codes = hits.iter().map(|hit| at(&column.indexes, hit.row));
        self.split(codes, column.values.len());
    }

    /// Separates the hits with different codes, which are below `limit`.
    pub(super) fn split(&mut self, codes: impl Iterator<Item = u32>, limit: usize) {
        const NONE: u32 = u32::MAX;
        if limit <= 1 {
            return;
        }
        // A table of all pairs is faster than hashing unless clearing it takes longer than the hits do.
        let pairs = self.firsts.len().saturating_mul(limit);
        let is_dense = pairs <= 16 * self.of_hit.len();
        let mut dense = vec![NONE; if is_dense { pairs } else { 0 }];
        let mut sparse: HashMap<usize, u32, FixedState> = HashMap::default();
        let mut next = 0;
        self.firsts.clear();
        for ((hit, group), code) in (0..).zip(&mut self.of_hit).zip(codes) {
            let pair = *group as usize * limit + code as usize;
            let known = match dense.get_mut(pair) {
                Some(known) => known,
                None => sparse.entry(pair).or_insert(NONE),
            };
            if *known == NONE {
                *known = next;
                next += 1;
                self.firsts.push(hit);
            }
            *group = *known;
        }
    }
}
