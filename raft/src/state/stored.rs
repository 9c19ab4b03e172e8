//! Translates between the state and the settings of the model. A setting is a document, except for four whose forms
//! are older: the policy, the retention, the number of replicas and the attribute rules.

use std::str::FromStr;

use spandrel_model::edits::RulesFile;
use spandrel_model::ids::TenantId;
use spandrel_model::settings::{Kind, Stored, StoredSettings, Update};

use super::apply::next_version;
use super::tenancy::{Action, Document, DocumentChange, DocumentKey};
use super::{ClusterState, Conflict, PolicyChange, ReplicationChange, RetentionChange};

/// The start of the first line of the rules' document, which ends in their version.
const VERSION_LINE: &str = "# version ";

impl StoredSettings for ClusterState {
    fn stored(&self, kind: Kind, name: &str) -> Option<Stored> {
        let (version, text) = match (kind, self.document(kind, name)) {
            (Kind::POLICY, _) => (self.policy.version, self.policy.yaml.clone()),
            (Kind::RETENTION, _) => (0, self.retention_seconds.to_string()),
            (Kind::REPLICATION, _) => (0, self.replication.to_string()),
            (Kind::RULES, None) => {
                let rules = RulesFile::from_legacy(&self.attributes.rules);
                (self.attributes.version, rules.render())
            }
            (Kind::RULES, Some(document)) => numbered(&document.text)
                .unwrap_or_else(|| (document.version, document.text.clone())),
            (_, Some(document)) => (document.version, document.text.clone()),
            (_, None) => return None,
        };
        Some(Stored { version, text })
    }

    fn texts(&self, kind: Kind) -> Vec<(&str, &str)> {
        let documents = self.tenancy.of_kind(kind.stored_as);
        let texts = documents.map(|(name, document)| (name, document.text.as_str()));
        texts.collect()
    }

    fn tenants(&self) -> Vec<TenantId> {
        self.tenants.keys().cloned().collect()
    }

    fn has_tenant(&self, tenant: &TenantId) -> bool {
        self.tenants.contains_key(tenant)
    }

    fn shards(&self) -> u16 {
        self.shards
    }
}

/// The version in the first line of a text, and the rest.
fn numbered(text: &str) -> Option<(u32, String)> {
    let (version, rest) = text.strip_prefix(VERSION_LINE)?.split_once('\n')?;
    Some((version.parse().ok()?, rest.to_owned()))
}

/// The value of a setting that is a number.
fn number<T: FromStr>(kind: Kind, text: &str) -> Result<T, Conflict> {
    text.parse()
        .map_err(|_| Conflict::invalid(kind.label, "must be a number"))
}

impl ClusterState {
    /// The document of a setting, if it has one.
    #[must_use]
    pub fn document(&self, kind: Kind, name: &str) -> Option<&Document> {
        let name = kind.document_name(name);
        self.tenancy
            .document(kind.stored_as, name)
            .map(AsRef::as_ref)
    }

    /// The action that stores all of these updates or none. An update of the policy, the retention or the number of
    /// replicas must come alone.
    ///
    /// # Errors
    /// The rules have changed since their update was made, or a setting that must be a number is none.
    pub fn action(&self, updates: &[Update]) -> Result<Action, Conflict> {
        Ok(match updates {
            [update] if update.kind == Kind::POLICY => Action::ApplyPolicy(PolicyChange {
                expected_version: update.replaced.version,
                yaml: update.text.clone().unwrap_or_default(),
            }),
            [update] if update.kind == Kind::RETENTION => Action::SetRetention(RetentionChange {
                expected_seconds: number(update.kind, &update.replaced.text)?,
                seconds: number(update.kind, update.text.as_deref().unwrap_or_default())?,
            }),
            [update] if update.kind == Kind::REPLICATION => {
                Action::SetReplication(ReplicationChange {
                    expected: number(update.kind, &update.replaced.text)?,
                    replication: number(update.kind, update.text.as_deref().unwrap_or_default())?,
                })
            }
            _ => Action::SetDocuments {
                changes: self.document_changes(updates)?,
            },
        })
    }

    /// The changes for updates of settings that are documents.
    ///
    /// # Errors
    /// The rules have changed since their update was made.
    pub fn document_changes(&self, updates: &[Update]) -> Result<Vec<DocumentChange>, Conflict> {
        let changes = updates.iter().map(|update| self.document_change(update));
        changes.collect()
    }

    fn document_change(&self, update: &Update) -> Result<DocumentChange, Conflict> {
        let (kind, version) = (update.kind, update.replaced.version);
        let mut change = DocumentChange {
            key: DocumentKey::new(kind.stored_as, kind.document_name(&update.name)),
            expected_version: version,
            text: update.text.clone(),
        };
        if kind == Kind::RULES {
            // The rules count their versions themselves, across both of their forms.
            let next = next_version("rules version", version, self.current(kind).version)?;
            change.expected_version = self.document(kind, "").map_or(0, |known| known.version);
            change.text = change
                .text
                .map(|yaml| format!("{VERSION_LINE}{next}\n{yaml}"));
        }
        Ok(change)
    }
}
