//! `spandrel node leave`, `remove` and `repair`.

use std::time::Duration;

use spandrel_api::dto::{ClusterNode, ClusterResponse};
use spandrel_model::amount::counted;

use super::member_table::{damaged_blocks, lost_blocks, lost_data, or_zones, without_majority};
use crate::cli::ClientArgs;
use crate::commands::{connect, print_json};
use crate::output::print;
use crate::waterfall::escape;

/// Interval at which the progress of a leaving node is checked.
const PROGRESS_PAUSE: Duration = Duration::from_millis(500);
/// Checks for which a node without replicas waits to lose its vote: an election takes less. A leader of 0.2 may never
/// take the vote away.
const VOTE_CHECKS: u32 = 10;

/// Drains the node at the given address, and waits until it has no shards and no older data that other nodes need.
///
/// # Errors
/// A message with advice.
pub async fn leave(args: &ClientArgs) -> anyhow::Result<()> {
    let client = connect(args).await?;
    client.leave_node().await?;
    if let Some(warning) = too_few_nodes(&client.cluster().await?) {
        eprintln!("warning: {warning}");
    }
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

/// A warning if fewer nodes stay than each shard should have replicas.
fn too_few_nodes(view: &ClusterResponse) -> Option<String> {
    let others = view.nodes.iter().filter(|node| node.node != view.asked);
    let staying = others
        .filter(|node| matches!(node.state.as_str(), "up" | "full"))
        .count();
    (staying < usize::from(view.replication)).then(|| format!(
        "this leaves {} for {}, so all data will have fewer copies: add a node with `spandrel node join`",
        counted(staying, "running node", "running nodes"),
        counted(u32::from(view.replication), "replica", "replicas")
    ))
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
    use spandrel_api::dto::LackingShard;

    use super::*;
    use crate::commands::node::member_table::render;

    fn node(node: u64, role: &str) -> ClusterNode {
        ClusterNode {
            node: node.to_string(),
            state: "up".to_owned(),
            role: role.to_owned(),
            zone: "a".to_owned(),
            link_address: format!("10.0.0.{node}:7200"),
            http_address: String::new(),
            grpc_address: String::new(),
            version: (node == 1).then(|| "0.1.0".to_owned()),
            boot: 2,
            silent_ms: (node != 1).then_some(40),
            primary_shards: 3,
            in_sync_shards: 4,
            filling_shards: 0,
            needed_copies: 0,
            lost_blocks: 0,
            damaged_blocks: 0,
            copying: None,
        }
    }

    fn view() -> ClusterResponse {
        ClusterResponse {
            cluster: "ab".to_owned(),
            asked: "1".to_owned(),
            leader: Some("2".to_owned()),
            epoch: 9,
            shards: 64,
            replication: 3,
            effective_replication: 2,
            nodes: vec![node(1, "voter"), node(2, "leader")],
            lacking: Vec::new(),
            lacking_copies: 0,
            lost_pieces: 0,
            critical_zones: Vec::new(),
            lost_majority: None,
        }
    }

    #[test]
    fn table_of_a_healthy_cluster() {
        let shown = render(&view());
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(lines.len(), 4, "{shown}");
        assert!(
            lines[1].contains("here") && lines[1].contains("0.1.0"),
            "{shown}"
        );
        assert!(
            lines[2].contains("leader") && lines[2].contains("40 ms ago"),
            "{shown}"
        );
        assert!(lines[2].contains('?'), "{shown}");
        assert_eq!(lines[3], "replicas    all 64 shards have 2");
    }

    #[test]
    fn copies_show_their_progress_and_the_time_left() {
        let mut view = view();
        let copying = |is_move, seconds| {
            let text = format!(
                r#"{{"isMove": {is_move}, "copiedBytes": 3145728, "percent": 40, "secondsLeft": {seconds}}}"#
            );
            serde_json::from_str(&text).unwrap()
        };
        view.nodes[0].copying = copying(false, 10_000);
        view.nodes[1].copying = copying(true, 150);
        let shown = render(&view);
        let lines = [
            "COPYING     node 1 makes the copies that older data lacks: 40 %, 3.0 MiB so far, about 3 hours left",
            "MOVING      node 2 takes hours from fuller disks: 40 %, 3.0 MiB so far, about 2 minutes left",
        ];
        assert_eq!(Vec::from_iter(shown.lines().skip(4)), lines);
    }

    /// The line that the manual calls safe was printed from a state that nobody kept up to date.
    #[test]
    fn without_a_majority_nothing_is_called_safe() {
        let mut view = view();
        view.lost_majority = serde_json::from_str(r#"{"since": "2026-03-01T10:00:00Z"}"#).unwrap();
        let shown = render(&view);
        let told = "node 1 has heard from no majority of the voters since 2026-03-01T10:00:00Z";
        assert!(shown.contains(told), "{shown}");
        assert!(shown.contains("do not stop another node"), "{shown}");
        assert!(!shown.contains("all 64 shards"), "{shown}");
    }

    #[test]
    fn one_replica_gets_a_warning_below_the_line_that_scripts_wait_for() {
        let mut view = view();
        (view.replication, view.effective_replication) = (1, 1);
        let shown = render(&view);
        assert!(shown.contains("shards have 1\nONLY COPY"), "{shown}");
        assert!(shown.contains("replication set 2"), "{shown}");
    }

    #[test]
    fn lacking_shards_are_listed_up_to_a_limit() {
        let mut view = view();
        view.lacking = (0..40)
            .map(|shard| LackingShard {
                shard,
                copies: u32::from(shard != 7),
            })
            .collect();
        let shown = render(&view);
        assert!(shown.contains("WAITING     1 shard takes"), "{shown}");
        assert!(
            shown.contains("UNDER-REPLICATED  39 shards have fewer than 2 in-sync replicas"),
            "{shown}"
        );
        assert!(shown.contains("and 23 more"), "{shown}");
    }

    #[test]
    fn full_disks_are_named_as_the_reason_for_too_few_replicas() {
        let mut view = view();
        view.lacking = serde_json::from_str(r#"[{"shard": 0, "copies": 1}]"#).unwrap();
        view.lacking_copies = 2;
        assert!(render(&view).contains("they are being made"));
        view.nodes[0].state = "full".to_owned();
        let shown = render(&view);
        assert!(shown.contains("too few nodes have room"), "{shown}");
        assert!(!shown.contains("they are being made"), "{shown}");
    }

    #[test]
    fn critical_zones_and_lost_data_are_named() {
        let mut view = view();
        let zones = r#"[{"zone": "a", "neededForMajority": true, "shards": 0, "pieces": 2}]"#;
        view.critical_zones = serde_json::from_str(zones).unwrap();
        view.lost_pieces = 3;
        view.nodes[1].lost_blocks = 1;
        view.nodes[0].damaged_blocks = 2;
        let shown = render(&view);
        let zone = "a must not fail: it is needed for the majority of the voters, 2 pieces";
        assert!(shown.contains(zone), "{shown}");
        assert!(shown.contains("3 pieces were given up"), "{shown}");
        assert!(shown.contains("node 2 has lost 1 block "), "{shown}");
        assert!(
            shown.contains("node 1 has 2 blocks with damaged"),
            "{shown}"
        );
    }

    #[test]
    fn the_last_running_node_of_two_says_that_exports_wait() {
        let mut view = view();
        view.lacking = serde_json::from_str(r#"[{"shard": 0, "copies": 1}]"#).unwrap();
        assert!(!render(&view).contains("WAITING"));
        view.nodes[0].state = "down".to_owned();
        assert!(render(&view).contains("no shard takes spans"));
    }

    #[test]
    fn leaving_warns_of_fewer_nodes_than_replicas() {
        let mut view = view();
        view.nodes.extend([node(3, "voter"), node(4, "learner")]);
        assert_eq!(too_few_nodes(&view), None);
        view.nodes[3].state = "draining".to_owned();
        let warning = too_few_nodes(&view).unwrap();
        assert!(warning.contains("2 running nodes for 3 replicas"));
    }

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
