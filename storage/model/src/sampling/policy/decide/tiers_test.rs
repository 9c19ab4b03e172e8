//! Tests for conditions and priorities by the tier of a tenant.

use std::sync::Arc;

use crate::policy::PolicySet;
use crate::policy::test_support::{TestSpan, TestTrace, decide, kept, mixed_id, observe, set};
use crate::verdict::CERTAIN;

const ALL: &str = "- {name: all, type: always_sample}\n";
const PAYING: &str = "{type: tier, values: [gold, premium]}";

fn of_tier(set: &PolicySet, tier: &str) -> TestTrace {
    TestTrace {
        bits: set.tiers().of(tier),
        ..TestTrace::default()
    }
}

#[test]
fn a_tier_is_a_condition_wherever_a_tenant_is() {
    let composite = "type: composite, max_total_spans_per_second: 10, composite_sub_policy";
    for (policies, keeps_paying) in [
        (
            "- {name: a, type: tier, values: [gold, premium]}".to_owned(),
            true,
        ),
        (
            format!("- {{name: a, type: and, and_sub_policy: [{PAYING}]}}"),
            true,
        ),
        (
            format!(
                "- {{name: a, {composite}: [{{name: b, type: tier, values: [gold, premium]}}]}}"
            ),
            true,
        ),
        (
            format!("- {{name: a, type: not, not_sub_policy: {PAYING}}}"),
            false,
        ),
        (
            format!("{ALL}- {{name: a, type: drop, drop_sub_policy: [{PAYING}]}}"),
            false,
        ),
    ] {
        let set = set(&policies);
        let keeps = ["gold", "premium", "default"].map(|tier| kept(&set, &of_tier(&set, tier)));
        assert_eq!(
            keeps,
            [keeps_paying, keeps_paying, !keeps_paying],
            "{policies}"
        );
    }
}

#[test]
fn a_tier_is_described() {
    let set = set("- {name: a, type: tier, values: [premium, gold]}");
    let described = r#"a: keep when its tenant is of tier "gold" or "premium""#;
    assert_eq!(set.describe(), [described]);
}

/// No later span changes the tier, so a condition on it that fails does not delay a keep.
#[test]
fn a_keep_is_final_unless_the_tier_may_change_its_probability_or_drop_it() {
    let set = set(
        "- {name: free, type: drop, drop_sub_policy: [{type: tier, values: [free]}]}
- {name: half, type: probabilistic, sampling_percentage: 50}
- name: premium
  type: and
  and_sub_policy: [{type: tier, values: [premium]}, {type: latency, threshold_ms: 300}]",
    );
    let mut sampled = (0..).map(|number| TestTrace {
        trace_id: mixed_id(number),
        ..TestTrace::default()
    });
    let plain = sampled.find(|trace| kept(&set, trace)).unwrap();
    let with = |tier: &str, took_ms: u64| TestTrace {
        bits: set.tiers().of(tier),
        end: plain.start + took_ms * 1_000_000,
        ..plain.clone()
    };
    for (trace, is_final, probability) in [
        (with("default", 10), true, CERTAIN / 2),
        (with("premium", 10), false, CERTAIN / 2),
        (with("premium", 300), true, CERTAIN),
        (with("free", 300), false, 0),
    ] {
        assert_eq!(set.keep_is_final(&trace.facts()), is_final, "{trace:?}");
        assert_eq!(decide(&set, &trace).probability, probability, "{trace:?}");
    }
}

#[test]
fn the_priority_of_a_service_comes_first_then_that_of_the_tenant_then_that_of_the_tier() {
    let yaml = "policies: [{name: a, type: always_sample}]
priorities:
  services: {pay: high}
  tenants: {trial: normal, batch: low}
  tiers: {default: low, premium: high}";
    let set = Arc::new(PolicySet::parse(yaml, 1).unwrap());
    let priority = |service: &'static str, tenant: &str, tier: &str| {
        let span = TestSpan {
            service,
            ..TestSpan::default()
        };
        let trace = TestTrace {
            tenant: tenant.parse().unwrap(),
            bits: observe(&set, &[span]) | set.tiers().of(tier),
            ..TestTrace::default()
        };
        set.priority(&trace.facts())
    };
    assert_eq!(priority("pay", "batch", "default"), 2);
    for (tenant, tier, expected) in [
        ("shop", "default", 0),
        ("shop", "gold", 1),
        ("shop", "premium", 2),
        ("trial", "default", 1),
        ("batch", "premium", 0),
    ] {
        assert_eq!(priority("web", tenant, tier), expected, "{tenant} {tier}");
        let is_low = set.has_low_priority(&tenant.parse().unwrap(), tier);
        assert_eq!(is_low, expected == 0, "{tenant} {tier}");
    }
}
