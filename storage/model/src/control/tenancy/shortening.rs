//! Finds the tenants for which a change of limits lowers a limit that deletes traces.

use std::fmt;

use super::{EffectiveLimits, Limit, LimitsFile, Origin, OwnLimits, Setting};
use crate::ids::TenantId;

/// The retention of a tenant becomes shorter, or its limit on stored bytes lower.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortening {
    /// The tenant.
    pub tenant: TenantId,
    /// One of [`Self::LIMITS`].
    pub limit: Limit,
    /// The new value, in seconds or bytes.
    pub value: u64,
    before: Setting,
    origin: Origin,
}

impl Shortening {
    /// The limits by which stored traces are deleted.
    pub const LIMITS: [Limit; 2] = [Limit::Retention, Limit::StoredBytes];

    /// The shortenings among `tenants` when `change` replaces parts of `stored`. The cluster keeps `cluster_seconds`.
    #[must_use]
    pub fn find(
        tenants: Vec<TenantId>,
        stored: &LimitsFile,
        change: &LimitsFile,
        cluster_seconds: u64,
    ) -> Vec<Self> {
        let none = OwnLimits::default();
        let old_tier = |name: &str| stored.tiers.get(name);
        let new_tier = |name: &str| change.tiers.get(name).or(old_tier(name));
        let mut found = Vec::new();
        for tenant in tenants {
            let own = stored.tenants.get(&tenant).unwrap_or(&none);
            let old = EffectiveLimits::of(own, old_tier, cluster_seconds);
            let own = change.tenants.get(&tenant).unwrap_or(own);
            let new = EffectiveLimits::of(own, new_tier, cluster_seconds);
            for limit in Self::LIMITS {
                let is_lower = |value: &u64| *value < old.value(limit).unwrap_or(u64::MAX);
                found.extend(new.value(limit).filter(is_lower).map(|value| Self {
                    tenant: tenant.clone(),
                    limit,
                    value,
                    before: old.get(limit).0,
                    origin: new.get(limit).1.clone(),
                }));
            }
        }
        found
    }
}

impl fmt::Display for Shortening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let before = self.limit.show(self.before);
        let after = self.limit.show(Setting::Of(self.value));
        let (tenant, origin) = (&self.tenant, &self.origin);
        let (change, lost) = match self.limit {
            Limit::Retention => ("shortens the retention", "traces and archives older than"),
            _ => ("lowers stored_bytes", "oldest hours beyond"),
        };
        write!(
            f,
            "this change {change} of tenant `{tenant}` from {before} to {after} ({origin}), which deletes its {lost} {after}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = "{tiers: {gold: {retention: 90d}, free: {stored_bytes: 1GB}}, tenants: {own: {retention: 400d}, tiered: {tier: gold}}}";

    #[test]
    fn lower_limits_are_found_wherever_they_come_from() {
        let cases: [(&str, &[&str]); 10] = [
            (STORED, &[]),
            ("tenants: {plain: {tier: gold}}", &[]),
            ("tenants: {own: {retention: 2d}}", &["own retention"]),
            ("tiers: {gold: {retention: 2d}}", &["tiered retention"]),
            ("tenants: {own: {queries: 32}}", &["own retention"]),
            ("tenants: {tiered: {}}", &["tiered retention"]),
            ("tiers: {gold: {queries: 32}}", &["tiered retention"]),
            (
                "tenants: {plain: {stored_bytes: 1GB}}",
                &["plain stored_bytes"],
            ),
            (
                "tenants: {tiered: {tier: free}}",
                &["tiered retention", "tiered stored_bytes"],
            ),
            (
                "{tiers: {default: {retention: 2d}}, tenants: {own: {}}}",
                &["own retention", "plain retention"],
            ),
        ];
        for (yaml, expected) in cases {
            let tenants = ["own", "plain", "tiered"].map(|name| name.parse().unwrap());
            let [stored, change] = [STORED, yaml].map(|text| LimitsFile::parse(text).unwrap());
            let found = Shortening::find(tenants.into(), &stored, &change, 7 * 86_400);
            let found = found
                .iter()
                .map(|lower| format!("{} {}", lower.tenant, lower.limit.name()));
            assert_eq!(found.collect::<Vec<_>>(), expected, "{yaml}");
        }
    }
}
