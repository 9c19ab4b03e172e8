//! The one path on which settings change: compare-and-set, and the record of each change.

use std::time::Duration;

use spandrel_model::amount::{SECONDS_PER_DAY, format_period};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::settings::{Difference, Kind, Scope, StoredSettings, Update};
use spandrel_model::tenancy::{Author, DeletedTenant};
use spandrel_model::text_file::changed_lines;
use spandrel_raft::limits::MAX_AUDIT_TEXT_BYTES;
use spandrel_raft::state::tenancy::{Action, AuditNote, Change, ClusterSecret};
use spandrel_raft::{Applied, ClusterState, Command, Conflict, ProposeError};
use spandrel_runtime::Env;
use spandrel_runtime::history::SHORTENED;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;

use super::Member;
use crate::limits::{COMMAND_UPDATE_BYTES, LIMITS_PER_COMMAND, UPDATE_OVERHEAD_BYTES};

/// Proposes changes. Each method returns once this node has applied the change.
#[derive(Clone)]
pub(crate) struct Changes {
    pub(crate) env: Env,
    pub(crate) member: Member,
}

impl Changes {
    pub(crate) fn new(env: &Env, member: &Member) -> Self {
        Self {
            env: env.clone(),
            member: member.clone(),
        }
    }

    /// Replicates the update of a setting.
    pub(crate) async fn store(&self, author: &Author, update: Update) -> Result<(), PortError> {
        // The same rules keep their version.
        if update.kind == Kind::RULES && update.text.as_ref() == Some(&update.replaced.text) {
            return Ok(());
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
        let action = state.action(updates).map_err(|error| unavailable(&error))?;
        self.propose(author, action, difference).await
    }

    /// Replicates updates that no operator has asked for. They would push the changes of operators out of the record.
    pub(crate) async fn store_unrecorded(&self, updates: &[Update]) -> Result<(), PortError> {
        self.store_all(&Author::default(), updates, &Difference::default())
            .await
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

    /// Prepares the creation of a tenant whose name a deleted one may have had.
    async fn free_name(&self, tenant: &TenantId) -> Result<(), PortError> {
        let state = self.member.settings.linearizable().await;
        let state = state.map_err(|error| unavailable(&error))?;
        check_free(&state, tenant, self.env.now())?;
        // A token that was created during the deletion must not open the new tenant.
        self.remove_settings_of(tenant).await
    }

    /// Removes the settings that a deleted tenant still has.
    pub(crate) async fn remove_settings_of(&self, tenant: &TenantId) -> Result<(), PortError> {
        let state = self.member.settings.state();
        if DeletedTenant::of(&*state, tenant).is_none() {
            return Ok(());
        }
        for updates in DeletedTenant::removals(&*state, tenant)?.chunks(LIMITS_PER_COMMAND) {
            let action = state.action(updates).map_err(|error| unavailable(&error))?;
            self.propose(&Author::default(), action, &Difference::default())
                .await?;
        }
        Ok(())
    }

    /// Replicates an action, and records it.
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
        let command = Command::Change(Box::new(Change {
            secret: ClusterSecret((self.env.secret)()),
            note: note.clone(),
            action,
        }));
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
}

/// Checks that the name of a deleted tenant can be used again.
pub(crate) fn check_free(
    state: &ClusterState,
    tenant: &TenantId,
    now: UnixNanos,
) -> Result<(), PortError> {
    let Some(deleted) = DeletedTenant::of(state, tenant).filter(|one| now < one.free_at) else {
        return Ok(());
    };
    let unit = if deleted.free_at.leaps_from(now) {
        SECONDS_PER_DAY
    } else {
        60
    };
    let units = deleted
        .free_at
        .since(now)
        .div_ceil(unit * UnixNanos::PER_SECOND);
    let message = format!(
        "tenant `{tenant}` was deleted, and a new tenant could still see what remains of its traces: choose another name, or wait; its name is free again in {}",
        format_period(Duration::from_secs(units * unit))
    );
    Err(PortError::new(ErrorClass::Invalid, "tenant_deleted", message).with_tenant(tenant))
}

/// Divides updates into groups that each fit a command.
pub(crate) fn command_groups(mut updates: &[Update]) -> impl Iterator<Item = &[Update]> {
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
