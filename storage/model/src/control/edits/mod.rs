//! The rules of operators for attributes and span names. They change requests before anything is stored.
//!
//! **Invariant.** A value that a rule drops, hashes, masks or cuts is in no byte of the edited request, under whatever
//! key it was sent or would be stored (`secrecy_test.rs`). `docs/reference/rules.md` describes the rules for users.
//!
//! `engine` is the entry, `editor` walks a request, `treatment` decides which rules apply to a value, and `values` applies them.
//! `indexing` has the rules for the value index, which change no request. `credentials` has the built-in rules.

#[cfg(test)]
mod any_request_test;
mod credentials;
mod editor;
mod engine;
#[cfg(test)]
mod engine_test;
mod file;
mod hash;
mod indexing;
mod mask;
mod message;
mod migrate;
mod mistakes;
mod resource;
mod search;
#[cfg(test)]
mod secrecy_test;
mod span;
mod template;
#[cfg(test)]
mod test_support;
mod treatment;
mod values;

use std::collections::BTreeMap;

pub use credentials::BUILT_IN_RULES;
pub use engine::{EditError, Edited, RuleEngine};
pub use file::InvalidRules;
pub use hash::TenantKey;
pub use indexing::{IndexRule, IndexRules};
pub use mask::Mask;
pub use migrate::{AttributeAction, AttributeRule};
pub use template::template;

use crate::error::{ErrorClass, PortError};
use crate::ids::TenantId;
use crate::settings::{ClusterSetting, FileSetting, IndexedKeys, Kind, StoredSettings, invalid};
use hash::HashKind;

/// Keys that no rule changes: without the name of its service nobody finds a trace, and the others say what was changed.
/// [`EARLIER_NAME`] is the exception.
const PROTECTED: [&str; 2] = ["service.name", "spandrel.*"];
/// The attribute with the name that a span had before it was replaced. Only a rule with exactly this key applies to it.
const EARLIER_NAME: &str = "spandrel.name";
/// OpenTelemetry's key for the message of a span's status. Only a rule with exactly this key applies to the message.
const STATUS_MESSAGE: &str = "otel.status_description";
/// The key that stands for the name of a span. A file writes its rules as `name: keep` and `name: {mask: PATTERN}`.
const SPAN_NAME: &str = "spandrel.span_name";

/// The rules of a file, in order. The first one that matches an attribute applies to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RulesFile {
    /// The rules.
    pub rules: Vec<Rule>,
}

/// A rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// Its effect.
    pub edit: Edit,
    /// The tenants that it is for; empty for all.
    pub tenants: Vec<TenantId>,
    /// The services that it is for, by name or by a prefix that ends in `*`; empty for all.
    pub services: Vec<String>,
}

/// The effect of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// Changes attributes with a key.
    Key {
        /// The key, or a prefix that ends in `*`.
        key: String,
        /// The change.
        action: KeyAction,
    },
    /// Adds attributes to resources that lack them.
    Add(BTreeMap<String, String>),
    /// Adds the value of a resource's attribute under another key.
    Copy {
        /// The key of the attribute.
        from: String,
        /// The new key.
        to: String,
    },
    /// Replaces the variable parts of span names.
    NameTemplate,
    /// Keeps stored attributes out of the value index: those with a key, or with a prefix that ends in `*`.
    NoIndex(String),
}

/// The change of an attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyAction {
    /// None, but the built-in rules remove credentials.
    Allow,
    /// None, not even by the built-in rules.
    Keep,
    /// It is not stored.
    Drop,
    /// Its hash is stored, which can be verified by guessing.
    Hash,
    /// Its hash with a secret key of the tenant is stored.
    KeyedHash,
    /// Only so many bytes are stored.
    Truncate(u32),
    /// It gets another key, unless there is an attribute with that one. The rule of that key applies either way.
    Rename(String),
    /// The parts that match are replaced.
    Mask(Mask),
}

impl KeyAction {
    fn allows(&self) -> bool {
        matches!(self, Self::Allow | Self::Keep)
    }

    fn hash_kind(&self) -> Option<HashKind> {
        match self {
            Self::Hash => Some(HashKind::Plain),
            Self::KeyedHash => Some(HashKind::Keyed),
            _ => None,
        }
    }
}

fn matches(pattern: &str, text: impl AsRef<[u8]>) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => text.as_ref().starts_with(prefix.as_bytes()),
        None => pattern.as_bytes() == text.as_ref(),
    }
}

fn is_protected(key: &[u8]) -> bool {
    PROTECTED.iter().any(|protected| matches(protected, key))
}

impl Rule {
    /// Whether it is for this tenant.
    #[must_use]
    pub fn is_for(&self, tenant: &TenantId) -> bool {
        self.tenants.is_empty() || self.tenants.contains(tenant)
    }

    fn is_for_service(&self, service: &str) -> bool {
        let mut patterns = self.services.iter();
        self.services.is_empty() || patterns.any(|pattern| matches(pattern, service))
    }

    /// The pattern and the action of a rule for keys.
    fn key_and_action(&self) -> Option<(&str, &KeyAction)> {
        match &self.edit {
            Edit::Key { key, action } => Some((key, action)),
            _ => None,
        }
    }

    fn matches_key(&self, wanted: &str) -> bool {
        self.key_and_action()
            .is_some_and(|(key, _)| matches(key, wanted))
    }
}

impl ClusterSetting for RulesFile {
    const KIND: Kind = Kind::RULES;

    fn parse(text: &str) -> Result<Self, PortError> {
        Self::parse(text).map_err(invalid::<Self>)
    }

    fn print(&self) -> String {
        self.render()
    }

    fn check(&self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        self.check_search_keys(IndexedKeys::of(cluster).keys())
            .map_err(invalid::<Self>)
    }
}

impl FileSetting for RulesFile {
    const PATH: &'static str = "/v1/admin/rules";

    fn warnings(&self, cluster: &dyn StoredSettings) -> Vec<String> {
        let policy = cluster.current(Kind::POLICY);
        self.warnings_in_cluster(&cluster.tenants(), &policy.text)
    }

    fn check_no_loss(&self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        let in_force = cluster.current(Kind::RULES).text;
        if !self.rules.is_empty() || in_force.is_empty() || in_force == self.render() {
            return Ok(());
        }
        let message = "the file is empty and would remove all rules, so that what they hide is stored from then on; confirm it with --i-accept-loss";
        Err(PortError::new(ErrorClass::Invalid, "loss", message))
    }
}
