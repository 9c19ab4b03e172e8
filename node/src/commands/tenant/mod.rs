//! `spandrel tenant`.

mod cost;
mod delete;
mod keys;

use std::path::PathBuf;

use anyhow::Context;
use clap::Subcommand;
use serde_json::json;
use spandrel_api::dto::{
    AppliedLimits, ApplyLimitsRequest, LossRow, SetLimitsRequest, TenantResponse,
};
use spandrel_api::time::format_second;
use spandrel_model::amount::counted;
use spandrel_model::ids::TenantId;

use super::scope::{SHOW_TENANT, Scope};
use super::{answer, connect};
use crate::cli::ClientArgs;
use crate::output::{marked_changes, table};
use crate::text_file;
use crate::user_path::user_path;

/// `spandrel tenant`.
#[derive(Debug, Subcommand)]
pub enum TenantCommand {
    /// Make a tenant known; one that is known already stays as it is
    Create {
        /// 1 to 64 letters, digits, `_`, `.` or `-`
        name: TenantId,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Delete a tenant with its traces, archives, tokens and limits, and wait until the cold store has none of them
    Delete {
        /// The tenant; not `default`
        name: TenantId,
        /// Confirm that nothing brings its traces back
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show the limits of a tenant, with the origin and the use of each
    Show {
        /// The tenant [default: that of --tenant or of the token]
        name: Option<TenantId>,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show which spans of a tenant were refused or rejected in the last 24 hours, and what to do about it
    Losses {
        /// The tenant [default: that of --tenant or of the token]
        name: Option<TenantId>,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show how many bytes a tenant's kept spans take, by service, by another field or by attribute
    Cost(cost::CostArgs),
    /// Show which attributes of a tenant's newest spans have the most values and which are indexed, and suggest rules for them
    Keys {
        /// The tenant [default: that of --tenant or of the token]
        name: Option<TenantId>,
        /// Read about this many spans
        #[arg(long, default_value_t = 10_000)]
        recent: usize,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Set the tier or single limits of a tenant; `tenant show` lists the limits
    Set {
        /// The tenant
        name: TenantId,
        /// Such as spans_per_second=20000, bytes_per_second=10MB or tier=gold
        #[arg(required = true, value_name = "LIMIT=VALUE")]
        limits: Vec<String>,
        /// Delete the stored traces that a shorter retention or a lower `stored_bytes` hides
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Remove limits of a tenant, so that those of its tier hold
    Unset {
        /// The tenant
        name: TenantId,
        /// Such as queries
        #[arg(required = true, value_name = "LIMIT")]
        limits: Vec<String>,
        /// Delete the stored traces that a shorter retention or a lower `stored_bytes` hides
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Replace the limits of the tiers and tenants that a file names
    Apply {
        /// The file
        #[arg(value_parser = user_path())]
        file: PathBuf,
        /// Only show the differences
        #[arg(long)]
        dry_run: bool,
        /// Delete the stored traces that a shorter retention or a lower `stored_bytes` hides
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Print the limits of all tiers and tenants as a file for `tenant apply`
    Export(ClientArgs),
    /// List the tenants
    List(ClientArgs),
}

impl TenantCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Show { name: None, .. }
            | Self::Losses { name: None, .. }
            | Self::Keys { name: None, .. } => Scope::AsGiven,
            Self::Cost(args) => match &mut args.name {
                Some(name) => Scope::Named(name, &mut args.client),
                None => Scope::AsGiven,
            },
            Self::Create { name, client }
            | Self::Show {
                name: Some(name),
                client,
            }
            | Self::Losses {
                name: Some(name),
                client,
            }
            | Self::Delete { name, client, .. }
            | Self::Keys {
                name: Some(name),
                client,
                ..
            }
            | Self::Set { name, client, .. }
            | Self::Unset { name, client, .. } => Scope::Named(name, client),
            Self::Apply { client, .. } => Scope::Cluster(
                "It changes all tiers and tenants that the file names. For one tenant, use `spandrel tenant set NAME LIMIT=VALUE`",
                client,
            ),
            Self::Export(client) | Self::List(client) => Scope::Cluster(SHOW_TENANT, client),
        }
    }
}

/// Runs one of the tenant commands.
///
/// # Errors
/// A message with advice.
pub async fn run(command: TenantCommand) -> anyhow::Result<()> {
    match command {
        TenantCommand::Create { name, client } => {
            let tenant = name.to_string();
            connect(&client).await?.create_tenant(&tenant).await?;
            let text = format!("traces of `{tenant}` are taken\n");
            answer(&client, &json!({"tenant": tenant}), &text)
        }
        TenantCommand::Delete {
            name,
            i_accept_loss,
            client,
        } => delete::run(name.as_str(), i_accept_loss, &client).await,
        TenantCommand::List(client) => {
            let tenants = connect(&client).await?.tenants().await?;
            let lines = tenants.iter().map(|tenant| format!("{tenant}\n"));
            answer(
                &client,
                &json!({"tenants": tenants}),
                &lines.collect::<String>(),
            )
        }
        TenantCommand::Show { name, client } => {
            show(name.as_ref().map(TenantId::as_str), &client, render).await
        }
        TenantCommand::Losses { name, client } => {
            show(name.as_ref().map(TenantId::as_str), &client, render_losses).await
        }
        TenantCommand::Cost(args) => cost::run(args).await,
        TenantCommand::Keys {
            name,
            recent,
            client,
        } => keys::run(name.map(String::from), recent, client).await,
        TenantCommand::Set {
            name,
            limits,
            i_accept_loss,
            client,
        } => {
            let set = limits.iter().map(|limit| {
                let pair = limit.split_once('=');
                let (name, value) = pair.with_context(|| {
                    format!("`{limit}` must be a limit and its value, such as queries=32")
                })?;
                Ok((name.trim().to_owned(), value.trim().to_owned()))
            });
            let request = SetLimitsRequest {
                set: set.collect::<anyhow::Result<_>>()?,
                unset: Vec::new(),
            };
            change(&name.to_string(), &request, i_accept_loss, &client).await
        }
        TenantCommand::Unset {
            name,
            limits,
            i_accept_loss,
            client,
        } => {
            let request = SetLimitsRequest {
                unset: limits,
                ..SetLimitsRequest::default()
            };
            change(&name.to_string(), &request, i_accept_loss, &client).await
        }
        TenantCommand::Export(client) => {
            let yaml = connect(&client).await?.limits().await?;
            answer(&client, &json!({"yaml": yaml}), &yaml)
        }
        TenantCommand::Apply {
            file,
            dry_run,
            i_accept_loss,
            client,
        } => {
            let yaml = text_file::read(&file).with_context(|| file.display().to_string())?;
            let (node, request) = (
                connect(&client).await?,
                ApplyLimitsRequest { yaml, dry_run },
            );
            let applied = node.apply_limits_with(&request, i_accept_loss).await?;
            let known = applied
                .changes
                .iter()
                .filter(|change| !change.setting.ends_with("(new)"));
            warn_of_deletion(
                &applied,
                known.flat_map(|change| [&change.before, &change.after]),
            );
            answer(&client, &applied, &render_changes(&applied))
        }
    }
}

async fn show(
    tenant: Option<&str>,
    client: &ClientArgs,
    render: fn(&TenantResponse) -> String,
) -> anyhow::Result<()> {
    let node = connect(client).await?;
    let shown = match tenant {
        Some(tenant) => node.tenant(tenant).await?,
        None => node.own_tenant().await?,
    };
    answer(client, &shown, &render(&shown))
}

async fn change(
    tenant: &str,
    request: &SetLimitsRequest,
    accepts_loss: bool,
    client: &ClientArgs,
) -> anyhow::Result<()> {
    let node = connect(client).await?;
    let applied = node.set_limits_with(tenant, request, accepts_loss).await?;
    warn_of_deletion(&applied, request.set.keys().chain(&request.unset));
    show(Some(tenant), client, render).await
}

/// Says what is deleted and how long a mistake can be corrected, if one of these changes may delete traces.
fn warn_of_deletion<'a>(applied: &AppliedLimits, mut changes: impl Iterator<Item = &'a String>) {
    for warning in &applied.warnings {
        eprintln!("{warning}");
    }
    let words = ["retention", "stored_bytes", "tier"];
    if changes.any(|change| words.iter().any(|word| change.contains(word))) {
        eprintln!(
            "if this lowers retention or stored_bytes, traces beyond it are hidden at once and deleted an hour later; restoring the previous value within that hour makes them visible again"
        );
    }
}

fn silent(tenant: &TenantResponse) -> String {
    let silent = tenant.silent_nodes.iter();
    let lines = silent.map(|node| format!("node {node} did not answer: its numbers are missing\n"));
    lines.collect()
}

fn dropped_failures(tenant: &TenantResponse) -> String {
    match tenant.failed_traces_over_budget {
        0 => String::new(),
        traces => format!(
            "the daily budget has dropped at least {} in the last 24 hours\n",
            counted(traces, "failed trace", "failed traces")
        ),
    }
}

fn render(tenant: &TenantResponse) -> String {
    let rows = tenant.limits.iter().map(|limit| {
        let number = |number: Option<String>| number.unwrap_or_else(|| "-".to_owned());
        vec![
            limit.limit.clone(),
            limit.value.clone(),
            limit.from.clone(),
            number(limit.now.map(|now| {
                if limit.limit.contains("bytes") {
                    format!("{:.1}MB", now / 1e6)
                } else {
                    format!("{now:.0}")
                }
            })),
            number(limit.refused.map(|refused| refused.to_string())),
        ]
    });
    let head = ["limit", "value", "from", "now", "refused in 24 h"];
    format!(
        "tenant {}, tier {}\n{}{}{}",
        tenant.tenant,
        tenant.tier,
        table(&head, &rows.collect::<Vec<_>>()),
        dropped_failures(tenant),
        silent(tenant)
    )
}

fn render_losses(tenant: &TenantResponse) -> String {
    if tenant.losses.is_empty() {
        let none =
            "no span was refused or rejected in the last 24 hours, or since the nodes started";
        return format!("{none}\n{}", silent(tenant));
    }
    let lines = tenant.losses.iter().map(|loss| {
        format!(
            "{}  {}: {}{}\n  {}\n",
            counted(loss.spans, "span", "spans"),
            loss.kind,
            loss.cause,
            services(loss),
            loss.advice
        )
    });
    let last = tenant
        .counted_since
        .map(|at| format!(", the last one since {}", format_second(at.0)));
    format!(
        "{}{}each node counts since it started{}\n{}",
        lines.collect::<String>(),
        dropped_failures(tenant),
        last.unwrap_or_default(),
        silent(tenant)
    )
}

/// Most services that a line names.
const NAMED_SERVICES: usize = 3;

fn services(loss: &LossRow) -> String {
    let named = loss.services.iter().take(NAMED_SERVICES);
    let mut named: Vec<String> = named
        .map(|one| format!("{} {}", one.service, one.spans))
        .collect();
    let others = loss.services.len().saturating_sub(NAMED_SERVICES);
    if others > 0 {
        named.push(format!("{others} more"));
    }
    if named.is_empty() {
        String::new()
    } else {
        format!("  ({})", named.join(", "))
    }
}

fn render_changes(applied: &AppliedLimits) -> String {
    if applied.changes.is_empty() {
        return "no changes\n".to_owned();
    }
    let mut text = String::new();
    for change in &applied.changes {
        text += &format!("{}\n", change.setting);
        text += &marked_changes(&change.before, &change.after);
    }
    text
}

#[cfg(test)]
mod tests {
    use spandrel_api::dto::{ChangedLimits, LimitRow, LostService};

    use super::*;

    #[test]
    fn a_tenant_is_shown_with_the_origin_of_each_limit() {
        let limit = |name: &str, now| LimitRow {
            limit: name.to_owned(),
            value: "100,000".to_owned(),
            from: "tier gold".to_owned(),
            now,
            refused: now.map(|_| 7),
        };
        let tenant = TenantResponse {
            tenant: "shop".to_owned(),
            tier: "gold".to_owned(),
            limits: vec![
                limit("spans_per_second", Some(31_200.4)),
                limit("queries", None),
            ],
            losses: vec![LossRow {
                kind: "limit".to_owned(),
                cause: "spans_per_second".to_owned(),
                spans: 7,
                services: ["cart", "web", "api", "db"]
                    .map(|service| LostService {
                        service: service.to_owned(),
                        spans: 1,
                    })
                    .into(),
                advice: "spandrel tenant set shop spans_per_second=...".to_owned(),
            }],
            failed_traces_over_budget: 44,
            counted_since: None,
            silent_nodes: vec!["2".to_owned()],
        };
        let shown = render(&tenant);
        assert!(shown.contains("100,000  tier gold  31200  7"), "{shown}");
        assert!(shown.contains("node 2 did not answer"));
        let losses = render_losses(&tenant);
        for text in [&shown, &losses] {
            assert!(
                text.contains("has dropped at least 44 failed traces"),
                "{text}"
            );
        }
        assert!(
            losses.contains("tenant set shop spans_per_second=..."),
            "{losses}"
        );
        assert!(
            losses.contains("(cart 1, web 1, api 1, 1 more)"),
            "{losses}"
        );
    }

    #[test]
    fn only_changed_lines_are_shown() {
        let changes = vec![ChangedLimits {
            setting: "tier gold".to_owned(),
            before: "weight: 4\nqueries: 16".to_owned(),
            after: "weight: 4\nqueries: 32".to_owned(),
        }];
        let shown = render_changes(&AppliedLimits {
            changes,
            warnings: Vec::new(),
        });
        assert_eq!(shown, "tier gold\n  - queries: 16\n  + queries: 32\n");
    }
}
