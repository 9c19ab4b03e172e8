//! The object `settings`: all that a new cluster needs beside the archives. It has no token and no secret of the cluster.

use spandrel_model::edits::AttributeRule;
use spandrel_model::ids::TenantId;
use spandrel_model::varint::put_varint;

use super::codec::{self, Format};
use super::error::ArchiveError;
use crate::wire::{Wire, put_bytes};

const FORMAT: Format = Format {
    magic: *b"SPDRLSET",
    version: 1,
    what: "copy of the settings",
};

/// A document of the replicated settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedDocument {
    /// Its kind.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// Its text.
    pub text: String,
}

/// The settings of a cluster in its store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedSettings {
    /// The key of the hash that routes traces to shards. Archives are read by shard, so a new cluster needs the same.
    pub routing_key: u64,
    /// The number of shards.
    pub shards: u16,
    /// The replicas of each shard.
    pub replication: u8,
    /// The retention of the cluster in seconds.
    pub retention_seconds: u64,
    /// Hours are archived and moved.
    pub is_enabled: bool,
    /// The age in seconds at which hours move.
    pub after_seconds: u64,
    /// The sampling policies.
    pub policy_yaml: String,
    /// The attribute rules in their legacy form.
    pub legacy_rules: Vec<AttributeRule>,
    /// The tenants, sorted.
    pub tenants: Vec<TenantId>,
    /// All other settings, sorted by kind and name.
    pub documents: Vec<SavedDocument>,
}

fn text(wire: &mut Wire<'_>) -> Option<String> {
    String::from_utf8(wire.minimal_bytes()?.to_vec()).ok()
}

impl SavedSettings {
    /// The bytes of the object.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        FORMAT.encode(|out| {
            out.extend_from_slice(&self.routing_key.to_le_bytes());
            put_varint(out, self.shards.into());
            put_varint(out, self.replication.into());
            put_varint(out, self.retention_seconds);
            out.push(self.is_enabled.into());
            put_varint(out, self.after_seconds);
            put_bytes(out, self.policy_yaml.as_bytes());
            // Only a map whose keys are not texts can fail.
            put_bytes(
                out,
                &serde_json::to_vec(&self.legacy_rules).unwrap_or_default(),
            );
            put_varint(out, self.tenants.len() as u64);
            for tenant in &self.tenants {
                codec::put_tenant(out, tenant);
            }
            put_varint(out, self.documents.len() as u64);
            for SavedDocument { kind, name, text } in &self.documents {
                for field in [kind, name, text] {
                    put_bytes(out, field.as_bytes());
                }
            }
        })
    }

    /// Decodes the object.
    ///
    /// # Errors
    /// When the bytes are damaged, or of a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self, ArchiveError> {
        FORMAT.decode(bytes, |wire| {
            Some(Self {
                routing_key: wire.u64()?,
                shards: codec::number(wire)?,
                replication: codec::number(wire)?,
                retention_seconds: wire.minimal_varint()?,
                is_enabled: wire.byte()? != 0,
                after_seconds: wire.minimal_varint()?,
                policy_yaml: text(wire)?,
                legacy_rules: serde_json::from_slice(wire.minimal_bytes()?).ok()?,
                tenants: codec::list(wire, codec::tenant)?,
                documents: codec::list(wire, |wire| {
                    Some(SavedDocument {
                        kind: text(wire)?,
                        name: text(wire)?,
                        text: text(wire)?,
                    })
                })?,
            })
        })
    }
}
