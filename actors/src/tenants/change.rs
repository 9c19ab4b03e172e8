//! The one path on which settings change: the gate for older nodes, compare-and-set, and the record of each change.

use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::otlp::{AttributeRule, RulesFile};
use spandrel_model::settings::{Difference, Kind, Scope, StoredSettings, Update, VERSION_0_1};
use spandrel_model::tenancy::Author;
use spandrel_model::text_file::changed_lines;
use spandrel_raft::limits::MAX_AUDIT_TEXT_BYTES;
use spandrel_raft::state::AttributesChange;
use spandrel_raft::state::tenancy::{Action, AuditNote, Change, ClusterSecret};
use spandrel_raft::{Applied, ClusterState, Command, Conflict, ProposeError};
use spandrel_runtime::history::SHORTENED;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{Env, RequiredVersion, required_version};

use crate::limits::{COMMAND_UPDATE_BYTES, LIMITS_PER_COMMAND, UPDATE_OVERHEAD_BYTES};
use crate::membership::Member;

/// Proposes changes. Each method returns once this node has applied the change.
#[derive(Clone)]
pub(crate) struct Changes {
    pub(crate) env: Env,
    pub(crate) member: Member,
}

impl Changes {
    /// Replicates the update of a setting.
    pub(crate) async fn store(&self, author: &Author, update: Update) -> Result<(), PortError> {
        if update.kind == Kind::RULES {
            return self.store_rules(author, update).await;
        }
        if update.kind == Kind::REPLICATION {
            return self.store_replication(author, update).await;
        }
        let difference = update.difference.clone();
        self.store_all(author, &[update], &difference).await
    }

    /// Replicates all of these updates or none, with one entry in the record of changes.
    pub(crate) async fn store_all(
        &self,
        author: &Author,
        updates: &[Update],
        difference: &Difference,
    ) -> Result<(), PortError> {
        let state = self.member.settings.state();
        for update in updates.iter().filter(|one| one.kind.scope == Scope::Tenant) {
            let tenant = update.name.parse::<TenantId>();
            let tenant = tenant.map_err(|error| PortError::invalid("tenant", error.to_string()))?;
            state.check_tenant(&tenant)?;
        }
        let version = updates.iter().map(|update| update.link_version).max();
        self.require(author, version.unwrap_or(VERSION_0_1)).await?;
        let action = state.action(updates).map_err(|error| unavailable(&error))?;
        self.propose(author, action, difference).await
    }

    /// Makes a tenant known.
    pub(crate) async fn create_tenant(
        &self,
        author: &Author,
        tenant: &TenantId,
    ) -> Result<(), PortError> {
        self.free_name(tenant).await?;
        let difference = Difference {
            setting: "tenant".to_owned(),
            before: String::new(),
            after: tenant.to_string(),
        };
        let action = Action::CreateTenant(tenant.clone());
        self.propose(author, action, &difference).await
    }

    /// Rules have a legacy form beside their document, and a node of 0.1 would apply both.
    async fn store_rules(&self, author: &Author, update: Update) -> Result<(), PortError> {
        self.require(author, update.link_version).await?;
        let (text, difference) = (
            update.text.clone().unwrap_or_default(),
            update.difference.clone(),
        );
        if text != update.replaced.text {
            // The first document of a cluster needs all nodes. Simple rules need not wait for one that is down.
            if !self.nodes_behind(VERSION_0_1).is_empty()
                && let Some(legacy) = RulesFile::parse(&text)
                    .ok()
                    .and_then(|file| file.to_legacy())
            {
                let state = self.member.settings.state();
                let action = set_legacy(&state, update.replaced.version, legacy);
                return self.propose(author, action, &difference).await;
            }
            self.store_all(author, &[update], &difference).await?;
        }
        // Also for an unchanged file, because this step may have failed the last time.
        let state = self.member.settings.state();
        if state.document(Kind::RULES, "").is_some() && !state.attributes.rules.is_empty() {
            let action = set_legacy(&state, state.attributes.version, Vec::new());
            self.propose(author, action, &Difference::default()).await?;
        }
        Ok(())
    }

    /// The gate. It fails with `older_nodes` until all members speak a link version, and then records that the cluster
    /// refuses older nodes. The version of 0.1 needs no record of its own, because every recorded change requires it.
    pub(crate) async fn require(&self, author: &Author, version: u16) -> Result<(), PortError> {
        loop {
            let state = self.member.settings.state();
            let required = required_version(&state);
            if self.is_required(version) {
                return Ok(());
            }
            self.check_nodes(version)?;
            let update = Update::new(&*state, &RequiredVersion(version))?;
            let difference = Difference {
                before: required.to_string(),
                ..update.difference.clone()
            };
            let action = state
                .action(&[update])
                .map_err(|error| unavailable(&error))?;
            match self.propose(author, action, &difference).await {
                // Another change has passed the gate at the same moment.
                Err(_) if required_version(&self.member.settings.state()) > required => {}
                outcome => return outcome,
            }
        }
    }

    /// Fails as the gate would, and records nothing.
    pub(crate) fn check_nodes(&self, version: u16) -> Result<(), PortError> {
        let behind = self.nodes_behind(version);
        if self.is_required(version) || behind.is_empty() {
            return Ok(());
        }
        Err(older_nodes(&behind))
    }

    /// Whether every member must speak this link version already.
    fn is_required(&self, version: u16) -> bool {
        version <= required_version(&self.member.settings.state()).max(VERSION_0_1)
    }

    /// Replicates an action that has passed the gate.
    pub(crate) async fn propose(
        &self,
        author: &Author,
        action: Action,
        difference: &Difference,
    ) -> Result<(), PortError> {
        let (before, after) = changed_lines(&difference.before, &difference.after);
        let (before, after) = (before.join("\n"), after.join("\n"));
        let is_anonymous = author.token.is_empty();
        let note = AuditNote {
            at: self.env.now(),
            by: shorten(if is_anonymous {
                "loopback"
            } else {
                &author.token
            }),
            address: shorten(&author.address),
            setting: shorten(&difference.setting),
            before: shorten(&before),
            after: shorten(&after),
        };
        let command = self.command(note.clone(), action)?;
        let response = self.member.settings.propose(command).await;
        let response = response.map_err(|error| match error {
            ProposeError::Conflict(conflict @ Conflict::Changed { .. }) => unavailable(&conflict),
            ProposeError::Conflict(conflict) => {
                PortError::invalid(&difference.setting, conflict.to_string())
            }
            error => unavailable(&error),
        })?;
        if response.applied != Applied::Unchanged && !note.setting.is_empty() {
            let (by, address, setting) = (note.by, note.address, note.setting);
            tracing::info!(%by, %address, %setting, %before, %after, "setting changed");
        }
        Ok(())
    }

    /// The command for a change. In a cluster with older nodes, a change that these know is not recorded.
    fn command(&self, note: AuditNote, action: Action) -> Result<Command, PortError> {
        let behind = self.nodes_behind(VERSION_0_1);
        if behind.is_empty() {
            return Ok(Command::Change(Box::new(Change {
                secret: ClusterSecret((self.env.secret)()),
                note,
                action,
            })));
        }
        Ok(match action {
            Action::ApplyPolicy(change) => Command::ApplyPolicy(change),
            Action::SetRetention(change) => Command::SetRetention(change),
            Action::SetAttributes(change) => Command::SetAttributes(change),
            Action::CreateTenant(tenant) => Command::CreateTenant(tenant),
            Action::SetDocuments { .. }
            | Action::DeleteTenant { .. }
            | Action::SetReplication(_) => {
                return Err(older_nodes(&behind));
            }
        })
    }

    /// The other members that may not speak a link version: they are older, or down. There are none once the cluster
    /// requires that version, because the links then refuse older nodes.
    fn nodes_behind(&self, version: u16) -> Vec<NodeId> {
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

/// Divides updates into groups that each fit a command.
pub(super) fn command_groups(mut updates: &[Update]) -> impl Iterator<Item = &[Update]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = updates
            .iter()
            .take(LIMITS_PER_COMMAND)
            .take_while(|update| {
                let text_bytes = update.text.as_ref().map_or(0, String::len);
                bytes += update.name.len() + text_bytes + UPDATE_OVERHEAD_BYTES;
                bytes <= COMMAND_UPDATE_BYTES
            });
        let count = fitting.count().max(1);
        updates.split_off(..count)
    })
}

fn older_nodes(behind: &[NodeId]) -> PortError {
    let nodes: Vec<String> = behind.iter().map(|node| node.0.to_string()).collect();
    let message = format!(
        "this setting needs all nodes, and these are down or run an older version: {}. Start or upgrade them, or remove them from the cluster",
        nodes.join(", ")
    );
    PortError::unavailable("older_nodes", message, PRESSURE_RETRY_MS)
}

fn set_legacy(state: &ClusterState, expected_version: u32, rules: Vec<AttributeRule>) -> Action {
    Action::SetAttributes(AttributesChange {
        expected_version,
        rules,
        indexed_keys: state.attributes.indexed_keys.clone(),
    })
}

pub(crate) fn unavailable(reason: &dyn std::fmt::Display) -> PortError {
    PortError::unavailable("settings", reason.to_string(), PRESSURE_RETRY_MS)
}

fn shorten(text: &str) -> String {
    if text.len() <= MAX_AUDIT_TEXT_BYTES {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(MAX_AUDIT_TEXT_BYTES - SHORTENED.len());
    format!("{}{SHORTENED}", &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_a_long_text_has_the_changed_lines() {
        let differing = changed_lines("a\nb\nc", "a\nB\nc\nd");
        assert_eq!(differing, (vec!["b"], vec!["B", "d"]));
        assert_eq!(shorten("short"), "short");
        let long = shorten(&"\u{e4}".repeat(MAX_AUDIT_TEXT_BYTES));
        assert!(long.len() <= MAX_AUDIT_TEXT_BYTES && long.ends_with("\u{e4}..."));
    }
}
