//! `spandrel retention`.

use std::time::Duration;

use clap::Subcommand;
use serde_json::json;
use spandrel_model::amount::{format_period, parse_period};

use super::scope::{NO_TENANT, SHOW_TENANT, Scope};
use super::{answer, connect, print_json};
use crate::cli::ClientArgs;
use crate::output::print;

/// `spandrel retention`.
#[derive(Debug, Subcommand)]
pub enum RetentionCommand {
    /// Print how long kept traces are stored
    Show(ClientArgs),
    /// Change how long kept traces are stored, on all nodes
    Set {
        /// Such as 14d
        period: String,
        /// Delete the traces that are older than a shorter period
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Confirm the clock of a node after a leap or a long stop, so that the cluster deletes expired traces again
    Resume {
        /// Delete the traces and archives that have expired by that clock
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach the node
        #[command(flatten)]
        client: ClientArgs,
    },
}

impl RetentionCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Show(client) => Scope::Cluster(SHOW_TENANT, client),
            Self::Resume { client, .. } => Scope::Cluster(NO_TENANT, client),
            Self::Set { client, .. } => Scope::Cluster(
                "For one tenant, use `spandrel tenant set NAME retention=PERIOD`",
                client,
            ),
        }
    }
}

/// Runs one of the retention commands.
///
/// # Errors
/// A message with advice.
pub async fn run(command: RetentionCommand) -> anyhow::Result<()> {
    match command {
        RetentionCommand::Show(args) => {
            let seconds = connect(&args).await?.status().await?.retention_seconds;
            if args.json {
                return print_json(&json!({"retentionSeconds": seconds}));
            }
            Ok(print(&format!(
                "{}\n",
                format_period(Duration::from_secs(seconds))
            ))?)
        }
        RetentionCommand::Resume {
            i_accept_loss,
            client,
        } => {
            connect(&client).await?.resume_expiry(i_accept_loss).await?;
            let text = "expiry goes on, on this node and on all running nodes whose clocks agree with it\n";
            answer(&client, &json!({}), text)
        }
        RetentionCommand::Set {
            period: wanted,
            i_accept_loss,
            client: args,
        } => {
            let client = connect(&args).await?;
            client.set_retention(&wanted, i_accept_loss).await?;
            if args.json {
                let seconds = parse_period(&wanted).map_or(0, |period| period.as_secs());
                return print_json(&json!({"retentionSeconds": seconds}));
            }
            Ok(print(&format!("kept traces are stored for {wanted}\n"))?)
        }
    }
}
