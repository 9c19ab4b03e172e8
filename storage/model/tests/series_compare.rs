//! `compare`: its labels, and spans that have more than its memory holds.

use spandrel_model::evaluate::{Accumulator, finish};
use spandrel_model::limits::{MAX_COMPARE_BYTES, MAX_SAMPLES};
use spandrel_model::query::Value;
use spandrel_model::series::{Series, Steps};

use crate::series_support::{SECOND, STEPS, TestSpan, add, answer, query, shown};

/// The series of one attribute, with the sample of the first step.
fn of(attribute: &str, series: &[Series]) -> Vec<String> {
    let mut series = series.to_vec();
    series.retain(|it| it.labels[1].0 == attribute);
    series.iter_mut().for_each(|it| it.samples.truncate(1));
    let short = |line: &String| line.replace(&format!("{attribute}="), "").replace('"', "");
    shown(&series).iter().map(short).collect()
}

#[test]
fn the_commonest_values_of_each_side_are_counted() {
    let span = |zone: Value| TestSpan::at(105, "cart").with("zone", zone);
    let spans = [
        span("a".into()),
        span("b".into()),
        span(Value::List(vec!["c".into(), "b".into(), "b".into()])),
        TestSpan::at(105, "cart"),
        TestSpan {
            weight: 10.0,
            ..span("c".into()).failed()
        },
    ];
    let (series, notes) = answer("{} | compare({status = error}, 2)", &spans);
    assert_eq!(notes, [""; 0]);
    let expected = [
        "__meta_error=__too_many_values__ nil 110:0",
        "__meta_type=baseline a 110:1",
        "__meta_type=baseline b 110:2",
        "__meta_type=baseline_total nil 110:3",
        "__meta_type=selection c 110:10",
        "__meta_type=selection_total nil 110:10",
    ];
    assert_eq!(of("span.zone", &series), expected);
    for (attribute, value) in [
        ("name", "work"),
        ("status", "error"),
        ("kind", "unspecified"),
        ("statusMessage", "broken"),
        ("resource.service.name", "cart"),
    ] {
        let line = format!("__meta_type=selection {value} 110:10");
        assert!(of(attribute, &series).contains(&line), "{attribute}");
    }
}

#[test]
fn spans_outside_the_selected_range_are_of_the_baseline() {
    let spans = [102, 104, 108].map(|second| TestSpan::at(second, "cart"));
    let text = format!(
        "{{}} | compare({{}}, 5, {}, {})",
        103 * SECOND,
        106 * SECOND
    );
    let names = of("name", &answer(&text, &spans).0);
    assert_eq!(names[0], "__meta_type=baseline work 110:2");
    assert_eq!(names[2], "__meta_type=selection work 110:1");
}

/// Adds spans in small parts to two accumulators, which stay within their memory, and merges them.
fn within_memory(steps: Steps, spans: &[TestSpan]) -> (Vec<Series>, String) {
    let query = query("{} | compare({status = error}, 2)");
    let aggregation = query.aggregations()[0];
    let mut merged = Accumulator::new(aggregation, steps, 0);
    for half in spans.chunks(spans.len() / 2) {
        let mut sums = Accumulator::new(aggregation, steps, 0);
        for part in half.chunks(100) {
            add(&mut sums, aggregation, part).unwrap();
            assert!(sums.memory_bytes() < MAX_COMPARE_BYTES + 1_000);
        }
        let received = Accumulator::new(aggregation, steps, 0).decode(&sums.encode());
        merged.merge(received.unwrap()).unwrap();
        assert!(merged.memory_bytes() < MAX_COMPARE_BYTES + 1_000);
    }
    let (series, notes) = finish(&query, vec![merged]).unwrap();
    assert!(series.len() * steps.count <= MAX_SAMPLES);
    (series, notes.join("; "))
}

#[test]
fn a_common_value_among_ids_is_found_even_if_it_comes_late() {
    let span = |number: i64| {
        let is_common = number > 3_000 && number % 20 == 0;
        let id = if is_common {
            "same".into()
        } else {
            Value::Int(number / 2)
        };
        TestSpan::at(105, "cart").with("id", id)
    };
    let mut spans = Vec::from_iter((0..3_999).map(span));
    spans.insert(
        0,
        span(-9)
            .failed()
            .with("text", "é".repeat(30_000).as_str().into()),
    );
    let (series, notes) = within_memory(STEPS, &spans);
    let ids = of("span.id", &series);
    for line in [
        "baseline same 110:49",
        "baseline_total nil 110:3999",
        "selection -4 110:1",
    ] {
        assert!(ids.contains(&format!("__meta_type={line}")), "{ids:?}");
    }
    let cut = format!("__meta_type=selection {}… 110:1", "é".repeat(128));
    assert_eq!(of("span.text", &series)[0], cut);
    assert!(
        notes.starts_with("the rarest values of `span.id` were dropped"),
        "{notes}"
    );
    assert!(notes.contains("more than 256 bytes are cut"));
}

#[test]
fn rare_attributes_give_way_when_memory_is_full() {
    let span = |number: i64| {
        let span = TestSpan::at(105, "cart").with("id", Value::Int(number));
        span.with(&format!("item.{number}"), Value::Bool(true))
    };
    let steps = Steps {
        count: 2_000,
        ..STEPS
    };
    let (series, notes) = within_memory(steps, &Vec::from_iter((0..200).map(span)));
    assert_eq!(of("name", &series)[0], "__meta_type=baseline work 110:200");
    assert!(notes.contains("too many attributes"), "{notes}");
}
