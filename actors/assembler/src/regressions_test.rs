//! Regression tests. Each comment describes the failure that the test prevents.

use spandrel_model::ids::{Lsn, TenantId, UnixNanos};
use spandrel_model::policy::{KEEP_ALL_POLICY, PolicySet};
use spandrel_model::search::{SearchFilter, TraceState};
use spandrel_model::verdict::{Trigger, Verdict, VerdictRecord};

use super::counting::Arrival;
use super::test_shard::{
    ERRORS_ONLY, EVERYTHING, READY, TestShard, TestSpan, error_span, search_of, span, trace,
};
use super::{Depth, HitLimits, MemoryHit, ShardState, Step};

fn tenant() -> TenantId {
    TenantId::default()
}

fn any_trace() -> SearchFilter {
    SearchFilter {
        to: UnixNanos(u64::MAX),
        ..SearchFilter::default()
    }
}

fn hits(shard: &TestShard) -> Vec<MemoryHit> {
    let limits = HitLimits {
        all: 10,
        meeting: 10,
    };
    let search = search_of(&any_trace(), limits);
    shard.state.search(&search, &|_| "".into()).hits
}

/// A trace was promoted, and the process was killed. The spans were before the checkpoint, so the replay found the
/// verdict alone and ignored it: the trace was lost, neither in the shard nor in a block. (`replay 6 --large`)
#[test]
fn a_replayed_keep_with_spans_before_the_checkpoint_is_kept() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    let dropped = shard.commit().remove(0);
    shard.step(|state, step, effects| state.promote_dropped(dropped, step, effects));
    let records = shard.commit();
    assert_eq!(records[0].verdict, Verdict::Keep);

    let mut replayed = TestShard::new(ERRORS_ONLY);
    replayed.step(|state, step, effects| {
        state.verdicts_committed(Lsn(3), &records, step, effects);
    });

    let view = replayed
        .state
        .view(&tenant(), trace(1), Depth::Live)
        .unwrap();
    assert_eq!(view.state, TraceState::Kept);
    assert_eq!(view.references, [Lsn(1)]);
    assert_eq!(replayed.state.low_water(), Lsn(1));
    let kept =
        replayed.step(|state, _, _| state.collect_kept(UnixNanos(u64::MAX), READY, &|_| "".into()));
    assert_eq!(kept.len(), 1, "it waits for its page");
}

/// A span with an error arrived after the decision, before the verdict was durable. It was ignored: the trace stayed
/// dropped, although the policy keeps errors, unless another span arrived.
#[test]
fn an_error_before_the_drop_is_durable_turns_it_into_a_keep() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    shard.send(1, &[error_span(2, 1)]);
    assert_eq!(shard.single_verdict(), (Verdict::Drop, Trigger::Idle));
    assert_eq!(shard.single_verdict(), (Verdict::Keep, Trigger::LateSpan));
    let view = shard.state.view(&tenant(), trace(1), Depth::Live).unwrap();
    assert_eq!(view.references, [Lsn(1), Lsn(2)]);
}

/// A dropped trace with late spans gets a new drop that refers to them. Until that drop was durable, the trace was
/// reported as open and without a decision.
#[test]
fn a_dropped_trace_stays_dropped_until_its_next_drop_is_durable() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    shard.commit();
    shard.send(1, &[span(2, 1)]);
    shard.confirm();
    shard.wait(10);
    assert_eq!(shard.effects.verdicts.len(), 1, "the second drop");
    let view = shard.state.view(&tenant(), trace(1), Depth::Live).unwrap();
    assert_eq!(view.state, TraceState::Dropped);
    assert_eq!(view.record.unwrap().trigger, Trigger::Idle);
    assert_eq!(view.references, [Lsn(1), Lsn(3)]);
    assert_eq!(hits(&shard), []);
}

/// A span arrived after its trace was decided. Until the journal was searched for the verdict, a search showed this span
/// as the whole trace.
#[test]
fn a_trace_that_may_have_been_decided_is_found_with_all_its_spans() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    shard.commit();
    shard.send(1, &[span(2, 1)]);
    assert!(shard.state.is_unconfirmed(&tenant(), trace(1)));
    assert_eq!(hits(&shard), []);
    let search = search_of(&any_trace(), HitLimits { all: 1, meeting: 1 });
    let found = &shard.state.search(&search, &|_| "".into()).unplaced[0];
    assert!(!found.whole, "its other spans may be in a block");
}

/// The second drop of a trace took the number of the policy from the first one, but with the version of another policy
/// set. It named a policy that had not decided, and could not be recomputed.
#[test]
fn a_second_drop_under_another_policy_names_that_policy() {
    let first = "policies:\n  - {name: shed, type: drop, drop_sub_policy: [{name: shop, type: string_attribute, key: service.name, values: [shop]}]}\n  - {name: all, type: always_sample}\n";
    let mut shard = TestShard::new(first);
    shard.send(1, &[span(1, 0)]);
    shard.wait(60);
    let dropped = shard.commit().remove(0);
    assert_eq!((dropped.verdict, dropped.policy), (Verdict::Drop, 0));

    shard.set_policy(ERRORS_ONLY, 2);
    shard.send(1, &[span(2, 1)]);
    shard.confirm();
    shard.wait(10);
    let again = shard.commit().remove(0);
    assert_eq!((again.verdict, again.policy_version), (Verdict::Drop, 2));
    let set = PolicySet::parse(ERRORS_ONLY, 2).unwrap();
    let decision = set.recompute(&again.facts(), &again.limiters);
    assert_eq!(
        (decision.verdict, decision.policy),
        (again.verdict, again.policy)
    );
}

/// A failed step keeps a job before its root arrives, and the job was missing from its own minute.
#[test]
fn a_late_span_moves_the_start_back() {
    let mut shard = TestShard::new(KEEP_ALL_POLICY);
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    let start = shard.commit()[0].start;
    shard.wait(10);
    let kept =
        shard.step(|state, _, _| state.collect_kept(UnixNanos(u64::MAX), READY, &|_| "all".into()));
    let earlier = TestSpan {
        start_ms: 400,
        ..span(2, 1)
    };
    let true_start = shard.base().plus(400 * UnixNanos::PER_MILLI);
    assert!(true_start < start);
    shard.send(1, std::slice::from_ref(&earlier));
    let starts = |shard: &TestShard| -> Vec<_> {
        let search = search_of(
            &any_trace(),
            HitLimits {
                all: 10,
                meeting: 10,
            },
        );
        let found = shard.state.search(&search, &|_| "".into());
        assert_eq!(found.hits, []);
        found.unplaced.iter().map(|trace| trace.extent.0).collect()
    };

    let paged = kept[0].paged();
    shard.step(|state, _, _| state.paged(&[paged]));
    assert_eq!(starts(&shard), [true_start]);

    let kept = shard
        .step(|state, _, _| state.collect_kept(UnixNanos(u64::MAX), EVERYTHING, &|_| "all".into()));
    assert_eq!((kept[0].record.start, kept[0].stored), (start, true));
    let paged = kept[0].paged();
    shard.step(|state, _, _| state.paged(&[paged]));
    assert_eq!(starts(&shard), []);
    shard.send(1, &[earlier]);
    shard.confirm();
    assert_eq!(
        starts(&shard),
        [true_start],
        "also when the verdict is read from the journal"
    );
}

/// A trace had more operations than a summary can hold. Services that appeared after them were missing from search
/// results.
#[test]
fn a_trace_with_many_operations_lists_all_services() {
    let names: Vec<&'static str> = (0..200)
        .map(|number| &*Box::leak(format!("operation {number}").into_boxed_str()))
        .collect();
    let mut spans: Vec<TestSpan> = (1..)
        .zip(names)
        .map(|(id, name)| TestSpan {
            name,
            ..span(id, 0)
        })
        .collect();
    spans.push(TestSpan {
        service: "shipping",
        ..span(500, 1)
    });
    let mut shard = TestShard::new(KEEP_ALL_POLICY);
    shard.send(1, &spans);
    let hits = hits(&shard);
    let [MemoryHit::Meets(found, _)] = hits.as_slice() else {
        panic!("the entry has all spans");
    };
    assert_eq!(found.services, ["shipping", "shop"]);
}

/// A replica left its shard while a kept trace waited for its page, and discarded the trace. The replicated settings
/// still named the node as a holder, and it reported that the trace does not exist.
#[test]
fn a_replica_that_leaves_its_shard_pages_the_kept_traces_first() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    shard.send(2, &[error_span(1, 0)]);
    shard.commit();
    assert_eq!(hits(&shard).len(), 2);

    let stale = shard.state.view(&tenant(), trace(1), Depth::Stored);
    assert_eq!(stale, None, "replicas in sync have newer ones");
    let last = shard.next_lsn;
    shard.state.discard(Lsn(u64::MAX), last);
    shard.state.mark_kept_ready();
    shard.state.check();
    let view = |number, depth| shard.state.view(&tenant(), trace(number), depth);
    assert_eq!(view(1, Depth::Live), None, "open traces are removed");
    let kept = view(2, Depth::Stored).map(|view| view.state);
    assert_eq!(kept, Some(TraceState::Kept));

    let name = |_: &spandrel_model::verdict::VerdictRecord| std::sync::Arc::from("errors");
    let taken = shard.state.collect_kept(shard.now, READY, &name);
    let paged: Vec<_> = taken.iter().map(super::KeptTrace::paged).collect();
    assert_eq!(paged.len(), 1);
    shard.state.paged(&paged);
    assert_eq!(shard.state.traces(), 0);
}

/// A primary was killed before its keep reached the followers, which made a new decision. After its restart the node
/// wrote the trace to a block as kept, before it learned from the new primary that its own verdict was never committed.
#[test]
fn a_replayed_keep_is_not_paged_before_it_is_committed() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.state.forget_committed();
    shard.send(1, &[error_span(1, 0)]);
    shard.commit();
    let at = shard.state.applied();
    assert_eq!(shard.state.kept_backlog(EVERYTHING).0, []);
    assert_eq!(shard.state.backlog().1, super::PagingBacklog::default());

    // When the replica starts again and the keep is after the commit position, the trace is removed.
    let mut without = TestShard::new(ERRORS_ONLY);
    without.state.forget_committed();
    without.send(1, &[error_span(1, 0)]);
    without.commit();
    without.state.discard(Lsn(at.0 - 1), at);
    assert_eq!(without.state.traces(), 0);

    // When the keep is committed, the trace waits for its page.
    shard.state.commit_up_to(at);
    assert_eq!(shard.state.kept_backlog(EVERYTHING).0.len(), 1);
}

/// A trace was dropped, and late spans arrived. A replica joined that knew the drop already. It took the late spans,
/// which the resync repeated, for spans that the drop includes, and ignored them. When it became the primary and an
/// error arrived, it kept the trace without them.
#[test]
fn a_replica_that_knows_a_drop_recognises_repeated_late_spans() {
    let mut primary = TestShard::new(ERRORS_ONLY);
    primary.send(1, &[span(1, 0)]);
    primary.wait(20);
    let dropped = primary.commit();
    assert_eq!(dropped[0].verdict, Verdict::Drop);

    let join = |verdict_first: bool| {
        let mut replica = TestShard::new(ERRORS_ONLY);
        replica
            .journaled
            .verdicts
            .insert(trace(1), dropped[0].clone());
        replica.next_lsn = primary.next_lsn;
        let (verdict_at, spans_at) = (replica.next_lsn, replica.next_lsn.next());
        let batch = replica.batch(1, &[span(2, 1)]);
        replica.step(|state, step, effects| {
            if verdict_first {
                state.apply_repeated_verdicts(verdict_at, &dropped, step, effects);
            }
            state.apply_repeated(spans_at, &batch, &[0], step, effects);
        });
        replica.confirm();
        replica.state.view(&tenant(), trace(1), Depth::Live)
    };
    let late = join(true).expect("an entry");
    assert_eq!(late.state, TraceState::Dropped);
    assert!(late.references.len() > dropped[0].references.len());
    // Without a repeated drop, the drop includes the spans: it was not durable yet when they were repeated.
    assert_eq!(join(false), None);
}

/// A replica that joined got a late span, and then a drop that was made before the span was repeated. It took the span for the
/// whole trace, so its own drop had the times of that span, and searches showed them.
#[test]
fn a_drop_tells_a_joining_replica_that_it_lacks_earlier_spans() {
    let mut primary = TestShard::new(ERRORS_ONLY);
    let mut root = span(1, 0);
    root.duration_ms += 500;
    primary.send(1, &[root]);
    primary.wait(20);
    let dropped = primary.commit();

    let mut replica = TestShard::new(ERRORS_ONLY);
    replica.next_lsn = primary.next_lsn;
    replica.send_as(Arrival::Repeated, 1, &[span(2, 1)]);
    replica.effects.verdicts.clone_from(&dropped);
    replica.commit();
    replica.wait(20);

    let extended = replica.commit();
    assert_eq!(extended[0].span_count, 2);
    assert_eq!(extended[0].end, dropped[0].end);
}

/// The journal of a follower is ahead of its shards. A shard found there the verdict about spans that it had still to
/// apply, and took these spans for late ones. An entry with only late spans is partial. For this reason followers
/// refused a quarter of the pages of their primaries, for one such trace each.
#[test]
fn spans_that_a_verdict_includes_are_not_late() {
    let mut primary = TestShard::new(ERRORS_ONLY);
    primary.send(1, &[error_span(1, 0)]);
    let kept = primary.commit();
    assert_eq!(
        (kept[0].verdict, kept[0].input_lsn),
        (Verdict::Keep, Lsn(1))
    );

    // A follower searches its journal only for traces that are still unconfirmed at the next message.
    for is_searched in [true, false] {
        let mut follower = TestShard::new(ERRORS_ONLY);
        follower
            .journaled
            .verdicts
            .insert(trace(1), kept[0].clone());
        follower.send(1, &[error_span(1, 0)]);
        assert!(follower.state.is_unconfirmed(&tenant(), trace(1)));
        if is_searched {
            follower.confirm();
        }
        let place = follower.next_lsn;
        follower.step(|state, step, effects| {
            state.verdicts_committed(place, &kept, step, effects);
        });
        assert!(!follower.state.is_unconfirmed(&tenant(), trace(1)));
        let taken = follower
            .state
            .collect_kept(UnixNanos(u64::MAX), EVERYTHING, &|_| "p".into());
        assert!(taken[0].summary.is_some(), "the entry has all spans");
    }
}

/// A shard with a kept trace that has left it for a page, and that keep.
fn with_stored_trace() -> (TestShard, VerdictRecord) {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[error_span(1, 0)]);
    let keep = shard.commit().remove(0);
    let taken = shard
        .state
        .collect_kept(UnixNanos(u64::MAX), EVERYTHING, &|_| "p".into());
    shard.state.paged(&[taken[0].paged()]);
    (shard, keep)
}

/// A follower that has a late span of that trace, and knows nothing of its keep.
fn with_late_span_alone(at: Lsn) -> TestShard {
    let mut replica = TestShard::new(ERRORS_ONLY);
    replica.next_lsn = at;
    replica.send(1, &[span(2, 1)]);
    assert_eq!(replica.state.open_traces(), 1);
    replica
}

/// Asserts that the next page has only the record of the late span, and continues the stored trace.
fn assert_continues(replica: &mut TestShard, late: Lsn) {
    let taken = replica
        .state
        .collect_kept(UnixNanos(u64::MAX), EVERYTHING, &|_| "p".into());
    assert_eq!((&taken[0].references, taken[0].stored), (&vec![late], true));
}

/// A replica had trimmed a keep, and received a late span but no verdict. It waited for the verdict forever, and its
/// journal grew.
#[test]
fn a_late_span_repeats_a_keep_that_other_replicas_may_have_trimmed() {
    let (mut primary, keep) = with_stored_trace();
    let late = primary.next_lsn;
    primary.journaled.is_fading = true;
    primary.send(1, &[span(2, 1)]);
    primary.confirm();
    let repeated = std::mem::take(&mut primary.effects.repeated);
    assert_eq!(repeated, [keep.without_references()]);
    primary.step(ShardState::begin_deciding);
    assert_eq!(primary.effects.repeated, repeated, "by the next primary");

    let mut replica = with_late_span_alone(late);
    replica.step(|state, step, effects| {
        state.apply_repeated_verdicts(late.next(), &repeated, step, effects)
    });
    assert_continues(&mut replica, late);
}

#[test]
fn a_joining_replica_finds_the_keep_of_its_late_spans_in_the_history() {
    let (primary, keep) = with_stored_trace();
    let mut replica = with_late_span_alone(primary.next_lsn);
    replica.journaled.verdicts.insert(trace(1), keep);
    replica.step(ShardState::reconfirm);
    replica.confirm();
    assert_continues(&mut replica, primary.next_lsn);
}

/// A replica left its shard when it knew a trace as dropped, and the trace was kept meanwhile. The replica joined again
/// and received the keep, but still reported the trace as dropped.
#[test]
fn a_replica_that_knows_a_drop_applies_a_repeated_keep() {
    let mut primary = TestShard::new(ERRORS_ONLY);
    primary.send(1, &[span(1, 0)]);
    primary.wait(20);
    let dropped = primary.commit();
    let mut kept = dropped.clone();
    kept[0].verdict = Verdict::Keep;
    kept[0].trigger = Trigger::LateSpan;

    let mut replica = TestShard::new(ERRORS_ONLY);
    let earlier = dropped[0].clone();
    replica.journaled.verdicts.insert(trace(1), earlier);
    let (drop_at, spans_at) = (primary.next_lsn, primary.next_lsn.next());
    let batch = replica.batch(1, &[span(2, 1)]);
    replica.step(|state, step, effects| {
        state.apply_repeated_verdicts(drop_at, &dropped, step, effects);
        state.apply_repeated(spans_at, &batch, &[0], step, effects);
    });
    replica.confirm();
    let state_at = |replica: &TestShard| {
        let view = replica.state.view(&tenant(), trace(1), Depth::Live);
        view.map(|view| view.state)
    };
    assert_eq!(state_at(&replica), Some(TraceState::Dropped));

    replica.step(|state, step, effects| {
        state.apply_repeated_verdicts(spans_at.next(), &kept, step, effects);
    });
    assert_eq!(state_at(&replica), Some(TraceState::Kept));
}

/// An error arrived late for a dropped trace. The primary had joined after the drop, and requested the earlier spans
/// from the holders. These had the keep in their journals, but did not know it as committed yet: they looked only for
/// kept traces, found the drop, and reported the trace as unknown. (`replay 195`)
#[test]
fn a_query_for_stored_traces_returns_a_dropped_trace_with_late_spans() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    shard.commit();
    shard.send(1, &[error_span(2, 1)]);
    shard.confirm();

    let asked = shard
        .state
        .view(&tenant(), trace(1), Depth::Stored)
        .unwrap();

    assert_eq!(asked.state, TraceState::Dropped);
    assert_eq!(
        asked.references.len(),
        2,
        "the drop's record and the late one"
    );
}

/// A primary failed before the keep of a trace with an error was committed. The next primary had the spans, but waited
/// until the trace was idle: for ten minutes, with the policy of `chaos/tests/cluster_memory.rs`.
#[test]
fn the_next_primary_makes_final_keeps_at_once() {
    let mut shard = TestShard::new(ERRORS_ONLY);
    let batch = shard.batch(1, &[error_span(1, 0)]);
    shard.step(|state, step, effects| {
        let follows = Step {
            decides: false,
            ..*step
        };
        state.apply(Lsn(1), &batch, &[0], &follows, effects);
    });
    shard.next_lsn = Lsn(2);
    shard.send(2, &[span(1, 0)]);
    assert_eq!(shard.effects.verdicts, []);

    shard.step(ShardState::begin_deciding);

    assert_eq!(shard.single_verdict(), (Verdict::Keep, Trigger::EarlyKeep));
}
