//! Changes by operators. Their bounds are the same in every version, so that all nodes get the same state.

use std::sync::Arc;

use spandrel_model::ids::{TenantId, UnixNanos};

use super::{in_range, next_version, too_many, unchanged};
use crate::limits::{
    MAX_AUDIT_NOTES, MAX_AUDIT_TEXT_BYTES, MAX_DOCUMENT_BYTES, MAX_DOCUMENT_NAME_BYTES,
    MAX_DOCUMENTS, MAX_DOCUMENTS_BYTES,
};
use crate::state::tenancy::{
    Action, AuditNote, Change, ClusterSecret, Document, DocumentChange, DocumentKey, RESPITE_NANOS,
    Tenancy,
};
use crate::state::{Applied, ClusterState, Conflict};

impl ClusterState {
    pub(super) fn change(&mut self, change: &Change) -> Result<Applied, Conflict> {
        check_note(&change.note)?;
        let applied = match &change.action {
            Action::SetDocuments { changes } => self.set_documents(changes, change.note.at),
            Action::ApplyPolicy(policy) => self.apply_policy(policy),
            Action::SetRetention(retention) => self.set_retention(*retention),
            Action::SetReplication(replication) => self.set_replication(*replication),
            Action::SetAttributes(attributes) => self.set_attributes(attributes),
            Action::CreateTenant(tenant) => self.create_tenant(tenant),
            Action::AdmitNode {
                disk_id,
                addresses,
                zone,
            } => self.admit_node(*disk_id, addresses, zone),
            Action::DeleteTenant { tenant, changes } => {
                self.delete_tenant(tenant, changes, change.note.at)
            }
        }?;
        if applied == Applied::Unchanged {
            return Ok(applied);
        }
        let tenancy = Arc::make_mut(&mut self.tenancy);
        if tenancy.secret == ClusterSecret::default() {
            tenancy.secret = change.secret;
        }
        if change.note.setting.is_empty() {
            return Ok(applied);
        }
        if tenancy.audit.len() >= MAX_AUDIT_NOTES {
            tenancy.audit.pop_front();
        }
        tenancy.audit.push_back(change.note.clone());
        Ok(applied)
    }

    fn delete_tenant(
        &mut self,
        tenant: &TenantId,
        changes: &[DocumentChange],
        at: UnixNanos,
    ) -> Result<Applied, Conflict> {
        // Stored logs may have a deletion of `default` in place of a blank entry, which must change nothing.
        if tenant.as_str() == TenantId::DEFAULT || !self.tenants.contains_key(tenant) {
            let rule = "must be known, and not `default`";
            return Err(Conflict::invalid("tenant", rule));
        }
        self.set_documents(changes, at)?;
        self.tenants.remove(tenant);
        Ok(Applied::Done)
    }

    fn set_documents(
        &mut self,
        changes: &[DocumentChange],
        at: UnixNanos,
    ) -> Result<Applied, Conflict> {
        let mut tenancy = Tenancy::clone(&self.tenancy);
        let mut has_changed = false;
        for change in changes {
            has_changed |= set_document(&mut tenancy, change, at)?;
        }
        if !has_changed {
            return Ok(Applied::Unchanged);
        }
        let documents = tenancy.documents.values();
        let bytes: usize = documents.map(|document| size(document)).sum();
        if bytes > MAX_DOCUMENTS_BYTES {
            return Err(too_many("bytes of documents", MAX_DOCUMENTS_BYTES));
        }
        if tenancy.documents.len() > MAX_DOCUMENTS {
            return Err(too_many("documents", MAX_DOCUMENTS));
        }
        let version = tenancy.changes;
        self.tenancy = Arc::new(tenancy);
        Ok(Applied::Version(version))
    }
}

/// False if the document was like that before.
fn set_document(
    tenancy: &mut Tenancy,
    change: &DocumentChange,
    at: UnixNanos,
) -> Result<bool, Conflict> {
    let key = &change.key;
    check_key(key)?;
    let known = tenancy.documents.get(key);
    let version = known.map_or(0, |known| known.version);
    unchanged(
        &describe(key),
        change.expected_version.into(),
        version.into(),
    )?;
    let before = known.map(|known| &known.text);
    if before == change.text.as_ref() {
        return Ok(false);
    }
    let version = next_version("changes", tenancy.changes, tenancy.changes)?;
    tenancy.changes = version;
    let Some(text) = &change.text else {
        tenancy.documents.remove(key);
        return Ok(true);
    };
    let range = (1, MAX_DOCUMENT_BYTES as u64);
    in_range(&key.kind, " bytes", range, text.len() as u64)?;
    // A second change within the hour must not let deletions forget the text that the first one replaced.
    let previous = match known {
        Some(known) if at.since(known.changed_at) < RESPITE_NANOS => known.previous.clone(),
        _ => before.cloned(),
    };
    let document = Document {
        version,
        text: text.clone(),
        previous,
        changed_at: at,
    };
    tenancy.documents.insert(key.clone(), Arc::new(document));
    Ok(true)
}

fn size(document: &Document) -> usize {
    document.text.len() + document.previous.as_ref().map_or(0, String::len)
}

fn describe(key: &DocumentKey) -> String {
    format!("{} {}", key.kind, key.name)
}

fn check_key(key: &DocumentKey) -> Result<(), Conflict> {
    let range = (1, MAX_DOCUMENT_NAME_BYTES as u64);
    in_range("kind", " bytes", range, key.kind.len() as u64)?;
    in_range("name", " bytes", range, key.name.len() as u64)
}

fn check_note(note: &AuditNote) -> Result<(), Conflict> {
    let texts = [
        &note.by,
        &note.address,
        &note.setting,
        &note.before,
        &note.after,
    ];
    for text in texts {
        let range = (0, MAX_AUDIT_TEXT_BYTES as u64);
        in_range("audit text", " bytes", range, text.len() as u64)?;
    }
    Ok(())
}
