//! The policy type `dynamic` under simulated traffic.

#![allow(clippy::cast_precision_loss, clippy::cast_possible_truncation)]

use std::collections::BTreeMap;

use super::Limiters;
use crate::ids::{TenantId, UnixNanos};
use crate::otlp::RawValue;
use crate::policy::decide::keys::KeyedAttribute;
use crate::policy::test_support::{TestTrace, mixed_id, set};
use crate::policy::{Decision, PolicySet, SamplingKey, TraceFacts, ValueKeys, fraction};
use crate::splitmix;
use crate::verdict::Verdict;

const DYNAMIC: &str = "- {name: healthy, type: dynamic, traces_per_second: 100}";
const RATE: u64 = 2_000;
/// Seconds that are not judged, and seconds that are.
const SECONDS: (u64, u64) = (20, 70);

pub(super) fn operation(number: u64) -> SamplingKey {
    SamplingKey::new(0, splitmix::mix(number))
}

/// The traces of one kind that were sent and kept, and the weights of the kept ones.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Kind {
    pub(super) sent: f64,
    pub(super) kept: f64,
    pub(super) weight: f64,
}

impl Kind {
    pub(super) fn add(&mut self, decision: &Decision) {
        self.sent += 1.0;
        if decision.verdict == Verdict::Keep {
            self.kept += 1.0;
            self.weight += 1.0 / fraction(decision.probability);
        }
    }

    pub(super) fn share(self) -> f64 {
        self.kept / self.sent
    }
}

/// A trace: its kind, its tenant and its operation. It also has an operation that all traces have.
type Sent = (&'static str, &'static str, u64);

/// Decides [`RATE`] traces a second. `traffic` gets the second and a random number.
fn run(policy: &str, traffic: impl Fn(u64, u64) -> Sent) -> BTreeMap<&'static str, Kind> {
    let set = set(policy);
    let (mut limiters, mut random) = (Limiters::new(&set), 1);
    let mut kinds = BTreeMap::<_, Kind>::new();
    for number in 0..(SECONDS.0 + SECONDS.1) * RATE {
        let (kind, tenant, name) = traffic(number / RATE, splitmix::next(&mut random));
        let trace = TestTrace {
            tenant: tenant.parse::<TenantId>().unwrap(),
            trace_id: mixed_id(number),
            ..TestTrace::default()
        };
        let facts = TraceFacts {
            keys: &[operation(u64::MAX), operation(name)],
            ..trace.facts()
        };
        let now = UnixNanos(number * UnixNanos::PER_SECOND / RATE);
        let decision = set.decide(&facts, &mut limiters, now);
        if number % 97 == 0 {
            assert_eq!(set.recompute(&trace.facts(), &decision.limiters), decision);
        }
        if number / RATE >= SECONDS.0 {
            for kind in [kind, "all"] {
                kinds.entry(kind).or_default().add(&decision);
            }
        }
    }
    kinds
}

/// Ten operations with a thousandth of the traffic each, ten with a hundredth, and four common ones.
fn usual(random: u64) -> Sent {
    match random % 1_000 {
        number @ 0..10 => ("rare", "shop", number),
        number @ 10..110 => ("middle", "shop", 100 + number % 10),
        number => ("common", "shop", 200 + number % 4),
    }
}

/// The same, but half of all traces have a name of their own instead of a common one.
fn with_ids(random: u64) -> Sent {
    match random % 1_000 {
        500.. => ("ids", "shop", random),
        _ => usual(random),
    }
}

#[track_caller]
fn assert_limit_and_weights(kinds: &BTreeMap<&str, Kind>) {
    let all = kinds["all"];
    let rate = all.kept / SECONDS.1 as f64;
    assert!((90.0..110.0).contains(&rate), "{rate} a second: {kinds:?}");
    assert!((all.weight / all.sent - 1.0).abs() < 0.05, "{all:?}");
    // Common traces keep half of the even share of 5 %.
    assert!(kinds["common"].share() > 0.02, "{kinds:?}");
}

#[test]
fn rare_operations_are_kept_within_the_limit() {
    let kinds = run(DYNAMIC, |_, random| usual(random));
    assert_limit_and_weights(&kinds);
    assert!(kinds["rare"].share() > 0.7, "{kinds:?}");
    assert!(kinds["middle"].share() > 2.0 * kinds["common"].share());
}

#[test]
fn ids_in_names_break_neither_the_limit_nor_rare_operations() {
    let kinds = run(DYNAMIC, |_, random| with_ids(random));
    assert_limit_and_weights(&kinds);
    assert!(kinds["rare"].share() > 0.7, "{kinds:?}");
}

#[test]
fn the_limit_holds_when_ids_in_names_begin() {
    let kinds = run(DYNAMIC, |second, random| match second {
        0..30 => usual(random),
        _ => with_ids(random),
    });
    assert_limit_and_weights(&kinds);
}

#[test]
fn a_new_operation_is_kept_and_a_small_tenant_keeps_everything() {
    let kinds = run(DYNAMIC, |_, random| match random % 10_000 {
        9_999 => ("new", "shop", random),
        9_900.. => ("small", "other", 200),
        _ => usual(random),
    });
    assert_limit_and_weights(&kinds);
    assert_eq!((kinds["new"].share(), kinds["small"].share()), (1.0, 1.0));
}

#[test]
fn below_the_limit_everything_is_kept() {
    let kinds = run(&DYNAMIC.replace("100", "2500"), |_, random| {
        with_ids(random)
    });
    assert_eq!(kinds["all"].weight, kinds["all"].sent);
    assert_eq!(kinds["all"].share(), 1.0);
}

#[test]
fn a_number_and_its_text_are_one_key_and_keys_are_bounded() {
    let (status, mut keys) = (KeyedAttribute::new(0, "status"), ValueKeys::new());
    for value in [
        RawValue::Int(404),
        RawValue::Text("404"),
        RawValue::Double(404.0),
    ] {
        status.note(value, &mut keys);
    }
    assert_eq!(keys.len(), 1);
    (0..100).for_each(|number| status.note(RawValue::Int(number), &mut keys));
    assert_eq!(keys.len(), crate::limits::MAX_KEYED_VALUES);
}

#[test]
fn too_many_attributes_and_policies_are_refused() {
    let policy = |number: usize, attributes: &str| {
        format!("- {{name: p{number}, type: dynamic, traces_per_second: 1{attributes}}}\n")
    };
    let own = |n| policy(n, &format!(", attributes: [a{n}, b{n}, c{n}, d{n}]"));
    for (policies, rule) in [
        (policy(0, ", attributes: [a, b, c, d, e]"), "the limit is 4"),
        (
            (0..9).map(|n| policy(n, "")).collect(),
            "more than 8 dynamic",
        ),
        ((0..4).map(own).collect(), "more than 15 different"),
    ] {
        let error = PolicySet::parse(&format!("policies:\n{policies}"), 1).unwrap_err();
        assert!(error.to_string().contains(rule), "{error}");
    }
}

/// Open traces of the file before are decided between those of the new one.
#[test]
fn a_changed_limit_holds_while_two_files_alternate() {
    let sets = [set(DYNAMIC), set(&DYNAMIC.replace("100", "50"))];
    let (mut limiters, mut all) = (Limiters::new(&sets[0]), Kind::default());
    for number in 0..20 * RATE {
        let trace = TestTrace {
            trace_id: mixed_id(number),
            ..TestTrace::default()
        };
        let now = UnixNanos(number * UnixNanos::PER_SECOND / RATE);
        let decision = sets[(number % 2) as usize].decide(&trace.facts(), &mut limiters, now);
        // Until then the limits spend their savings.
        if number >= 5 * RATE {
            all.add(&decision);
        }
    }
    assert!(all.share() < 0.12, "{all:?}");
}
