//! The order in which a node under memory pressure decides traces early: low priority first, errors last.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::TraceFacts;
use super::leaf::{LeafBits, LeafTest};
use crate::ids::TenantId;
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
        fields.finish("priorities")?;
        Ok(priorities)
    }

    /// The highest priority among the services of the trace, else that of its tenant, else normal.
    pub(crate) fn of(&self, facts: &TraceFacts<'_>) -> u8 {
        if facts.error {
            return ERROR;
        }
        let mut services = self.services.iter();
        services
            .find(|(_, bit)| facts.bits & bit != 0)
            .map(|(level, _)| *level)
            .or_else(|| self.tenants.get(facts.tenant).copied())
            .unwrap_or(NORMAL)
    }

    pub(crate) fn is_low(&self, tenant: &TenantId) -> bool {
        self.tenants.get(tenant) == Some(&LOW)
    }
}

fn level_of(item: &Item<'_>) -> Result<u8, PolicyError> {
    match item.text()? {
        "low" => Ok(LOW),
        "normal" => Ok(NORMAL),
        "high" => Ok(HIGH),
        other => Err(item.error(format!("must be low, normal or high, got `{other}`"))),
    }
}
