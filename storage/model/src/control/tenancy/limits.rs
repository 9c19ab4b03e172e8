//! The limits of tenants. Each is inherited by itself: from the tenant, its tier, the tier `default`, or the program.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::shares::RateLimit;
use crate::error::PortError;
use crate::ids::TenantId;
use crate::ids::check_tier_name;
use crate::settings::{ClusterSetting, Kind, Retention, StoredSettings};
use crate::tenant_limit::{InvalidLimits, Limit, Setting, UNLIMITED};

/// The limits that a tenant or a tier sets itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnLimits {
    /// The tier of a tenant; `None` for the tier `default`, and for tiers.
    pub tier: Option<String>,
    /// The limits.
    pub limits: BTreeMap<Limit, Setting>,
    /// Fields that a later version has written.
    unknown: Map<String, Value>,
}

impl OwnLimits {
    /// Reads a stored document. A text that is none has no limits.
    #[must_use]
    pub fn from_json(text: &str) -> Self {
        let mut own = Self::default();
        let fields: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
        for (name, value) in fields {
            let setting = match &value {
                Value::String(word) if word == UNLIMITED => Some(Setting::Unlimited),
                value => value.as_u64().map(Setting::Of),
            };
            match (Limit::named(&name), setting, &value) {
                (Some(limit), Some(setting), _) => drop(own.limits.insert(limit, setting)),
                (None, _, Value::String(tier)) if name == "tier" => own.tier = Some(tier.clone()),
                _ => drop(own.unknown.insert(name, value)),
            }
        }
        own
    }

    /// Sets a field by its name: a limit, or the tier.
    ///
    /// # Errors
    /// The rule that name or value break, for people.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), InvalidLimits> {
        if name == "tier" {
            self.tier = Some(check_tier_name(value).map_err(InvalidLimits)?.to_owned());
            return Ok(());
        }
        let limit = Limit::named(name).ok_or_else(|| unknown(name))?;
        self.limits.insert(limit, limit.parse(value)?);
        Ok(())
    }

    /// Removes a field, so that it is inherited.
    ///
    /// # Errors
    /// The names that there are.
    pub fn unset(&mut self, name: &str) -> Result<(), InvalidLimits> {
        if name == "tier" {
            self.tier = None;
            return Ok(());
        }
        let limit = Limit::named(name).ok_or_else(|| unknown(name))?;
        self.limits.remove(&limit);
        Ok(())
    }

    /// True when everything is inherited.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl ClusterSetting for OwnLimits {
    const KIND: Kind = Kind::TENANT;

    fn parse(text: &str) -> Result<Self, PortError> {
        Ok(Self::from_json(text))
    }

    fn print(&self) -> String {
        let mut fields = self.unknown.clone();
        if let Some(tier) = &self.tier {
            fields.insert("tier".to_owned(), tier.clone().into());
        }
        for (limit, setting) in &self.limits {
            let value = match setting {
                Setting::Of(value) => Value::from(*value),
                Setting::Unlimited => UNLIMITED.into(),
            };
            fields.insert(limit.name().to_owned(), value);
        }
        Value::Object(fields).to_string()
    }

    fn check(&self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        match self.limits.get(&Limit::Retention) {
            Some(Setting::Of(seconds)) => Retention(*seconds).check(cluster),
            _ => Ok(()),
        }
    }

    fn check_after(&self, stored: &Self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        if self.limits.get(&Limit::Retention) == stored.limits.get(&Limit::Retention) {
            return Ok(());
        }
        self.check(cluster)
    }

    /// The fields as people read them, one a line.
    fn describe(&self) -> String {
        let tier = self.tier.iter().map(|tier| format!("tier: {tier}"));
        let limits = self.limits.iter();
        let limits =
            limits.map(|(limit, value)| format!("{}: {}", limit.name(), limit.show(*value)));
        tier.chain(limits).collect::<Vec<_>>().join("\n")
    }

    fn read(text: Option<&str>) -> Option<Self> {
        Some(text.map(Self::from_json).unwrap_or_default())
    }
}

/// The limits of a tier. Unlike a tenant, a tier exists only once they are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tier(pub OwnLimits);

impl Tier {
    /// Whether a tenant can be of the tier with this name. The tier `default` exists without stored limits.
    #[must_use]
    pub fn exists(cluster: &dyn StoredSettings, name: &str) -> bool {
        name == DEFAULT_TIER || Self::named(cluster, name).is_some()
    }
}

impl ClusterSetting for Tier {
    const KIND: Kind = Kind::TIER;

    fn parse(text: &str) -> Result<Self, PortError> {
        OwnLimits::parse(text).map(Self)
    }

    fn print(&self) -> String {
        self.0.print()
    }

    fn check(&self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        self.0.check(cluster)
    }

    fn check_after(&self, stored: &Self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        self.0.check_after(&stored.0, cluster)
    }

    fn describe(&self) -> String {
        self.0.describe()
    }
}

fn unknown(name: &str) -> InvalidLimits {
    let names = Limit::ALL.map(Limit::name).join(", ");
    InvalidLimits(format!(
        "there is no limit `{name}`: it must be tier, {names}"
    ))
}

/// The source of a limit that is in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The tenant itself.
    Tenant,
    /// A tier.
    Tier(String),
    /// The retention of the cluster.
    Cluster,
    /// The program.
    BuiltIn,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tenant => f.write_str("tenant"),
            Self::Tier(name) => write!(f, "tier {name}"),
            Self::Cluster => f.write_str("cluster"),
            Self::BuiltIn => f.write_str("built-in"),
        }
    }
}

/// The limits in force for a tenant, with their origins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveLimits {
    /// The tier that the tenant names.
    tier: Option<String>,
    limits: BTreeMap<Limit, (Setting, Origin)>,
}

impl EffectiveLimits {
    /// The limits of a tenant. `tier` looks up the limits of a tier; `retention_seconds` is the retention of the cluster.
    pub fn of<'a>(
        own: &OwnLimits,
        tier: impl Fn(&str) -> Option<&'a OwnLimits>,
        retention_seconds: u64,
    ) -> Self {
        let named = own.tier.as_deref().filter(|name| *name != DEFAULT_TIER);
        let tiers = named.into_iter().chain([DEFAULT_TIER]);
        let tiers: Vec<(&str, &OwnLimits)> =
            tiers.filter_map(|name| Some((name, tier(name)?))).collect();
        let inherit = |limit: Limit| {
            if let Some(setting) = own.limits.get(&limit) {
                return (*setting, Origin::Tenant);
            }
            let from_tier = tiers.iter().find_map(|(name, tier)| {
                let setting = tier.limits.get(&limit)?;
                Some((*setting, Origin::Tier((*name).to_owned())))
            });
            let origin = match limit {
                Limit::Retention => Origin::Cluster,
                _ => Origin::BuiltIn,
            };
            from_tier.unwrap_or_else(|| (limit.built_in(retention_seconds), origin))
        };
        Self {
            tier: own.tier.clone(),
            limits: Limit::ALL.map(|limit| (limit, inherit(limit))).into(),
        }
    }

    /// The tier of the tenant.
    #[must_use]
    pub fn tier(&self) -> &str {
        self.tier.as_deref().unwrap_or(DEFAULT_TIER)
    }

    /// The value of a limit and its origin.
    #[must_use]
    pub fn get(&self, limit: Limit) -> (Setting, &Origin) {
        let known = self.limits.get(&limit);
        known.map_or((Setting::Unlimited, &Origin::BuiltIn), |(value, origin)| {
            (*value, origin)
        })
    }

    /// Whether spans or bytes a second are limited.
    #[must_use]
    pub fn limits_rate(&self) -> bool {
        self.is_limited(Limit::RATES)
    }

    /// One of [`Limit::RATES`] in a cluster of so many nodes; `None` if it is unlimited.
    #[must_use]
    #[allow(clippy::cast_precision_loss)] // rates
    pub fn rate(&self, limit: Limit, nodes: usize) -> Option<RateLimit> {
        Some(RateLimit {
            per_second: self.value(limit)?.max(1) as f64,
            burst_seconds: self.value(Limit::Burst).unwrap_or(1) as f64,
            nodes,
        })
    }

    /// The weight of the tenant; at least 1.
    #[must_use]
    pub fn weight(&self) -> u64 {
        self.value(Limit::Weight).unwrap_or(1).max(1)
    }

    /// Whether the size of traces is limited.
    #[must_use]
    pub fn limits_traces(&self) -> bool {
        self.is_limited([Limit::TraceSpans, Limit::TraceBytes])
    }

    fn is_limited(&self, limits: [Limit; 2]) -> bool {
        let mut limits = limits.into_iter();
        limits.any(|limit| self.value(limit).is_some())
    }

    /// The value of a limit; `None` if it is unlimited.
    #[must_use]
    pub fn value(&self, limit: Limit) -> Option<u64> {
        match self.get(limit).0 {
            Setting::Of(value) => Some(value),
            Setting::Unlimited => None,
        }
    }
}

/// The tier of tenants that name none.
pub const DEFAULT_TIER: &str = "default";

/// The limits in force for all tenants.
#[derive(Debug)]
pub struct TenantLimits {
    tenants: HashMap<TenantId, Arc<EffectiveLimits>>,
    /// The limits of all others.
    others: Arc<EffectiveLimits>,
    /// The limits that at least one tenant has.
    used: BTreeSet<Limit>,
}

impl Default for TenantLimits {
    fn default() -> Self {
        Self::new(&BTreeMap::new(), [], u64::MAX)
    }
}

impl TenantLimits {
    /// Combines the limits of tiers and tenants.
    pub fn new(
        tiers: &BTreeMap<String, OwnLimits>,
        tenants: impl IntoIterator<Item = (TenantId, OwnLimits)>,
        retention_seconds: u64,
    ) -> Self {
        let tier = |name: &str| tiers.get(name);
        let effective =
            |own: &OwnLimits| Arc::new(EffectiveLimits::of(own, tier, retention_seconds));
        let tenants = tenants.into_iter();
        let tenants: HashMap<_, _> = tenants
            .map(|(tenant, own)| (tenant, effective(&own)))
            .collect();
        let others = effective(&OwnLimits::default());
        let used = Limit::ALL.into_iter().filter(|limit| {
            let mut all = tenants.values().chain([&others]);
            all.any(|limits| limits.value(*limit).is_some())
        });
        Self {
            used: used.collect(),
            tenants,
            others,
        }
    }

    /// The limits of a tenant.
    #[must_use]
    pub fn of(&self, tenant: &TenantId) -> &Arc<EffectiveLimits> {
        self.tenants.get(tenant).unwrap_or(&self.others)
    }

    /// How long the traces of a tenant are stored, in seconds.
    #[must_use]
    pub fn retention(&self, tenant: &TenantId) -> u64 {
        self.of(tenant).value(Limit::Retention).unwrap_or(u64::MAX)
    }

    /// The different retentions of the tenants in seconds, that of tenants without limits of their own included.
    #[must_use]
    pub fn retentions(&self) -> BTreeSet<u64> {
        let all = self.tenants.values().chain([&self.others]);
        all.map(|limits| limits.value(Limit::Retention).unwrap_or(u64::MAX))
            .collect()
    }

    /// Whether any tenant has one of these limits.
    #[must_use]
    pub fn has_any(&self, limits: &[Limit]) -> bool {
        limits.iter().any(|limit| self.used.contains(limit))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn wrong_names_are_refused() {
        let mut own = OwnLimits::default();
        let refused = own.set("span_per_second", "1").unwrap_err();
        assert!(refused.to_string().contains("spans_per_second"));
        assert!(own.set("tier", "a b").is_err());
    }

    fn own() -> impl Strategy<Value = OwnLimits> {
        let setting = prop_oneof![Just(Setting::Unlimited), (1..9_u64).prop_map(Setting::Of)];
        let limits =
            prop::collection::btree_map(prop::sample::select(&Limit::ALL[..]), setting, 0..4);
        let tier = prop::option::of(prop::sample::select(&["gold", "default", "gone"][..]));
        (tier, limits).prop_map(|(tier, limits)| OwnLimits {
            tier: tier.map(str::to_owned),
            limits,
            ..OwnLimits::default()
        })
    }

    #[test]
    fn fields_of_later_versions_are_kept() {
        let text = r#"{"burst":"soon","index":["order.id"],"queries":32,"tier":"gold"}"#;
        let mut own = OwnLimits::from_json(text);
        assert_eq!(own.print(), text);
        own.unset("queries").unwrap();
        assert!(own.print().contains("order.id") && own.tier.is_some());
        assert!(OwnLimits::from_json("7").is_empty());
    }

    proptest! {
        #[test]
        fn documents_round_trip(own in own()) {
            prop_assert_eq!(OwnLimits::from_json(&own.print()), own);
        }

        /// In other systems, one override of a tenant lifts all its other limits.
        #[test]
        fn each_limit_is_inherited_by_itself(tenant in own(), gold in own(), default in own()) {
            let tier = |name: &str| match name {
                "gold" => Some(&gold),
                "default" => Some(&default),
                _ => None,
            };
            let effective = EffectiveLimits::of(&tenant, tier, 604_800);
            let is_gold = tenant.tier.as_deref() == Some("gold");
            for limit in Limit::ALL {
                let expected = tenant
                    .limits
                    .get(&limit)
                    .or_else(|| gold.limits.get(&limit).filter(|_| is_gold))
                    .or_else(|| default.limits.get(&limit))
                    .copied();
                let (setting, origin) = effective.get(limit);
                prop_assert_eq!(setting, expected.unwrap_or(limit.built_in(604_800)));
                let is_built_in = matches!(origin, Origin::BuiltIn | Origin::Cluster);
                prop_assert_eq!(expected.is_none(), is_built_in);
            }
        }
    }
}
