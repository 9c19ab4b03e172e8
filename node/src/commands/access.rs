//! `spandrel access` and `spandrel audit`.

use clap::{Args, Subcommand};
use spandrel_api::dto::{AccessResponse, AuditResponse};
use spandrel_api::time::format_second;
use spandrel_model::tenancy::{AccessMode, AccessSetting};

use super::scope::{LISTS_ALL, Scope};
use super::{answer, connect};
use crate::cli::ClientArgs;
use crate::output::table;

const REMOTE_LEAVES_OPEN: &str = "every program on a node's machine is still an administrator without a token, and so is everybody behind a proxy or a sidecar there that adds no header such as X-Forwarded-For. `spandrel access set always` closes that";

/// `spandrel access`.
#[derive(Debug, Subcommand)]
pub enum AccessCommand {
    /// Show whether requests need a token, and who came without one in the last hour
    Show(ClientArgs),
    /// Change which requests need a token
    Set {
        /// always; owner (not the node's Unix user, nor spans from its machine); open-ingest (as owner, nor any spans);
        /// remote (only other machines); or open
        mode: AccessSetting,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
}

impl AccessCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Show(client) => Scope::Cluster(LISTS_ALL, client),
            Self::Set { client, .. } => Scope::Cluster(
                "All tenants have one access mode, and each has its own tokens: `spandrel token create --role ingest --tenant NAME`",
                client,
            ),
        }
    }
}

/// `spandrel audit`.
#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Show only the changes of this last period, such as 7d
    #[arg(long, value_name = "PERIOD")]
    pub since: Option<String>,
    /// How to reach a node
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Runs one of the access commands.
///
/// # Errors
/// A message with advice.
pub async fn run(command: AccessCommand) -> anyhow::Result<()> {
    match command {
        AccessCommand::Show(client) => {
            let access = connect(&client).await?.access().await?;
            answer(&client, &access, &render(&access))
        }
        AccessCommand::Set { mode, client } => {
            connect(&client).await?.set_access(mode).await?;
            if mode == AccessMode::Remote.into() {
                eprintln!("warning: {REMOTE_LEAVES_OPEN}");
            }
            let needs = match mode {
                AccessSetting::Owner => {
                    "requests need a token, except those of the node's Unix user and spans from its machine"
                }
                AccessSetting::OpenIngest => {
                    "requests need a token, except those of the node's Unix user and spans from anywhere"
                }
                AccessSetting::Chosen(AccessMode::Open) => "no request needs a token",
                AccessSetting::Chosen(AccessMode::Remote) => {
                    "requests from other machines need a token"
                }
                AccessSetting::Chosen(AccessMode::Always) => {
                    "all requests need a token; commands on a node's machine find one themselves, if they run as the node's user or with sudo"
                }
            };
            let text = format!("{needs}\n");
            answer(&client, &serde_json::json!({"mode": mode}), &text)
        }
    }
}

fn render(access: &AccessResponse) -> String {
    let mut text = format!("access {}\n", access.mode);
    if access.mode.parse() == Ok(AccessMode::Remote) {
        text += &format!("{REMOTE_LEAVES_OPEN}\n");
    }
    for node in &access.silent_nodes {
        text += &format!("node {node} did not answer: its callers are missing here\n");
    }
    if access.without_token.is_empty() {
        return text + "in the last hour, every request had a valid token\n";
    }
    text += "without a valid token in the last hour:\n";
    let rows = access.without_token.iter().map(|caller| {
        vec![
            format_second(caller.last_seen.0),
            caller.address.clone(),
            caller.activity.clone(),
            caller.tenant.clone(),
            caller.requests.to_string(),
            caller.agent.clone(),
        ]
    });
    let head = ["last", "address", "to", "tenant", "requests", "program"];
    text + &table(&head, &rows.collect::<Vec<_>>())
}

/// Prints the changes of settings.
///
/// # Errors
/// A message with advice.
pub async fn audit(args: AuditArgs) -> anyhow::Result<()> {
    let client = connect(&args.client).await?;
    let audit = client.audit(args.since.as_deref()).await?;
    answer(&args.client, &audit, &render_audit(&audit))
}

fn render_audit(audit: &AuditResponse) -> String {
    let mut text = String::new();
    for change in &audit.changes {
        let at = format_second(change.at.0);
        let (by, setting) = (&change.by, &change.setting);
        text += &if change.address.is_empty() {
            format!("{at}  {by}  {setting}\n")
        } else {
            format!("{at}  {by} at {}  {setting}\n", change.address)
        };
        let lines = change.before.lines().map(|line| ("-", line));
        for (sign, line) in lines.chain(change.after.lines().map(|line| ("+", line))) {
            text += &format!("  {sign} {line}\n");
        }
    }
    if text.is_empty() {
        "no changes\n".to_owned()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use spandrel_api::dto::AuditRow;
    use spandrel_api::time::Instant;
    use spandrel_model::ids::UnixNanos;

    use super::*;

    #[test]
    fn a_change_is_shown_with_its_lines() {
        let change = AuditRow {
            at: Instant(UnixNanos(0)),
            by: "ci".to_owned(),
            address: "10.0.0.9".to_owned(),
            setting: "retention".to_owned(),
            before: "7d".to_owned(),
            after: "14d".to_owned(),
        };
        let changes = vec![change];
        let shown = render_audit(&AuditResponse { changes });
        assert!(shown.ends_with("  ci at 10.0.0.9  retention\n  - 7d\n  + 14d\n"));
        let nothing = AuditResponse {
            changes: Vec::new(),
        };
        assert_eq!(render_audit(&nothing), "no changes\n");
    }
}
