//! Says what each command acts on, so that none seems to act on the tenant of `--tenant` and acts on something else.

use spandrel_model::ids::TenantId;

use super::Command;
use crate::cli::ClientArgs;

/// Where the value of `--tenant` comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TenantSource {
    /// It was typed for this command.
    #[default]
    Flag,
    /// `SPANDREL_TENANT`, which is set for all commands of a shell.
    Environment,
}

/// A command was given a `--tenant` that it does not act on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("--tenant {tenant} is refused: {reason}")]
pub struct TenantRefused {
    tenant: String,
    reason: String,
}

/// What a command acts on.
pub(super) enum Scope<'a> {
    /// It has no `--tenant`, or acts on that tenant.
    AsGiven,
    /// The tenant that an argument names.
    Named(&'a TenantId, &'a mut ClientArgs),
    /// The whole cluster. The text says what to do for one tenant, whose name replaces `NAME`.
    Cluster(&'static str, &'a mut ClientArgs),
}

pub(super) const SHOW_TENANT: &str = "For one tenant, use `spandrel tenant show NAME`";
pub(super) const LISTS_ALL: &str =
    "Without the flag it lists all tenants, and names NAME where it concerns it";
pub(super) const NO_TENANT: &str = "Nodes serve all tenants: leave the flag out";

impl Command {
    /// Takes the tenant away from a command that does not act on it. Returns a note for the user if the environment has
    /// named one.
    ///
    /// # Errors
    /// The tenant was typed.
    pub fn settle_tenant(&mut self, source: TenantSource) -> Result<Option<String>, TenantRefused> {
        let (tenant, acts_on, advice) = match self.scope() {
            Scope::AsGiven => return Ok(None),
            Scope::Named(name, client) => (
                client
                    .tenant
                    .take_if(|given| given.as_str() != name.as_str()),
                format!("tenant `{name}`, which it names"),
                "Leave the flag out, or name NAME in its place",
            ),
            Scope::Cluster(advice, client) => {
                (client.tenant.take(), "the whole cluster".to_owned(), advice)
            }
        };
        let Some(tenant) = tenant else {
            return Ok(None);
        };
        match source {
            TenantSource::Environment => Ok(Some(format!(
                "SPANDREL_TENANT={tenant} is ignored: this command is for {acts_on}"
            ))),
            TenantSource::Flag => {
                let advice = advice.replace("NAME", &tenant);
                let reason = format!("this command is for {acts_on}. {advice}");
                Err(TenantRefused { tenant, reason })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::Cli;

    fn settle(line: &str, source: TenantSource) -> Result<Option<String>, TenantRefused> {
        let line = format!("spandrel {line} --tenant billing");
        let mut cli = Cli::try_parse_from(line.split(' ')).unwrap();
        let settled = cli.command.settle_tenant(source);
        let is_kept = format!("{cli:?}").contains("tenant: Some(\"billing\")");
        assert_eq!(is_kept, settled == Ok(None), "{line}");
        settled
    }

    /// `rules apply --tenant billing` replaced the rules of all tenants.
    #[test]
    fn a_command_for_something_else_refuses_the_flag_and_ignores_the_variable() {
        for (line, advice) in [
            ("rules apply f", "`tenants: [billing]`"),
            ("rules show", "`tenants: [billing]`"),
            ("rules check f", "--recent"),
            ("policy apply f", "{type: tenant, values: [billing]}"),
            ("policy show", "{type: tenant, values: [billing]}"),
            ("index add k", "All tenants have the same keys"),
            ("retention set 3d", "tenant set billing retention="),
            ("retention show", "tenant show billing"),
            ("cold on", "tenant set billing retention="),
            ("cold move --now", "move together"),
            ("cold status", "tenant show billing"),
            ("tenant apply f", "tenant set billing"),
            ("tenant export", "tenant show billing"),
            ("tenant list", "tenant show billing"),
            ("tenant create shop", "tenant `shop`"),
            ("tenant show shop", "tenant `shop`"),
            ("tenant losses shop", "tenant `shop`"),
            ("tenant keys shop", "tenant `shop`"),
            ("tenant set shop queries=1", "tenant `shop`"),
            ("tenant unset shop queries", "tenant `shop`"),
            ("sampling show", "lists all tenants"),
            ("token create --join", "leave the flag out"),
            ("token create --role admin", "--role read"),
            ("token list", "lists all tenants"),
            ("token revoke 1f", "whatever its tenant"),
            ("access show", "lists all tenants"),
            ("access set open", "--role ingest --tenant billing"),
            ("sign-in apply f", "tenants: [billing]"),
            ("links apply f", "tenants: [billing]"),
            ("audit", "lists all tenants"),
            ("node status", "tenant show billing"),
            ("node leave", "leave the flag out"),
            ("node remove 3", "leave the flag out"),
            ("node repair", "leave the flag out"),
        ] {
            let refused = settle(line, TenantSource::Flag).unwrap_err().to_string();
            assert!(refused.contains(advice), "{line}: {refused}");
            let note = settle(line, TenantSource::Environment).unwrap().unwrap();
            assert!(
                note.starts_with("SPANDREL_TENANT=billing is ignored"),
                "{note}"
            );
        }
    }

    #[test]
    fn a_command_for_the_tenant_keeps_it() {
        for line in [
            "query search",
            "demo",
            "policy try f",
            "cold restore --from -2d --to -1d",
            "rules check f --recent 10",
            "tenant show billing",
            "tenant losses",
            "sampling set --target 5",
            "sampling unset",
            "sampling allow --service tax",
            "sampling disallow --service tax",
            "token create --role read",
        ] {
            for source in [TenantSource::Flag, TenantSource::Environment] {
                assert_eq!(settle(line, source), Ok(None), "{line}");
            }
        }
    }
}
