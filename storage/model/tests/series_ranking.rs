//! `topk` and `bottomk` in passes.

use spandrel_model::evaluate::{Accumulator, finish};
use spandrel_model::limits::MAX_RANKING_BYTES;
use spandrel_model::query::Value;

use crate::series_support::{STEPS, TestSpan, add, answer, query, seeded, shown};

/// The series from two nodes with half of the spans each, and the number of passes.
fn ranked(text: &str, spans: &[TestSpan]) -> (Vec<String>, usize) {
    let query = query(text);
    let (aggregation, rank) = (query.aggregations()[0], query.ranking().unwrap());
    let (mut from, mut winners, mut passes) = (Some(0), None, 0);
    while from.is_some() {
        let empty = Accumulator::new(aggregation, STEPS, 0).ranked_from(from);
        let mut merged = empty.clone();
        for half in spans.chunks(spans.len() / 2) {
            let mut sums = empty.clone();
            for page in half.chunks(500) {
                add(&mut sums, aggregation, page).unwrap();
                assert!(sums.memory_bytes() < MAX_RANKING_BYTES + 1_000);
            }
            let bytes = sums.encode();
            assert!(empty.clone().decode(&bytes[..bytes.len() - 1]).is_err());
            merged.merge(empty.clone().decode(&bytes).unwrap()).unwrap();
            assert!(merged.memory_bytes() < MAX_RANKING_BYTES + 1_000);
        }
        from = merged.end_pass(winners, rank).unwrap();
        (winners, passes) = (Some(merged), passes + 1);
    }
    (
        shown(&finish(&query, Vec::from_iter(winners)).unwrap().0),
        passes,
    )
}

#[test]
fn a_ranking_has_the_series_of_an_ordinary_answer() {
    let spans = seeded(7, 600);
    for text in [
        "{} | rate() by (span.size, span.zone) | topk(5)",
        "{} | count_over_time() by (span.size) | topk(9) > 100",
        "{} | avg_over_time(duration) by (span.size) | bottomk(3)",
        "{} | min_over_time(span.size) by (span.zone, resource.service.name) | bottomk(4) | topk(1)",
        "{} | quantile_over_time(duration, .9) by (span.size) | topk(3)",
    ] {
        assert_eq!(
            ranked(text, &spans),
            (shown(&answer(text, &spans).0), 1),
            "{text}"
        );
    }
}

#[test]
fn values_beyond_the_memory_take_further_passes_and_stay_exact() {
    // Each half has every user once, except user 77. Every thousandth has further spans.
    let users = (0..12_000).chain((0..12_000).filter(|user| *user != 77));
    let further = (1..12).flat_map(|count| vec![count * 1_000; count]);
    let span = |user| TestSpan::at(105, "cart").with("user", Value::Text(format!("{user:_>2000}")));
    let spans = Vec::from_iter(users.chain(further).map(span));
    for (rank, mut expected) in [
        (
            "topk(11)",
            Vec::from_iter((1..12).map(|count| (count * 1_000, count + 2))),
        ),
        ("bottomk(1)", vec![(77, 1)]),
    ] {
        let (lines, passes) = ranked(
            &format!("{{}} | count_over_time() by (span.user) | {rank}"),
            &spans,
        );
        expected.sort_by_key(|(user, _)| format!("{user:_>9}"));
        let expected = expected
            .iter()
            .map(|(user, count)| format!("span.user=\"{user}\" 110:{count}"));
        assert_eq!(
            Vec::from_iter(lines.iter().map(|line| line.replace('_', ""))),
            Vec::from_iter(expected)
        );
        assert!(passes > 1);
    }
}
