//! The plan that a seed gives for a single node: its settings, its processes and how each of them ends.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use spandrel_model::ids::TenantId;
use spandrel_model::policy::DEFAULT_POLICY;

use crate::cold::ColdPlan;
use crate::limits::AMPLE_CREDIT_BYTES;
use crate::random::{Stream, stream};
use crate::strain::Strain;
use crate::workload::PROBE;

/// A retention that no run reaches: 30 days.
pub(crate) const LONG_RETENTION_SECONDS: u64 = 30 * 86_400;
/// Retentions that a run reaches: an hour is the least that the settings allow.
pub(crate) const SHORT_RETENTION_SECONDS: std::ops::Range<u64> = 3_600..3_700;
/// Sizes of a disk whose reserve a large run reaches.
const SMALL_DISK_BYTES: std::ops::Range<u64> = (18 << 20)..(26 << 20);

/// An injected defect, which a checker must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Canary {
    /// Syncs of the journal's files do nothing once the files are made: acknowledged spans vanish at a power loss.
    JournalSyncsLie,
    /// Clusters only: the clients' record claims an acknowledged span that was never sent.
    ClaimedSpan,
    /// Clusters only: the clients' record claims that an acknowledged span of a kept trace was never sent.
    DeniedSpan,
    /// Answers for series count one span of each trace twice.
    SpanCountedTwice,
    /// Answers for series leave one span of each trace out, and claim to be complete.
    SpanNotCounted,
}

/// How a process of the node ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The power fails after this many disk operations, counted from the end of the start.
    PowerAfter(u64),
    /// The power fails after this many disk operations, counted from the beginning of the start.
    PowerInRecovery(u64),
    /// The sync with this number after the start fails; then the power fails too, or the process only restarts.
    FailedSync { syncs: u64, then_power: bool },
    /// The process is killed at its planned end; writes that the system buffers reach the disk.
    Kill,
    /// The process is asked to stop.
    Stop,
}

/// One process of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessPlan {
    /// Milliseconds after which it ends if no fault has ended it.
    pub(crate) length_ms: u64,
    pub(crate) fault: Fault,
    /// Milliseconds until the next one begins.
    pub(crate) pause_ms: u64,
}

/// The policy in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PolicyChoice {
    /// Errors and slow traces, nothing else.
    ErrorsAndSlow,
    /// The policy of a new cluster.
    Default,
}

/// The treatment of linked traces by the policy files other than the default one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FlowPlan {
    /// `traces` and `hops` of the section `flows`, which every third file lacks all the same.
    bounds: Option<(u32, u32)>,
    /// All files of the run have the policy `probes`, which drops some traces of flows.
    pub(crate) vetoes: bool,
}

impl FlowPlan {
    fn of(seed: u64, policy: PolicyChoice) -> Self {
        let mut random = stream(seed, Stream::Flows);
        let bounds = (1 << random.random_range(1..5), random.random_range(1..4));
        Self {
            bounds: random.random_bool(0.8).then_some(bounds),
            vetoes: random.random_bool(0.4) && policy != PolicyChoice::Default,
        }
    }

    /// The end of a policy file, which continues its list of policies.
    fn yaml(self, changes: u64) -> String {
        let veto = self.vetoes.then(|| {
            format!(
                "  - {{name: probes, type: drop, drop_sub_policy: [{{type: string_attribute, key: {PROBE}, values: ['yes']}}, \
                 {{type: not, not_sub_policy: {{type: status_code, status_codes: [ERROR]}}}}]}}\n"
            )
        });
        let bounds = self.bounds.filter(|_| changes % 3 != 2);
        let flows =
            bounds.map(|(traces, hops)| format!("flows: {{traces: {traces}, hops: {hops}}}\n"));
        veto.into_iter().chain(flows).collect()
    }
}

/// The size of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// Small enough for every build.
    Small,
    /// Many more traces over a longer time, and the `Extras`.
    Large,
}

/// Additions of a large plan; a small one has none of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Extras {
    /// Traces of thousands of spans.
    pub(crate) giants: usize,
    /// Milliseconds between two changes of the policy, if it changes while spans arrive.
    pub(crate) reload_every_ms: Option<u64>,
    /// Milliseconds between two promotions of any trace, if there are any.
    pub(crate) promote_every_ms: Option<u64>,
    /// Size of the disk in bytes, if it is so small that its reserve is reached.
    pub(crate) disk_bytes: Option<u64>,
}

/// A run, without its spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub(crate) seed: u64,
    pub(crate) size: Size,
    pub(crate) shards: u16,
    pub(crate) policy: PolicyChoice,
    pub(crate) flows: FlowPlan,
    pub(crate) idle_ms: u64,
    pub(crate) max_age_ms: u64,
    pub(crate) credit_bytes: u64,
    pub(crate) bucket_seconds: u64,
    pub(crate) window_seconds: u64,
    pub(crate) tenants: usize,
    pub(crate) traces: usize,
    /// Milliseconds over which the traces begin.
    pub(crate) span_ms: u64,
    pub(crate) clients: usize,
    /// The processes with faults; the later ones run to the end, with all checks.
    pub(crate) processes: Vec<ProcessPlan>,
    /// Seconds that the node idles after all is decided: beyond the recovery window the journal is trimmed.
    pub(crate) idle_seconds: u64,
    /// The index is deleted before the last start.
    pub(crate) loses_index: bool,
    pub(crate) retention_seconds: u64,
    pub(crate) extras: Extras,
    pub(crate) strain: Strain,
    /// Some requests are no protobuf.
    pub(crate) malformed: bool,
    pub(crate) canary: Option<Canary>,
    pub(crate) cold: Option<ColdPlan>,
}

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let mut random = stream(seed, Stream::Plan);
        let window_seconds = random.random_range(120..200);
        let small_pool = random.random_bool(0.4);
        let policy = if random.random_bool(0.7) {
            PolicyChoice::ErrorsAndSlow
        } else {
            PolicyChoice::Default
        };
        Self {
            seed,
            size: Size::Small,
            shards: 16,
            policy,
            flows: FlowPlan::of(seed, policy),
            idle_ms: random.random_range(1_000..4_000),
            max_age_ms: random.random_range(8_000..20_000),
            credit_bytes: if small_pool {
                random.random_range(80_000..400_000)
            } else {
                AMPLE_CREDIT_BYTES
            },
            bucket_seconds: random.random_range(20..120),
            window_seconds,
            tenants: random.random_range(1..3),
            traces: random.random_range(40..90),
            span_ms: random.random_range(20_000..60_000),
            clients: random.random_range(2..6),
            processes: (0..random.random_range(1..5))
                .map(|_| process(&mut random))
                .collect(),
            idle_seconds: if random.random_bool(0.2) {
                window_seconds + 400
            } else {
                5
            },
            loses_index: random.random_bool(0.5),
            retention_seconds: LONG_RETENTION_SECONDS,
            extras: Extras::default(),
            strain: Strain::of(seed),
            malformed: false,
            canary: None,
            cold: None,
        }
    }

    /// The large plan of a seed, for soaks.
    #[must_use]
    pub fn large(seed: u64) -> Self {
        let small = Self::of(seed);
        let mut random = stream(seed, Stream::LargePlan);
        let mut some = |share: f64, range: std::ops::Range<u64>| {
            let value = random.random_range(range);
            random.random_bool(share).then_some(value)
        };
        let retention = some(0.08, SHORT_RETENTION_SECONDS);
        let extras = Extras {
            giants: usize::try_from(some(0.4, 1..4).unwrap_or_default()).unwrap_or_default(),
            reload_every_ms: some(0.5, 4_000..20_000),
            promote_every_ms: some(0.5, 1_000..5_000),
            disk_bytes: some(0.25, SMALL_DISK_BYTES),
        };
        let idle_seconds = retention
            .map(|retention| retention + small.bucket_seconds + 30)
            .or(some(0.3, 400..900))
            .unwrap_or(5);
        Self {
            size: Size::Large,
            tenants: random.random_range(1..5),
            traces: random.random_range(100..300),
            span_ms: random.random_range(60_000..180_000),
            clients: random.random_range(5..12),
            processes: (0..random.random_range(3..10))
                .map(|_| process(&mut random))
                .collect(),
            credit_bytes: if random.random_bool(0.3) {
                random.random_range(200_000..1_500_000)
            } else {
                AMPLE_CREDIT_BYTES
            },
            retention_seconds: retention.unwrap_or(LONG_RETENTION_SECONDS),
            idle_seconds,
            extras,
            ..small
        }
    }

    /// Adds an injected defect, and ends each process in a way that shows it.
    #[must_use]
    pub fn with_canary(mut self, canary: Canary) -> Self {
        self.canary = Some(canary);
        for process in &mut self.processes {
            process.fault = Fault::PowerAfter(400);
        }
        self
    }

    /// Whether the run lasts until all kept traces have expired.
    pub(crate) fn outlives_retention(&self) -> bool {
        self.retention_seconds < LONG_RETENTION_SECONDS
    }

    /// The retention of a tenant in seconds. In runs that reach it, a tenant may have a tier with a longer one.
    pub(crate) fn retention_of(&self, tenant: &TenantId) -> u64 {
        let name: u64 = tenant.as_str().bytes().map(u64::from).sum();
        let hours = stream(self.seed ^ name << 32, Stream::Retention).random_range(0..3);
        self.retention_seconds + u64::from(self.outlives_retention()) * hours * 3_600
    }

    /// The policy file at the start.
    pub(crate) fn policy_yaml(&self) -> String {
        self.policy_yaml_of(0)
    }

    /// The policy file after this many changes: each keeps errors, and differs in the other traces that it keeps.
    pub(crate) fn policy_yaml_of(&self, changes: u64) -> String {
        let times = format!(
            "decision: {{idle: {}ms, max_age: {}ms}}\n",
            self.idle_ms, self.max_age_ms
        );
        let threshold_ms = 1_000 + changes % 3 * 500;
        let policies = match (self.policy, changes % 2) {
            (PolicyChoice::Default, 0) => return DEFAULT_POLICY.to_owned(),
            (PolicyChoice::Default, _) | (PolicyChoice::ErrorsAndSlow, 0) => {
                times
                    + &format!(
                        "policies:\n\
                   \x20 - {{name: errors, type: status_code, status_codes: [ERROR]}}\n\
                   \x20 - {{name: slow, type: latency, threshold_ms: {threshold_ms}}}\n"
                    )
            }
            (PolicyChoice::ErrorsAndSlow, _) => {
                times
                    + &format!(
                        "policies:\n\
                   \x20 - {{name: many, type: span_count, min_spans: 7}}\n\
                   \x20 - {{name: slow, type: latency, threshold_ms: {threshold_ms}}}\n\
                   \x20 - {{name: errors, type: status_code, status_codes: [ERROR]}}\n\
                   \x20 - {{name: some, type: probabilistic, sampling_percentage: 20}}\n"
                    )
                    + self.tier_policy()
            }
        };
        policies + &self.flows.yaml(changes)
    }

    /// One more policy for the runs in which tenants have tiers; empty for the others.
    fn tier_policy(&self) -> &'static str {
        if !self.outlives_retention() {
            return "";
        }
        "  - {name: tiered, type: and, and_sub_policy: [{type: span_count, min_spans: 4}, \
         {type: not, not_sub_policy: {type: tier, values: [default]}}]}\n"
    }

    /// Milliseconds after the last span until every trace is decided.
    pub(crate) fn quiet_ms(&self) -> u64 {
        let max_age_ms = match self.policy {
            PolicyChoice::Default => 60_000,
            PolicyChoice::ErrorsAndSlow => self.max_age_ms,
        };
        max_age_ms + 5_000
    }
}

fn process(random: &mut ChaCha8Rng) -> ProcessPlan {
    let fault = match random.random_range(0..10) {
        0..4 => Fault::PowerAfter(random.random_range(1..6_000)),
        4..6 => Fault::PowerInRecovery(random.random_range(1..400)),
        6..8 => Fault::FailedSync {
            syncs: random.random_range(1..400),
            then_power: random.random_bool(0.4),
        },
        8 => Fault::Kill,
        _ => Fault::Stop,
    };
    ProcessPlan {
        length_ms: random.random_range(3_000..25_000),
        fault,
        pause_ms: random.random_range(1..4_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use spandrel_model::policy::PolicySet;

    #[test]
    fn every_plan_has_a_valid_policy() {
        for (seed, plan) in
            (0..50).flat_map(|seed| [(seed, Plan::of(seed)), (seed, Plan::large(seed))])
        {
            for changes in 0..4 {
                PolicySet::parse(&plan.policy_yaml_of(changes), 1).unwrap();
            }
            assert!(
                plan.window_seconds * 1_000 > plan.quiet_ms() + 20_000,
                "seed {seed}"
            );
        }
    }
}
