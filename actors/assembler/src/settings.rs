//! The current settings in compiled form: the rules for scanning requests, and the policies that decide traces.

use std::sync::Arc;

use spandrel_model::added_keys::STANDARD_KEYS;
use spandrel_model::interest::Interests;
use spandrel_model::otlp::ScanRules;
use spandrel_model::policy::{BoundPolicy, PolicySet};

use crate::limits::MAX_LIVE_POLICIES;
use crate::symbols::SharedTexts;

/// One version of the compiled settings. A batch of spans keeps a reference to the version that it was scanned with,
/// because the numbers of its attribute keys belong to that version.
pub struct CompiledSettings {
    rules: ScanRules,
    /// Oldest first. The last one is in force; the others decide the entries that were opened under them.
    policies: Vec<BoundPolicy>,
    indexed_keys: Vec<String>,
    keys_version: u32,
    /// All shards that use these settings take their texts from here.
    pub(crate) texts: SharedTexts,
}

impl CompiledSettings {
    /// Compiles the settings. `policies` are the sets that entries may refer to, oldest first, with the set in force
    /// last. If there are more than [`MAX_LIVE_POLICIES`], the oldest ones are ignored.
    #[must_use]
    pub fn new(indexed_keys: &[String], policies: &[Arc<PolicySet>]) -> Self {
        let live = &policies[policies.len().saturating_sub(MAX_LIVE_POLICIES)..];
        let interests = Interests::new(STANDARD_KEYS, live.iter().flat_map(|set| set.keys()));
        let added = indexed_keys.iter().map(String::as_str).collect();
        let whole = live.iter().flat_map(|set| set.whole_keys());
        let interests = Arc::new(interests.with_added(added).with_whole(whole));
        let policies = live.iter().map(|set| set.bind(&interests)).collect();
        Self {
            rules: ScanRules::new(interests),
            policies,
            indexed_keys: indexed_keys.to_vec(),
            keys_version: 0,
            texts: SharedTexts::default(),
        }
    }

    /// Settings that only decide: spans are scanned for the keys of this policy set, and for none that a search needs.
    #[must_use]
    pub fn for_deciding(set: &Arc<PolicySet>) -> Self {
        let interests = Arc::new(Interests::new([], set.keys()).with_whole(set.whole_keys()));
        Self {
            policies: vec![set.bind(&interests)],
            rules: ScanRules::new(interests),
            indexed_keys: Vec::new(),
            keys_version: 0,
            texts: SharedTexts::default(),
        }
    }

    /// Sets the version of the indexed keys.
    #[must_use]
    pub fn with_keys_version(self, keys_version: u32) -> Self {
        Self {
            keys_version,
            ..self
        }
    }

    /// Versions of the policy and the indexed keys in force. They only increase.
    #[must_use]
    pub fn versions(&self) -> (u32, u32) {
        (self.current().set().version(), self.keys_version)
    }

    /// The keys that new segments of the search index get. Older data may lack any of them.
    #[must_use]
    pub fn indexed_keys(&self) -> &[String] {
        &self.indexed_keys
    }

    /// Whether a key is one of the [`Self::indexed_keys`].
    #[must_use]
    pub fn is_indexed(&self, key: &str) -> bool {
        self.indexed_keys.iter().any(|indexed| indexed == key)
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
