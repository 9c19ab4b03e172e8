//! Decisions about the traces of a tenant that changes its tier.

use std::collections::BTreeMap;

use spandrel_model::ids::TenantId;
use spandrel_model::policy::PolicySet;
use spandrel_model::tenancy::{OwnLimits, TenantLimits};
use spandrel_model::verdict::{Trigger, Verdict, VerdictRecord};

use super::test_shard::{TestShard, TestSpan, span};

const POLICY: &str = "
policies:
  - {name: free, type: drop, drop_sub_policy: [{type: tier, values: [free]}]}
  - name: premium
    type: and
    and_sub_policy: [{type: tier, values: [premium]}, {type: latency, threshold_ms: 300}]
";

fn move_to(shard: &mut TestShard, tier: &str) {
    let mut own = OwnLimits::default();
    own.set("tier", tier).unwrap();
    shard.limits = TenantLimits::new(&BTreeMap::new(), [(TenantId::default(), own)], 3_600);
}

fn slow(id: u64, parent: u64) -> TestSpan {
    TestSpan {
        duration_ms: 400,
        ..span(id, parent)
    }
}

/// Commits the only pending verdict, and checks that it follows from its record alone.
fn verdict(shard: &mut TestShard) -> (Verdict, Trigger) {
    let [record]: [VerdictRecord; 1] = shard.commit().try_into().unwrap();
    let set = PolicySet::parse(POLICY, record.policy_version).unwrap();
    let again = set.recompute(&record.facts(), &record.limiters);
    assert_eq!(
        (again.verdict, again.policy),
        (record.verdict, record.policy)
    );
    (record.verdict, record.trigger)
}

#[test]
fn an_open_trace_is_decided_by_the_tier_at_that_time() {
    let mut shard = TestShard::new(POLICY);
    move_to(&mut shard, "free");
    shard.send(1, &[slow(1, 0)]);
    move_to(&mut shard, "premium");
    shard.wait(10);
    assert_eq!(verdict(&mut shard), (Verdict::Keep, Trigger::Idle));

    shard.send(2, &[slow(1, 0)]);
    assert_eq!(verdict(&mut shard), (Verdict::Keep, Trigger::EarlyKeep));

    shard.send(3, &[span(1, 0)]);
    move_to(&mut shard, "default");
    shard.send(3, &[slow(2, 1)]);
    shard.wait(10);
    assert_eq!(verdict(&mut shard), (Verdict::Drop, Trigger::Idle));
}

#[test]
fn late_spans_are_weighed_by_the_tier_of_the_drop() {
    let mut shard = TestShard::new(POLICY);
    move_to(&mut shard, "premium");
    shard.send(1, &[span(1, 0)]);
    shard.wait(10);
    assert_eq!(verdict(&mut shard), (Verdict::Drop, Trigger::Idle));
    move_to(&mut shard, "free");
    shard.send(1, &[slow(2, 1)]);
    shard.confirm();
    assert_eq!(verdict(&mut shard), (Verdict::Keep, Trigger::LateSpan));

    shard.send(2, &[slow(1, 0)]);
    shard.wait(10);
    assert_eq!(verdict(&mut shard), (Verdict::Drop, Trigger::Idle));
    move_to(&mut shard, "premium");
    shard.send(2, &[span(2, 1)]);
    shard.confirm();
    shard.wait(10);
    assert_eq!(verdict(&mut shard), (Verdict::Drop, Trigger::LateSpan));

    // The recorded bits mean nothing to another version of the policy.
    shard.set_policy(POLICY, 2);
    shard.send(2, &[span(3, 1)]);
    shard.confirm();
    assert_eq!(verdict(&mut shard), (Verdict::Keep, Trigger::LateSpan));
}
