//! `spandrel replication`.

use clap::{Subcommand, value_parser};
use serde_json::{Value, json};
use spandrel_api::dto::ClusterResponse;
use spandrel_model::amount::counted;
use spandrel_model::limits::MAX_REPLICATION;

use super::scope::{NO_TENANT, Scope};
use super::{answer, connect};
use crate::cli::ClientArgs;

/// `spandrel replication`.
#[derive(Debug, Subcommand)]
pub enum ReplicationCommand {
    /// Print the number of replicas
    Show(ClientArgs),
    /// Change the number of replicas of all shards, and of the copies of older hours
    Set {
        /// 1 to 7; each node has at most one
        #[arg(value_parser = value_parser!(u8).range(1..=i64::from(MAX_REPLICATION)))]
        replicas: u8,
        /// Lower the number, so that the loss of fewer disks loses traces
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
}

impl ReplicationCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        let (Self::Show(client) | Self::Set { client, .. }) = self;
        Scope::Cluster(NO_TENANT, client)
    }
}

/// Runs one of the replication commands.
///
/// # Errors
/// A message with advice.
pub async fn run(command: ReplicationCommand) -> anyhow::Result<()> {
    match command {
        ReplicationCommand::Show(args) => {
            let view = connect(&args).await?.cluster().await?;
            note_too_few_nodes(&view);
            answer(&args, &document(&view), &format!("{}\n", view.replication))
        }
        ReplicationCommand::Set {
            replicas,
            i_accept_loss,
            client: args,
        } => {
            let client = connect(&args).await?;
            let before = client.cluster().await?.effective_replication;
            client.set_replication(replicas, i_accept_loss).await?;
            let view = client.cluster().await?;
            note_too_few_nodes(&view);
            let next = match view.effective_replication.cmp(&before) {
                std::cmp::Ordering::Greater => {
                    ": the nodes make the new copies now, and `spandrel node repair` waits for them"
                }
                std::cmp::Ordering::Less => ": older hours keep their copies until they expire",
                std::cmp::Ordering::Equal => "",
            };
            let text = format!("the number of replicas is {replicas}{next}\n");
            answer(&args, &document(&view), &text)
        }
    }
}

fn document(view: &ClusterResponse) -> Value {
    json!({"replication": view.replication, "effectiveReplication": view.effective_replication})
}

fn note_too_few_nodes(view: &ClusterResponse) {
    let possible = view.effective_replication;
    if possible < u32::from(view.replication) {
        eprintln!(
            "note: each shard has {} until more nodes join, because a node holds at most one",
            counted(possible, "replica", "replicas")
        );
    }
}
