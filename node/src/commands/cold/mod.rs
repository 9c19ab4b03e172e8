//! `spandrel cold`.

mod status;

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::{ArgGroup, Subcommand};
use spandrel_api::client::Client;
use spandrel_api::dto::{ColdAdoptRequest, ColdOnRequest, ColdResponse, ColdRestoreRequest};
use spandrel_api::time::{format_instant, now, parse_time};

use super::scope::{SHOW_TENANT, Scope};
use super::{answer, connect, print_json};
use crate::cli::ClientArgs;
use crate::output::{remark, warn};
use crate::progress::ProgressLine;
use crate::waterfall::escape;

/// The pause between two requests for the status doubles from the first to the longest, since each one tries the store.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// `spandrel cold`.
#[derive(Debug, Subcommand)]
pub enum ColdCommand {
    /// Archive each finished hour in an object store, or change the store or the age at which hours move
    On {
        /// `file:///PATH`, `s3://BUCKET/PREFIX?endpoint=URL&region=NAME`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`
        /// [default: the store so far, or else one in the data directory of a single node]
        url: Option<String>,
        /// Age at which hours leave the nodes' disks [default: as before, or else 7d]
        #[arg(long, value_name = "PERIOD")]
        after: Option<String>,
        /// Give up the archives that this store lacks, after they or the old store were lost
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Stop archiving and moving; archives stay readable until they expire
    Off(ClientArgs),
    /// Try the store, and print the bytes in each tier, their growth, and the hours that wait
    Status {
        /// Exit with 1 if the status has an error
        #[arg(long)]
        check: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Look for archives that the store has lost, write again what the nodes still have, and exit with 1 if some stay lost
    Verify(ClientArgs),
    /// Take the hours and retentions of a store that is ahead of the cluster, as after a restored backup; deletes only erased traces
    Adopt {
        /// The store [default: the one that the cluster has]
        url: Option<String>,
        /// Take the store from a cluster with another id, which archives nothing afterwards
        #[arg(long)]
        take_over: bool,
        /// Adopt a store that lacks archives, or the settings with its retentions
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Move hours from the nodes' disks to the store, and wait for the end
    #[command(group = ArgGroup::new("hours").required(true))]
    Move {
        /// Move the hours that ended at least this long ago, such as 2d
        #[arg(long, value_name = "PERIOD", group = "hours")]
        older_than: Option<String>,
        /// Move all hours, including the current one
        #[arg(long, group = "hours")]
        now: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Copy moved hours of all tenants, or of --tenant, to every node's disk, and wait for the end
    Restore {
        /// Earliest start of a span, such as 2026-12-01 or "30d ago"
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        from: String,
        /// Latest start, as --from
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        to: String,
        /// How long the nodes keep the copies
        #[arg(long = "for", value_name = "PERIOD", default_value = "7d")]
        period: String,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
}

impl ColdCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Restore { .. } => Scope::AsGiven,
            Self::Status { client, .. } | Self::Verify(client) => {
                Scope::Cluster(SHOW_TENANT, client)
            }
            Self::On { client, .. }
            | Self::Off(client)
            | Self::Adopt { client, .. }
            | Self::Move { client, .. } => Scope::Cluster(
                "The hours of all tenants move together. For the life of one tenant's traces, use `spandrel tenant set NAME retention=PERIOD`",
                client,
            ),
        }
    }
}

/// Runs one of the commands of the cold tier.
///
/// # Errors
/// A message with advice.
pub async fn run(command: ColdCommand) -> anyhow::Result<()> {
    match command {
        ColdCommand::On {
            url,
            after,
            i_accept_loss,
            client: args,
        } => {
            let request = ColdOnRequest { url, after };
            let client = connect(&args).await?;
            let status = if i_accept_loss {
                client.turn_cold_on_accepting_loss(&request).await?
            } else {
                client.turn_cold_on(&request).await?
            };
            let mut text = status::turned_on(&status);
            if i_accept_loss {
                text += &status::with_content(
                    "the archives that the store lacks are given up",
                    &status,
                );
            }
            answer(&args, &status, &text)
        }
        ColdCommand::Off(args) => {
            let status = connect(&args).await?.turn_cold_off().await?;
            let text = "the cold tier is off; archives stay readable until they expire\n";
            answer(&args, &status, text)
        }
        ColdCommand::Status {
            check,
            client: args,
        } => {
            let status = connect(&args).await?.cold_status().await?;
            answer(&args, &status, &status::render(&status))?;
            ensure!(
                !check || status.error.is_none(),
                "the cold tier has an error"
            );
            Ok(())
        }
        ColdCommand::Verify(args) => verify(&args).await,
        ColdCommand::Adopt {
            url,
            take_over,
            i_accept_loss: accept_loss,
            client: args,
        } => {
            adopt(
                &args,
                &ColdAdoptRequest {
                    url,
                    take_over,
                    accept_loss,
                },
            )
            .await
        }
        ColdCommand::Move {
            older_than,
            client: args,
            ..
        } => {
            let (client, age) = (connect(&args).await?, older_than.as_deref().unwrap_or("0s"));
            let started = client.start_cold_move(age).await?;
            let status = wait(&client, &args, "moving", started).await?;
            let mut text = status::moved(&status);
            if older_than.is_none() {
                text += "traces that were still open are not in the store: repeat the command once they are decided\n";
            }
            answer(&args, &status, &text)
        }
        ColdCommand::Restore {
            from,
            to,
            period,
            client: args,
        } => {
            let request = ColdRestoreRequest {
                from: instant("--from", &from)?,
                to: instant("--to", &to)?,
                tenant: args.tenant.clone(),
                r#for: Some(period),
            };
            let client = connect(&args).await?;
            let started = client.start_cold_restore(&request).await?;
            let status = wait(&client, &args, "restoring", started).await?;
            answer(&args, &status, &status::restores(&status))
        }
    }
}

async fn verify(args: &ClientArgs) -> anyhow::Result<()> {
    let client = connect(args).await?;
    let status = wait(
        &client,
        args,
        "verifying",
        client.start_cold_verify().await?,
    )
    .await?;
    let text = format!(
        "{} of {} archives are lost\n",
        status.lost_archives, status.archives
    );
    answer(args, &status, &text)?;
    let scope =
        "this compares names and sizes; wrong bytes within an object show when a query reads them";
    remark("note", &[scope.to_owned()]);
    ensure!(status.lost_archives == 0, "the store is not whole");
    Ok(())
}

async fn adopt(args: &ClientArgs, request: &ColdAdoptRequest) -> anyhow::Result<()> {
    let client = connect(args).await?;
    let status = wait(
        &client,
        args,
        "adopting",
        client.start_cold_adopt(request).await?,
    )
    .await?;
    warn(&status.warnings);
    let text = status::with_content("hours and retentions are adopted", &status)
        + "the policy, the rules and the tokens are still those of this cluster: check that they are current\n";
    answer(args, &status, &text)
}

fn instant(flag: &str, text: &str) -> anyhow::Result<String> {
    let at = parse_time(text, now()).map_err(|error| anyhow!("{flag} {error}"))?;
    Ok(format_instant(at))
}

/// Waits for the end of the work that has begun with `status`, and fails with its error. Other errors of the cold tier are
/// only warnings.
async fn wait(
    client: &Client,
    args: &ClientArgs,
    work: &str,
    mut status: ColdResponse,
) -> anyhow::Result<ColdResponse> {
    let (node, mut line, mut pause) = (status.node.clone(), ProgressLine::new(), FIRST_PAUSE);
    while let Some(progress) = status.progress {
        line.show(&format!("{work}: {}", status::progress(progress)));
        tokio::time::sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
        let asked = client.cold_status().await;
        status =
            asked.context("the end of the work is unknown; it is safe to run the command again")?;
        if status.node != node {
            bail!(
                "only node {} knows the end of the work, and another node has answered: name one node with --addr, not a load balancer",
                escape(&node)
            );
        }
    }
    line.clear();
    let Some(error) = &status.command_error else {
        warn(status.error.as_slice());
        return Ok(status);
    };
    if args.json {
        print_json(&status)?;
    }
    bail!("{}", escape(error))
}
