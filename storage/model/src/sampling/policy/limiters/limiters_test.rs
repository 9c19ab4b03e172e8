//! Tests rate limits over simulated time.

use std::ops::Range;

use super::dynamic_test::Kind;
use crate::ids::UnixNanos;
use crate::policy::test_support::{TestTrace, mixed_id, set};
use crate::policy::{Limiters, PolicySet, TraceFacts};
use crate::verdict::{CERTAIN, Verdict};

const SECOND: u64 = UnixNanos::PER_SECOND;

/// Decides `rate` traces a second, evenly spread over `seconds` seconds from `from`. Returns how many were kept in
/// each second, and the sum of the weights (1 / probability) of the kept ones.
fn run(
    set: &PolicySet,
    limiters: &mut Limiters,
    from: u64,
    seconds: u64,
    rate: u64,
    trace: &TestTrace,
) -> (Vec<u32>, f64) {
    let (mut kept, mut weight) = (Vec::new(), 0.0);
    for second in from..from + seconds {
        let mut count = 0;
        for n in 0..rate {
            let trace = TestTrace {
                trace_id: mixed_id(second * 1_000_003 + n),
                ..trace.clone()
            };
            let now = UnixNanos(second * SECOND + n * SECOND / rate);
            let decision = set.decide(&trace.facts(), limiters, now);
            if decision.verdict == Verdict::Keep {
                count += 1;
                weight += CERTAIN as f64 / decision.probability as f64;
            }
        }
        kept.push(count);
    }
    (kept, weight)
}

fn mean(kept: &[u32]) -> f64 {
    f64::from(kept.iter().sum::<u32>()) / kept.len() as f64
}

const THROUGHPUT: &str = "- {name: a, type: throughput, traces_per_second: 100}";

#[test]
fn throughput_keeps_all_below_its_rate() {
    let set = set(THROUGHPUT);
    let (kept, weight) = run(
        &set,
        &mut Limiters::new(&set),
        0,
        30,
        99,
        &TestTrace::default(),
    );
    assert_eq!(kept, vec![99; 30]);
    assert!((weight - 99.0 * 30.0).abs() < 1e-6);
}

#[test]
fn throughput_samples_down_to_its_rate() {
    let set = set(THROUGHPUT);
    for rate in [200, 1_000, 10_000] {
        let mut limiters = Limiters::new(&set);
        run(
            &set,
            &mut limiters,
            0,
            3_500 / (rate - 100) + 20,
            rate,
            &TestTrace::default(),
        );
        let (kept, weight) = run(
            &set,
            &mut limiters,
            3_500 / (rate - 100) + 20,
            30,
            rate,
            &TestTrace::default(),
        );
        assert!(
            (90.0..110.0).contains(&mean(&kept)),
            "{rate}: {}",
            mean(&kept)
        );
        // and: weighted by the recorded probabilities, the kept traces add up to all traces
        let whole = (rate * 30) as f64;
        assert!(
            (weight / whole - 1.0).abs() < 0.1,
            "{rate}: {weight} of {whole}"
        );
    }
}

#[test]
fn throughput_limits_a_burst_after_silence_and_settles() {
    let set = set(THROUGHPUT);
    let mut limiters = Limiters::new(&set);
    let (kept, weight) = run(&set, &mut limiters, 0, 12, 10_000, &TestTrace::default());
    // The savings of 3,500, and 100 * ln(10,000 / 3,500) = 105
    assert!((3_550..3_660).contains(&kept[0]), "{kept:?}");
    assert!(kept[1] < 450 && kept[11] < 140, "{kept:?}");
    assert!((weight / 120_000.0 - 1.0).abs() < 0.1, "{weight}");
    // and: after the burst, everything is kept again
    let (kept, _) = run(&set, &mut limiters, 60, 5, 50, &TestTrace::default());
    assert_eq!(kept, vec![50; 5]);
}

/// The traces that each tenant keeps in a second, once the savings are spent.
fn kept_by_tenant(set: &PolicySet, limiters: &mut Limiters, from: u64, rates: &[u64]) -> Vec<f64> {
    let mut kept = vec![0; rates.len()];
    for second in from..from + 50 {
        let of_tenant = |(tenant, rate): (usize, &u64)| {
            let rate = *rate;
            (0..rate).map(move |n| (n * SECOND / rate, tenant, n))
        };
        let mut traces: Vec<(u64, usize, u64)> =
            rates.iter().enumerate().flat_map(of_tenant).collect();
        traces.sort_unstable();
        for (after, tenant, n) in traces {
            let trace = TestTrace {
                tenant: format!("t{tenant}").parse().unwrap(),
                trace_id: mixed_id(second * 1_000_003 + n),
                ..TestTrace::default()
            };
            let now = UnixNanos(second * SECOND + after);
            let decision = set.decide(&trace.facts(), limiters, now);
            if decision.verdict == Verdict::Keep && second >= from + 20 {
                kept[tenant] += 1;
            }
        }
    }
    kept.iter().map(|kept| f64::from(*kept) / 30.0).collect()
}

/// A tenant with a burst got nearly the whole rate, and the healthy traces of all others were lost.
#[test]
fn tenants_divide_the_rate_of_throughput() {
    let set = set(THROUGHPUT);
    for (rates, expected) in [
        (&[5_000, 40][..], &[60.0, 40.0][..]),
        (&[40, 5_000], &[40.0, 60.0]),
        (&[2_000, 2_000], &[50.0, 50.0]),
        (&[1_000, 10, 1_000, 20], &[35.0, 10.0, 35.0, 20.0]),
        (&[30, 60], &[30.0, 60.0]),
        (&[1_000], &[100.0]),
    ] {
        let mut limiters = Limiters::new(&set);
        let kept = kept_by_tenant(&set, &mut limiters, 0, rates);
        for (kept, expected) in kept.iter().zip(expected) {
            let error = (kept - expected).abs();
            assert!(error <= 0.15 * expected, "{rates:?}: {kept} of {expected}");
        }
    }
}

#[test]
fn many_new_tenants_share_the_rate_at_once() {
    let set = set(THROUGHPUT);
    let mut limiters = Limiters::new(&set);
    let mut kept = Vec::new();
    for second in 0..12 {
        let mut count = 0;
        for n in 0..10_000 {
            let trace = TestTrace {
                tenant: format!("t{}", n % 1_000).parse().unwrap(),
                trace_id: mixed_id(second * 1_000_003 + n),
                ..TestTrace::default()
            };
            let now = UnixNanos(second * SECOND + n * SECOND / 10_000);
            let decision = set.decide(&trace.facts(), &mut limiters, now);
            count += u32::from(decision.verdict == Verdict::Keep);
        }
        kept.push(count);
    }
    // The savings, and a last trace of each tenant.
    assert!(kept[0] < 3_500 + 1_500 && kept[11] < 140, "{kept:?}");
}

#[test]
fn tightening_scales_the_limits_for_healthy_traces() {
    let error = TestTrace {
        error: true,
        ..TestTrace::default()
    };
    for file in [
        THROUGHPUT,
        "- {name: a, type: rate_limiting, spans_per_second: 100}",
    ] {
        let set = set(file);
        let mut limiters = Limiters::new(&set);
        limiters.set_tightening(0.25);
        run(&set, &mut limiters, 0, 20, 1_000, &TestTrace::default());
        let (kept, _) = run(&set, &mut limiters, 20, 30, 1_000, &TestTrace::default());
        assert!(
            (22.0..28.0).contains(&mean(&kept)),
            "{file}: {}",
            mean(&kept)
        );
        // and: traces with an error get the whole limit
        run(&set, &mut limiters, 50, 20, 1_000, &error);
        let (kept, _) = run(&set, &mut limiters, 70, 30, 1_000, &error);
        assert!(
            (90.0..110.0).contains(&mean(&kept)),
            "{file}: {}",
            mean(&kept)
        );
        // and: at zero, healthy traces get nothing
        limiters.set_tightening(0.0);
        let (kept, _) = run(&set, &mut limiters, 100, 3, 1_000, &TestTrace::default());
        assert_eq!(kept, [0, 0, 0], "{file}");
        limiters.set_tightening(f64::NAN);
        let (kept, _) = run(&set, &mut limiters, 110, 1, 50, &TestTrace::default());
        assert!(kept[0] > 0, "{file}");
    }
}

#[test]
fn rate_limiting_counts_spans() {
    let set = set("- {name: a, type: rate_limiting, spans_per_second: 100}");
    let trace = TestTrace {
        span_count: 7,
        ..TestTrace::default()
    };
    let mut limiters = Limiters::new(&set);
    let (kept, _) = run(&set, &mut limiters, 0, 30, 200, &trace);
    // 100 spans at once, then 100 a second: 14.3 traces
    assert!((14.0..15.0).contains(&mean(&kept[1..])), "{kept:?}");
    // and: the limit never keeps a trace that is larger than the bucket
    let large = TestTrace {
        span_count: 101,
        ..trace
    };
    let (kept, _) = run(&set, &mut limiters, 60, 2, 1, &large);
    assert_eq!(kept, [0, 0]);
}

#[test]
fn rate_limiting_uses_the_burst_capacity() {
    let set = set("- {name: a, type: rate_limiting, spans_per_second: 100, burst_capacity: 250}");
    let large = TestTrace {
        span_count: 250,
        ..TestTrace::default()
    };
    let (kept, _) = run(&set, &mut Limiters::new(&set), 0, 4, 1, &large);
    assert_eq!(kept, [1, 0, 0, 1], "250 spans at once, then 100 a second");
}

#[test]
fn bytes_limiting_uses_the_burst_capacity() {
    let set =
        set("- {name: a, type: bytes_limiting, bytes_per_second: 1000, burst_capacity: 5000}");
    let trace = TestTrace {
        bytes: 500,
        ..TestTrace::default()
    };
    let (kept, _) = run(&set, &mut Limiters::new(&set), 0, 4, 100, &trace);
    assert_eq!(kept[1..], [2, 2, 2]);
    assert!((10..=12).contains(&kept[0]), "{kept:?}");
}

#[test]
fn a_composite_gives_each_sub_policy_its_share() {
    let set = set(
        "- name: c\n  type: composite\n  max_total_spans_per_second: 100\n  policy_order: [slow, rest]\n  \
         composite_sub_policy:\n  - {name: rest, type: always_sample}\n  \
         - {name: slow, type: latency, threshold_ms: 10}\n  rate_allocation: [{policy: slow, percent: 70}]\n",
    );
    let fast = TestTrace::default();
    let slow = TestTrace {
        end: fast.end + 20_000_000,
        ..TestTrace::default()
    };
    let mut limiters = Limiters::new(&set);
    for (trace, expected) in [(&slow, 70.0), (&fast, 30.0)] {
        let (kept, _) = run(&set, &mut limiters, 0, 4, 1_000, trace);
        assert_eq!(kept[0], 1_000, "a full bucket at first");
        let (kept, _) = run(&set, &mut limiters, 4, 20, 1_000, trace);
        assert!((mean(&kept) - expected).abs() < 2.0, "{kept:?}");
        limiters = Limiters::new(&set);
    }
}

#[test]
fn a_policy_that_does_not_decide_takes_no_tokens() {
    // given: a policy with a bucket of one span and a throughput limit
    let set = set(
        "- name: a\n  type: and\n  and_sub_policy:\n  - {type: rate_limiting, spans_per_second: 1}\n  \
         - {type: throughput, traces_per_second: 1}\n",
    );
    let mut limiters = Limiters::new(&set);
    let out = TestTrace {
        trace_id: "00000000000000010000000000000001".parse().unwrap(),
        ..TestTrace::default()
    };
    // when: the throughput limit rejects traces that the bucket had enough tokens for
    limiters.set_tightening(0.5);
    let error = TestTrace {
        error: true,
        ..TestTrace::default()
    };
    for _ in 0..3 {
        assert_eq!(
            set.decide(&out.facts(), &mut limiters, UnixNanos(0))
                .verdict,
            Verdict::Drop
        );
    }
    // then: the bucket is still full
    let decision = set.decide(&error.facts(), &mut limiters, UnixNanos(0));
    assert_eq!(decision.limiters[0].level, 1_000);
    assert_eq!(decision.verdict, Verdict::Keep);
}

#[test]
fn unchanged_limits_keep_their_levels_when_the_policy_changes() {
    let before = set(
        "- {name: a, type: rate_limiting, spans_per_second: 10}\n- {name: b, type: rate_limiting, spans_per_second: 5}",
    );
    let after = set(
        "- {name: b, type: rate_limiting, spans_per_second: 6}\n- {name: a, type: rate_limiting, spans_per_second: 10}",
    );
    let mut limiters = Limiters::new(&before);
    let trace = TestTrace::default();
    let now = UnixNanos(SECOND);
    for _ in 0..15 {
        assert_eq!(
            before.decide(&trace.facts(), &mut limiters, now).verdict,
            Verdict::Keep
        );
    }
    assert_eq!(
        before.decide(&trace.facts(), &mut limiters, now).verdict,
        Verdict::Drop
    );
    // when: another set decides, which the limiters adopt automatically
    let decision = after.decide(&trace.facts(), &mut limiters, now);
    // then: `b` has a new rate and is full, `a` is as empty as before
    assert_eq!((decision.policy, decision.limiters[0].level), (0, 6_000));
    for _ in 0..5 {
        after.decide(&trace.facts(), &mut limiters, now);
    }
    let decision = after.decide(&trace.facts(), &mut limiters, now);
    assert_eq!(decision.verdict, Verdict::Drop);
    assert_eq!(decision.limiters[1].level, 0);
}

/// Every kind of limit without a burst of its own, each for 20 traces a second, and a token bucket that states one.
const LIMITS_OF_20: [(&str, Option<u64>); 5] = [
    ("- {name: a, type: throughput, traces_per_second: 20}", None),
    ("- {name: a, type: dynamic, traces_per_second: 20}", None),
    (
        "- {name: a, type: composite, max_total_spans_per_second: 20, composite_sub_policy: [{name: b, type: always_sample}]}",
        None,
    ),
    (
        "- {name: a, type: rate_limiting, spans_per_second: 20, burst_capacity: 800}",
        None,
    ),
    (
        "- {name: a, type: always_sample}",
        Some(20 * BATCHED_BYTES * 86_400),
    ),
];
const BATCHED_BYTES: u64 = 100;

/// Decides batches on a node that has just started. Each tenant has its traces a second and the seconds between its batches.
/// Returns what each has sent and kept in the `judged` seconds. Every second batch is half a second late.
fn run_batches(
    (policy, budget): (&str, Option<u64>),
    tenants: &[(u64, u64)],
    judged: Range<u64>,
) -> Vec<Kind> {
    let set = set(policy);
    let (mut limiters, mut number) = (Limiters::new(&set), 0);
    let mut kinds = vec![Kind::default(); tenants.len()];
    for second in 0..judged.end {
        for (place, (per_second, pause_seconds)) in tenants.iter().enumerate() {
            if second % pause_seconds != 0 {
                continue;
            }
            let mut trace = TestTrace {
                tenant: format!("t{place}").parse().unwrap(),
                bytes: BATCHED_BYTES,
                ..TestTrace::default()
            };
            let now = UnixNanos(
                second * SECOND + SECOND * 3 / 4 + second / pause_seconds % 2 * SECOND / 2,
            );
            for _ in 0..per_second * pause_seconds {
                number += 1;
                trace.trace_id = mixed_id(number);
                let facts = TraceFacts {
                    budget,
                    ..trace.facts()
                };
                let decision = set.decide(&facts, &mut limiters, now);
                if judged.contains(&second) {
                    kinds[place].add(&decision);
                }
            }
        }
    }
    kinds
}

/// The default policy dropped 39 % of 80 traces a second: SDKs export every five seconds, and each batch looked like a burst.
#[test]
fn batches_below_a_limit_lose_nothing() {
    for limit in LIMITS_OF_20 {
        for pause in [1, 5, 17, 30] {
            for tenants in [&[(20, pause)][..], &[(3, 30), (16, pause)]] {
                for kind in run_batches(limit, tenants, 0..180) {
                    assert_eq!(kind.kept, kind.sent, "{limit:?}, {tenants:?}");
                }
            }
        }
    }
}

#[test]
fn batches_above_a_limit_get_the_limit() {
    for limit in LIMITS_OF_20 {
        for traffic in [(30, 5), (30, 30), (100, 5), (100, 30)] {
            let kind = run_batches(limit, &[traffic], 180..780)[0];
            let rate = kind.kept / 600.0;
            assert!(
                (18.5..21.5).contains(&rate),
                "{limit:?}, {traffic:?}: {rate}"
            );
            let has_weights = !limit.0.contains("spans_per_second");
            let error = (kind.weight / kind.sent - 1.0).abs();
            assert!(
                !has_weights || error < 0.1,
                "{limit:?}, {traffic:?}: {kind:?}"
            );
        }
    }
}

#[test]
fn the_batches_of_a_small_tenant_stay_beside_a_flood() {
    for limit in LIMITS_OF_20
        .into_iter()
        .filter(|(_, budget)| budget.is_none())
    {
        let kinds = run_batches(limit, &[(8, 30), (100, 1)], 60..360);
        assert_eq!(kinds[0].kept, kinds[0].sent, "{limit:?}");
        let rate = (kinds[0].kept + kinds[1].kept) / 300.0;
        assert!((18.0..22.0).contains(&rate), "{limit:?}: {rate}");
    }
}
