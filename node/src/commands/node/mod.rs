//! `spandrel node`.

mod founding_flags;
pub mod join;
mod member_table;
pub mod members;
pub mod recover;
pub mod start;

use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spandrel_actors::membership::{NodeStart, settings_dir};
use spandrel_api::dto::StatusResponse;
use spandrel_api::time::format_second;
use spandrel_model::amount::{counted, format_period, format_rounded_size};
use spandrel_runtime::Clock;
use spandrel_storage::disk::RealDisk;

use super::scope::{NO_TENANT, SHOW_TENANT, Scope};
use super::{config, connect, print_json};
use crate::cli::NodeCommand;
use crate::data_dir::LockedDirectory;
use crate::waterfall::escape;

impl NodeCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Start(_) | Self::Join(_) | Self::Recover(_) | Self::RestoreSettings { .. } => {
                Scope::AsGiven
            }
            Self::Status { client, .. } => Scope::Cluster(SHOW_TENANT, client),
            Self::Leave { client, .. }
            | Self::Remove { client, .. }
            | Self::Repair { client, .. } => Scope::Cluster(NO_TENANT, client),
        }
    }
}

/// Runs one of the node commands.
///
/// # Errors
/// A message with advice.
pub async fn run(command: NodeCommand, clock: Arc<dyn Clock>) -> anyhow::Result<()> {
    let (watch, args) = match command {
        NodeCommand::Start(args) => {
            let start = start::how(&args)?;
            let options = config::options(args.node)?;
            if start == NodeStart::Found && !settings_dir(&options.data_dir).exists() {
                config::check_founding_retention(&options)?;
            }
            return start::run(options, start, clock).await;
        }
        NodeCommand::Join(args) => return join::run(*args, clock).await,
        NodeCommand::Leave {
            i_accept_loss,
            client,
        } => return members::leave(i_accept_loss, &client).await,
        NodeCommand::Remove {
            node,
            i_accept_loss,
            client,
        } => return members::remove(node, i_accept_loss, &client).await,
        NodeCommand::Recover(args) => return recover::run(&args),
        NodeCommand::RestoreSettings {
            data_dir,
            i_accept_loss,
        } => return restore_settings(&data_dir, i_accept_loss),
        NodeCommand::Repair {
            i_accept_loss,
            client,
        } => return members::repair(i_accept_loss, &client).await,
        NodeCommand::Status { watch, client } => (watch, client),
    };
    let client = connect(&args).await?;
    loop {
        let (cluster, status) = (client.cluster().await?, client.status().await?);
        if args.json {
            print_json(&serde_json::json!({"cluster": cluster, "node": status}))?;
        } else {
            let shown = member_table::render(&cluster);
            crate::output::print(&format!("{shown}\n{}", render(&status)))?;
        }
        if !watch {
            anyhow::ensure!(
                cluster.lost_majority.is_none(),
                "no majority of the voters confirms this status; if that lasts longer than an election, start the nodes that do not answer"
            );
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn restore_settings(data_dir: &Path, accepts_loss: bool) -> anyhow::Result<()> {
    let shown = data_dir.display();
    anyhow::ensure!(data_dir.is_dir(), "there is no data directory {shown}");
    let _lock = LockedDirectory::lock(data_dir)?;
    let state = spandrel_actors::directory::restore_settings(&RealDisk, data_dir, accepts_loss)?;
    Ok(crate::output::print(&format!(
        "the settings of cluster {:016x} are restored, with a retention of {}: start the node with `spandrel node start --data-dir {shown}`\n",
        state.cluster_id,
        format_period(Duration::from_secs(state.retention_seconds))
    ))?)
}

fn render(status: &StatusResponse) -> String {
    let mut out = String::new();
    let ready = if status.ready {
        "ready".to_owned()
    } else {
        format!("not ready: {}", escape(&status.not_ready_because))
    };
    let _ = writeln!(
        out,
        "node        {} of cluster {}, version {}",
        status.node,
        escape(&status.cluster),
        status.version
    );
    let _ = writeln!(
        out,
        "state       {ready}, {}, pressure {} of 4",
        counted(status.shards, "shard", "shards"),
        status.pressure
    );
    let _ = writeln!(
        out,
        "credit      {} of {}",
        format_rounded_size(status.credit_used_bytes),
        format_rounded_size(status.credit_capacity_bytes)
    );
    let _ = writeln!(
        out,
        "traces      {} open, {} kept and not in a block yet",
        status.open_traces, status.unpaged_traces
    );
    let _ = writeln!(
        out,
        "disk        journal {}, blocks {}, index {}",
        format_rounded_size(status.journal_bytes),
        format_rounded_size(status.block_bytes),
        format_rounded_size(status.index_bytes)
    );
    let (uncompared, differing) = (status.uncompared_buckets, status.differing_buckets);
    if (uncompared, differing) != (0, 0) {
        let _ = writeln!(
            out,
            "comparison  {} yet to be compared with other nodes, {differing} could not be or {} data: `spandrel node repair` says more",
            counted(uncompared, "bucket is", "buckets are"),
            if differing == 1 { "lacks" } else { "lack" }
        );
    }
    let _ = writeln!(
        out,
        "journal     since {}",
        format_second(status.journal_since.0)
    );
    let _ = writeln!(
        out,
        "index       up to {}",
        format_second(status.index_watermark.0)
    );
    let _ = writeln!(
        out,
        "retention   {}",
        format_period(Duration::from_secs(status.retention_seconds))
    );
    if let Some(reason) = &status.expiry_paused_because {
        let _ = writeln!(out, "expiry      PAUSED: {}", escape(reason));
    }
    if let Some(reason) = &status.paging_fails_because {
        let _ = writeln!(out, "blocks      FAILING: {}", escape(reason));
    }
    for bound in &status.bounds {
        let _ = writeln!(out, "BOUND       {}", escape(&bound.to_string()));
    }
    if let Some(release) = &status.oldest_release {
        let _ = writeln!(
            out,
            "rollback    the directory needs Spandrel {} or later",
            escape(release)
        );
    }
    let _ = writeln!(out, "policy      version {}", status.policy_version);
    for policy in &status.policies {
        let _ = writeln!(out, "            {}", escape(policy));
    }
    out
}
