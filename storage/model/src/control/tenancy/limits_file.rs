//! The file of `spandrel tenant apply`: the limits of tiers and tenants.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::limits::{DEFAULT_TIER, OwnLimits};
use crate::ids::TenantId;
use crate::ids::check_tier_name;
use crate::tenant_limit::InvalidLimits;
use crate::yaml::{Out, error_message};

/// The limits of the tiers and tenants that a file names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LimitsFile {
    /// By name.
    pub tiers: BTreeMap<String, OwnLimits>,
    /// By tenant.
    pub tenants: BTreeMap<TenantId, OwnLimits>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Given {
    #[serde(default)]
    tiers: BTreeMap<String, Option<BTreeMap<String, Scalar>>>,
    #[serde(default)]
    tenants: BTreeMap<String, Option<BTreeMap<String, Scalar>>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Scalar {
    Number(u64),
    Text(String),
}

impl LimitsFile {
    /// The file as YAML.
    #[must_use]
    pub fn render(&self) -> String {
        let tiers = self.tiers.iter().map(|(name, own)| line(name, own));
        let tenants = self.tenants.iter();
        let tenants = tenants.map(|(name, own)| line(name.as_str(), own));
        section("tiers", tiers.collect()) + &section("tenants", tenants.collect())
    }

    /// Reads the YAML text of a file.
    ///
    /// # Errors
    /// A message that names the tier or tenant at fault.
    pub fn parse(yaml: &str) -> Result<Self, InvalidLimits> {
        let given: Given =
            serde_saphyr::from_str(yaml).map_err(|error| InvalidLimits(error_message(&error)))?;
        let mut file = Self::default();
        for (name, fields) in given.tiers {
            check_tier_name(&name).map_err(InvalidLimits)?;
            let own =
                read(fields).map_err(|error| InvalidLimits(format!("tier {name}: {error}")))?;
            if own.tier.is_some() {
                let message = format!(
                    "tier {name}: a tier belongs to no other tier; all inherit from `{DEFAULT_TIER}`"
                );
                return Err(InvalidLimits(message));
            }
            file.tiers.insert(name, own);
        }
        for (name, fields) in given.tenants {
            let tenant = name.parse::<TenantId>();
            let tenant = tenant.map_err(|error| InvalidLimits(error.to_string()))?;
            let own =
                read(fields).map_err(|error| InvalidLimits(format!("tenant {name}: {error}")))?;
            file.tenants.insert(tenant, own);
        }
        Ok(file)
    }
}

fn section(name: &str, lines: Vec<(String, Out)>) -> String {
    if lines.is_empty() {
        return String::new();
    }
    Out::Map(vec![(name.to_owned(), Out::Map(lines))]).render()
}

/// The fields of a tier or a tenant. Counts are written as numbers, without their commas.
fn line(name: &str, own: &OwnLimits) -> (String, Out) {
    let tier = own
        .tier
        .iter()
        .map(|tier| ("tier".to_owned(), Out::text(tier)));
    let limits = own.limits.iter().map(|(limit, setting)| {
        let shown = limit.show(*setting).replace(',', "");
        let value = shown.parse::<u64>().map_or(Out::scalar(shown), Out::scalar);
        (limit.name().to_owned(), value)
    });
    (name.to_owned(), Out::Line(tier.chain(limits).collect()))
}

fn read(fields: Option<BTreeMap<String, Scalar>>) -> Result<OwnLimits, InvalidLimits> {
    let mut own = OwnLimits::default();
    for (name, value) in fields.unwrap_or_default() {
        match value {
            Scalar::Number(number) => own.set(&name, &number.to_string())?,
            Scalar::Text(text) => own.set(&name, &text)?,
        }
    }
    Ok(own)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::ClusterSetting;
    use crate::tenancy::{Limit, Setting};

    /// Names were written without quotes, so a tier `1.10` was read back as a number.
    #[test]
    fn names_that_look_like_other_values_are_quoted() {
        let yaml = r#"tiers:
  "1.10": {spans_per_second: 20000, bytes_per_second: 100MB}
tenants:
  "null": {tier: "1.10"}
  team: {}
"#;
        assert_eq!(LimitsFile::parse(yaml).unwrap().render(), yaml);
    }

    #[test]
    fn a_file_names_tiers_and_tenants() {
        let yaml = "
tiers:
  default: {spans_per_second: 20000}
  gold: {bytes_per_second: 100MB, weight: 4}
tenants:
  shop: {tier: gold, queries: 32}
  team:
";
        let file = LimitsFile::parse(yaml).unwrap();
        let gold = &file.tiers["gold"];
        assert_eq!(
            gold.limits[&Limit::BytesPerSecond],
            Setting::Of(100_000_000)
        );
        let shop = &file.tenants[&"shop".parse().unwrap()];
        assert_eq!(shop.describe(), "tier: gold\nqueries: 32");
        assert!(file.tenants[&"team".parse().unwrap()].is_empty());
        assert_eq!(LimitsFile::parse(&file.render()).unwrap(), file);
        for (wrong, rule) in [
            (
                "tiers: {gold: {spans: 1}}",
                "tier gold: there is no limit `spans`",
            ),
            (
                "tenants: {shop: {queries: 0}}",
                "tenant shop: `queries` must not be 0",
            ),
            ("tiers: {gold: {tier: silver}}", "belongs to no other tier"),
            ("tenants: {a b: {}}", "tenant must be"),
            ("tenant: {}", "tenant"),
        ] {
            let refused = LimitsFile::parse(wrong).unwrap_err().to_string();
            assert!(refused.contains(rule), "{refused}");
        }
    }
}
