//! The steps of a query, each of which turns sets of spans into other sets.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Spanset;
use super::columns::Traces;
use super::structure::union;
use crate::evaluate::{Column, Condition, RowsError};
use crate::predicate::Comparison;
use crate::query::{Aggregate, Expression, Join, Spansets, Statistic, Value};
use crate::stop;

/// A prepared [`Spansets`].
#[derive(Debug)]
pub(super) enum Stage {
    Filter(Condition),
    Join(Box<Stage>, Join, Box<Stage>),
    Pipeline(Vec<Stage>),
    /// With the text under which a result shows its value.
    Aggregate(Aggregate, Comparison, Value, Arc<str>),
    /// With such a text too.
    By(Expression, Arc<str>),
    Coalesce,
}

/// A set between two stages. It stays when a filter leaves no span of it, because `count() = 0` may follow.
#[derive(Debug, Clone, Default)]
pub(super) struct Set {
    /// Ascending.
    rows: Vec<u32>,
    attributes: Vec<Arc<(Arc<str>, Value)>>,
    /// It has passed a comparison of its count, so it matches even without spans.
    is_counted: bool,
    /// The number of its trace or, within a side of a join, of the join's input that it comes from. Sets are sorted by it.
    origin: usize,
}

impl Set {
    pub(super) fn of(origin: usize, rows: Vec<u32>) -> Self {
        Self {
            rows,
            origin,
            ..Self::default()
        }
    }

    fn is_match(&self) -> bool {
        self.is_counted || !self.rows.is_empty()
    }

    pub(super) fn into_match(self) -> Option<Spanset> {
        self.is_match().then_some(Spanset {
            rows: self.rows,
            attributes: self.attributes,
        })
    }

    fn set_attribute(&mut self, attribute: Arc<(Arc<str>, Value)>) {
        self.attributes.retain(|known| known.0 != attribute.0);
        self.attributes.push(attribute);
    }
}

impl Stage {
    pub(super) fn new(query: &Spansets) -> Self {
        match query {
            Spansets::Filter(predicate) => Self::Filter(Condition::new(predicate)),
            Spansets::Join(left, join, right) => {
                Self::Join(Box::new(Self::new(left)), *join, Box::new(Self::new(right)))
            }
            Spansets::Pipeline(stages) => Self::Pipeline(stages.iter().map(Self::new).collect()),
            Spansets::Aggregate(aggregate, comparison, value) => {
                let name = aggregate.to_string().into();
                Self::Aggregate(aggregate.clone(), *comparison, value.clone(), name)
            }
            Spansets::By(expression) => Self::By(expression.clone(), query.to_string().into()),
            Spansets::Coalesce => Self::Coalesce,
            Spansets::Select(_) => Self::Pipeline(Vec::new()),
        }
    }

    /// The number of its stages, and whether one of them is `by`.
    pub(super) fn size(&self) -> (usize, bool) {
        let add = |one: (usize, bool), other: (usize, bool)| (one.0 + other.0, one.1 || other.1);
        match self {
            Self::Join(left, _, right) => add(left.size(), right.size()),
            Self::Pipeline(stages) => stages.iter().map(Self::size).fold((0, false), add),
            other => (1, matches!(other, Self::By(..))),
        }
    }

    pub(super) fn apply(
        &self,
        traces: &mut Traces<'_>,
        mut sets: Vec<Set>,
    ) -> Result<Vec<Set>, RowsError> {
        stop::check();
        if sets.is_empty() {
            return Ok(sets);
        }
        match self {
            Self::Filter(condition) => {
                let passes = condition.rows(traces.rows)?;
                for set in &mut sets {
                    set.rows
                        .retain(|row| passes.get(*row as usize) == Some(&true));
                    set.is_counted = false;
                }
                Ok(sets)
            }
            Self::Join(left, join, right) => joined(traces, (left, *join, right), sets),
            Self::Pipeline(stages) => {
                let mut stages = stages.iter();
                stages.try_fold(sets, |sets, stage| stage.apply(traces, sets))
            }
            Self::Aggregate(aggregate, comparison, bound, name) => {
                let measured = match aggregate {
                    Aggregate::Count => None,
                    Aggregate::Of(statistic, of) => Some((*statistic, of.column(traces.rows)?)),
                };
                sets.retain_mut(|set| {
                    let value = match &measured {
                        None => Value::Int(i64::try_from(set.rows.len()).unwrap_or(i64::MAX)),
                        Some((statistic, column)) => reduce(*statistic, column, &set.rows),
                    };
                    let holds = value != Value::Nil && value.compares(*comparison, bound);
                    set.is_counted = true;
                    set.set_attribute(Arc::new((Arc::clone(name), value)));
                    holds
                });
                Ok(sets)
            }
            Self::By(expression, name) => Ok(groups(&sets, expression.column(traces.rows)?, name)),
            Self::Coalesce => {
                let origins = sets.chunk_by_mut(|one, other| one.origin == other.origin);
                Ok(origins.map(coalesced).collect())
            }
        }
    }
}

/// Applies both sides to each set. The result of a set keeps its attributes.
fn joined(
    traces: &mut Traces<'_>,
    (left, join, right): (&Stage, Join, &Stage),
    mut sets: Vec<Set>,
) -> Result<Vec<Set>, RowsError> {
    let mut side = |stage: &Stage| -> Result<Vec<Set>, RowsError> {
        let inputs = sets
            .iter()
            .enumerate()
            .map(|(origin, set)| Set::of(origin, set.rows.clone()));
        let mut results = stage.apply(traces, inputs.collect())?;
        let mut by_origin = vec![Set::default(); sets.len()];
        for of_origin in results.chunk_by_mut(|one, other| one.origin == other.origin) {
            let result = coalesced(of_origin);
            let origin = result.origin;
            by_origin[origin] = result;
        }
        Ok(by_origin)
    };
    let (left, right) = (side(left)?, side(right)?);
    for ((set, left), right) in sets.iter_mut().zip(left).zip(right) {
        set.is_counted = match join {
            Join::And => left.is_match() && right.is_match(),
            Join::Or => left.is_match() || right.is_match(),
            Join::Structure(..) => false,
        };
        set.rows = match join {
            Join::Structure(relation, sides) if !right.rows.is_empty() => {
                let forest = traces.forest()?;
                forest.join(&left.rows, (relation, sides), &right.rows)
            }
            _ if set.is_counted => union([left.rows, right.rows]),
            _ => Vec::new(),
        };
    }
    Ok(sets)
}

/// Takes the rows of sets with the same origin.
fn coalesced(sets: &mut [Set]) -> Set {
    Set {
        is_counted: sets.iter().any(|set| set.is_counted),
        origin: sets.first().map_or(0, |set| set.origin),
        attributes: Vec::new(),
        rows: union(sets.iter_mut().map(|set| std::mem::take(&mut set.rows))),
    }
}

/// Divides each set into one for each value, in the order of the values.
fn groups(sets: &[Set], column: Column, name: &Arc<str>) -> Vec<Set> {
    let mut distinct = column.values.clone();
    distinct.sort_unstable();
    distinct.dedup();
    let rank = |value| distinct.partition_point(|other| other < value);
    let ranks: Vec<usize> = column.values.iter().map(rank).collect();
    let labels = distinct
        .into_iter()
        .map(|value| Arc::new((Arc::clone(name), value)));
    let labels: Vec<_> = labels.collect();
    let divided = |set: &Set| -> Vec<Set> {
        let mut groups: BTreeMap<usize, Vec<u32>> = BTreeMap::new();
        for &row in &set.rows {
            let rank = ranks[column.indexes[row as usize] as usize];
            groups.entry(rank).or_default().push(row);
        }
        let groups = groups.into_iter().map(|(rank, rows)| {
            let mut group = Set {
                attributes: set.attributes.clone(),
                ..Set::of(set.origin, rows)
            };
            group.set_attribute(Arc::clone(&labels[rank]));
            group
        });
        groups.collect()
    };
    sets.iter().flat_map(divided).collect()
}

/// The statistic of the numbers in some rows, with the elements of arrays; nil if there is none. Durations give a
/// duration, and integers an integer where that is exact.
fn reduce(statistic: Statistic, column: &Column, rows: &[u32]) -> Value {
    let values = rows
        .iter()
        .flat_map(|row| match column.value(*row as usize) {
            Value::List(elements) => elements.as_slice(),
            single => std::slice::from_ref(single),
        });
    let is_number = |value: &&Value| value.number().is_some_and(|number| !number.is_nan());
    let numbers = values.filter(is_number);
    let extreme = |comparison| {
        let better = |best: &Value, next: &Value| next.compares(comparison, best);
        let best = numbers
            .clone()
            .reduce(|best, next| if better(best, next) { next } else { best });
        best.cloned().unwrap_or_default()
    };
    match statistic {
        Statistic::Min => extreme(Comparison::Less),
        Statistic::Max => extreme(Comparison::Greater),
        Statistic::Sum | Statistic::Avg => total(numbers, statistic == Statistic::Avg),
    }
}

fn total<'a>(numbers: impl Iterator<Item = &'a Value>, is_average: bool) -> Value {
    let (mut count, mut sum, mut exact, mut are_durations) = (0_u32, 0.0, Some(0_i128), true);
    for number in numbers {
        count = count.saturating_add(1);
        sum += number.number().unwrap_or_default();
        are_durations &= matches!(number, Value::Duration(_));
        exact = match number {
            Value::Int(whole) | Value::Duration(whole) => exact.map(|sum| sum + i128::from(*whole)),
            _ => None,
        };
    }
    if count == 0 {
        return Value::Nil;
    }
    let divisor = if is_average { count } else { 1 };
    match exact.and_then(|sum| i64::try_from(sum / i128::from(divisor)).ok()) {
        Some(nanos) if are_durations => Value::Duration(nanos),
        Some(sum) if !is_average => Value::Int(sum),
        _ => Value::Float(sum / f64::from(divisor)),
    }
}
