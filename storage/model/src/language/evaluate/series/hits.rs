//! The rows that count, with their steps, weights, numbers and groups. These loops run once for each span of a query.

use foldhash::fast::FixedState;
use hashbrown::HashMap;

pub(super) use crate::evaluate::rows::at;
use crate::evaluate::rows::pick;
use crate::evaluate::{Column, RowsError, SpanRows, set_rows};
use crate::query::{Field, Value};
use crate::series::Steps;
use crate::tracestate::{ALL, OtelState};

/// For some rows, the number of spans that each stands for because of earlier samplers: the inverse of the probability in
/// the `th` of its trace state, or else 1. `None` if it is 1 for all rows of the source.
///
/// # Errors
/// When the trace states cannot be read.
#[allow(clippy::cast_precision_loss)] // a weight needs no 56 bits
pub fn upstream_weights(
    rows: &mut dyn SpanRows,
    wanted: &[u32],
) -> Result<Option<Vec<f64>>, RowsError> {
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
    let is_sampled = weights.iter().any(|weight| *weight > 1.0);
    Ok(is_sampled.then(|| pick(&weights, &pick(&states.indexes, wanted))))
}

/// The rows of a source that count.
#[derive(Debug, Clone, Default)]
pub struct WeightedRows {
    /// Their numbers, ascending.
    pub rows: Vec<u32>,
    /// The number of spans that each stands for; 0 if it does not count after all.
    pub weights: Vec<f64>,
}

impl FromIterator<f64> for WeightedRows {
    /// All rows, with these weights.
    fn from_iter<I: IntoIterator<Item = f64>>(weights: I) -> Self {
        let (rows, weights) = (0..).zip(weights).unzip();
        Self { rows, weights }
    }
}

/// The rows that have a weight and a step, in lists of equal length.
#[derive(Debug, Default)]
pub(super) struct Hits {
    pub(super) rows: Vec<u32>,
    pub(super) steps: Vec<u32>,
    pub(super) weights: Vec<f64>,
}

impl Hits {
    /// Stands for the step of a row outside the range.
    pub(super) const NO_STEP: u32 = u32::MAX;

    pub(super) fn new(WeightedRows { rows, weights }: WeightedRows, steps: Vec<u32>) -> Self {
        let pairs = weights.iter().zip(&steps);
        let counts = pairs.map(|(weight, step)| (*weight > 0.0) & (*step != Self::NO_STEP));
        let counted = set_rows(&Vec::from_iter(counts));
        let all = Self {
            rows,
            steps,
            weights,
        };
        if counted.len() == all.len() {
            all
        } else {
            all.picked(&counted)
        }
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    fn picked(&self, hits: &[u32]) -> Self {
        Self {
            rows: pick(&self.rows, hits),
            steps: pick(&self.steps, hits),
            weights: pick(&self.weights, hits),
        }
    }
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

/// The numbers of a field.
#[derive(Debug, Default)]
pub(super) struct Measured {
    /// A row occurs once for each of its numbers.
    pub(super) hits: Hits,
    /// One for each hit, or none without a field; finite. Durations are in nanoseconds.
    pub(super) numbers: Vec<f64>,
    /// Some row has a value that is no finite number.
    pub(super) has_others: bool,
}

impl Measured {
    #[allow(clippy::cast_precision_loss)] // durations are exact up to 104 days
    pub(super) fn read(
        rows: &mut dyn SpanRows,
        field: Option<&Field>,
        hits: Hits,
    ) -> Result<Self, RowsError> {
        let mut measured = Self {
            hits,
            ..Self::default()
        };
        match field {
            None => {}
            Some(Field::Duration) => {
                let durations = rows.durations_of(&measured.hits.rows)?.into_iter();
                measured.numbers = durations.map(|nanos| nanos as f64).collect();
            }
            Some(field) => {
                let (column, mut owners) =
                    (rows.column_of(field, &measured.hits.rows)?, Vec::new());
                for (index, hit) in column.indexes.iter().zip(0..) {
                    visit_elements(
                        column.entry(*index),
                        &mut |element| match element.number() {
                            Some(number) if number.is_finite() => {
                                owners.push(hit);
                                measured.numbers.push(number);
                            }
                            _ => measured.has_others = true,
                        },
                    );
                }
                measured.hits = measured.hits.picked(&owners);
            }
        }
        Ok(measured)
    }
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

    /// Separates the hits with different entries in the dictionary of their column.
    pub(super) fn split_by_column(&mut self, column: &Column) {
        self.split(column.indexes.iter().copied(), column.values.len());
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
