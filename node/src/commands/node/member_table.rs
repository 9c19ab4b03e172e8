//! The table of `node status`, and the lines about what the cluster lacks.

use std::collections::BTreeSet;
use std::fmt::Write;

use spandrel_api::dto::{ClusterNode, ClusterResponse, CriticalZone, LostMajority};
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
            let lost = view.nodes.iter().filter_map(lost_blocks);
            let lost: String = lost
                .map(|text| "LAST COPY   ".to_owned() + &text + "\n")
                .collect();
            let damaged = view.nodes.iter().filter_map(damaged_blocks);
            let damaged: String = damaged
                .map(|text| "DAMAGED     ".to_owned() + &text + "\n")
                .collect();
            let copying: String = view.nodes.iter().filter_map(copying).collect();
            lacking(view) + &copying + &damaged + &lost + &lost_data(view) + &zones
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
        ("COPYING", "makes the copies that older data lacks")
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
        "node {} has {} with damaged pages, as its log says, and cannot give copies of them: run `spandrel node repair` with --addr naming that node; if that fails too, stop the node, and put a backup of each file in its place or move the file away",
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

/// What a node knows while no majority confirms its view. It cannot know that the shards have their replicas.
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
