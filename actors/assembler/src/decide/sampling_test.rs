//! Keys and budgets in the decisions of a shard.

use std::collections::BTreeMap;

use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::tenancy::{Limit, OwnLimits, Setting, TenantLimits};
use spandrel_model::verdict::{CERTAIN, Trigger, Verdict, VerdictRecord};

use crate::counting::Arrival;
use crate::test_shard::{SECOND, TestShard, TestSpan, error_span, span};
use crate::{LinkedKeep, Linking, Promotion, ShardState};

const ERRORS_AND_ALL: &str = "
policies:
  - {name: errors, type: status_code, status_codes: [ERROR]}
  - {name: all, type: always_sample}
";

/// A shard whose tenant earns 12 bytes a second.
fn with_least_budget(policy: &str) -> TestShard {
    let (mut shard, mut own) = (TestShard::new(policy), OwnLimits::default());
    own.limits
        .insert(Limit::KeptBytesPerDay, Setting::Of(1_000_000));
    shard.limits = TenantLimits::new(&BTreeMap::new(), [(shard.tenant.clone(), own)], 3_600);
    shard
}

/// Lets the open traces end, and returns all verdicts since the last commit.
fn decide_all(shard: &mut TestShard) -> Vec<VerdictRecord> {
    shard.wait(11);
    shard.commit()
}

/// Sends many times the budget, and returns a trace that it has dropped.
fn overspend(shard: &mut TestShard) -> u8 {
    for trace in 1..=100 {
        shard.send(trace, &[span(1, 0)]);
    }
    let verdicts = decide_all(shard);
    let (early, ended): (Vec<_>, Vec<_>) = verdicts
        .iter()
        .partition(|it| it.trigger == Trigger::EarlyKeep);
    assert!(!early.is_empty() && early.iter().all(|it| it.probability == CERTAIN));
    assert!(early.iter().all(|it| it.verdict == Verdict::Keep));
    assert!(ended.len() > 90, "thinned traces wait for their end");
    let dropped = ended
        .iter()
        .rfind(|it| it.verdict == Verdict::Drop)
        .unwrap();
    assert!(dropped.is_over_budget());
    dropped.trace_id.0[0]
}

#[test]
fn a_late_span_is_no_second_chance_but_a_late_error_is_kept() {
    let mut shard = with_least_budget(ERRORS_AND_ALL);
    let dropped = overspend(&mut shard);
    shard.now = shard.now.plus(3_600 * SECOND);
    shard.send(dropped, &[span(2, 1)]);
    shard.confirm();
    let again = decide_all(&mut shard);
    assert!(again.len() == 1 && again[0].is_over_budget(), "{again:?}");
    shard.send(dropped, &[error_span(3, 1)]);
    shard.confirm();
    let kept = shard.commit();
    assert_eq!(
        (kept[0].verdict, kept[0].probability),
        (Verdict::Keep, CERTAIN)
    );
}

#[test]
fn a_budget_refuses_a_linked_keep_but_no_promotion() {
    let mut shard = with_least_budget(KEEP_ALL_POLICY);
    let id = TraceId([overspend(&mut shard); 16]);
    let drop = shard.journaled.verdicts[&id].clone();
    let tenant = drop.tenant.clone();
    let linked = shard.step(|state, step, effects| {
        state.keep_linked(&tenant, id, Some(drop.clone()), step, effects)
    });
    assert_eq!(linked, Linking::Answered(LinkedKeep::Limited));
    let promoted = shard.step(|state, step, effects| state.promote_dropped(drop, step, effects));
    assert_eq!(promoted, Promotion::Decided);
}

/// A trace is kept at its first span, and most of its bytes come later.
#[test]
fn the_spans_after_an_early_keep_are_charged() {
    let mut shard = with_least_budget(KEEP_ALL_POLICY);
    shard.send(1, &[span(1, 0)]);
    assert_eq!(shard.commit().len(), 1);
    shard.send_as(
        Arrival::Own,
        1,
        &Vec::from_iter((2..200).map(|id| span(id, 1))),
    );
    shard.now = shard.now.plus(200 * SECOND);
    shard.send(2, &[span(1, 0), span(2, 1)]);
    let verdicts = decide_all(&mut shard);
    assert!(verdicts[0].probability < CERTAIN, "{verdicts:?}");
}

#[test]
fn a_rare_operation_or_value_deep_in_a_trace_is_preferred() {
    let mut shard = TestShard::new(
        "decision: {idle: 10ms}\npolicies: [{name: some, type: dynamic, traces_per_second: 4, attributes: [http.route]}]",
    );
    let mut probability = |trace: u8, name, route| {
        let child = TestSpan {
            name,
            route: Some(route),
            ..span(2, 1)
        };
        shard.send(trace, &[span(1, 0), child]);
        // Half of a second holds all traces.
        if trace.is_multiple_of(10) || trace > 240 {
            shard.now = shard.now.plus(10 * UnixNanos::PER_MILLI);
            shard.step(ShardState::tick);
        }
        shard.commit().last().map(|record| record.probability)
    };
    let common = (1..=240)
        .filter_map(|trace| probability(trace, "select", "/cart"))
        .last();
    assert!(common.unwrap() < CERTAIN / 5);
    assert_eq!(probability(241, "rebuild cache", "/cart"), Some(CERTAIN));
    assert_eq!(probability(242, "select", "/refund"), Some(CERTAIN));
    assert!(probability(243, "select", "/cart").unwrap() < CERTAIN / 5);
}

/// The bytes of a resource beyond 1 KiB were charged to each trace, but cost counts them once an hour.
#[test]
fn a_resource_that_traces_share_is_charged_once() {
    let large = |number: u8| &*format!("{number:03}").repeat(700).leak();
    let kept = |command: &dyn Fn(u8) -> &'static str| {
        let (mut shard, mut kept) = (with_least_budget(KEEP_ALL_POLICY), 0);
        for trace in 1..=200 {
            let command = Some(command(trace));
            // The second span is late if the trace is kept early.
            for id in 1..=2 {
                shard.send(
                    trace,
                    &[TestSpan {
                        command,
                        ..span(id, id - 1)
                    }],
                );
            }
            let verdicts = decide_all(&mut shard);
            kept += verdicts
                .iter()
                .filter(|it| it.verdict == Verdict::Keep)
                .count();
            shard.now = shard.now.plus(20 * SECOND);
        }
        kept
    };
    // Each trace has 31 s of earnings, 360 bytes, and two spans of about 60. With a resource of their own, all earnings pay for 32,
    // and the first savings for 10.
    let (shared, few, own) = (
        kept(&|_| large(0)),
        kept(&|trace| large(trace % 8)),
        kept(&large),
    );
    assert_eq!((shared, few), (200, 200));
    assert!((35..=50).contains(&own), "{own}");
}
