//! Settings about tenants and access. They are documents that the Raft group stores without reading them, so a new kind
//! of setting needs no new format.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use spandrel_model::ids::{TenantId, UnixNanos};

use super::NodeAddresses;
use super::settings::{AttributesChange, PolicyChange, ReplicationChange, RetentionChange};

/// The documents, and the record of changes. Empty until the first [`Change`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenancy {
    /// Random, drawn by the first change.
    pub secret: ClusterSecret,
    /// Counts the changes of documents. Each changed document gets the number as its version.
    pub changes: u32,
    /// The documents.
    pub documents: BTreeMap<DocumentKey, Arc<Document>>,
    /// The last changes, the newest at the end; at most [`MAX_AUDIT_NOTES`](crate::limits::MAX_AUDIT_NOTES).
    pub audit: VecDeque<AuditNote>,
}

impl Tenancy {
    /// True before the first change.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// A document; `None` if there is no such one.
    #[must_use]
    pub fn document(&self, kind: &str, name: &str) -> Option<&Arc<Document>> {
        self.documents.get(&DocumentKey::new(kind, name))
    }

    /// All documents of a kind, with their names.
    pub fn of_kind<'a>(
        &'a self,
        kind: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Arc<Document>)> {
        let from = DocumentKey::new(kind, "");
        let documents = self.documents.range(from..);
        documents
            .take_while(move |(key, _)| key.kind == kind)
            .map(|(key, document)| (key.name.as_str(), document))
    }
}

/// A secret that all nodes know and no client. `Debug` hides it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSecret(pub [u8; 32]);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(..)")
    }
}

/// The kind and the name of a document, such as `tenant` and `shop`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DocumentKey {
    /// The kind.
    pub kind: String,
    /// The name, unique among those of the kind.
    pub name: String,
}

impl DocumentKey {
    /// The key of a document.
    #[must_use]
    pub fn new(kind: &str, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
        }
    }
}

/// For this long after a change, deletions respect the earlier text too: an hour.
pub const RESPITE_NANOS: u64 = 3_600 * UnixNanos::PER_SECOND;

/// A setting as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    /// Higher than that of every earlier change of any document.
    pub version: u32,
    /// The text, in JSON.
    pub text: String,
    /// The text before the last change, or before several with less than [`RESPITE_NANOS`] between them; `None` if there
    /// was no document.
    pub previous: Option<String>,
    /// The time of the last change, by the clock of the node that proposed it.
    pub changed_at: UnixNanos,
}

/// The change of a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentChange {
    /// Its kind and name.
    pub key: DocumentKey,
    /// Its version, as the proposer has seen it; 0 if there was none.
    pub expected_version: u32,
    /// The text from now on; `None` deletes the document.
    pub text: Option<String>,
}

/// One change, for operators. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditNote {
    /// When, by the clock of the node that proposed it.
    pub at: UnixNanos,
    /// Name of the token, or `loopback`.
    pub by: String,
    /// Address of the client.
    pub address: String,
    /// The changed setting, such as `tenant shop`. A note without one is not recorded.
    pub setting: String,
    /// The setting before, shortened; empty if there was none.
    pub before: String,
    /// The setting from then on, shortened; empty if it was deleted.
    pub after: String,
}

/// A change by an operator, with its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Random: the secret of a cluster that has none yet.
    pub secret: ClusterSecret,
    /// The record.
    pub note: AuditNote,
    /// The change.
    pub action: Action,
}

/// The changes that operators make. Persisted: variants are only ever appended, never reordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Changes documents: all of them or none. The caller has checked the texts.
    SetDocuments {
        /// The changes, at most one for each document.
        changes: Vec<DocumentChange>,
    },
    /// Puts a policy document in force.
    ApplyPolicy(PolicyChange),
    /// Changes the retention.
    SetRetention(RetentionChange),
    /// Changes the attribute rules in their legacy form.
    SetAttributes(AttributesChange),
    /// Makes a tenant known; a known one is left as it is.
    CreateTenant(TenantId),
    /// Removes a tenant and changes documents: all of that or nothing.
    DeleteTenant {
        /// The tenant; not `default`.
        tenant: TenantId,
        /// The changes, at most one for each document.
        changes: Vec<DocumentChange>,
    },
    /// Changes the number of replicas.
    SetReplication(ReplicationChange),
    /// Makes a node a member, as [`Command::AdmitNode`](super::Command::AdmitNode) does without a record.
    AdmitNode {
        /// Random id of its data directory.
        disk_id: u64,
        /// Its addresses.
        addresses: NodeAddresses,
        /// Its zone.
        zone: String,
    },
}
