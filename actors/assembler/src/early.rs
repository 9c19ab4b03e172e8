//! Decides traces before they have ended: because the node lacks memory, or because a tenant has too many.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::tenancy::Limit;
use spandrel_model::verdict::Trigger;

use super::entry::{Entry, Phase};
use super::state::{Effects, ShardState, Step};

impl ShardState {
    /// Notes the tenants whose exports wait unread. Their traces are not idle while calls are unanswered, because the node
    /// itself delays the answers.
    pub fn hold_back(&mut self, tenants: &[TenantId]) {
        let numbered = (0..).zip(&self.tenants);
        let held_back = numbered.filter(|(_, tenant)| tenants.contains(tenant));
        self.held_back = held_back.map(|(number, _)| number).collect();
    }

    /// Decides open traces early, until about `bytes` of memory will be freed. The tenants that hold the most for their
    /// weight give way until all hold equally much for it.
    ///
    /// Returns the byte-seconds that this saves: the memory of each trace, times how long it would have stayed open.
    pub fn free_memory(&mut self, bytes: u64, step: &Step<'_>, effects: &mut Effects) -> u64 {
        let mut held = self.sum_open(Entry::memory_bytes);
        let weight = |tenant: u32| step.limits.of(&self.tenants[tenant as usize]).weight();
        let weighted = held.iter().map(|(tenant, held)| (*held, weight(*tenant)));
        let fair = fair_share(weighted.collect(), bytes);
        for (tenant, held) in &mut held {
            *held = held.saturating_sub(fair.saturating_mul(weight(*tenant)));
        }
        self.decide_early(held, Entry::memory_bytes, step, effects)
    }

    /// Decides traces early of the tenants that have more open ones than they may.
    pub fn limit_open_traces(&mut self, step: &Step<'_>, effects: &mut Effects) {
        if !step.limits.has_any(&[Limit::OpenTraces]) {
            return;
        }
        let mut open = self.sum_open(|_| 1);
        for (tenant, open) in &mut open {
            let limits = step.limits.of(&self.tenants[*tenant as usize]);
            let most = limits.value(Limit::OpenTraces).unwrap_or(u64::MAX);
            *open = open.saturating_sub(part_of_shard(most, self.options.router.shards().into()));
        }
        self.decide_early(open, |_| 1, step, effects);
    }

    /// Sums up a measure of the open traces by the number of their tenant.
    fn sum_open(&self, measure: fn(&Entry) -> u64) -> BTreeMap<u32, u64> {
        let mut sums = BTreeMap::new();
        for entry in self.entries().filter(|entry| entry.phase == Phase::Open) {
            *sums.entry(entry.tenant).or_default() += measure(entry);
        }
        sums
    }

    /// Decides open traces until each tenant has lost its `excess`, in the unit of `measure`. Traces with low priority come
    /// first and those with errors last. Then traces that seem complete come first, because a late span costs several times
    /// as much as another, and older ones before younger ones. Returns the sum of their measures, each multiplied by the
    /// seconds that the trace had left.
    fn decide_early(
        &mut self,
        mut excess: BTreeMap<u32, u64>,
        measure: fn(&Entry) -> u64,
        step: &Step<'_>,
        effects: &mut Effects,
    ) -> u64 {
        excess.retain(|_, excess| *excess > 0);
        if !step.decides || excess.is_empty() {
            return 0;
        }
        let mut saved = 0u64;
        let slots = (0u32..).zip(&self.slots);
        let open = slots.filter_map(|(slot, entry)| {
            let entry = entry
                .as_ref()
                .filter(|entry| entry.phase == Phase::Open && excess.contains_key(&entry.tenant))?;
            let set = step.settings.policy(entry.policy_version).set();
            let priority = set.priority(&self.facts(entry, step));
            let lacks_spans = !entry.has_root || entry.unanswered_calls != 0;
            Some(Reverse((
                priority,
                lacks_spans,
                entry.opened_at,
                entry.trace_id,
                slot,
            )))
        });
        // Usually a small part of them is decided, so they are not sorted.
        let mut open: BinaryHeap<_> = open.collect();
        while !excess.is_empty()
            && let Some(Reverse((.., slot))) = open.pop()
        {
            let Some(entry) = self.slots[slot as usize].as_ref() else {
                continue;
            };
            // The last trace of a tenant may be larger than what is left.
            let Some(left) = excess.get_mut(&entry.tenant) else {
                continue;
            };
            *left = left.saturating_sub(measure(entry));
            if *left == 0 {
                excess.remove(&entry.tenant);
            }
            saved = saved.saturating_add(measure(entry).saturating_mul(left_ms(entry, step)));
            self.decide(slot, Trigger::Pressure, step, effects);
        }
        saved / 1_000
    }
}

/// Milliseconds until an open trace is decided, if it gets no more spans.
fn left_ms(entry: &Entry, step: &Step<'_>) -> u64 {
    let set = step.settings.policy(entry.policy_version).set();
    let left = |since, ms: u64| ms.saturating_sub(step.now.since(since) / UnixNanos::PER_MILLI);
    let until_old = left(entry.opened_at, set.decision_max_age_ms());
    if entry.has_root {
        until_old.min(left(entry.last_at, set.decision_idle_ms()))
    } else {
        until_old
    }
}

/// The open traces that a tenant may have in one shard. Traces spread over the shards by chance: a shard may have twice the
/// standard deviation more than the others.
fn part_of_shard(most: u64, shards: u64) -> u64 {
    let part = most.div_ceil(shards.max(1));
    part.saturating_add(2 * part.isqrt())
}

/// The bytes that tenants may keep for each unit of their weight when `freed` bytes of all must go: whoever holds less
/// keeps everything. `held` has the bytes and the weight of each tenant.
fn fair_share(mut held: Vec<(u64, u64)>, freed: u64) -> u64 {
    held.sort_unstable_by_key(|(bytes, weight)| bytes / weight);
    let bytes = held.iter().map(|(bytes, _)| bytes);
    let mut kept = bytes.sum::<u64>().saturating_sub(freed);
    let mut weights: u64 = held.iter().map(|(_, weight)| weight).sum();
    for (bytes, weight) in held {
        let fair = kept / weights;
        if bytes / weight > fair {
            return fair;
        }
        kept = kept.saturating_sub(bytes);
        weights -= weight;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use spandrel_model::batch::SpanKind;
    use spandrel_model::policy::DEFAULT_POLICY;
    use spandrel_model::tenancy::{OwnLimits, Setting, TenantLimits};
    use spandrel_model::verdict::Verdict;

    use super::super::test_shard::{ERRORS_ONLY, TestShard, TestSpan, error_span, span};
    use super::*;
    use crate::limits::MAX_RELEASED_SPANS;

    fn limits(tenant: &str, limit: Limit, value: u64) -> TenantLimits {
        let mut own = OwnLimits::default();
        own.limits.insert(limit, Setting::Of(value));
        TenantLimits::new(&BTreeMap::new(), [(tenant.parse().unwrap(), own)], 3_600)
    }

    /// The number of verdicts for each tenant, which are taken.
    fn decided(shard: &mut TestShard) -> BTreeMap<String, usize> {
        let mut tenants = BTreeMap::new();
        for record in std::mem::take(&mut shard.effects.verdicts) {
            assert_eq!(record.trigger, Trigger::Pressure);
            *tenants.entry(record.tenant.to_string()).or_default() += 1;
        }
        tenants
    }

    #[test]
    fn under_pressure_healthy_traces_are_decided_first() {
        let mut shard = TestShard::new(DEFAULT_POLICY);
        for number in 1..=9 {
            shard.send(number, &[span(1, 0)]);
        }
        shard.pressure = 2;
        let third = shard.state.memory_bytes() / 3;
        shard.step(|state, step, effects| state.free_memory(third, step, effects));
        let decided = decided(&mut shard)["default"];
        assert!((2..9).contains(&decided), "about a third, got {decided}");
        shard.send(20, &[error_span(1, 7)]);
        let kept = shard.commit();
        assert_eq!(
            kept[0].verdict,
            Verdict::Keep,
            "an error is kept under pressure"
        );
    }

    /// The oldest traces were decided first although their spans were still on the way, and each of these was then late.
    #[test]
    fn under_pressure_complete_traces_are_decided_first() {
        let of_kind = |kind, id, parent| TestSpan {
            kind,
            ..span(id, parent)
        };
        let trace = [
            of_kind(SpanKind::Server, 1, 0),
            of_kind(SpanKind::Client, 2, 1),
            of_kind(SpanKind::Server, 3, 2),
        ];
        let mut shard = TestShard::new(ERRORS_ONLY);
        for (number, spans) in (1..).zip([&trace[1..], &trace[..2], &trace[..]]) {
            shard.now = shard.now.plus(1);
            shard.send(number, spans);
        }
        for _ in 0..3 {
            shard.step(|state, step, effects| state.free_memory(1, step, effects));
        }
        let verdicts = shard.effects.verdicts.iter();
        let order = Vec::from_iter(verdicts.map(|record| record.trace_id.0[0]));
        assert_eq!(order, [3, 1, 2]);
    }

    /// Traces seemed idle while their spans waited at the node's door. Those were late then, which slowed the node further.
    #[test]
    fn a_trace_with_an_unanswered_call_waits_while_its_tenant_is_held_back() {
        let mut shard = TestShard::new(ERRORS_ONLY);
        let call = TestSpan {
            kind: SpanKind::Client,
            ..span(2, 1)
        };
        shard.send(1, &[span(1, 0), call.clone()]);
        shard.send(2, &[span(1, 0)]);
        shard.tenant = "other".parse().unwrap();
        shard.send(3, &[span(1, 0), call]);
        for (held_back, decided) in [(vec![TenantId::default()], vec![2, 3]), (vec![], vec![1])] {
            shard.state.hold_back(&held_back);
            shard.wait(15);
            let traces = shard.commit().into_iter().map(|drop| drop.trace_id.0[0]);
            assert_eq!(Vec::from_iter(traces), decided);
        }
    }

    /// Late spans of dropped traces waited to be idle, whatever the pressure, until they had all the credit.
    #[test]
    fn under_pressure_the_late_spans_of_a_small_trace_leave_at_once() {
        let most = u64::from(MAX_RELEASED_SPANS);
        for (spans, pressure, leaves) in [(most, 2, true), (most + 1, 2, false), (1, 1, false)] {
            let mut shard = TestShard::new(ERRORS_ONLY);
            shard.send(1, &Vec::from_iter((1..=spans).map(|id| span(id, id - 1))));
            shard.wait(15);
            shard.commit();
            shard.pressure = pressure;
            shard.send(1, &[span(spans + 1, 1)]);
            shard.confirm();
            let counted =
                Vec::from_iter(shard.commit().iter().map(|drop| u64::from(drop.span_count)));
            assert_eq!(counted, Vec::from_iter(leaves.then_some(spans + 1)));
            assert_eq!(shard.state.traces(), usize::from(!leaves));
        }
    }

    #[test]
    fn the_saved_memory_counts_for_the_time_that_traces_had_left() {
        let policy = spandrel_model::policy::PolicySet::parse(DEFAULT_POLICY, 1).unwrap();
        // A root span, and a span whose root is missing.
        for (parent, wait_ms) in [
            (0, policy.decision_idle_ms()),
            (7, policy.decision_max_age_ms()),
        ] {
            let mut shard = TestShard::new(DEFAULT_POLICY);
            shard.send(1, &[span(1, parent)]);
            let bytes: u64 = shard.state.entries().map(Entry::memory_bytes).sum();
            shard.now = shard.now.plus(UnixNanos::PER_SECOND);
            let saved = shard.step(|state, step, effects| state.free_memory(bytes, step, effects));
            assert_eq!(saved, bytes * (wait_ms - 1_000) / 1_000);
        }
    }

    #[test]
    fn under_pressure_the_largest_tenant_gives_way() {
        let mut shard = TestShard::new(DEFAULT_POLICY);
        for (name, traces) in [("small", 1..3), ("large", 3..19), ("middle", 19..25)] {
            shard.tenant = name.parse().unwrap();
            for number in traces {
                shard.send(number, &[span(1, 0)]);
            }
        }
        shard.pressure = 2;
        let held = shard.state.memory_bytes();
        let mut free = |part: u64, limits: TenantLimits| {
            shard.limits = limits;
            shard.step(|state, step, effects| {
                state.free_memory(held / part, step, effects);
            });
            decided(&mut shard)
        };
        let first = free(4, TenantLimits::default());
        assert_eq!(first.keys().collect::<Vec<_>>(), ["large"]);
        // With a weight of ten, the others hold more for theirs.
        let second = free(12, limits("large", Limit::Weight, 10));
        assert_eq!(second.keys().collect::<Vec<_>>(), ["middle"]);
        let third = free(5, TenantLimits::default());
        assert!(third["large"] > 0 && !third.contains_key("small"));
    }

    #[test]
    fn the_oldest_traces_above_the_limit_are_decided() {
        let mut shard = TestShard::new(DEFAULT_POLICY);
        let most = part_of_shard(4, 1);
        for (name, traces) in [("shop", 1..=12), ("other", 13..=32)] {
            shard.tenant = name.parse().unwrap();
            for number in traces {
                shard.now = shard.now.plus(1);
                shard.send(number, &[span(1, 0)]);
            }
        }
        shard.limits = limits("shop", Limit::OpenTraces, 4);
        shard.step(ShardState::limit_open_traces);
        let verdicts = shard.effects.verdicts.iter();
        let traces: Vec<u8> = verdicts.map(|record| record.trace_id.0[0]).collect();
        let expected: Vec<u8> = (1..=12 - u8::try_from(most).unwrap()).collect();
        assert_eq!(traces, expected);
        assert_eq!(decided(&mut shard).len(), 1);
        shard.step(ShardState::limit_open_traces);
        assert!(shard.effects.verdicts.is_empty());
    }

    #[test]
    fn small_shards_may_have_more_than_their_part() {
        assert_eq!(part_of_shard(64_000, 64), 1_000 + 62);
        assert_eq!(part_of_shard(1_000, 64), 16 + 8);
        assert_eq!(part_of_shard(u64::MAX, 1), u64::MAX);
    }
}
