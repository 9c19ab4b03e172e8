//! Compares each function with a naive computation on seeded spans.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::query::Value;
use spandrel_model::series::Series;

use crate::series_support::{EXEMPLARS, SECOND, STEPS, TestSpan, answer, seeded};

type Labels = Vec<(String, Value)>;
/// The numbers and weights of each series and step.
type Observed = BTreeMap<Labels, [Vec<(f64, f64)>; STEPS.count]>;
/// The value of a sample, from its numbers and weights.
type Reduce = dyn Fn(&[(f64, f64)]) -> Option<f64>;

const BY: &str = "by (span.zone, resource.service.name)";

fn attribute<'s>(span: &'s TestSpan, key: &str) -> Option<&'s Value> {
    let found = span.attributes.iter().find(|(known, _)| known == key);
    found.map(|(_, value)| value)
}

fn labels_of(span: &TestSpan) -> Labels {
    let zone = attribute(span, "zone").map(|zone| ("span.zone".to_owned(), zone.clone()));
    let service = ("resource.service.name".to_owned(), span.service.into());
    zone.into_iter().chain([service]).collect()
}

fn numbers_of(span: &TestSpan, field: &str) -> Vec<f64> {
    match (field, attribute(span, "size")) {
        ("duration", _) => vec![span.nanos as f64 / 1e9],
        (_, Some(Value::List(all))) => all.iter().filter_map(Value::number).collect(),
        (_, size) => Vec::from_iter(size.and_then(Value::number)),
    }
}

fn observe(spans: &[TestSpan], field: &str, more: impl Fn(f64) -> Labels) -> Observed {
    let mut observed = Observed::new();
    for span in spans.iter().filter(|span| span.weight > 0.0) {
        let ends = [110, 120, 130, 140].map(|second| second * SECOND);
        let counts = |end: &u64| end - 10 * SECOND < span.start && span.start <= *end;
        let Some(step) = ends.iter().position(counts) else {
            continue;
        };
        for number in numbers_of(span, field) {
            let labels = [labels_of(span), more(number)].concat();
            observed.entry(labels).or_default()[step].push((number, span.weight));
        }
    }
    observed
}

fn weight(all: &[(f64, f64)]) -> f64 {
    all.iter().map(|(_, weight)| weight).sum()
}

/// Checks that the answer has the observed series, with values within a share of the expected ones.
fn check(
    text: &str,
    spans: &[TestSpan],
    observed: &Observed,
    tolerance: f64,
    value: impl Fn(&[(f64, f64)]) -> Option<f64>,
) -> Vec<Series> {
    let (series, notes) = answer(text, spans);
    assert_eq!(
        notes.len(),
        usize::from(text.contains("quantile")),
        "{notes:?}"
    );
    assert!(
        series.iter().map(|it| &it.labels).eq(observed.keys()),
        "{text}"
    );
    for (series, steps) in series.iter().zip(observed.values()) {
        let wanted = steps.iter().enumerate();
        let wanted = wanted.filter_map(|(step, all)| Some((STEPS.time(step), value(all)?)));
        let wanted = Vec::from_iter(wanted);
        assert_eq!(series.samples.len(), wanted.len(), "{text}");
        for (got, wanted) in series.samples.iter().zip(wanted) {
            let is_near = (got.1 - wanted.1).abs() <= wanted.1.abs() * tolerance;
            assert!(got.0 == wanted.0 && is_near, "{text}: {got:?} {wanted:?}");
        }
    }
    series
}

#[test]
fn counts_and_statistics_equal_a_naive_computation() {
    for (seed, count) in [(1, 20), (2, 600)] {
        let spans = seeded(seed, count);
        let check = |function: &str, field, value: &Reduce| {
            let (text, observed) = (
                format!("{{}} | {function} {BY}"),
                observe(&spans, field, |_| vec![]),
            );
            check(&text, &spans, &observed, 1e-12, value);
        };
        check("rate()", "duration", &|all| Some(weight(all) / 10.0));
        check("count_over_time()", "duration", &|all| Some(weight(all)));
        for field in ["duration", "span.size"] {
            let call = |name| format!("{name}_over_time({field})");
            let sum = |all: &[(f64, f64)]| all.iter().map(|it| it.0 * it.1).reduce(|a, b| a + b);
            check(&call("min"), field, &|all| {
                all.iter().map(|it| it.0).reduce(f64::min)
            });
            check(&call("max"), field, &|all| {
                all.iter().map(|it| it.0).reduce(f64::max)
            });
            check(&call("sum"), field, &sum);
            check(&call("avg"), field, &move |all| {
                Some(sum(all)? / weight(all))
            });
        }
    }
}

#[test]
fn histograms_equal_a_naive_computation() {
    let spans = seeded(3, 400);
    for (field, unit) in [("duration", 1e9), ("span.size", 1.0)] {
        let bucket = |number: f64| {
            let powers = (-4..40).map(|exponent| 2f64.powi(exponent) / unit);
            let bounds = powers.flat_map(|power| [power, -power]).chain([0.0]);
            let bound = bounds.filter(|bound| *bound >= number).reduce(f64::min);
            vec![("__bucket".to_owned(), Value::Float(bound.unwrap()))]
        };
        let text = format!("{{}} | histogram_over_time({field}) {BY}");
        let observed = observe(&spans, field, bucket);
        check(&text, &spans, &observed, 0.0, |all| Some(weight(all)));
    }
}

#[test]
fn quantiles_are_within_a_bucket_of_the_true_ones_and_the_extremes_are_exact() {
    let spans = seeded(4, 800);
    for field in ["duration", "span.size"] {
        for (share, tolerance) in [
            (0.0, 0.0),
            (0.1, 0.19),
            (0.5, 0.19),
            (0.99, 0.19),
            (1.0, 0.0),
        ] {
            let text = format!("{{}} | quantile_over_time({field}, {share}) {BY}");
            let observed = observe(&spans, field, |_| vec![("p".into(), Value::Float(share))]);
            check(&text, &spans, &observed, tolerance, |all| {
                let mut all = all.to_vec();
                all.sort_by(|a, b| a.0.total_cmp(&b.0));
                let reaches = |end: &usize| weight(&all[..=*end]) >= share * weight(&all);
                (0..all.len()).find(reaches).map(|it| all[it].0)
            });
        }
    }
}

#[test]
fn exemplars_are_spans_of_their_series_from_all_steps_and_of_different_traces() {
    let spans = seeded(5, 500);
    for (function, field) in [
        ("rate()", "duration"),
        ("max_over_time(span.size)", "span.size"),
        ("quantile_over_time(duration, 0.5, 0.99)", "duration"),
    ] {
        let (series, _) = answer(&format!("{{}} | {function} {BY} | topk(5)"), &spans);
        let (mut traces, mut steps) = (BTreeSet::new(), BTreeSet::new());
        for (series, exemplar) in series
            .iter()
            .flat_map(|it| it.exemplars.iter().map(move |one| (it, one)))
        {
            let is_it = |span: &TestSpan| {
                (span.trace_id(), span.start) == (exemplar.trace_id, exemplar.time.0)
                    && (span.number + 1).to_be_bytes() == exemplar.span_id.0
                    && span.weight > 0.0
                    && series.labels.starts_with(&labels_of(span))
                    && numbers_of(span, field).contains(&exemplar.value)
            };
            assert!(spans.iter().any(is_it), "{function}: {exemplar:?}");
            let step = STEPS.index_of(exemplar.time).unwrap();
            assert!(series.samples.iter().any(|it| it.0 == STEPS.time(step)));
            assert!(traces.insert(exemplar.trace_id));
            steps.insert(step);
        }
        assert_eq!(
            (traces.len(), steps.len()),
            (EXEMPLARS, STEPS.count),
            "{function}"
        );
    }
}
