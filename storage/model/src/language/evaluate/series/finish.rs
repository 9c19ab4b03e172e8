//! Computes the answer from the merged accumulators.

use std::collections::{BTreeMap, BTreeSet};

use super::keys::NIL;
use super::table::{Line, Offered, Table, sample};
use super::{Accumulator, SeriesError};
use crate::ids::UnixNanos;
use crate::query::{Field, Function, Metrics, MetricsQuery, Statistic, Value};
use crate::series::{Exemplar, Series, Steps};

/// Nanoseconds in a second.
const SECOND: f64 = 1e9;

/// Refuses a query that would fail whatever the spans are, before any is read.
///
/// # Errors
/// For too many quantiles, and for operands whose series cannot be paired.
pub fn check_series(query: &MetricsQuery, steps: Steps) -> Result<(), SeriesError> {
    let aggregations = query.aggregations();
    for aggregation in &aggregations {
        if let Function::Quantiles(_, shares) = &aggregation.function {
            SeriesError::check_size(shares.len(), steps.count)?;
        }
    }
    let empty = aggregations.iter().map(|it| Accumulator::new(it, steps, 0));
    finish(query, empty.collect()).map(drop)
}

/// The series of a query, sorted by labels, and notes about them. `accumulators` has one for each of
/// [`MetricsQuery::aggregations`], in that order.
///
/// # Errors
/// As [`check_series`], when arithmetic makes too many series, and when the accumulators belong to another query.
pub fn finish(
    query: &MetricsQuery,
    accumulators: Vec<Accumulator>,
) -> Result<(Vec<Series>, Vec<String>), SeriesError> {
    let steps = accumulators.first().ok_or(SeriesError::Mismatch)?.steps;
    let aggregations = query.aggregations();
    let mut pairs = aggregations.iter().zip(&accumulators);
    if aggregations.len() != accumulators.len()
        || !pairs.all(|(it, sums)| sums.is_for(&it.function, &it.by, steps))
    {
        return Err(SeriesError::Mismatch);
    }
    let (mut series, notes) = match (&query.metrics, accumulators.as_slice()) {
        (
            Metrics::Aggregation(_),
            [
                Accumulator {
                    comparison: Some(comparison),
                    ..
                },
            ],
        ) => comparison.finish(steps),
        (metrics, _) => {
            let notes = notes(&accumulators);
            let table = evaluate(metrics, &mut accumulators.into_iter().enumerate(), steps)?;
            (answer(table, steps, query.exemplars), notes)
        }
    };
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    Ok((series, notes))
}

fn notes(accumulators: &[Accumulator]) -> Vec<String> {
    let with_others = accumulators.iter().filter(|it| it.has_others);
    let fields: BTreeSet<&Field> = with_others
        .filter_map(|it| it.function.measured())
        .collect();
    let note = |field| {
        format!(
            "some values of `{field}` are not numbers, and are left out; a number that was sent as text is not read"
        )
    };
    let mut functions = accumulators.iter().map(|it| &*it.function);
    let has_quantiles = functions.any(|function| matches!(function, Function::Quantiles(..)));
    let of_quantiles =
        has_quantiles.then(|| "quantiles are estimated from buckets, to within 19 %".to_owned());
    let ranked = "there are very many series, so each step ranks only those with spans in it, and there are no exemplars";
    let of_ranks = accumulators
        .iter()
        .any(|it| it.ranking.is_some())
        .then(|| ranked.to_owned());
    fields
        .into_iter()
        .map(note)
        .chain(of_quantiles)
        .chain(of_ranks)
        .collect()
}

/// The parser has bounded the depth.
fn evaluate(
    metrics: &Metrics,
    accumulators: &mut dyn Iterator<Item = (usize, Accumulator)>,
    steps: Steps,
) -> Result<Table, SeriesError> {
    match metrics {
        Metrics::Aggregation(_) => {
            let (number, accumulator) = accumulators.next().ok_or(SeriesError::Mismatch)?;
            table(&accumulator, number)
        }
        Metrics::Constant(number) => Ok(Table::constant(number.get(), steps.count)),
        Metrics::Arithmetic(left, operator, right) => {
            let left = evaluate(left, accumulators, steps)?;
            left.combine(*operator, &evaluate(right, accumulators, steps)?)
        }
        Metrics::Rank(inner, rank, count) => {
            let mut table = evaluate(inner, accumulators, steps)?;
            table.rank(*rank, *count);
            Ok(table)
        }
        Metrics::Filter(inner, comparison, number) => {
            let mut table = evaluate(inner, accumulators, steps)?;
            table.filter(*comparison, number.get());
            Ok(table)
        }
    }
}

/// The series of the aggregation with this number.
fn table(accumulator: &Accumulator, number: usize) -> Result<Table, SeriesError> {
    let function = &*accumulator.function;
    let (name, extra_label, is_count) = match function {
        Function::Rate => ("rate", None, true),
        Function::Count => ("count_over_time", None, true),
        Function::OverTime(Statistic::Min, _) => ("min_over_time", None, false),
        Function::OverTime(Statistic::Max, _) => ("max_over_time", None, false),
        Function::OverTime(Statistic::Avg, _) => ("avg_over_time", None, false),
        Function::OverTime(Statistic::Sum, _) => ("sum_over_time", None, false),
        Function::Histogram(_) => ("histogram_over_time", Some("__bucket"), true),
        Function::Quantiles(..) => ("quantile_over_time", Some("p"), false),
        Function::Compare(_) => return Err(SeriesError::CompareIsOperand),
        Function::Cost => return Err(SeriesError::Mismatch),
    };
    let by = accumulator.by.iter().map(Field::to_string);
    let labels: Vec<String> = by.chain(extra_label.map(str::to_owned)).collect();
    let absent = Line::from(vec![
        if is_count { 0.0 } else { f64::NAN };
        accumulator.steps.count
    ]);
    let mut lines = BTreeMap::new();
    let keys = accumulator.keys.all().iter().enumerate();
    for ((series, key), offered) in keys.zip(offered(accumulator, number)) {
        let mut of_key = lines_of(accumulator, series, key);
        for offered in offered {
            let step = accumulator.steps.index_of(offered.exemplar.time);
            let distance = |line: &Line| {
                let value = step.and_then(|step| line.values.get(step));
                value.map_or(0.0, |value| (value - offered.exemplar.value).abs())
            };
            // The nearest of several quantiles gets the exemplar.
            let lines = of_key.iter_mut().map(|(_, line)| line);
            if let Some(line) = lines.min_by(|a, b| distance(a).total_cmp(&distance(b))) {
                line.offered.push(offered);
            }
        }
        lines.extend(of_key);
    }
    if let Some(ranking) = &accumulator.ranking {
        let steps = accumulator.steps.count;
        for one in ranking.samples() {
            let (step, mut key, value) = one?;
            key.extend(ranking.share().map(Value::Float));
            let line = lines
                .entry(key)
                .or_insert_with(|| Line::from(vec![f64::NAN; steps]));
            line.values[step] = sample(value / divisor(accumulator));
            SeriesError::check_size(lines.len(), steps)?;
        }
    }
    if labels.is_empty() && lines.is_empty() {
        lines.insert(Vec::new(), absent.clone());
    }
    Ok(Table {
        name: Some(name.to_owned()),
        labels,
        lines,
        absent,
    })
}

/// What turns a measured number into that of the answer, as a divisor.
fn scale(function: &Function) -> f64 {
    match function.measured() {
        Some(field) if !field.is_duration() => 1.0,
        _ => SECOND,
    }
}

/// The divisor that turns a sum into the value of a sample.
#[allow(clippy::cast_precision_loss)] // a step is a round number
fn divisor(accumulator: &Accumulator) -> f64 {
    match *accumulator.function {
        Function::Rate => accumulator.steps.step as f64 / SECOND,
        Function::OverTime(..) | Function::Quantiles(..) => scale(&accumulator.function),
        _ => 1.0,
    }
}

/// The series of one key: one for each quantile, or else one.
fn lines_of(accumulator: &Accumulator, series: usize, key: &[Value]) -> Vec<(Vec<Value>, Line)> {
    let (function, steps) = (&*accumulator.function, accumulator.steps);
    let divisor = divisor(accumulator);
    let line = |share: f64| {
        let places = (series * steps.count..).take(steps.count);
        let values = places.map(|place| accumulator.sums.value(place, function, share));
        Line::from(Vec::from_iter(values.map(|value| sample(value / divisor))))
    };
    if let Function::Quantiles(_, shares) = function {
        let labelled = |share: f64| ([key, &[Value::Float(share)]].concat(), line(share));
        return shares.iter().map(|share| labelled(share.get())).collect();
    }
    let mut key = key.to_vec();
    if accumulator.is_histogram()
        && let Some(Value::Float(bucket)) = key.last_mut()
    {
        *bucket /= scale(function);
    }
    vec![(key, line(0.0))]
}

/// The candidates for exemplars, by series.
fn offered(accumulator: &Accumulator, number: usize) -> Vec<Vec<Offered>> {
    let mut by_series = vec![Vec::new(); accumulator.keys.all().len()];
    for (slot, candidates) in accumulator.exemplars.slots().iter().enumerate() {
        for (place, candidate) in candidates.iter().enumerate() {
            let exemplar = Exemplar {
                value: candidate.exemplar.value / scale(&accumulator.function),
                ..candidate.exemplar
            };
            if let Some(offered) = by_series.get_mut(candidate.series as usize) {
                offered.push(Offered {
                    slot,
                    order: (number, place),
                    exemplar,
                });
            }
        }
    }
    by_series
}

/// The series that have samples.
fn answer(table: Table, steps: Steps, with_exemplars: bool) -> Vec<Series> {
    let (mut series, mut offered) = (Vec::new(), Vec::new());
    for (key, line) in table.lines {
        let has_sample = |time: UnixNanos| {
            let value = steps.index_of(time).and_then(|step| line.values.get(step));
            value.is_some_and(|value| !value.is_nan())
        };
        let shown = line
            .offered
            .iter()
            .filter(|it| has_sample(it.exemplar.time));
        offered.extend(shown.map(|it| (*it, series.len())));
        let values = line.values.iter().enumerate().filter(|it| !it.1.is_nan());
        let samples = Vec::from_iter(values.map(|(step, value)| (steps.time(step), *value)));
        if !samples.is_empty() {
            series.push(Series {
                labels: labels(table.name.as_deref(), &table.labels, key),
                samples,
                exemplars: Vec::new(),
            });
        }
    }
    if with_exemplars {
        choose_exemplars(offered, &mut series);
    }
    series
}

/// Gives the best candidate of each slot to its series, but no trace twice.
fn choose_exemplars(mut offered: Vec<(Offered, usize)>, series: &mut [Series]) {
    offered.sort_by_key(|(offered, _)| (offered.slot, offered.order));
    let mut traces = BTreeSet::new();
    for slot in offered.chunk_by(|a, b| a.0.slot == b.0.slot) {
        let chosen = slot.iter().find(|it| traces.insert(it.0.exemplar.trace_id));
        if let Some((offered, index)) = chosen
            && let Some(series) = series.get_mut(*index)
        {
            series.exemplars.push(offered.exemplar);
        }
    }
}

/// Labels without a value are left out. A series that would have none has the first with the text `nil`, or its name.
fn labels(name: Option<&str>, names: &[String], key: Vec<Value>) -> Vec<(String, Value)> {
    let mut labels: Vec<(String, Value)> = Vec::new();
    for (name, value) in names.iter().zip(key) {
        if value != Value::Nil && labels.iter().all(|(known, _)| known != name) {
            labels.push((name.clone(), value));
        }
    }
    if labels.is_empty() {
        let nil = names.first().map(|first| (first.clone(), NIL.into()));
        labels.extend(nil.or_else(|| Some(("__name__".to_owned(), name?.into()))));
    }
    labels
}
