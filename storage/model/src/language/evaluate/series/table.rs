//! Series between the aggregations and the answer: arithmetic, ranks and filters on them.

use std::collections::{BTreeMap, BTreeSet};

use super::SeriesError;
use crate::predicate::Comparison;
use crate::query::{Arithmetic, Rank, Value};
use crate::series::Exemplar;

/// A candidate for an exemplar of the answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offered {
    /// An answer has at most one exemplar of each slot.
    pub(super) slot: usize,
    /// The least is preferred: the number of the aggregation, and the place in the slot.
    pub(super) order: (usize, usize),
    pub(super) exemplar: Exemplar,
}

/// One series.
#[derive(Debug, Clone)]
pub(super) struct Line {
    /// One for each step, NaN without a sample.
    pub(super) values: Vec<f64>,
    pub(super) offered: Vec<Offered>,
}

impl From<Vec<f64>> for Line {
    fn from(values: Vec<f64>) -> Self {
        Self {
            values,
            offered: Vec::new(),
        }
    }
}

/// The result of an expression.
#[derive(Debug)]
pub(super) struct Table {
    /// The label `__name__`; a constant has none.
    pub(super) name: Option<String>,
    /// The names of the labels.
    pub(super) labels: Vec<String>,
    /// By the values of the labels.
    pub(super) lines: BTreeMap<Vec<Value>, Line>,
    /// What stands for a series that is not among the lines. A count is 0 then, so a service without errors has the
    /// error ratio 0.
    pub(super) absent: Line,
}

impl Table {
    pub(super) fn constant(number: f64, steps: usize) -> Self {
        let line = Line::from(vec![number; steps]);
        Self {
            name: None,
            labels: Vec::new(),
            lines: BTreeMap::from([(Vec::new(), line.clone())]),
            absent: line,
        }
    }

    /// Keeps the samples that compare so with a number.
    pub(super) fn filter(&mut self, comparison: Comparison, number: f64) {
        let lines = self.lines.values_mut().chain([&mut self.absent]);
        for value in lines.flat_map(|line| &mut line.values) {
            let order = (*value).partial_cmp(&number);
            if !order.is_some_and(|order| comparison.admits(order)) {
                *value = f64::NAN;
            }
        }
    }

    /// Keeps the `count` greatest or least samples of each step; among equals, those of the first series.
    pub(super) fn rank(&mut self, rank: Rank, count: usize) {
        for step in 0..self.absent.values.len() {
            let values = self
                .lines
                .values_mut()
                .filter_map(|it| it.values.get_mut(step));
            let mut values: Vec<&mut f64> = values.filter(|value| !value.is_nan()).collect();
            values.sort_by(|a, b| match rank {
                Rank::Top => b.total_cmp(a),
                Rank::Bottom => a.total_cmp(b),
            });
            values.into_iter().skip(count).for_each(|it| *it = f64::NAN);
        }
        self.absent.values.fill(f64::NAN);
    }

    /// Computes with the pairs of series that agree in the labels of the side that has fewer.
    pub(super) fn combine(&self, operator: Arithmetic, right: &Self) -> Result<Self, SeriesError> {
        let wide = if places(&right.labels, &self.labels).is_some() {
            self
        } else {
            right
        };
        let unmatched = || SeriesError::UnmatchedLabels {
            left: self.labels.join(", "),
            right: right.labels.join(", "),
        };
        let of_left = places(&self.labels, &wide.labels).ok_or_else(unmatched)?;
        let of_right = places(&right.labels, &wide.labels).ok_or_else(unmatched)?;
        let mut keys: BTreeSet<Vec<Value>> = wide.lines.keys().cloned().collect();
        let is_even = places(&wide.labels, &right.labels).is_some()
            && places(&wide.labels, &self.labels).is_some();
        if let Some(places) = places(&wide.labels, &right.labels).filter(|_| is_even) {
            keys.extend(right.lines.keys().map(|key| project(key, &places)));
        }
        let steps = self.absent.values.len();
        SeriesError::check_size(keys.len(), steps)?;
        let lines = keys.into_iter().map(|key| {
            let sides = [self.line(&key, &of_left), right.line(&key, &of_right)];
            let mut line = apply(sides[0], operator, sides[1]);
            // The spans behind a series with fewer labels are not those of this one.
            for (side, table) in sides.into_iter().zip([self, right]) {
                if is_even || std::ptr::eq(table, wide) {
                    line.offered.extend(&side.offered);
                }
            }
            (key, line)
        });
        let absent = match (self.labels.is_empty(), right.labels.is_empty()) {
            (true, _) => apply(self.line(&[], &[]), operator, &right.absent),
            (_, true) => apply(&self.absent, operator, right.line(&[], &[])),
            _ if is_even => apply(&self.absent, operator, &right.absent),
            _ => vec![f64::NAN; steps].into(),
        };
        Ok(Self {
            name: match (&self.name, &right.name) {
                (Some(left), Some(right)) => Some(format!("({left} {} {right})", sign(operator))),
                (left, right) => left.clone().or_else(|| right.clone()),
            },
            labels: wide.labels.clone(),
            lines: lines.collect(),
            absent,
        })
    }

    fn line(&self, key: &[Value], places: &[usize]) -> &Line {
        self.lines
            .get(&project(key, places))
            .unwrap_or(&self.absent)
    }
}

/// Where each of some labels is among others; `None` if one is missing.
fn places(labels: &[String], among: &[String]) -> Option<Vec<usize>> {
    let place = |label| among.iter().position(|other| other == label);
    labels.iter().map(place).collect()
}

fn project(key: &[Value], places: &[usize]) -> Vec<Value> {
    let values = places.iter().filter_map(|place| key.get(*place));
    values.cloned().collect()
}

fn apply(left: &Line, operator: Arithmetic, right: &Line) -> Line {
    let pairs = left.values.iter().zip(&right.values);
    let values = pairs.map(|(a, b)| match operator {
        _ if a.is_nan() || b.is_nan() => f64::NAN,
        Arithmetic::Add => a + b,
        Arithmetic::Subtract => a - b,
        Arithmetic::Multiply => a * b,
        Arithmetic::Divide => a / b,
        Arithmetic::Remainder => a % b,
        Arithmetic::Power => a.powf(*b),
    });
    Vec::from_iter(values.map(sample)).into()
}

/// A number as the value of a sample: a division by zero or an overflow gives none, and -0 is 0.
pub(super) fn sample(number: f64) -> f64 {
    if number.is_finite() {
        number + 0.0
    } else {
        f64::NAN
    }
}

fn sign(operator: Arithmetic) -> char {
    match operator {
        Arithmetic::Add => '+',
        Arithmetic::Subtract => '-',
        Arithmetic::Multiply => '*',
        Arithmetic::Divide => '/',
        Arithmetic::Remainder => '%',
        Arithmetic::Power => '^',
    }
}
