//! The form in which 0.1 stores simple rules in the replicated settings. It is translated from and to a [`RulesFile`],
//! and never applied as it is.

use serde::{Deserialize, Serialize};

use super::{Edit, KeyAction, PROTECTED, Rule, RulesFile};

/// One stored rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttributeRule {
    /// An attribute key, or a prefix that ends in `*`.
    pub key: String,
    /// The action for matching attributes.
    pub action: AttributeAction,
}

/// The action of a stored rule. Persisted: variants are never reordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum AttributeAction {
    /// [`KeyAction::Allow`].
    Allow,
    /// [`KeyAction::Drop`].
    Drop,
    /// [`KeyAction::Hash`].
    Hash,
    /// [`KeyAction::Truncate`].
    Truncate {
        /// Most bytes that are stored.
        max_bytes: u32,
    },
}

impl RulesFile {
    /// The rules in the form that all versions of the program know; `None` if that form cannot express them.
    #[must_use]
    pub fn to_legacy(&self) -> Option<Vec<AttributeRule>> {
        if self.rules.is_empty() {
            return Some(Vec::new());
        }
        let protected = PROTECTED.map(|key| AttributeRule {
            key: key.to_owned(),
            action: AttributeAction::Allow,
        });
        let mut rules = Vec::from(protected);
        for rule in &self.rules {
            let (key, action) = rule.key_and_action()?;
            let action = match action {
                KeyAction::Allow => AttributeAction::Allow,
                KeyAction::Drop => AttributeAction::Drop,
                KeyAction::Hash => AttributeAction::Hash,
                KeyAction::Truncate(max_bytes) => AttributeAction::Truncate {
                    max_bytes: *max_bytes,
                },
                KeyAction::KeyedHash | KeyAction::Rename(_) | KeyAction::Mask(_) => return None,
            };
            if !rule.tenants.is_empty() || !rule.services.is_empty() {
                return None;
            }
            let key = key.to_owned();
            rules.push(AttributeRule { key, action });
        }
        Some(rules)
    }

    /// The file for stored rules, without the leading ones that protect keys.
    #[must_use]
    pub fn from_legacy(rules: &[AttributeRule]) -> Self {
        let protects = |(rule, key): (&AttributeRule, &str)| {
            rule.action == AttributeAction::Allow && rule.key == key
        };
        let protected = rules.iter().zip(PROTECTED);
        let protected = protected.take_while(|pair| protects(*pair)).count();
        let rules = rules.iter().skip(protected).map(|rule| Rule {
            edit: Edit::Key {
                key: rule.key.clone(),
                action: match rule.action {
                    AttributeAction::Allow => KeyAction::Allow,
                    AttributeAction::Drop => KeyAction::Drop,
                    AttributeAction::Hash => KeyAction::Hash,
                    AttributeAction::Truncate { max_bytes } => KeyAction::Truncate(max_bytes),
                },
            },
            tenants: Vec::new(),
            services: Vec::new(),
        });
        Self {
            rules: rules.collect(),
        }
    }
}
