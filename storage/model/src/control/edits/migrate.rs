//! The form in which releases up to 0.3 could store simple rules in the replicated settings. It is translated to a [`RulesFile`],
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_rules_become_a_file_without_those_that_protect_keys() {
        let rule = |key: &str, action| AttributeRule {
            key: key.to_owned(),
            action,
        };
        let mut stored = Vec::from(PROTECTED.map(|key| rule(key, AttributeAction::Allow)));
        stored.push(rule("user.*", AttributeAction::Hash));
        stored.push(rule("*", AttributeAction::Drop));
        let file = RulesFile::parse("- {key: user.*, do: hash}\n- {key: '*', do: drop}\n");
        assert_eq!(RulesFile::from_legacy(&stored), file.unwrap());
    }
}
