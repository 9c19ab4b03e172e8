//! The sampling policies as a setting.

use super::{ClusterSetting, FileSetting, Kind, StoredSettings, VERSION_0_1, invalid};
use crate::error::PortError;
use crate::otlp::RulesFile;
use crate::policy::PolicySet;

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

    fn link_version(&self) -> u16 {
        VERSION_0_1
    }
}

impl FileSetting for PolicyFile {
    const PATH: &'static str = "/v1/admin/policy";

    fn warnings(&self, cluster: &dyn StoredSettings) -> Vec<String> {
        let rules = RulesFile::in_force(cluster).unwrap_or_default();
        rules.policy_warnings(&self.policies)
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
