//! Counts, thresholds and samples of generated traces.

use super::*;
use crate::limits::{MAX_SURVEY_OUTCOMES, MAX_UNSELECTED_ROOTS, SURVEY_SAMPLE_TRACES};

fn survey(traces: impl IntoIterator<Item = SurveyedTrace<String>>) -> Survey {
    let mut survey = Survey::new(&SurveyRequest {
        tenant: TenantId::default(),
        filter: SearchFilter {
            from: UnixNanos(100),
            to: UnixNanos(200),
            ..SearchFilter::default()
        },
        dropped: DroppedTraces::LeftOut,
        columns: 3,
        examined: None,
        sample: Some(Selector::Failed),
        timeout_ms: 0,
    });
    traces.into_iter().for_each(|trace| survey.add(&trace, 1.0));
    survey
}

fn trace(number: u64) -> SurveyedTrace<String> {
    SurveyedTrace {
        trace_id: TraceId(u128::from(number + 1).to_be_bytes()),
        start: UnixNanos(100 + number % 100),
        duration: number * 1_000,
        span_count: 3,
        error_count: 0,
        state: TraceState::Kept,
        probability: 1.0,
        policy: "all".to_owned(),
        root: ["shop".to_owned(), "GET /".to_owned()],
    }
}

#[test]
fn each_trace_has_one_cell() {
    assert_eq!(
        [0, 1, 2, 3, 4].map(row_bound),
        [1_000, 2_000, 5_000, 10_000, 20_000]
    );
    for (start, duration, place) in [
        (100, 0, (0, 0)),
        (133, 1_999, (0, 0)),
        (134, 2_000, (1, 1)),
        (168, 9_999, (2, 2)),
        (168, 10_000, (2, 3)),
        (199, u64::MAX, (2, 47)),
    ] {
        let counted = survey([SurveyedTrace {
            start: UnixNanos(start),
            duration,
            ..trace(1)
        }]);
        let cells = counted.grid.cells().map(|cell| (cell.column, cell.row));
        assert_eq!(Vec::from_iter(cells), [place]);
    }
}

#[test]
fn the_slowest_five_percent_are_by_weight() {
    let slow = |durations: Vec<(u64, f64)>| {
        let traces = durations
            .into_iter()
            .map(|(duration, probability)| SurveyedTrace {
                duration,
                probability,
                ..trace(1)
            });
        survey(traces).durations.slow_nanos()
    };
    let hundred = |probability| (1..=100).map(move |duration| (duration, probability));
    assert_eq!(slow(Vec::new()), 0);
    assert_eq!(slow(hundred(1.0).collect()), 96);
    assert_eq!(slow(vec![(10, 1.0), (20, 1.0), (30, 1.0)]), 30);
    assert_eq!(slow(vec![(10, 0.025), (20, 1.0), (50, 1.0)]), 20);
    assert_eq!(slow(vec![(7, 1.0); 9]), 7);
    assert_eq!(
        slow(hundred(0.0).collect()),
        96,
        "linked traces count if there are no others"
    );
    assert_eq!(slow(hundred(0.0).chain([(7, 1.0)]).collect()), 7);
    let of_many = survey((0..10_000).map(trace)).durations.slow_nanos();
    assert!((9_500_000..9_652_000).contains(&of_many), "{of_many}");
}

#[test]
fn parts_merge_into_the_whole_and_its_sample_has_the_rare_traces() {
    let varied = |number: u64| {
        let mut one = trace(number);
        one.error_count = number.is_multiple_of(1_000).into();
        one.probability = if number.is_multiple_of(2) { 1.0 } else { 0.25 };
        if number % 10_000 == 2 {
            one.root[1] = "rare".to_owned();
        }
        one
    };
    let (whole, mut merged) = (survey((0..30_000).map(varied)), survey([]));
    for part in [0..100, 100..9_000, 9_000..30_000] {
        merged.merge(survey(part.map(varied)));
    }
    assert_eq!(
        (&merged.grid, &merged.durations, &merged.outcomes),
        (&whole.grid, &whole.durations, &whole.outcomes)
    );
    assert!(merged.is_weighted && !merged.is_approximate);
    let mut roots = merged.sample.into_roots();
    assert_eq!(roots, whole.sample.into_roots());
    roots.sort_by_key(|one| one.root.clone());
    let sizes = roots
        .iter()
        .map(|root| root.strata.each_ref().map(|one| one.traces.len()));
    assert_eq!(
        Vec::from_iter(sizes),
        [[SURVEY_SAMPLE_TRACES - 3, 30], [3, 0]]
    );
    let sample = || {
        roots
            .iter()
            .flat_map(|root| &root.strata)
            .flat_map(Stratum::weighted)
    };
    assert!((sample().map(|one| one.sent).sum::<f64>() - 75_000.0).abs() < 1e-6);
    let first_half: f64 = sample()
        .filter(|one| one.duration < 15_000_000)
        .map(|one| one.stored)
        .sum();
    assert!((13_500.0..16_500.0).contains(&first_half), "{first_half}");
}

#[test]
fn unique_names_are_counted_within_the_bounds() {
    let unique = |number: u64| SurveyedTrace {
        policy: number.to_string(),
        root: [number.to_string(), "GET".to_owned()],
        error_count: (number == 4_999).into(),
        ..trace(number)
    };
    let counted = survey((0..5_000).map(unique));
    assert_eq!(counted.outcomes.iter().count(), MAX_SURVEY_OUTCOMES + 1);
    assert_eq!(
        counted.outcomes.iter().map(|one| one.traces).sum::<f64>(),
        5_000.0
    );
    let roots = counted.sample.into_roots();
    assert_eq!(roots.len(), MAX_UNSELECTED_ROOTS + 2);
    assert!(roots.iter().any(|one| &*one.root[0] == "4999"));
    assert_eq!(
        roots
            .iter()
            .flat_map(|root| &root.strata)
            .map(|one| one.stored)
            .sum::<f64>(),
        5_000.0
    );
}
