//! `spandrel node leave`, `remove` and `repair`.

use std::time::Duration;

use spandrel_api::dto::ClusterNode;
use spandrel_model::amount::counted;

use super::member_table::{damaged_blocks, lost_blocks, lost_data, or_zones, without_majority};
use crate::cli::ClientArgs;
use crate::commands::{connect, print_json};
use crate::output::print;
use crate::waterfall::escape;

/// Interval at which the progress of a leaving node is checked.
const PROGRESS_PAUSE: Duration = Duration::from_millis(500);
/// Checks for which a node without replicas waits to lose its vote: an election takes less.
const VOTE_CHECKS: u32 = 10;

/// Drains the node at the given address, and waits until it has no shards and no older data that other nodes need.
///
/// # Errors
/// A message with advice.
pub async fn leave(accept_loss: bool, args: &ClientArgs) -> anyhow::Result<()> {
    let client = connect(args).await?;
    client.leave_node_with(accept_loss).await?;
    let (mut shown, mut vote_checks) = (None, 0);
    loop {
        let view = client.cluster().await?;
        let Some(node) = view.nodes.iter().find(|node| node.node == view.asked) else {
            anyhow::bail!("node {} was removed meanwhile", escape(&view.asked));
        };
        let left = (
            node.primary_shards,
            node.in_sync_shards,
            node.filling_shards,
            node.needed_copies,
        );
        if left == (0, 0, 0, 0) {
            if matches!(node.role.as_str(), "leader" | "voter") {
                vote_checks += 1;
                if vote_checks < VOTE_CHECKS {
                    tokio::time::sleep(PROGRESS_PAUSE).await;
                    continue;
                }
                eprintln!(
                    "warning: the node still has a vote: stop it only while most voters stay up"
                );
            }
            if args.json {
                return print_json(node);
            }
            return Ok(print(&next_steps(&node.node))?);
        }
        if !args.json && shown != Some(left) {
            print(&progress(node))?;
            shown = Some(left);
        }
        tokio::time::sleep(PROGRESS_PAUSE).await;
    }
}

/// Removes a node from the cluster.
///
/// # Errors
/// A message with advice.
pub async fn remove(node: u64, accept_loss: bool, args: &ClientArgs) -> anyhow::Result<()> {
    let client = connect(args).await?;
    client.remove_node(node, accept_loss).await?;
    if args.json {
        return print_json(&serde_json::json!({"removed": node.to_string()}));
    }
    let lost = client
        .cluster()
        .await
        .as_ref()
        .map(lost_data)
        .unwrap_or_default();
    Ok(print(&format!(
        "node {node} was removed; its id is not used again\n{lost}"
    ))?)
}

/// Makes all reachable nodes check which data they have to copy, and compare their data with each other. Waits until
/// there are enough copies and the node at the given address has compared everything.
///
/// # Errors
/// A message with advice.
pub async fn repair(accept_loss: bool, args: &ClientArgs) -> anyhow::Result<()> {
    let client = connect(args).await?;
    if accept_loss {
        client.give_up_lost_blocks().await?;
        if !args.json {
            print(
                "any lost blocks that only this node had are given up, and its log names them; queries read their hours from the cold store if these were archived\n",
            )?;
        }
    }
    client.repair_node().await?;
    let (mut shown, mut has_warned) = (None, false);
    loop {
        // In this order, because a block stops counting as uncompared when it counts as lost.
        let status = client.status().await?;
        let view = client.cluster().await?;
        let left = (view.lacking_copies, status.uncompared_buckets);
        if let Some(lost) = view.lost_majority {
            if !args.json && !has_warned {
                print(&without_majority(&view, lost))?;
            }
            has_warned = true;
            tokio::time::sleep(PROGRESS_PAUSE).await;
            continue;
        }
        let lost = Vec::from_iter(view.nodes.iter().filter_map(lost_blocks));
        anyhow::ensure!(lost.is_empty(), "{}", lost.join("\n"));
        // Copies of a damaged block never end, but this node may still mend its own.
        let damaged = Vec::from_iter(view.nodes.iter().filter_map(damaged_blocks));
        anyhow::ensure!(damaged.is_empty() || left.1 > 0, "{}", damaged.join("\n"));
        if left == (0, 0) {
            let differing = status.differing_buckets;
            anyhow::ensure!(
                differing == 0,
                "{} something that no other node has: the node's log says why",
                counted(
                    differing,
                    "bucket could not be compared, or lacks",
                    "buckets could not be compared, or lack"
                )
            );
            if args.json {
                return print_json(&view);
            }
            let done = "all older data has enough copies, and this node lacks nothing that the others have\n";
            return Ok(print(&(lost_data(&view) + done))?);
        }
        if !args.json && shown != Some(left) {
            print(&format!(
                "{} fewer than {}{}; this node has {} left to compare\n",
                counted(
                    view.lacking_copies,
                    "piece of older data has",
                    "pieces of older data have"
                ),
                counted(view.effective_replication, "copy", "copies"),
                or_zones(&view),
                counted(status.uncompared_buckets, "bucket", "buckets")
            ))?;
            shown = Some(left);
        }
        tokio::time::sleep(PROGRESS_PAUSE).await;
    }
}

fn next_steps(node: &str) -> String {
    let node = escape(node);
    format!(
        "node {node} has no replicas any more: stop it, then `spandrel node remove {node}` at another node\n"
    )
}

fn progress(node: &ClusterNode) -> String {
    format!(
        "node {} still leads {}, has {} in-sync and {}; {} not copied yet\n",
        escape(&node.node),
        counted(node.primary_shards, "shard", "shards"),
        node.in_sync_shards,
        counted(node.filling_shards, "joining replica", "joining replicas"),
        counted(
            node.needed_copies,
            "piece of its older data is",
            "pieces of its older data are"
        )
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::node::member_table::tests::node;

    #[test]
    fn a_leaving_node_shows_progress_and_next_steps() {
        let shown = progress(&node(3, "voter"));
        assert!(
            shown.contains("leads 3 shards, has 4 in-sync and 0 joining replicas"),
            "{shown}"
        );
        assert!(next_steps("3").contains("spandrel node remove 3"));
    }
}
