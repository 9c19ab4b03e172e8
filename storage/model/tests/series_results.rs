//! Labels, arithmetic, ranks, filters, exemplars and limits of time series.

use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::evaluate::{
    Accumulator, Column, Probe, RowsError, SpanRows, check_series, finish, upstream_weights,
};
use spandrel_model::ids::{SpanId, TraceId, UnixNanos};
use spandrel_model::limits::{MAX_SERIES, MAX_STEPS};
use spandrel_model::query::{Field, Value};
use spandrel_model::series::Steps;

use crate::series_support::{SECOND, STEPS, TestSpan, add, answer, query, shown, with_rows};

/// `cart` has 2, 1, 0 and 0 spans in the steps, one of them failed; `pay` has 1, 1, 2 and 0.
fn shop() -> Vec<TestSpan> {
    let mut spans = vec![TestSpan::at(101, "cart").failed()];
    spans.extend([110, 111].map(|second| TestSpan::at(second, "cart")));
    spans.extend([100, 105, 120, 121, 130, 141].map(|second| TestSpan::at(second, "pay")));
    spans
}

/// `COUNT`, `ERRORS` and `BY` abbreviate parts of the query, and `s` the label of the service.
fn check(text: &str, spans: &[TestSpan], expected: &[&str]) {
    let text = text.replace("ERRORS", "{status = error} | count_over_time()");
    let text = text.replace("COUNT", "{} | count_over_time()");
    let text = text.replace("BY", "by (resource.service.name)");
    let lines = shown(&answer(&text, spans).0).into_iter();
    let lines = lines.map(|it| it.replace("resource.service.name", "s").replace('"', ""));
    assert_eq!(Vec::from_iter(lines), expected, "{text}");
}

#[test]
fn without_spans_only_a_count_without_groups_has_a_series() {
    check(
        "{} | rate()",
        &[],
        &["__name__=rate 110:0 120:0 130:0 140:0"],
    );
    for text in [
        "COUNT BY",
        "{} | max_over_time(duration)",
        "{} | histogram_over_time(duration)",
        "{} | quantile_over_time(duration, 0.5)",
        "{} | compare({})",
    ] {
        check(text, &[], &[]);
    }
}

#[test]
fn labels_without_a_value_are_left_out_and_no_two_series_have_the_same() {
    let span = || TestSpan::at(105, "cart");
    let spans = [
        span(),
        span().with("a", "nil".into()),
        span().with("a", "x".into()),
        span().with("a", Value::List(vec!["x".into()])),
        span().with("b", Value::Int(1)),
    ];
    let expected = ["span.a=nil 110:2", "span.a=x 110:2", "span.b=1 110:1"];
    check("COUNT by (span.a, span.b) > 0", &spans, &expected);
    let list = Value::List(vec!["x".into(), "y".into()]);
    let (series, _) = answer("{} | rate() by (.a)", &[span().with("a", list.clone())]);
    assert_eq!(series[0].labels, [(".a".to_owned(), list)]);
}

#[test]
fn arithmetic_pairs_series_by_their_labels() {
    for (text, expected) in [
        (
            "(COUNT) * -2 + 1",
            &["__name__=count_over_time 110:-5 120:-3 130:-3 140:1"][..],
        ),
        (
            "6 / (COUNT)",
            &["__name__=count_over_time 110:2 120:3 130:3"],
        ),
        (
            "(COUNT) - (ERRORS)",
            &["__name__=(count_over_time - count_over_time) 110:2 120:2 130:2 140:0"],
        ),
        (
            "(ERRORS BY) / (COUNT BY)",
            &["s=cart 110:0.5 120:0", "s=pay 110:0 120:0 130:0"],
        ),
        (
            "((ERRORS BY) + 1) * (COUNT BY) > 1",
            &["s=cart 110:4", "s=pay 130:2"],
        ),
        (
            "(COUNT) / (COUNT BY)",
            &["s=cart 110:1.5 120:2", "s=pay 110:3 120:2 130:1"],
        ),
        (
            "(COUNT by (status, resource.service.name)) / (COUNT BY) = 0.5",
            &["status=unset s=cart 110:0.5", "status=error s=cart 110:0.5"],
        ),
        (
            "({status = error} | max_over_time(duration) BY) + (COUNT BY)",
            &["s=cart 110:2.001"],
        ),
    ] {
        check(text, &shop(), expected);
    }
    let unmatched = query("({} | rate() by (name)) / ({} | rate() by (kind))");
    let message = check_series(&unmatched, STEPS).unwrap_err().to_string();
    assert!(message.starts_with("series by (name) cannot be paired with series by (kind)"));
}

#[test]
fn ranks_are_taken_in_each_step_and_ties_go_by_label() {
    let spans = shop();
    check(
        "COUNT BY | topk(1)",
        &spans,
        &["s=cart 110:2 120:1 140:0", "s=pay 130:2"],
    );
    check(
        "COUNT BY > 0 | bottomk(1)",
        &spans,
        &["s=cart 120:1", "s=pay 110:1 130:2"],
    );
    check("COUNT BY > 2", &spans, &[]);
}

#[test]
fn values_that_are_no_numbers_are_left_out_with_a_note() {
    let values = [Value::Int(3), "4".into(), Value::Float(f64::NAN)];
    let spans = values.map(|value| TestSpan::at(105, "cart").with("n", value));
    let (series, notes) = answer("{} | sum_over_time(span.n)", &spans);
    assert_eq!(series[0].samples, [(STEPS.first, 3.0)]);
    assert!(notes[0].starts_with("some values of `span.n` are not numbers"));
}

#[test]
fn an_exemplar_has_the_extreme_or_a_duration_above_zero() {
    let values = |text, spans: &[TestSpan]| {
        let series = answer(text, spans).0;
        Vec::from_iter(series[0].exemplars.iter().map(|exemplar| exemplar.value))
    };
    let mut spans = [-2, 9, -7, 0].map(|n| TestSpan::at(105, "cart").with("n", Value::Int(n)));
    spans.iter_mut().for_each(|span| span.nanos = 0);
    assert_eq!(values("{} | max_over_time(span.n)", &spans), [9.0]);
    assert_eq!(values("{} | min_over_time(span.n)", &spans), [-7.0]);
    assert_eq!(values("{} | rate()", &spans), [1e-9]);
    assert_eq!(
        values("{} | rate() with(exemplars=false)", &spans),
        [0.0; 0]
    );
}

#[test]
fn the_unit_follows_from_the_query() {
    for (text, unit) in [
        ("{} | rate() | topk(1)", "perSecond"),
        ("({} | rate()) + ({} | rate()) + 1", "perSecond"),
        ("({} | rate()) / ({} | rate())", ""),
        ("({} | rate()) * 60", ""),
        ("({} | rate()) - ({} | max_over_time(duration))", ""),
        ("{} | quantile_over_time(duration, 0.5) > 1s", "seconds"),
        ("{} | max_over_time(span.n)", ""),
    ] {
        assert_eq!(query(text).unit().as_str(), unit, "{text}");
    }
}

#[test]
fn earlier_samplers_give_weights() {
    let states = ["", "a=b,ot=th:c", "ot=th:8;rv:00000000000001", "ot=th:x"];
    let spans = states.map(|trace_state| TestSpan {
        trace_state,
        ..TestSpan::at(105, "cart")
    });
    let weights = with_rows(&spans, |rows| {
        upstream_weights(rows, &[0, 1, 2, 3]).unwrap().unwrap()
    });
    assert_eq!(weights, [1.0, 4.0, 1.0, 1.0]);
}

#[test]
fn queries_past_a_limit_are_refused_with_advice() {
    let refusal = |text: &str, count: usize, values: Vec<Value>| {
        let spans = values.into_iter();
        let spans = Vec::from_iter(spans.map(|it| TestSpan::at(105, "cart").with("id", it)));
        let query = query(text);
        let aggregation = query.aggregations()[0];
        let mut sums = Accumulator::new(aggregation, Steps { count, ..STEPS }, 0);
        let error = PortError::from(add(&mut sums, aggregation, &spans).unwrap_err());
        assert_eq!(error.class, ErrorClass::Invalid);
        assert!(sums.memory_bytes() < 5 << 20);
        error.limit.unwrap()
    };
    let numbers = |count: usize| Vec::from_iter((0..).map(Value::Int).take(count));
    let rate = "{} | rate() by (span.id)";
    assert_eq!(refusal(rate, 4, numbers(MAX_SERIES + 1)), "10000 series");
    assert_eq!(refusal(rate, MAX_STEPS, numbers(91)), "1000000 samples");
    let quantiles = "{} | quantile_over_time(duration, 0.5, 0.9) by (span.id)";
    assert_eq!(
        refusal(quantiles, MAX_STEPS, numbers(46)),
        "1000000 samples"
    );
    let long = (0..70).map(|number| Value::Text(format!("{number:60000}")));
    assert_eq!(refusal(rate, 4, long.collect()), "4194304 bytes");
}

/// Spans that know the range of their starts, and count how often their times are read.
struct Page {
    starts: Vec<u64>,
    ids: Vec<SpanId>,
    reads: usize,
}

impl Page {
    fn new(starts: Vec<u64>) -> Self {
        let ids = vec![SpanId([1; 8]); starts.len()];
        Self {
            starts,
            ids,
            reads: 0,
        }
    }
}

impl SpanRows for Page {
    fn len(&self) -> usize {
        self.starts.len()
    }
    fn start_range(&self) -> Option<(u64, u64)> {
        Some((*self.starts.first()?, *self.starts.last()?))
    }
    fn times(&mut self) -> Result<(&[u64], &[u64]), RowsError> {
        self.reads += 1;
        Ok((&self.starts, &self.starts))
    }
    fn span_ids(&mut self) -> Result<&[SpanId], RowsError> {
        Ok(&self.ids)
    }
    fn stored_column(&mut self, field: &Field) -> Result<Column, RowsError> {
        panic!("a count reads no {field}")
    }
    fn parent_ids(&mut self) -> Result<&[SpanId], RowsError> {
        panic!("a count reads no parents")
    }
    fn trace_states(&mut self) -> Result<Column, RowsError> {
        panic!("the caller gives the weights")
    }
    fn attribute_fields(&mut self) -> Result<Vec<Field>, RowsError> {
        panic!("a count reads no attributes")
    }
    fn passing(&mut self, _: &Probe, _: &[bool]) -> Result<Vec<bool>, RowsError> {
        panic!("the caller filters")
    }
}

#[test]
fn times_are_not_read_within_one_step_once_there_is_an_exemplar() {
    let query = query("{} | count_over_time()");
    let mut sums = Accumulator::new(query.aggregations()[0], STEPS, 4);
    let pages = [[111, 120], [111, 120], [110, 111], [1, 100], [140, 150]];
    let are_read = pages.map(|seconds| {
        let mut page = Page::new(seconds.map(|second| second * SECOND).to_vec());
        sums.add(&mut page, [1.0, 2.0].into_iter().collect(), &|_| {
            TraceId([1; 16])
        })
        .unwrap();
        page.reads > 0
    });
    assert_eq!(are_read, [true, false, true, false, true]);
    let series = finish(&query, vec![sums]).unwrap().0;
    assert!(shown(&series)[0].ends_with(" 110:1 120:8 130:0 140:1"));
}

#[test]
fn each_start_is_counted_in_its_step_however_odd_the_steps_are() {
    let query = query("{} | count_over_time()");
    for (first, step) in [(0, 1), (0, 7), (3, 7), (1 << 60, 999_999_937), (5, 1 << 62)] {
        let (first, count) = (UnixNanos(first), 3);
        let steps = Steps { first, step, count };
        let around = |index| {
            [
                steps.time(index).minus(1),
                steps.time(index),
                steps.time(index).plus(1),
            ]
        };
        let mut starts = Vec::from_iter((0..count).flat_map(around));
        starts.sort_unstable();
        let mut page = Page::new(starts.iter().map(|start| start.0).collect());
        let mut sums = Accumulator::new(query.aggregations()[0], steps, 2);
        sums.add(&mut page, [1.0; 9].into_iter().collect(), &|_| {
            TraceId([1; 16])
        })
        .unwrap();
        let samples = &finish(&query, vec![sums]).unwrap().0[0].samples;
        for (index, (_, value)) in samples.iter().enumerate() {
            let within = starts
                .iter()
                .filter(|it| steps.index_of(**it) == Some(index));
            assert_eq!(*value, within.count() as f64, "{steps:?}");
        }
    }
}
