//! Tests what plans derive from queries.

use super::*;
use crate::query::{Spansets, Statement};
use crate::traceql::parse;

fn query(text: &str) -> Spansets {
    match parse(text) {
        Ok(Statement::Search(query)) => query,
        other => panic!("{text}: {other:?}"),
    }
}

fn plan(text: &str) -> SearchPlan {
    SearchPlan::new(&SearchFilter::of(query(text)))
}

#[test]
fn start_ranges_exclude_their_end_and_duration_ranges_include_it() {
    let mut plan = SearchPlan::new(&SearchFilter {
        query: Spansets::default().within_duration(Some(10), Some(12)),
        from: UnixNanos(15),
        to: UnixNanos(18),
        overlaps: false,
    });
    let admits = |plan: &SearchPlan, start, duration| {
        let start = UnixNanos(start);
        plan.admits((start, start.plus(duration)))
    };
    let starts = |plan: &SearchPlan| Vec::from_iter((0..30).filter(|at| admits(plan, *at, 11)));
    assert_eq!(starts(&plan), [15, 16, 17]);
    let durations = (0..20).filter(|duration| admits(&plan, 16, *duration));
    assert_eq!(durations.collect::<Vec<_>>(), [10, 11, 12]);
    plan.overlaps = true;
    assert_eq!(starts(&plan), Vec::from_iter(4..18));
}

#[test]
fn a_plan_has_the_filters_that_every_match_needs() {
    for (text, needed) in [
        ("{.a=1} && {.b=1}", &["{.a=1}", "{.b=1}"][..]),
        (
            "{kind=server} >> {status=error}",
            &["{status=error}", "{kind=server}"],
        ),
        ("{.a=1} !>> {.b=1}", &["{.b=1}"]),
        ("{.a=1} || {.b=1}", &["{.a=1 || .b=1}"]),
        ("({.a=1} &>> {.b=1}) || {.a=1}", &["{.a=1}"]),
        ("{.a=1} || {}", &[]),
        ("{.a=1} | count() > 1", &["{.a=1}"]),
        ("{.a=1} | count() = 0", &[]),
        ("{.a=1} | {.b=1} | count() < 3", &[]),
        ("{.a=1} | by(name) | {.b=1} | count() < 3", &["{.a=1}"]),
        ("({.a=1} | count() = 0) && {.b=1}", &["{.b=1}"]),
        ("({.a=1} | count() = 0) || {.b=1}", &[]),
        ("{.a=1 && span:childCount > 1}", &["{.a=1}"]),
        ("{.a=1 || span:childCount > 1}", &[]),
        (
            r#"{rootName="a" && rootServiceName="b"}"#,
            &[r#"{name="a" && resource.service.name="b"}"#],
        ),
    ] {
        let plan = plan(text);
        let spans: Vec<Spansets> = plan.spans.into_iter().map(Spansets::from).collect();
        assert_eq!(
            spans,
            Vec::from_iter(needed.iter().map(|one| query(one))),
            "{text}"
        );
        assert!(!plan.is_whole, "{text}");
    }
}

#[test]
fn native_conditions_are_their_whole_plan() {
    let services = ["a", "b"].map(str::to_owned);
    for (count, span) in (0..=2).flat_map(|count| [(count, "{}"), (count, "{status=error}")]) {
        let built = query(span).with_services(&services[..count]);
        let built = built.within_duration(Some(5), None);
        for one in [query(&format!("{built} | select(.a)")), built] {
            let plan = SearchPlan::new(&SearchFilter::of(one.clone()));
            let on_span = usize::from(count == 1 && span != "{}");
            assert!(plan.is_whole, "{one}");
            assert_eq!(plan.services, services[on_span..count], "{one}");
            assert_eq!(
                (plan.min_duration, plan.span().is_some()),
                (Some(5), span != "{}")
            );
        }
    }
}

#[test]
fn bounds_and_ids_come_from_any_needed_filter() {
    let bounded = plan("{traceDuration > 1ms} >> {traceDuration < 2ms && kind=client}");
    assert_eq!(
        (bounded.min_duration, bounded.max_duration),
        (Some(1_000_001), Some(1_999_999))
    );
    assert_eq!(
        plan("{traceDuration > 1ms} || {kind=client}").min_duration,
        None
    );
    let ids = |text| {
        plan(text)
            .ids
            .map(|ids| Vec::from_iter(ids.iter().map(|id| id.0[15])))
    };
    assert_eq!(
        ids(r#"{trace:id="0a" && status=error} > {}"#),
        Some(vec![10])
    );
    assert_eq!(
        ids(r#"{trace:id="a"} || {trace:id="B"}"#),
        Some(vec![10, 11])
    );
    assert_eq!(ids(r#"{trace:id="a" || status=error}"#), None);
    assert_eq!(ids(r#"{trace:id!="a"}"#), None);
}
