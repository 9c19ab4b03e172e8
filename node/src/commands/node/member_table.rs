//! The table of `node status`, and the lines about what the cluster lacks.

use std::collections::BTreeSet;
use std::fmt::Write;

use spandrel_api::dto::{ClusterNode, ClusterResponse, CriticalZone, DiskShortage, LostMajority};
use spandrel_api::time::format_second;
use spandrel_model::amount::{counted, format_rounded_size};

use crate::output::table;
use crate::waterfall::escape;

/// Most shards with too few replicas to list by number.
const SHOWN_SHARDS: usize = 16;

/// The table of nodes, and the shards with too few replicas.
#[must_use]
pub(super) fn render(view: &ClusterResponse) -> String {
    let head = [
        "node", "state", "role", "zone", "link", "version", "boot", "heard", "primary", "in-sync",
        "joining",
    ];
    let row = |node: &ClusterNode| {
        let is_asked = node.node == view.asked;
        let heard = match node.silent_ms {
            _ if is_asked => "here".to_owned(),
            Some(silent_ms) => format!("{silent_ms} ms ago"),
            None => "never".to_owned(),
        };
        vec![
            node.node.clone(),
            node.state.clone(),
            node.role.clone(),
            node.zone.clone(),
            node.link_address.clone(),
            node.version.clone().unwrap_or_else(|| "?".to_owned()),
            node.boot.to_string(),
            heard,
            node.primary_shards.to_string(),
            node.in_sync_shards.to_string(),
            node.filling_shards.to_string(),
        ]
    };
    let rows: Vec<Vec<String>> = view.nodes.iter().map(row).collect();
    let replicas = match view.lost_majority {
        Some(lost) => without_majority(view, lost),
        None => {
            let zones: String = view.critical_zones.iter().map(critical_zone).collect();
            let lines = |label: &str, text: fn(&ClusterNode) -> Option<String>| -> String {
                let texts = view.nodes.iter().filter_map(text);
                texts
                    .map(|text| format!("{label:12}") + &text + "\n")
                    .collect()
            };
            let lost = lines("LAST COPY", lost_blocks);
            let damaged = lines("DAMAGED", damaged_blocks);
            let copying: String = view.nodes.iter().filter_map(copying).collect();
            let disk: String = view.disk_shortage.iter().map(disk_shortage).collect();
            lacking(view) + &copying + &damaged + &lost + &lost_data(view) + &zones + &disk
        }
    };
    table(&head, &rows) + &replicas
}

/// The progress of a node that fetches older data.
fn copying(node: &ClusterNode) -> Option<String> {
    let copying = node.copying?;
    let (label, work) = if copying.is_move {
        ("MOVING ", "takes hours from fuller disks")
    } else {
        ("COPYING", "copies journals and older data")
    };
    let left = match copying.seconds_left {
        None => String::new(),
        Some(..60) => ", less than a minute left".to_owned(),
        Some(seconds @ ..7_200) => {
            format!(
                ", about {} left",
                counted(seconds / 60, "minute", "minutes")
            )
        }
        Some(seconds) => format!(", about {} hours left", (seconds + 1_800) / 3_600),
    };
    Some(format!(
        "{label}     node {} {work}: {} %, {} so far{left}\n",
        escape(&node.node),
        copying.percent,
        format_rounded_size(copying.copied_bytes),
    ))
}

fn disk_shortage(shortage: &DiskShortage) -> String {
    let node = escape(&shortage.node);
    let percent = f64::from(shortage.per_million / 100) / 100.0;
    if shortage.is_thinned {
        return format!(
            "THINNING    the policy keeps {percent} % of its sample of healthy traces, so that the retention fits the disk of node {node}; failed and slow traces are all kept\n            for more, enlarge the disk or move hours with `spandrel cold on URL --after 1d`\n"
        );
    }
    format!(
        "DISK FILLS  only {percent} % of what the policy keeps fits the disk of node {node} for the retention, and a full disk refuses all spans\n            keep less with `spandrel tenant set NAME kept_bytes_per_day=SIZE`, or move hours with `spandrel cold on URL --after 1d`\n"
    )
}

fn critical_zone(zone: &CriticalZone) -> String {
    let shards = counted(zone.shards, "shard", "shards");
    let pieces = counted(zone.pieces, "piece", "pieces");
    let needs = [
        zone.needed_for_majority
            .then(|| "the majority of the voters".to_owned()),
        (zone.shards > 0).then_some(shards),
        (zone.pieces > 0).then(|| format!("{pieces} of older data")),
    ];
    let needs: Vec<String> = needs.into_iter().flatten().collect();
    let name = if zone.zone.is_empty() {
        "(none)"
    } else {
        &zone.zone
    };
    format!(
        "ZONE        {} must not fail: it is needed for {}\n",
        escape(name),
        needs.join(", ")
    )
}

/// The loss and its remedies, if a node has lost the last copy of something.
pub(super) fn lost_blocks(node: &ClusterNode) -> Option<String> {
    (node.lost_blocks > 0).then(|| format!(
        "node {} has lost {} with traces that no other node has, as its log says: stop it and put each file back there unless a new one has its name, or give them up by `spandrel node repair --i-accept-loss` with --addr naming that node",
        escape(&node.node),
        counted(node.lost_blocks, "block", "blocks"),
    ))
}

/// The damage and its remedies, if a node has pages that it cannot read.
pub(super) fn damaged_blocks(node: &ClusterNode) -> Option<String> {
    (node.damaged_blocks > 0).then(|| format!(
        "node {} has {} with damaged pages, as its log says, and cannot give copies of them. `spandrel node repair` with --addr naming that node replaces the pages that other nodes have, once their hour is over and sealed. For the rest, stop the node, and put a backup of each file in its place or move the file away",
        escape(&node.node),
        counted(node.damaged_blocks, "block", "blocks"),
    ))
}

pub(super) fn lost_data(view: &ClusterResponse) -> String {
    if view.lost_pieces == 0 {
        return String::new();
    }
    format!(
        "LOST        {} given up with removed nodes: answers name the shards and hours until these expire\n",
        counted(view.lost_pieces, "piece was", "pieces were")
    )
}

/// The other reason for which pieces are copied, if the cluster has several zones.
pub(super) fn or_zones(view: &ClusterResponse) -> &'static str {
    let zones: BTreeSet<&str> = view.nodes.iter().map(|node| &*node.zone).collect();
    if zones.len() > 1 {
        " or copies in too few zones"
    } else {
        ""
    }
}

/// The lines of a node whose view no majority confirms. It cannot know that the shards have their replicas.
pub(super) fn without_majority(view: &ClusterResponse, lost: LostMajority) -> String {
    let asked = escape(&view.asked);
    let cause = match lost.since {
        Some(since) => format!(
            "node {asked} has heard from no majority of the voters since {}",
            format_second(since.0)
        ),
        None => format!("node {asked} knows no leader that a majority of the voters follows"),
    };
    let mut out = format!(
        "NO MAJORITY {cause}: the table is the last that it knew\n\
         NO LEADER   settings cannot be changed and no shard fails over until a majority of the voters is back\n\
         replicas    not confirmed: do not stop another node\n"
    );
    if !view.lacking.is_empty() {
        let _ = writeln!(
            out,
            "            {} of {} shards have fewer than {}",
            view.lacking.len(),
            view.shards,
            counted(
                view.effective_replication,
                "replica that answers",
                "replicas that answer"
            )
        );
    }
    out
}

/// Follows the line which otherwise says that a node may be stopped. That line stays, because scripts wait for it.
const ONLY_COPY: &str = "ONLY COPY   a shard is unavailable while its node is stopped; `spandrel replication set 2` adds a replica\n";

/// The shards with too few replicas and the pieces of older data with too few copies, one line per kind.
fn lacking(view: &ClusterResponse) -> String {
    let wanted = view.effective_replication;
    let count = |state: &str| view.nodes.iter().filter(|it| it.state == state).count();
    let lacks_room = count("full") > 0 && count("up") < wanted as usize;
    let lacks_source = |node: &ClusterNode| node.lost_blocks + node.damaged_blocks > 0;
    let is_stuck = lacks_room || view.nodes.iter().any(lacks_source);
    let outlook = if is_stuck {
        ""
    } else {
        ", they are being made"
    };
    let older = match view.lacking_copies {
        0 => String::new(),
        some => format!(
            "OLDER DATA  {} fewer than {}{}{outlook}\n",
            counted(some, "piece has", "pieces have"),
            counted(wanted, "copy", "copies"),
            or_zones(view)
        ),
    };
    if view.lacking.is_empty() {
        let enough = format!("replicas    all {} shards have {wanted}\n", view.shards);
        let is_only_copy = wanted == 1 && view.nodes.len() > 1;
        return enough + if is_only_copy { ONLY_COPY } else { "" } + &older;
    }
    let numbers = |waits: bool| {
        let some = view.lacking.iter().filter(|one| (one.copies == 0) == waits);
        let all: Vec<String> = some.map(|one| one.shard.to_string()).collect();
        let more = match all.len() {
            ..=SHOWN_SHARDS => String::new(),
            count => format!(" and {} more", count - SHOWN_SHARDS),
        };
        let first: Vec<String> = all.iter().take(SHOWN_SHARDS).cloned().collect();
        (all.len(), first.join(", ") + &more)
    };
    let mut out = String::new();
    let (waiting, named) = numbers(true);
    if waiting > 0 {
        let _ = writeln!(
            out,
            "WAITING     {} in-sync replicas are down: {named}\n            start these nodes, or give them up with `spandrel node remove ID --i-accept-loss`",
            counted(
                waiting,
                "shard takes no spans, all its",
                "shards take no spans, all their"
            )
        );
    }
    let (few, named) = numbers(false);
    if few > 0 {
        let _ = writeln!(
            out,
            "UNDER-REPLICATED  {} fewer than {}: {named}",
            counted(few, "shard has", "shards have"),
            counted(wanted, "in-sync replica", "in-sync replicas")
        );
    }
    if few > 0 && lacks_room {
        out += "            too few nodes have room for further replicas: free the disks of the full ones, or add a node\n";
    }
    if few > 0 && view.replication > 1 && view.nodes.len() - count("down") == 1 {
        out += "WAITING     no shard takes spans, because these need two running nodes: start another, or give it up with `spandrel node remove ID`\n";
    }
    out + &older
}

#[cfg(test)]
pub(super) mod tests {
    use spandrel_api::dto::LackingShard;

    use super::*;

    pub(crate) fn node(node: u64, role: &str) -> ClusterNode {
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

    pub(crate) fn view() -> ClusterResponse {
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
            disk_shortage: None,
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
            "COPYING     node 1 copies journals and older data: 40 %, 3.0 MiB so far, about 3 hours left",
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
    fn a_disk_that_is_too_small_is_named_with_a_command() {
        for (is_thinned, says) in [
            (true, "THINNING    the policy keeps 12.34 % of"),
            (false, "`spandrel tenant set NAME kept_bytes_per_day=SIZE`"),
        ] {
            let shortage =
                serde_json::json!({"node": "2", "isThinned": is_thinned, "perMillion": 123_456});
            let mut view = view();
            view.disk_shortage = serde_json::from_value(shortage).unwrap();
            let shown = render(&view);
            assert!(
                shown.contains(says) && shown.contains("disk of node 2"),
                "{shown}"
            );
        }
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
}
