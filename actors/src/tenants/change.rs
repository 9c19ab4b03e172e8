//! Replicates the changes of operators, with a record of each.

use std::sync::Arc;

use spandrel_link::CHANGES_SINCE;
use spandrel_model::error::PortError;
use spandrel_model::ids::NodeId;
use spandrel_model::tenancy::Author;
use spandrel_raft::limits::MAX_AUDIT_TEXT_BYTES;
use spandrel_raft::state::tenancy::{
    Action, AuditNote, Change, ClusterSecret, Document, DocumentChange, DocumentKey,
};
use spandrel_raft::{Applied, Command, Conflict, ProposeError};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{Env, REQUIRED_VERSION, required_version};

use crate::membership::Member;

/// Proposes changes.
#[derive(Clone)]
pub(crate) struct Changes {
    pub(crate) env: Env,
    pub(crate) member: Member,
}

/// A change of a setting, and its texts for the record.
pub(crate) struct Edit<'a> {
    /// The setting, such as `tenant shop`.
    pub(crate) setting: String,
    pub(crate) before: &'a str,
    pub(crate) after: &'a str,
    pub(crate) action: Action,
}

impl Changes {
    /// Replicates a change. Returns once this node has applied it.
    pub(crate) async fn propose(
        &self,
        author: &Author,
        edit: Edit<'_>,
    ) -> Result<Applied, PortError> {
        let (before, after) = differing_lines(edit.before, edit.after);
        let note = AuditNote {
            at: self.env.now(),
            by: match author.token.is_empty() {
                true => "loopback".to_owned(),
                false => shorten(&author.token),
            },
            address: shorten(&author.address),
            setting: shorten(&edit.setting),
            before: shorten(&before),
            after: shorten(&after),
        };
        let command = self.command(note.clone(), edit.action)?;
        let response = match self.member.settings.propose(command).await {
            Ok(response) => response,
            Err(ProposeError::Conflict(conflict @ Conflict::Changed { .. })) => {
                return Err(unavailable(&conflict));
            }
            Err(ProposeError::Conflict(conflict)) => {
                return Err(PortError::invalid(&edit.setting, conflict.to_string()));
            }
            Err(error) => return Err(unavailable(&error)),
        };
        if response.applied != Applied::Unchanged && !note.setting.is_empty() {
            let AuditNote {
                by,
                address,
                setting,
                ..
            } = note;
            tracing::info!(%by, %address, %setting, %before, %after, "setting changed");
        }
        Ok(response.applied)
    }

    /// The gate for a setting that nodes before a link version cannot read: call it after checking the setting and
    /// before proposing it. It fails with `older_nodes` until all members speak that version. Once it has passed, the
    /// cluster refuses older nodes.
    pub(crate) async fn require(&self, author: &Author, version: u16) -> Result<(), PortError> {
        let state = self.member.settings.state();
        let required = required_version(&state);
        if required >= version {
            return Ok(());
        }
        let behind = self.nodes_behind(version);
        if !behind.is_empty() {
            return Err(older_nodes(&behind));
        }
        let (kind, name) = REQUIRED_VERSION;
        let (before, after) = (required.to_string(), version.to_string());
        let known = state.tenancy.document(kind, name);
        let edit = Edit {
            setting: "oldest link version".to_owned(),
            before: &before,
            after: &after,
            action: set_document(kind, name, known, Some(after.clone())),
        };
        self.propose(author, edit).await.map(drop)
    }

    /// The command for a change. In a cluster with older nodes, a change that these know is not recorded.
    fn command(&self, note: AuditNote, action: Action) -> Result<Command, PortError> {
        let behind = self.nodes_behind(CHANGES_SINCE);
        if behind.is_empty() {
            return Ok(Command::Change(Box::new(Change {
                secret: ClusterSecret((self.env.secret)()),
                note,
                action,
            })));
        }
        Ok(match action {
            Action::ApplyPolicy {
                expected_version,
                yaml,
            } => Command::ApplyPolicy {
                expected_version,
                yaml,
            },
            Action::SetRetention {
                expected_seconds,
                seconds,
            } => Command::SetRetention {
                expected_seconds,
                seconds,
            },
            Action::SetAttributes {
                expected_version,
                rules,
                indexed_keys,
            } => Command::SetAttributes {
                expected_version,
                rules,
                indexed_keys,
            },
            Action::CreateTenant { tenant } => Command::CreateTenant { tenant },
            Action::SetDocuments { .. } => return Err(older_nodes(&behind)),
        })
    }

    /// The other members that may not speak a link version: they are older, or down. There are none once the cluster
    /// requires that version, because the links then refuse older nodes.
    pub(crate) fn nodes_behind(&self, version: u16) -> Vec<NodeId> {
        let state = self.member.settings.state();
        if required_version(&state) >= version {
            return Vec::new();
        }
        let peers = self.member.link.peers().borrow().clone();
        let speaks = |node: &NodeId| {
            let peer = peers.get(node);
            peer.is_some_and(|peer| peer.connected && peer.version >= version)
        };
        let others = state.nodes.keys();
        let others = others.filter(|node| **node != self.member.node() && !speaks(node));
        others.copied().collect()
    }
}

fn older_nodes(behind: &[NodeId]) -> PortError {
    let nodes: Vec<String> = behind.iter().map(|node| node.0.to_string()).collect();
    let message = format!(
        "this setting needs all nodes, and these are down or run an older version: {}. Start or upgrade them, or remove them from the cluster",
        nodes.join(", ")
    );
    PortError::unavailable("older_nodes", message, PRESSURE_RETRY_MS)
}

/// The change of one document, which is `known` now.
pub(crate) fn set_document(
    kind: &str,
    name: &str,
    known: Option<&Arc<Document>>,
    text: Option<String>,
) -> Action {
    Action::SetDocuments {
        changes: vec![DocumentChange {
            key: DocumentKey::new(kind, name),
            expected_version: known.map_or(0, |known| known.version),
            text,
        }],
    }
}

fn unavailable(reason: &dyn std::fmt::Display) -> PortError {
    PortError::unavailable("settings", reason.to_string(), PRESSURE_RETRY_MS)
}

/// The lines of either text that the other does not have.
fn differing_lines(before: &str, after: &str) -> (String, String) {
    let only = |one: &str, other: &str| {
        let others: std::collections::HashSet<&str> = other.lines().collect();
        let lines = one.lines().filter(|line| !others.contains(line));
        lines.collect::<Vec<_>>().join("\n")
    };
    (only(before, after), only(after, before))
}

fn shorten(text: &str) -> String {
    const MARK: &str = "...";
    if text.len() <= MAX_AUDIT_TEXT_BYTES {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(MAX_AUDIT_TEXT_BYTES - MARK.len());
    format!("{}{MARK}", &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_a_long_text_has_the_changed_lines() {
        let differing = differing_lines("a\nb\nc", "a\nB\nc\nd");
        assert_eq!(differing, ("b".to_owned(), "B\nd".to_owned()));
        assert_eq!(shorten("short"), "short");
        let long = shorten(&"\u{e4}".repeat(MAX_AUDIT_TEXT_BYTES));
        assert!(long.len() <= MAX_AUDIT_TEXT_BYTES && long.ends_with("\u{e4}..."));
    }
}
