//! Head sampling: the probabilities that samplers in programs ask for.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::{ErrorClass, PortError};
use crate::ids::TenantId;
use crate::settings::{
    ClusterSetting, Difference, Kind, StoredSettings, Update, from_json, invalid, to_json,
};

/// The lowest probability: a service that sends less has too few traces to steer by.
const MIN_PROBABILITY: f64 = 0.0001;

/// What the samplers of a service, or of all services of a tenant, should keep.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SamplingGoal {
    /// This part of the traces, 0.0001 to 1.
    Probability(f64),
    /// As many traces a second, in the whole cluster.
    Target(f64),
}

impl SamplingGoal {
    /// Checks the value.
    ///
    /// # Errors
    /// The rule, for people.
    pub fn checked(self) -> Result<Self, String> {
        match self {
            Self::Probability(value) if !(MIN_PROBABILITY..=1.0).contains(&value) => Err(format!(
                "the probability must be from {MIN_PROBABILITY} to 1, got {value}"
            )),
            Self::Target(value) if !(0.01..=1e9).contains(&value) => Err(format!(
                "the target must be from 0.01 to 1e9 traces a second, got {value}"
            )),
            goal => Ok(goal),
        }
    }

    /// The update that sets or removes the goal of a service. An empty name means all other services.
    ///
    /// # Errors
    /// `NotFound` for an unknown tenant, or when there is no goal to remove; `Invalid` for a value out of range.
    pub fn update(
        cluster: &dyn StoredSettings,
        tenant: &TenantId,
        service: &str,
        goal: Option<Self>,
    ) -> Result<Update, PortError> {
        cluster.check_tenant(tenant)?;
        // The tenant's other goals are not checked: a later version may have stored one that this version would refuse.
        let checked = goal.map(Self::checked).transpose();
        let goal = checked.map_err(invalid::<ServiceGoals>)?;
        let mut goals = ServiceGoals::named(cluster, tenant.as_str()).unwrap_or_default();
        let before = match goal {
            Some(goal) => goals.insert(service.to_owned(), goal),
            None => goals.remove(service),
        };
        if goal.is_none() && before.is_none() {
            let message = format!("the samplers of tenant `{tenant}` have no such setting");
            return Err(PortError::new(ErrorClass::NotFound, "no_sampling", message));
        }
        let describe = |goal: Option<Self>| match goal {
            Some(Self::Probability(value)) => format!("probability {value}"),
            Some(Self::Target(value)) => format!("target {value}"),
            None => String::new(),
        };
        let goals = (!goals.is_empty()).then_some(&goals);
        let mut update = Update::named(cluster, tenant.as_str(), goals)?;
        update.difference = Difference {
            setting: format!("sampling {tenant} {service}").trim_end().to_owned(),
            before: describe(before),
            after: describe(goal),
        };
        Ok(update)
    }
}

/// The goals of one tenant, by service; an empty name means all other services.
pub type ServiceGoals = BTreeMap<String, SamplingGoal>;

/// The goals of all tenants.
pub type SamplingGoals = BTreeMap<TenantId, ServiceGoals>;

impl ClusterSetting for ServiceGoals {
    const KIND: Kind = Kind::SAMPLING;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}

/// The goal for a service.
#[must_use]
pub fn goal_of(goals: &SamplingGoals, tenant: &TenantId, service: &str) -> Option<SamplingGoal> {
    let services = goals.get(tenant)?;
    services.get(service).or_else(|| services.get("")).copied()
}

/// The next probability for a target, from the last one and the traces a second that arrived with it. It changes by a
/// factor of two at most, because programs follow slowly.
#[must_use]
pub fn steer(last: f64, target: f64, arrived: f64) -> f64 {
    let wanted = if arrived > 0.0 {
        last * target / arrived
    } else {
        1.0
    };
    let near = wanted.clamp(last / 2.0, last * 2.0);
    near.clamp(MIN_PROBABILITY, 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Stored;

    #[test]
    fn a_service_is_steered_to_its_target() {
        for offered in [10.0, 500.0, 20_000.0] {
            let mut probability = 1.0;
            for _ in 0..20 {
                probability = steer(probability, 50.0, offered * probability);
            }
            let arrives = offered * probability;
            let expected = f64::min(offered, 50.0);
            assert!((arrives - expected).abs() < 0.01, "{arrives} of {offered}");
        }
        assert!((steer(0.1, 50.0, 0.0) - 0.2).abs() < 1e-9);
        assert!(steer(MIN_PROBABILITY, 0.01, 1e9) >= MIN_PROBABILITY);
    }

    #[test]
    fn goals_are_checked_and_found() {
        assert!(SamplingGoal::Probability(0.0).checked().is_err());
        assert!(SamplingGoal::Target(f64::NAN).checked().is_err());
        let (all, cart) = (SamplingGoal::Target(50.0), SamplingGoal::Probability(0.1));
        let shop: TenantId = "shop".parse().unwrap();
        let services = [(String::new(), all), ("cart".to_owned(), cart)].into();
        let goals = SamplingGoals::from([(shop.clone(), services)]);
        assert_eq!(goal_of(&goals, &shop, "cart"), Some(cart));
        assert_eq!(goal_of(&goals, &shop, "other"), Some(all));
        assert_eq!(goal_of(&goals, &TenantId::default(), "cart"), None);
        let text = serde_json::to_string(&all).unwrap();
        assert_eq!(text, r#"{"target":50.0}"#);
    }

    /// A cluster in which every tenant has the goals of this text.
    struct WithGoals(&'static str);

    impl StoredSettings for WithGoals {
        fn stored(&self, _: Kind, _: &str) -> Option<Stored> {
            let text = self.0.to_owned();
            Some(Stored { version: 1, text })
        }

        fn texts(&self, _: Kind) -> Vec<(&str, &str)> {
            Vec::new()
        }

        fn tenants(&self) -> Vec<TenantId> {
            Vec::new()
        }

        fn has_tenant(&self, _: &TenantId) -> bool {
            true
        }

        fn shards(&self) -> u16 {
            1
        }
    }

    /// All goals of the tenant were checked, so one from a later version blocked every change.
    #[test]
    fn only_the_goal_that_changes_is_checked() {
        let cluster = WithGoals(r#"{"later":{"probability":0.0}}"#);
        let set = |goal| SamplingGoal::update(&cluster, &TenantId::default(), "cart", Some(goal));
        assert_eq!(
            set(SamplingGoal::Target(5.0)).unwrap().text.unwrap(),
            r#"{"cart":{"target":5.0},"later":{"probability":0.0}}"#
        );
        let refused = set(SamplingGoal::Probability(0.0)).unwrap_err();
        assert_eq!(refused.class, ErrorClass::Invalid);
    }
}
