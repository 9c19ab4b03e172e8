//! The leader of the settings computes the sampling probabilities from what all nodes have seen.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use spandrel_model::ids::NodeId;
use spandrel_model::tenancy::{SamplingGoal, SamplingGoals, goal_of, steer};
use spandrel_runtime::limits::{
    MAX_STEERED_SERVICES, SAMPLER_FOLLOW_MS, SHARE_LEASE_MS, STEERING_MS,
};
use spandrel_runtime::samplers::{SampledService, ServiceKey};
use tokio::time::Instant;

/// What the nodes have seen, and the last probabilities.
#[derive(Default)]
pub(super) struct Steering {
    reports: BTreeMap<NodeId, Seen>,
    probabilities: HashMap<ServiceKey, f64>,
    last: Option<Instant>,
}

impl Steering {
    /// Takes the report of a node, and returns all probabilities.
    pub(super) fn report(
        &mut self,
        node: NodeId,
        seen: Vec<SampledService>,
        goals: &SamplingGoals,
        now: Instant,
    ) -> Vec<(ServiceKey, f64)> {
        // A new leader waits too: at first it knows one node only.
        let last = *self.last.get_or_insert(now);
        let passed = now.duration_since(last);
        let have_followed = passed > Duration::from_millis(SAMPLER_FOLLOW_MS);
        let earlier = self.reports.remove(&node).filter(|_| have_followed);
        self.reports.insert(node, Seen::new(seen, now, earlier));
        if passed >= Duration::from_millis(STEERING_MS) {
            self.last = Some(now);
            self.steer(goals, now);
        }
        let probabilities = self.probabilities.iter();
        probabilities
            .map(|(key, value)| (key.clone(), *value))
            .collect()
    }

    fn steer(&mut self, goals: &SamplingGoals, now: Instant) {
        let lease = Duration::from_millis(SHARE_LEASE_MS);
        self.reports
            .retain(|_, seen| now.duration_since(seen.at) < lease);
        let mut services: HashMap<&ServiceKey, Sum> = HashMap::new();
        for one in self.reports.values().flat_map(|seen| &seen.services) {
            if services.len() < MAX_STEERED_SERVICES || services.contains_key(&one.key) {
                services.entry(&one.key).or_default().add(one);
            }
        }
        let next = services.into_iter().filter_map(|(key, sum)| {
            let Some(SamplingGoal::Target(target)) = goal_of(goals, &key.0, &key.1) else {
                return None;
            };
            // Without a sampler that follows, a lower probability would meet the first one that does.
            let probability = match sum.is_followed {
                true => steer(sum.probability, target, sum.arrived),
                false => 1.0,
            };
            Some((key.clone(), probability))
        });
        self.probabilities = next.collect();
    }
}

/// The last report of a node, with the mean rates of several reports.
struct Seen {
    at: Instant,
    reports: u32,
    services: Vec<SampledService>,
}

impl Seen {
    fn new(mut services: Vec<SampledService>, at: Instant, earlier: Option<Self>) -> Self {
        let reports = earlier.as_ref().map_or(1, |earlier| earlier.reports + 1);
        let earlier = earlier.into_iter().flat_map(|earlier| earlier.services);
        let means: HashMap<ServiceKey, f64> = earlier.map(|one| (one.key, one.arrived)).collect();
        for one in &mut services {
            let mean = means.get(&one.key).copied().unwrap_or_default();
            one.arrived = mean + (one.arrived - mean) / f64::from(reports);
        }
        Self {
            at,
            reports,
            services,
        }
    }
}

/// What all nodes have seen of a service.
struct Sum {
    arrived: f64,
    is_followed: bool,
    /// The lowest that a node tells samplers: one that has just started says 1.
    probability: f64,
}

impl Default for Sum {
    fn default() -> Self {
        Self {
            arrived: 0.0,
            is_followed: false,
            probability: 1.0,
        }
    }
}

impl Sum {
    fn add(&mut self, seen: &SampledService) {
        self.arrived += seen.arrived;
        self.is_followed |= seen.is_followed;
        self.probability = self.probability.min(seen.probability);
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::TenantId;
    use spandrel_model::tenancy::Recent;

    use super::*;

    fn goals(tenant: &TenantId) -> SamplingGoals {
        let services = [(String::new(), SamplingGoal::Target(50.0))].into();
        [(tenant.clone(), services)].into()
    }

    #[test]
    fn a_program_that_sends_batches_stays_near_its_target() {
        let key: ServiceKey = ("shop".parse().unwrap(), "cart".to_owned());
        let (goals, begun) = (goals(&key.0), Instant::now());
        let (mut steering, mut told, mut used) = (Steering::default(), 1.0, 1.0_f64);
        let mut arrived = Recent::default();
        for tenth in 0..40_000 {
            let now = Duration::from_millis(tenth * 100);
            if tenth % 600 == 0 {
                used = told;
            }
            // 1,000 traces a second, sent every 5.1 seconds.
            if tenth % 51 == 0 {
                arrived.add(5_100.0 * used, now);
            }
            if tenth % 10 == 0 {
                let seen = SampledService {
                    key: key.clone(),
                    arrived: arrived.per_second(now),
                    is_followed: true,
                    probability: told,
                };
                let answer = steering.report(NodeId(1), vec![seen], &goals, begun + now);
                told = answer.first().map_or(told, |(_, value)| *value);
            }
            assert!(
                tenth < 7_000 || (used - 0.05).abs() < 0.005,
                "{now:?}: {used}"
            );
        }
    }

    /// Samplers that ask once a minute reach the target and stay there, also when another node begins to lead.
    #[tokio::test(start_paused = true)]
    async fn a_service_on_two_nodes_is_steered_to_its_target() {
        let key: ServiceKey = ("shop".parse().unwrap(), "cart".to_owned());
        let goals = goals(&key.0);
        let (mut steering, mut told, mut used) = (Steering::default(), 1.0, 1.0);
        for second in 0..3_000_u32 {
            if second % 60 == 0 {
                used = told;
            }
            if second == 2_000 {
                steering = Steering::default();
            }
            for node in 1..=2 {
                let seen = SampledService {
                    key: key.clone(),
                    arrived: 500.0 * used,
                    is_followed: second >= 500 && node == 1,
                    probability: told,
                };
                let now = Instant::now();
                let answer = steering.report(NodeId(node), vec![seen], &goals, now);
                told = answer.first().map_or(told, |(_, value)| *value);
            }
            match second {
                0..500 => assert!((used - 1.0_f64).abs() < 1e-9, "{second}: {used}"),
                500..1_200 => {}
                _ => assert!((used - 0.05).abs() < 1e-6, "{second}: {used}"),
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}
