//! The daily budget over simulated days.

#![allow(clippy::cast_precision_loss, clippy::cast_possible_truncation)]

use std::collections::BTreeSet;

use super::Limiters;
use super::dynamic_test::{Kind, operation};
use crate::ids::UnixNanos;
use crate::otlp::RawContext;
use crate::policy::test_support::{TestTrace, mixed_id, set};
use crate::policy::{Contexts, TraceFacts};
use crate::splitmix;
use crate::verdict::{CERTAIN, Verdict};

const ALL: &str = "- {name: all, type: always_sample}";
const DAY: u64 = 86_400;
const HOUR: u64 = 3_600;

/// The traffic of a tenant whose traces have 10 kB on average.
struct Traffic {
    seconds: u64,
    /// Milliseconds between two traces.
    pause_ms: u64,
    /// The traffic is this many times the budget.
    times: u64,
    /// The number among 100 traces.
    errors: u64,
    /// The shards that the node leads, of 64.
    led: u16,
}

const TWENTY_TIMES: Traffic = Traffic {
    seconds: DAY,
    pause_ms: 500,
    times: 20,
    errors: 1,
    led: 64,
};

#[derive(Debug, Default)]
struct Kept {
    /// The bytes of each hour, in parts of an hour's budget.
    hours: Vec<f64>,
    healthy: Kind,
    errors: Kind,
    rare: Kind,
}

impl Kept {
    fn share_of_budget(&self) -> f64 {
        self.hours.iter().sum::<f64>() / self.hours.len() as f64
    }
}

fn run(policy: &str, traffic: &Traffic) -> Kept {
    let set = set(policy);
    let (mut limiters, mut random) = (Limiters::new(&set), 3);
    limiters.set_led_shards(traffic.led, 64);
    let budget = DAY * 1_000 / traffic.pause_ms * 10_000 / traffic.times;
    let mut kept = Kept {
        hours: vec![0.0; (traffic.seconds / HOUR) as usize],
        ..Kept::default()
    };
    for number in 0..traffic.seconds * 1_000 / traffic.pause_ms {
        let mut next = |bound| splitmix::next(&mut random) % bound;
        let trace = TestTrace {
            trace_id: mixed_id(number),
            bytes: 1 + next(20_000),
            error: next(100) < traffic.errors,
            ..TestTrace::default()
        };
        let is_rare = next(200) == 0;
        let facts = TraceFacts {
            keys: &[operation(is_rare.into())],
            budget: Some(budget),
            ..trace.facts()
        };
        let ms = number * traffic.pause_ms;
        let decision = set.decide(&facts, &mut limiters, UnixNanos(ms * UnixNanos::PER_MILLI));
        if number % 97 == 0 {
            assert_eq!(set.recompute(&trace.facts(), &decision.limiters), decision);
        }
        match (trace.error, is_rare) {
            (true, _) => kept.errors.add(&decision),
            (false, true) => kept.rare.add(&decision),
            (false, false) => kept.healthy.add(&decision),
        }
        if decision.verdict == Verdict::Keep {
            kept.hours[(ms / 1_000 / HOUR) as usize] += trace.bytes as f64 * 24.0 / budget as f64;
        }
    }
    kept
}

#[test]
fn twenty_times_the_budget_is_thinned_to_it_in_every_hour() {
    let kept = run(ALL, &TWENTY_TIMES);
    assert!((kept.share_of_budget() - 1.0).abs() < 0.02, "{kept:?}");
    assert!(
        kept.hours.iter().all(|hour| (0.8..1.2).contains(hour)),
        "{kept:?}"
    );
    assert!(
        (kept.healthy.weight / kept.healthy.sent - 1.0).abs() < 0.1,
        "{kept:?}"
    );
    assert!(kept.errors.share() > 0.97, "{kept:?}");
    assert!(kept.rare.share() > 5.0 * kept.healthy.share(), "{kept:?}");
}

#[test]
fn an_outage_leaves_a_fifth_to_healthy_traces() {
    let outage = Traffic {
        seconds: HOUR,
        pause_ms: 100,
        errors: 50,
        ..TWENTY_TIMES
    };
    let kept = run(ALL, &outage);
    assert!((kept.share_of_budget() - 1.0).abs() < 0.1, "{kept:?}");
    let errors = kept.errors.kept / (kept.errors.kept + kept.healthy.kept + kept.rare.kept);
    assert!((0.72..0.88).contains(&errors), "{kept:?}");
}

/// The moving average of a rate is 0 when each of these traces comes.
#[test]
fn traces_that_come_minutes_apart_stay_within_the_budget() {
    let seldom = Traffic {
        seconds: 7 * DAY,
        pause_ms: 300_000,
        times: 5,
        ..TWENTY_TIMES
    };
    let kept = run(ALL, &seldom);
    assert!(
        (kept.share_of_budget() - 1.0).abs() < 0.1,
        "{}",
        kept.share_of_budget()
    );
}

#[test]
fn a_node_has_the_part_of_its_shards_and_multiplies_a_sampler() {
    let quarter = Traffic {
        seconds: HOUR,
        pause_ms: 50,
        led: 16,
        ..TWENTY_TIMES
    };
    let kept = run(
        "- {name: half, type: probabilistic, sampling_percentage: 50}",
        &quarter,
    );
    assert!((kept.share_of_budget() - 0.25).abs() < 0.02, "{kept:?}");
    assert!(
        (kept.healthy.weight / kept.healthy.sent - 1.0).abs() < 0.2,
        "{kept:?}"
    );
}

#[test]
fn a_tenant_below_its_budget_keeps_everything() {
    let below = Traffic {
        seconds: HOUR,
        pause_ms: 50,
        times: 1,
        ..TWENTY_TIMES
    };
    let kept = run(ALL, &below);
    assert!(kept.healthy.share() > 0.99, "{kept:?}");
}

#[test]
fn an_hourly_burst_within_the_budget_is_kept_whole() {
    let set = set(ALL);
    let mut limiters = Limiters::new(&set);
    for number in 0..100 {
        let trace = TestTrace {
            trace_id: mixed_id(number),
            bytes: 10_000,
            ..TestTrace::default()
        };
        let facts = TraceFacts {
            budget: Some(10_000_000),
            ..trace.facts()
        };
        let hour = number / 20;
        let decision = set.decide(
            &facts,
            &mut limiters,
            UnixNanos(hour * HOUR * UnixNanos::PER_SECOND),
        );
        assert!(
            hour == 0 || decision.probability == CERTAIN,
            "trace {number}"
        );
    }
}

/// Each process keeps its resource of 3 kB for so many traces of 1 kB, and the traffic is five times the budget in spans alone.
#[test]
fn spans_and_each_resource_once_an_hour_add_up_to_the_budget() {
    for traces_of_process in [1, 10, 1_000_000] {
        let (set, budget) = (set(ALL), DAY * 2 * 1_000 / 5);
        let mut limiters = Limiters::new(&set);
        let (mut span_bytes, mut resources) = (0, BTreeSet::new());
        for number in 0..DAY * 2 {
            let process = number / traces_of_process;
            let (resource, mut contexts) = (process.to_le_bytes().repeat(375), Contexts::default());
            contexts.insert(&RawContext {
                resource: &resource,
                ..RawContext::default()
            });
            let trace = TestTrace {
                trace_id: mixed_id(number),
                bytes: 3_000,
                ..TestTrace::default()
            };
            let facts = TraceFacts {
                budget: Some(budget),
                context_bytes: 2_000,
                contexts: Some(&contexts),
                ..trace.facts()
            };
            let now = UnixNanos(number * 500 * UnixNanos::PER_MILLI);
            if set.decide(&facts, &mut limiters, now).verdict == Verdict::Keep {
                span_bytes += 1_000;
                resources.insert((number / 2 / HOUR, process));
            }
        }
        let share = (span_bytes + 3_000 * resources.len()) as f64 / budget as f64;
        assert!(
            (share - 1.0).abs() < 0.03,
            "{share} with {traces_of_process}"
        );
    }
}
