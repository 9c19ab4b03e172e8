//! Decisions about traces, and paging and search of their entries.

use spandrel_model::ids::{Lsn, TenantId, UnixNanos};
use spandrel_model::limits::MAX_TRACE_SPANS;
use spandrel_model::policy::{DEFAULT_POLICY, KEEP_ALL_POLICY, PolicySet};
use spandrel_model::predicate::Test;
use spandrel_model::search::{SearchFilter, TraceState};
use spandrel_model::verdict::{PROMOTED_POLICY, Trigger, Verdict};

use super::test_shard::{
    ERRORS_ONLY, EVERYTHING, READY, TestShard, TestSpan, error_span, search_of, span, trace,
};
use super::{Depth, HitLimits, KeptTrace, MemoryHit, PagedTrace, PagingBacklog, Promotion};

const END_OF_TIME: UnixNanos = UnixNanos(u64::MAX);

fn tenant() -> TenantId {
    TenantId::default()
}

fn state_of(shard: &TestShard, number: u8) -> Option<TraceState> {
    shard
        .state
        .view(&tenant(), trace(number), Depth::Live)
        .map(|view| view.state)
}

#[test]
fn a_trace_is_decided_when_its_root_has_ended_and_it_is_idle() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(2, 1)]);
    shard.wait(30);
    assert!(shard.effects.verdicts.is_empty(), "no root yet");
    shard.send(1, &[span(1, 0)]);
    shard.wait(9);
    assert!(shard.effects.verdicts.is_empty(), "9 s are not 10");
    shard.wait(1);
    assert_eq!(shard.single_verdict(), (Verdict::Drop, Trigger::Idle));
    assert_eq!(state_of(&shard, 1), None);
}

#[test]
fn a_trace_without_a_root_is_decided_at_its_maximum_age() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[error_span(2, 1)]);
    // The error makes the keep final, so the trace is decided at once. It waits for more spans before its page.
    assert_eq!(shard.single_verdict(), (Verdict::Keep, Trigger::EarlyKeep));
    shard.send(2, &[span(2, 1)]);
    shard.wait(59);
    assert!(shard.effects.verdicts.is_empty());
    shard.wait(1);
    assert_eq!(shard.single_verdict(), (Verdict::Drop, Trigger::MaxAge));
}

#[test]
fn a_trace_can_have_several_roots_in_any_order() {
    let mut shard = TestShard::new(KEEP_ALL_POLICY);
    let late_root = TestSpan {
        start_ms: 50,
        name: "first",
        ..span(9, 0)
    };
    shard.send(1, &[span(3, 2), span(2, 1)]);
    shard.send(1, &[span(1, 0), late_root]);
    shard.commit();
    shard.wait(10);
    let kept = shard.step(|state, _, _| state.collect_kept(END_OF_TIME, READY, &|_| "all".into()));
    let summary = kept[0].summary.as_ref().unwrap();
    assert_eq!(summary.span_count, 4);
    assert_eq!(
        &*summary.root.as_ref().unwrap().operation,
        "first",
        "the earliest root is the root"
    );
    // The trace was kept when it had only its first spans, which started later.

    assert_eq!(summary.start, shard.base().plus(50_000_000));
    assert_eq!(kept[0].references, [Lsn(1), Lsn(2)]);
}

#[test]
fn a_duplicate_batch_changes_nothing() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0), span(2, 1)]);
    let again = shard.send(1, &[span(1, 0), span(2, 1)]);
    assert_eq!((again.spans, again.duplicates), (0, 2));
    let view = shard.state.view(&tenant(), trace(1), Depth::Live).unwrap();
    assert_eq!(view.references, [Lsn(1)], "the second record is not needed");
    let other_bytes = TestSpan {
        duration_ms: 11,
        ..span(2, 1)
    };
    let conflict = shard.send(1, &[other_bytes]);
    assert_eq!(
        (conflict.spans, conflict.conflicts),
        (1, 1),
        "added and counted"
    );
}

#[test]
fn a_late_error_turns_a_drop_into_a_keep_with_all_of_the_trace() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    assert_eq!(shard.single_verdict(), (Verdict::Drop, Trigger::Idle));

    shard.send(1, &[error_span(2, 1)]);
    assert_eq!(shard.effects.confirm.len(), 1, "the journal is searched");
    shard.confirm();
    let records = shard.commit();
    assert_eq!(
        (records[0].verdict, records[0].trigger),
        (Verdict::Keep, Trigger::LateSpan)
    );
    assert_eq!(
        records[0].references.as_slice(),
        [Lsn(1), Lsn(3)],
        "including the dropped spans"
    );
    assert_eq!(state_of(&shard, 1), Some(TraceState::Kept));
    let kept =
        shard.step(|state, _, _| state.collect_kept(END_OF_TIME, EVERYTHING, &|_| "errors".into()));
    assert!(
        kept[0].summary.is_none(),
        "the summary must be computed from the spans"
    );
    assert_eq!(kept[0].references, [Lsn(1), Lsn(3)]);
}

#[test]
fn late_spans_without_effect_are_added_to_the_drop() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    shard.commit();
    shard.send(1, &[span(2, 1)]);
    shard.confirm();
    assert!(shard.effects.verdicts.is_empty());
    assert_eq!(state_of(&shard, 1), Some(TraceState::Dropped));
    shard.wait(10);
    let records = shard.commit();
    assert_eq!(records[0].verdict, Verdict::Drop);
    assert_eq!(records[0].references.as_slice(), [Lsn(1), Lsn(3)]);
    assert_eq!(records[0].span_count, 2);
    assert_eq!(state_of(&shard, 1), None);
}

#[test]
fn spans_before_the_verdict_is_durable_are_late() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    shard.send(1, &[span(2, 1)]);
    assert_eq!(shard.single_verdict(), (Verdict::Drop, Trigger::Idle));
    assert_eq!(state_of(&shard, 1), Some(TraceState::Dropped));
    shard.send(1, &[error_span(3, 1)]);
    assert_eq!(shard.single_verdict(), (Verdict::Keep, Trigger::LateSpan));
    let kept =
        shard.step(|state, _, _| state.collect_kept(END_OF_TIME, EVERYTHING, &|_| "errors".into()));
    assert_eq!(
        kept[0].summary.as_ref().unwrap().span_count,
        3,
        "the entry had all spans"
    );
}

#[test]
fn late_spans_of_a_paged_trace_become_a_new_fragment() {
    let mut shard = TestShard::new(KEEP_ALL_POLICY);
    shard.send(1, &[span(1, 0)]);
    shard.commit();
    shard.wait(10);
    let kept = shard.step(|state, _, _| state.collect_kept(END_OF_TIME, READY, &|_| "all".into()));
    let (fragment, paged) = (kept[0].fragment, kept[0].paged());
    shard.send(1, &[span(2, 1)]);
    shard.step(|state, _, _| state.paged(&[paged]));
    let view = shard.state.view(&tenant(), trace(1), Depth::Live).unwrap();
    assert_eq!(
        view.references,
        [Lsn(3)],
        "the reference to the paged record is removed"
    );
    shard.wait(10);
    let late = shard.step(|state, _, _| state.collect_kept(END_OF_TIME, READY, &|_| "all".into()));
    assert!(late[0].stored && late[0].summary.is_none() && late[0].fragment > fragment);
    let paged = late[0].paged();
    shard.step(|state, _, _| state.paged(&[paged]));
    assert_eq!(state_of(&shard, 1), None);

    shard.send(1, &[span(3, 1)]);
    shard.confirm();
    assert_eq!(
        state_of(&shard, 1),
        Some(TraceState::Kept),
        "according to the verdict in the journal"
    );
}

#[test]
fn a_trace_at_the_span_limit_is_decided_and_later_spans_follow() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    let mut id = 1;
    while shard.effects.verdicts.is_empty() {
        let spans: Vec<TestSpan> = (0..10_000).map(|offset| span(id + offset, 1)).collect();
        id += 10_000;
        shard.send(1, &spans);
        assert!(id <= u64::from(MAX_TRACE_SPANS) + 1);
    }
    assert_eq!(shard.single_verdict(), (Verdict::Drop, Trigger::Cap));
    assert_eq!(state_of(&shard, 1), None);
    let held = shard.state.memory_bytes();
    shard.send(1, &[span(id, 1)]);
    shard.confirm();
    assert_eq!(state_of(&shard, 1), Some(TraceState::Dropped));
    assert!(
        shard.state.memory_bytes() < held + 10_000,
        "the rows of the trace are freed"
    );
}

#[test]
fn promotion_keeps_open_and_dropped_traces() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    let outcome =
        shard.step(|state, step, effects| state.promote(&tenant(), trace(1), step, effects));
    assert_eq!(outcome, Promotion::Decided);
    let records = shard.commit();
    assert_eq!(
        (records[0].verdict, records[0].policy),
        (Verdict::Keep, PROMOTED_POLICY)
    );

    shard.send(2, &[span(1, 0)]);
    shard.wait(10);
    let dropped = shard.commit().remove(0);
    let absent =
        shard.step(|state, step, effects| state.promote(&tenant(), trace(2), step, effects));
    assert_eq!(absent, Promotion::Absent);
    let outcome =
        shard.step(|state, step, effects| state.promote_dropped(dropped.clone(), step, effects));
    assert_eq!(outcome, Promotion::Decided);
    let records = shard.commit();
    assert_eq!(records[0].trigger, Trigger::Promoted);
    assert_eq!(records[0].references, dropped.references);
    // Without a span in memory the start must come from the drop.
    assert_eq!(records[0].start, dropped.start);
    let paged = PagedTrace {
        tenant: tenant(),
        trace_id: trace(1),
        fragment: Lsn(2),
    };
    shard.step(|state, _, _| state.paged(&[paged]));
    assert_eq!(
        shard.state.low_water(),
        dropped.references[0],
        "needed until the trace is paged"
    );
}

/// In the hour of its drop, a later term has no holders, so no query would look for it and no node copy it.
#[test]
fn a_late_keep_is_stored_in_this_hour_or_the_one_before() {
    for (hours, moved) in [(0, 0), (1, 0), (5, 4)] {
        let mut shard = TestShard::new(ERRORS_ONLY);
        shard.send(1, &[span(1, 0)]);
        shard.wait(10);
        let dropped = shard.commit().remove(0);
        shard.now = shard.now.plus(hours * 3_600 * UnixNanos::PER_SECOND);
        shard.step(|state, step, effects| state.promote_dropped(dropped.clone(), step, effects));
        assert_eq!(shard.commit()[0].bucket.0, dropped.bucket.0 + moved);
    }
}

/// The same holds for a trace that was open during a long outage.
#[test]
fn a_trace_that_waited_for_hours_is_stored_in_this_hour_or_the_one_before() {
    for (hours, moved) in [(0, 0), (1, 0), (5, 4)] {
        let (mut shard, hour) = (TestShard::new(ERRORS_ONLY), 3_600 * UnixNanos::PER_SECOND);
        let first = shard.now.0 / hour;
        shard.send(1, &[span(1, 0)]);
        shard.now = shard.now.plus(hours * hour);
        shard.send(1, &[error_span(2, 1)]);
        assert_eq!(u64::from(shard.commit()[0].bucket.0), first + moved);
    }
}

#[test]
fn every_verdict_can_be_recomputed_from_its_record() {
    let mut shard = TestShard::new(DEFAULT_POLICY);
    for number in 1..=200u8 {
        let slow = TestSpan {
            duration_ms: if number % 7 == 0 { 2_000 } else { 5 },
            error: number % 11 == 0,
            ..span(1, 0)
        };
        shard.send(number, &[slow]);
    }
    shard.wait(10);
    let records = shard.commit();
    let set = PolicySet::parse(DEFAULT_POLICY, 1).unwrap();
    for record in records {
        let again = set.recompute(&record.facts(), &record.limiters);
        assert_eq!(
            (again.verdict, again.policy),
            (record.verdict, record.policy)
        );
    }
}

#[test]
fn search_matches_conditions_on_one_span_from_memory() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    let pay = TestSpan {
        service: "payment",
        name: "charge",
        error: true,
        ..span(2, 1)
    };
    shard.send(1, &[span(1, 0), pay.clone()]);
    shard.send(
        2,
        &[
            span(1, 0),
            TestSpan {
                error: false,
                ..pay
            },
        ],
    );
    shard.commit();
    let filter = |service: &str, status: Option<_>| {
        SearchFilter::of_span(
            [Test::service(service)]
                .into_iter()
                .chain(status.map(Test::Status)),
        )
    };
    let error = Some(spandrel_model::batch::StatusCode::Error);
    let find = |filter: &SearchFilter| -> Vec<_> {
        let limits = HitLimits {
            all: 10,
            meeting: 10,
        };
        let search = search_of(filter, limits);
        let found = shard.state.search(&search, &|_| "".into());
        let hits = found.hits.into_iter().map(|hit| match hit {
            MemoryHit::Meets(found, _) => (found.trace_id, true, found.matched_spans.len()),
            MemoryHit::Unverified(trace) => (trace.trace_id, false, 0),
        });
        hits.collect()
    };
    assert_eq!(find(&filter("payment", error)), [(trace(1), true, 1)]);
    assert_eq!(find(&filter("payment", None)).len(), 2);
    assert_eq!(
        find(&filter("shop", error)),
        [],
        "the shop's own span did not fail"
    );
}

#[test]
fn a_search_reports_further_hits() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    for number in 1..=6 {
        shard.send(number, &[span(1, 0)]);
    }
    let search = |filter: SearchFilter, limits| {
        let filter = SearchFilter {
            to: spandrel_model::ids::UnixNanos(u64::MAX),
            ..filter
        };
        let search = search_of(&filter, limits);
        let found = shard.state.search(&search, &|_| "".into());
        let meeting = found.hits.iter();
        let meeting = meeting.filter(|hit| matches!(hit, MemoryHit::Meets(..)));
        (found.hits.len(), meeting.count(), found.more)
    };
    let limits = |all, meeting| HitLimits { all, meeting };
    assert_eq!(search(SearchFilter::default(), limits(6, 6)), (6, 6, false));
    assert_eq!(search(SearchFilter::default(), limits(4, 6)), (4, 4, true));
    assert_eq!(search(SearchFilter::default(), limits(6, 2)), (2, 2, true));
    let by_tag = SearchFilter::of(Test::tag("shop.note", "rare"));
    assert_eq!(search(by_tag, limits(5, 1)), (5, 0, true));
}

#[test]
fn memory_is_freed_when_traces_are_removed() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    let empty = shard.state.memory_bytes();
    for number in 1..=100 {
        shard.send(
            number,
            &[
                span(1, 0),
                TestSpan {
                    route: Some("/a"),
                    ..span(2, 1)
                },
            ],
        );
    }
    assert!(shard.state.memory_bytes() > empty + 100 * 300);
    shard.wait(10);
    shard.commit();
    assert_eq!(shard.state.memory_bytes(), empty);
    assert_eq!(shard.state.low_water(), shard.state.applied().next());
}

#[test]
fn a_paging_job_collects_the_oldest_traces() {
    // Three traces are kept, one after the other.
    let mut shard = TestShard::new(KEEP_ALL_POLICY);
    for number in 1..=3 {
        shard.send(number, &[span(1, 0)]);
        shard.commit();
        shard.wait(1);
    }
    shard.wait(20);

    // A job lists traces up to the bytes of two, and collects those.
    let (backlog, more) = shard.step(|state, _, _| state.kept_backlog(READY));
    assert_eq!((backlog.len(), more), (3, false));
    assert!(backlog.is_sorted());
    let two = crate::PagingScope {
        bytes: backlog[0].1 + backlog[1].1,
        ..READY
    };
    let (first, more) = shard.step(|state, _, _| state.kept_backlog(two));
    let taken = shard.step(|state, _, _| state.collect_kept(END_OF_TIME, two, &|_| "all".into()));

    // Only the third trace is left.
    assert_eq!((first.len(), more, taken.len()), (2, true, 2));
    let (rest, more) = shard.step(|state, _, _| state.kept_backlog(READY));
    assert_eq!((rest, more), (vec![backlog[2]], false));
}

#[test]
fn the_backlog_counts_the_records_that_a_restart_must_replay() {
    // A kept trace waits for its page, and later traces are open.
    let mut shard = TestShard::new(KEEP_ALL_POLICY);
    shard.send(1, &[span(1, 0)]);
    shard.commit();
    shard.wait(10);
    for number in 2..=4 {
        shard.send(number, &[span(1, 0)]);
        shard.commit();
    }

    // Only the kept trace is in the backlog. The records between it and the first open trace are counted.
    let first_open = shard
        .state
        .view(&tenant(), trace(2), Depth::Live)
        .unwrap()
        .references[0];
    let backlog = shard.state.backlog().1;
    assert_eq!(backlog.records, first_open.0 - 1);
    assert!(backlog.bytes > 0 && backlog.oldest.is_some());

    // The backlog is empty when its page is durable.
    let kept = shard.step(|state, _, _| state.collect_kept(END_OF_TIME, READY, &|_| "all".into()));
    let paged: Vec<_> = kept.iter().map(KeptTrace::paged).collect();
    shard.step(|state, _, _| state.paged(&paged));
    assert_eq!(shard.state.backlog().1, PagingBacklog::default());
}

#[test]
fn the_root_is_the_same_in_any_order_and_beyond_the_bound_of_classes() {
    let named = |id: u64| TestSpan {
        name: id.to_string().leak(),
        ..span(id, 1)
    };
    let of = |id, service| TestSpan {
        service,
        name: service,
        ..span(id, 0)
    };
    let mut spans = Vec::from_iter((10..200).map(named));
    spans.extend([of(2, "cart"), of(1, "web"), of(1, "shop")]);
    for _ in 0..4 {
        let mut shard = TestShard::new(KEEP_ALL_POLICY);
        shard.send(1, &spans);
        shard.wait(15);
        shard.commit();
        let kept = shard
            .state
            .collect_kept(END_OF_TIME, EVERYTHING, &|_| "".into());
        let root = kept[0].summary.clone().unwrap().root.unwrap();
        assert_eq!((&*root.service, &*root.operation), ("shop", "shop"));
        shard.state.paged(&[kept[0].paged()]);
        assert_eq!(shard.state.classes.iter().count(), 0);
        spans.rotate_right(1);
    }
}
