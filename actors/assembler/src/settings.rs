//! The current settings in compiled form: the rules for scanning requests, and the policies that decide traces.

use std::sync::Arc;

use spandrel_model::interest::Interests;
use spandrel_model::otlp::ScanRules;
use spandrel_model::policy::{BoundPolicy, PolicySet};

use crate::limits::MAX_LIVE_POLICIES;

/// One version of the compiled settings. A batch of spans keeps a reference to the version that it was scanned with,
/// because the numbers of its attribute keys belong to that version.
pub struct CompiledSettings {
    rules: ScanRules,
    /// Oldest first. The last one is in force; the others decide the entries that were opened under them.
    policies: Vec<BoundPolicy>,
    attributes_version: u32,
}

impl CompiledSettings {
    /// Compiles the settings. `policies` are the sets that entries may refer to, oldest first, with the set in force
    /// last. If there are more than [`MAX_LIVE_POLICIES`], the oldest ones are ignored.
    #[must_use]
    pub fn new(allowlist: &[String], policies: &[Arc<PolicySet>]) -> Self {
        let live = &policies[policies.len().saturating_sub(MAX_LIVE_POLICIES)..];
        let interests = Arc::new(Interests::new(
            allowlist.iter().map(String::as_str),
            live.iter().flat_map(|set| set.keys()),
        ));
        let policies = live.iter().map(|set| set.bind(&interests)).collect();
        Self {
            rules: ScanRules::new(interests),
            policies,
            attributes_version: 0,
        }
    }

    /// Sets the version of the attribute settings.
    #[must_use]
    pub fn with_attributes_version(self, attributes_version: u32) -> Self {
        Self {
            attributes_version,
            ..self
        }
    }

    /// Versions of the policy and the attribute settings in force. They only increase.
    #[must_use]
    pub fn versions(&self) -> (u32, u32) {
        (self.current().set().version(), self.attributes_version)
    }

    /// The rules for scanning requests.
    #[must_use]
    pub fn rules(&self) -> &ScanRules {
        &self.rules
    }

    /// The policy set in force.
    ///
    /// Never: there is at least one policy set.
    #[must_use]
    pub fn current(&self) -> &BoundPolicy {
        #[allow(clippy::expect_used)] // every caller of `new` passes the set in force
        self.policies.last().expect("an epoch has a policy set")
    }

    /// The policy set with this version, or else the oldest one.
    #[must_use]
    pub fn policy(&self, version: u32) -> &BoundPolicy {
        let found = self
            .policies
            .iter()
            .rev()
            .find(|policy| policy.set().version() == version);
        found
            .or(self.policies.first())
            .unwrap_or_else(|| self.current())
    }

    /// The policy sets, oldest first.
    pub fn sets(&self) -> impl Iterator<Item = &Arc<PolicySet>> {
        self.policies.iter().map(BoundPolicy::set)
    }
}
