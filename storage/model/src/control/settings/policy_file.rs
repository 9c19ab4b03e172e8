//! The sampling policies as a setting.

use super::{ClusterSetting, FileSetting, Kind, StoredSettings, invalid};
use crate::edits::RulesFile;
use crate::error::PortError;
use crate::policy::PolicySet;
use crate::tenancy::Tier;

/// A policy file that may be put in force. It is stored as it was written, with its own comments.
pub struct PolicyFile {
    yaml: String,
    /// Its policies.
    pub policies: PolicySet,
}

impl PolicyFile {
    /// Removes the lines `# version N` with which `spandrel policy show` begins a file. They would be wrong in the next
    /// version, and each round of showing and applying would add one.
    #[must_use]
    pub fn without_version(mut yaml: &str) -> &str {
        while let Some((line, rest)) = yaml.split_once('\n')
            && let Some(version) = line.strip_prefix("# version ")
            && version.trim_end().parse::<u32>().is_ok()
        {
            yaml = rest;
        }
        yaml
    }

    /// A warning for each tier that the file names and the cluster does not have.
    #[must_use]
    pub fn tier_warnings(&self, cluster: &dyn StoredSettings) -> Vec<String> {
        let named = self.policies.tiers().names();
        let unknown = named.filter(|tier| !Tier::exists(cluster, tier));
        let warnings = unknown.map(|tier| {
            format!("the sampling policy names tier `{tier}`, which does not exist: correct the name, or define the tier under `tiers:` in a file for `spandrel tenant apply`")
        });
        warnings.collect()
    }
}

impl ClusterSetting for PolicyFile {
    const KIND: Kind = Kind::POLICY;

    fn parse(text: &str) -> Result<Self, PortError> {
        Ok(Self {
            yaml: Self::without_version(text).to_owned(),
            policies: PolicySet::parse_new(text, 0).map_err(invalid::<Self>)?,
        })
    }

    fn print(&self) -> String {
        self.yaml.clone()
    }
}

impl FileSetting for PolicyFile {
    const PATH: &'static str = "/v1/admin/policy";

    fn warnings(&self, cluster: &dyn StoredSettings) -> Vec<String> {
        let rules = RulesFile::in_force(cluster).unwrap_or_default();
        [
            self.tier_warnings(cluster),
            rules.policy_warnings(&self.policies),
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::KEEP_ALL_POLICY;

    /// Only the command removed these lines, so a client of the route stored them.
    #[test]
    fn the_version_that_was_shown_is_not_stored() {
        let own = format!("# version two of ours\n{KEEP_ALL_POLICY}");
        let shown = format!("# version 3\r\n# version 2\n{own}");
        assert_eq!(PolicyFile::parse(&shown).unwrap().print(), own);
    }
}
