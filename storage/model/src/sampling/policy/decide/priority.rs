//! The order in which a node under memory pressure decides traces early: low priority first, errors last.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::TraceFacts;
use super::leaf::{LeafBits, LeafTest};
use crate::ids::TenantId;
use crate::ids::check_tier_name;
use crate::policy::compile::Compiler;
use crate::policy::compile::values::quoted;
use crate::policy::error::PolicyError;
use crate::policy::yaml::fields::Item;

/// Priority of traces with an error.
const ERROR: u8 = 3;
const HIGH: u8 = 2;
const NORMAL: u8 = 1;
const LOW: u8 = 0;

/// The `priorities` of a policy file.
#[derive(Debug, Default)]
pub(crate) struct Priorities {
    tenants: BTreeMap<TenantId, u8>,
    /// By level, highest first: the bit for "a span belongs to one of the services with this level".
    services: Vec<(u8, LeafBits)>,
    /// By level: the bit for "the tenant is of one of the tiers with this level".
    tiers: Vec<(u8, LeafBits)>,
}

impl Priorities {
    pub(crate) fn parse(
        item: Option<Item<'_>>,
        compiler: &mut Compiler,
    ) -> Result<Self, PolicyError> {
        let mut priorities = Self::default();
        let Some(item) = item else {
            return Ok(priorities);
        };
        let mut fields = item.fields()?;
        if let Some(tenants) = fields.optional("tenants") {
            for (entry, level) in tenants.fields()?.rest() {
                let tenant = entry
                    .key
                    .parse()
                    .map_err(|error: crate::ids::InvalidTenant| {
                        PolicyError::new(entry.place, level.path.clone(), error.to_string())
                    })?;
                priorities.tenants.insert(tenant, level_of(&level)?);
            }
        }
        if let Some(services) = fields.optional("services") {
            let mut by_level: BTreeMap<u8, BTreeSet<String>> = BTreeMap::new();
            for (entry, level) in services.fields()?.rest() {
                let names = by_level.entry(level_of(&level)?).or_default();
                names.insert(entry.key.clone());
            }
            for (level, names) in by_level.into_iter().rev() {
                let text = format!("a span is of service {}", quoted(&names));
                let bit = compiler.leaf_bit(&services, &text, LeafTest::Service(names))?;
                priorities.services.push((level, bit));
            }
        }
        if let Some(tiers) = fields.optional("tiers") {
            priorities.tiers = tier_levels(&tiers, compiler)?;
        }
        fields.finish("priorities")?;
        Ok(priorities)
    }

    /// The highest priority among the services of the trace, else that of its tenant.
    pub(crate) fn of(&self, facts: &TraceFacts<'_>) -> u8 {
        if facts.error {
            return ERROR;
        }
        first_level(&self.services, facts.bits)
            .unwrap_or_else(|| self.of_tenant(facts.tenant, facts.bits))
    }

    /// True when a tenant has the priority `low`. `bits` contains those of its tier.
    pub(crate) fn is_low(&self, tenant: &TenantId, bits: LeafBits) -> bool {
        self.of_tenant(tenant, bits) == LOW
    }

    /// The priority of a tenant, else that of its tier, else normal.
    fn of_tenant(&self, tenant: &TenantId, bits: LeafBits) -> u8 {
        let own = self.tenants.get(tenant).copied();
        own.or_else(|| first_level(&self.tiers, bits))
            .unwrap_or(NORMAL)
    }
}

/// The first of the levels whose bit is set.
fn first_level(levels: &[(u8, LeafBits)], bits: LeafBits) -> Option<u8> {
    let found = levels.iter().find(|(_, bit)| bits & bit != 0);
    found.map(|(level, _)| *level)
}

/// Reads `priorities.tiers`, and returns a bit for each level in it.
fn tier_levels(
    tiers: &Item<'_>,
    compiler: &mut Compiler,
) -> Result<Vec<(u8, LeafBits)>, PolicyError> {
    compiler.mentions_tiers = true;
    let mut by_level: BTreeMap<u8, BTreeSet<String>> = BTreeMap::new();
    for (entry, level) in tiers.fields()?.rest() {
        check_tier_name(&entry.key).map_err(|error| {
            PolicyError::new(entry.place, level.path.clone(), error.to_string())
        })?;
        let names = by_level.entry(level_of(&level)?).or_default();
        names.insert(entry.key.clone());
    }
    let with_bit = |(level, names)| Ok((level, compiler.tier_bit(tiers, names)?));
    by_level.into_iter().map(with_bit).collect()
}

fn level_of(item: &Item<'_>) -> Result<u8, PolicyError> {
    match item.text()? {
        "low" => Ok(LOW),
        "normal" => Ok(NORMAL),
        "high" => Ok(HIGH),
        other => Err(item.error(format!("must be low, normal or high, got `{other}`"))),
    }
}
