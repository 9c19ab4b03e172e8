//! Finds the tenants whose retention a change of limits shortens, and whether the change says so itself.

use std::fmt;

use super::{DEFAULT_TIER, EffectiveLimits, Limit, LimitsFile, Origin, OwnLimits, Setting};
use crate::ids::TenantId;

/// The retention of a tenant becomes shorter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortening {
    /// The tenant.
    pub tenant: TenantId,
    /// The change does not write the new value: it leaves a retention out, or puts the tenant into another tier.
    pub is_side_effect: bool,
    before: Setting,
    after: Setting,
    origin: Origin,
}

impl Shortening {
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
        let written = |tier: Option<&OwnLimits>| tier?.limits.get(&Limit::Retention).copied();
        let seconds = |limits: &EffectiveLimits| limits.value(Limit::Retention).unwrap_or(u64::MAX);
        let found = tenants.into_iter().filter_map(|tenant| {
            let own = stored.tenants.get(&tenant).unwrap_or(&none);
            let old = EffectiveLimits::of(own, old_tier, cluster_seconds);
            let new = EffectiveLimits::of(
                change.tenants.get(&tenant).unwrap_or(own),
                new_tier,
                cluster_seconds,
            );
            let ((before, source), (after, origin)) =
                (old.get(Limit::Retention), new.get(Limit::Retention));
            let had_default = *source == Origin::Cluster
                || matches!(source, Origin::Tier(name) if name == DEFAULT_TIER);
            let is_named = match origin {
                Origin::Tenant => true,
                Origin::Tier(name) => {
                    written(old_tier(name)) != Some(after) && (source == origin || had_default)
                }
                Origin::Cluster | Origin::BuiltIn => false,
            };
            (seconds(&new) < seconds(&old)).then(|| Self {
                tenant,
                is_side_effect: !is_named,
                before,
                after,
                origin: origin.clone(),
            })
        });
        found.collect()
    }
}

impl fmt::Display for Shortening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [before, after] = [self.before, self.after].map(|value| Limit::Retention.show(value));
        let (tenant, origin) = (&self.tenant, &self.origin);
        write!(
            f,
            "this change shortens the retention of tenant `{tenant}` from {before} to {after} ({origin}), which deletes its traces and archives older than {after}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = "{tiers: {gold: {retention: 90d}, free: {retention: 1d}}, tenants: {own: {retention: 400d}, tiered: {tier: gold}}}";

    #[test]
    fn only_a_retention_that_the_change_writes_is_no_side_effect() {
        let cases: [(&str, &[(&str, bool)]); 11] = [
            (STORED, &[]),
            ("tenants: {plain: {tier: gold}}", &[]),
            ("tenants: {own: {retention: 2d}}", &[("own", false)]),
            ("tiers: {gold: {retention: 2d}}", &[("tiered", false)]),
            (
                "{tiers: {new: {retention: 2d}}, tenants: {plain: {tier: new}}}",
                &[("plain", false)],
            ),
            ("tenants: {own: {queries: 32}}", &[("own", true)]),
            ("tenants: {tiered: {}}", &[("tiered", true)]),
            ("tiers: {gold: {queries: 32}}", &[("tiered", true)]),
            (
                "{tiers: {free: {retention: 1d}}, tenants: {plain: {tier: free}}}",
                &[("plain", true)],
            ),
            (
                "{tiers: {new: {retention: 2d}}, tenants: {tiered: {tier: new}}}",
                &[("tiered", true)],
            ),
            (
                "{tiers: {default: {retention: 2d}}, tenants: {own: {}}}",
                &[("own", true), ("plain", false)],
            ),
        ];
        for (yaml, expected) in cases {
            let tenants = ["own", "plain", "tiered"].map(|name| name.parse().unwrap());
            let [stored, change] = [STORED, yaml].map(|text| LimitsFile::parse(text).unwrap());
            let found = Shortening::find(tenants.into(), &stored, &change, 7 * 86_400);
            let found = found
                .iter()
                .map(|one| (one.tenant.as_str(), one.is_side_effect));
            assert_eq!(found.collect::<Vec<_>>(), expected, "{yaml}");
        }
    }
}
