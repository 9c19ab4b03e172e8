//! Tests of seeds, links and linked keeps.

use spandrel_model::batch::SpanKind;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::verdict::{LINKED_POLICY, Trigger, Verdict, VerdictRecord};

use crate::counting::Arrival;
use crate::limits::ASSUMED_SPAN_BYTES;
use crate::test_shard::{ERRORS_ONLY, EVERYTHING, TestShard, TestSpan, error_span, span, trace};
use crate::{LinkedKeep, Linking};

const IDLE_SECONDS: u64 = 15;

fn shard() -> TestShard {
    let veto = "  - {name: probes, type: drop, drop_sub_policy: [{name: p, type: service, values: [probe]}]}";
    let mut shard = TestShard::new(&format!("{ERRORS_ONLY}{veto}\nflows: {{}}"));
    shard.wait(0);
    shard
}

fn linking(links: &'static [u8], span: TestSpan) -> TestSpan {
    TestSpan { links, ..span }
}

/// The traces that were offered as seeds, and whether they are partial.
fn seeds(shard: &mut TestShard) -> Vec<(u8, bool)> {
    let seeds = shard.state.take_flow_news().unwrap_or_default().seeds;
    Vec::from_iter(
        seeds
            .iter()
            .map(|seed| (seed.trace_id.0[0], seed.is_partial)),
    )
}

fn decide(shard: &mut TestShard) -> Vec<VerdictRecord> {
    shard.wait(IDLE_SECONDS);
    let verdicts = shard.commit();
    shard.wait(1);
    verdicts
}

fn keep(shard: &mut TestShard, number: u8, checked: Option<&VerdictRecord>) -> Linking {
    let (tenant, checked) = (TenantId::default(), checked.cloned());
    shard.step(|state, step, effects| {
        state.keep_linked(&tenant, trace(number), checked, step, effects)
    })
}

#[test]
fn a_kept_trace_is_offered_once_if_it_has_an_error_and_a_link_or_a_producer() {
    let mut shard = shard();
    let kind = SpanKind::Producer;
    shard.send(1, &[linking(&[9], error_span(1, 0))]);
    shard.send(2, &[error_span(1, 0), TestSpan { kind, ..span(2, 1) }]);
    shard.send(3, &[error_span(1, 0)]);
    shard.send(4, &[linking(&[9], span(1, 0))]);
    decide(&mut shard);
    assert_eq!(seeds(&mut shard), [(1, false), (2, false)]);
    shard.send(1, &[span(2, 1)]);
    shard.send(3, &[linking(&[9], span(2, 1))]);
    shard.send(4, &[error_span(2, 1)]);
    shard.confirm();
    decide(&mut shard);
    assert_eq!(seeds(&mut shard), [(3, false), (4, true)]);
}

#[test]
fn a_flush_offers_a_seed_that_is_not_idle_yet() {
    for (flows, offered) in [("flows: {}", vec![(1, false)]), ("", vec![])] {
        let mut shard = TestShard::new(&format!("{ERRORS_ONLY}{flows}"));
        shard.send(1, &[linking(&[9], error_span(1, 0))]);
        shard.commit();
        shard.wait(1);
        assert_eq!(seeds(&mut shard), []);
        shard
            .state
            .collect_kept(UnixNanos(u64::MAX), EVERYTHING, &|_| "".into());
        assert_eq!(seeds(&mut shard), offered);
    }
}

#[test]
fn links_to_other_traces_are_reported_once_by_the_process_that_numbered_them() {
    let mut shard = shard();
    let spans = [linking(&[7, 1, 0, 8], span(1, 0))];
    shard.send_as(Arrival::Own, 1, &spans);
    shard.send_as(Arrival::Own, 1, &spans);
    shard.send(2, &spans);
    let links = shard.state.take_flow_news().unwrap().links;
    let links = Vec::from_iter(links.iter().map(|link| (link.owner, link.target)));
    assert_eq!(links, [(trace(1), trace(7)), (trace(1), trace(8))]);
}

#[test]
fn a_linked_keep_waits_for_the_own_decision_and_is_no_seed_until_it_fails() {
    let mut shard = shard();
    shard.send(1, &[linking(&[9], span(1, 0))]);
    assert_eq!(
        keep(&mut shard, 1, None),
        Linking::Answered(LinkedKeep::Open)
    );
    let drop = decide(&mut shard).remove(0);
    assert_eq!(
        (keep(&mut shard, 1, None), LinkedKeep::refusal(&drop)),
        (Linking::Absent, None)
    );
    assert_eq!(keep(&mut shard, 1, Some(&drop)), Linking::Decided);
    let kept = shard.commit().remove(0);
    assert_eq!(
        (
            kept.verdict,
            kept.trigger,
            kept.policy,
            kept.probability,
            &kept.references
        ),
        (
            Verdict::Keep,
            Trigger::Promoted,
            LINKED_POLICY,
            0,
            &drop.references
        )
    );
    assert_eq!(shard.state.backlog().0.bytes, ASSUMED_SPAN_BYTES);
    shard.send(1, &[linking(&[8], span(3, 1))]);
    decide(&mut shard);
    assert_eq!(seeds(&mut shard), []);
    shard.send(1, &[linking(&[8], error_span(2, 1))]);
    decide(&mut shard);
    assert_eq!(seeds(&mut shard), [(1, true)]);
    assert_eq!(
        keep(&mut shard, 1, None),
        Linking::Answered(LinkedKeep::AlreadyKept)
    );
}

#[test]
fn a_drop_policy_vetoes_also_by_a_late_span() {
    let mut shard = shard();
    let service = "probe";
    shard.send(
        1,
        &[TestSpan {
            service,
            ..span(1, 0)
        }],
    );
    shard.send(2, &[span(1, 0)]);
    let drops = decide(&mut shard);
    assert_eq!(LinkedKeep::refusal(&drops[0]), Some(LinkedKeep::Vetoed));
    shard.send(
        2,
        &[TestSpan {
            service,
            ..span(2, 1)
        }],
    );
    shard.confirm();
    assert_eq!(
        keep(&mut shard, 2, None),
        Linking::Dropped(Box::new(drops[1].clone()))
    );
    assert_eq!(
        keep(&mut shard, 2, Some(&drops[1])),
        Linking::Answered(LinkedKeep::Vetoed)
    );
}
