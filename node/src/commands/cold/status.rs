//! The status of the cold tier as text.

use std::time::Duration;

use spandrel_api::dto::{ColdProgress, ColdResponse, NodeStorage};
use spandrel_api::time::format_second;
use spandrel_model::amount::{counted, format_period, format_rounded_size as size};

use crate::output::table;
use crate::waterfall::escape;

const SECONDS_PER_HOUR: u64 = 3_600;

fn url(status: &ColdResponse) -> String {
    escape(status.url.as_deref().unwrap_or_default()).to_string()
}

fn after(status: &ColdResponse) -> String {
    format_period(Duration::from_secs(status.after_seconds))
}

fn archived(status: &ColdResponse) -> String {
    let archives = counted(status.archives, "archive", "archives");
    let spans = counted(status.spans, "span", "spans");
    format!("{} in {archives} with {spans}", size(status.bytes))
}

pub(super) fn turned_on(status: &ColdResponse) -> String {
    let (url, after) = (url(status), after(status));
    format!("finished hours are archived in {url}, and leave the nodes' disks after {after}\n")
}

pub(super) fn moved(status: &ColdResponse) -> String {
    let before = status.moved_before.map(|at| format_second(at.0));
    let hours = before.map_or("no hour has".to_owned(), |at| {
        format!("the hours before {at} have")
    });
    with_content(&format!("{hours} moved"), status)
}

/// A line with what was done, and the content of the store.
pub(super) fn with_content(done: &str, status: &ColdResponse) -> String {
    format!("{done}; the store has {}\n", archived(status))
}

pub(super) fn restores(status: &ColdResponse) -> String {
    let lines = status.restores.iter().map(|restore| {
        let [from, to, until] =
            [restore.from, restore.to, restore.until].map(|at| format_second(at.0));
        let tenant = restore.tenant.as_deref();
        let whose = tenant.map_or("all tenants".to_owned(), |name| {
            format!("tenant `{}`", escape(name))
        });
        format!("restore    {from} to {to} of {whose}, until {until}\n")
    });
    lines.collect()
}

pub(super) fn progress(progress: ColdProgress) -> String {
    let bytes = format!("{} of {}", size(progress.bytes_done), size(progress.bytes));
    if progress.nodes == 0 {
        return "under way".to_owned();
    }
    if progress.nodes == 1 {
        return bytes;
    }
    format!(
        "{} of {} nodes done, the next at {bytes}",
        progress.nodes_done, progress.nodes
    )
}

pub(super) fn render(status: &ColdResponse) -> String {
    let mut out = match (&status.url, status.enabled) {
        (None, _) => {
            "cold tier  off; `spandrel cold on URL` archives hours in an object store\n".to_owned()
        }
        _ if status.read_only => {
            "cold tier  read-only; this cluster never writes to the store\n".to_owned()
        }
        (Some(_), false) => "cold tier  off; archives stay readable until they expire\n".to_owned(),
        (Some(_), true) => format!("cold tier  on; hours move after {}\n", after(status)),
    };
    if status.url.is_some() {
        let state = match (status.reachable, &status.other_owner) {
            (true, _) => "reachable",
            (false, Some(_)) => "OWNED BY ANOTHER CLUSTER",
            (false, None) if status.behind => "AHEAD OF THIS CLUSTER",
            (false, None) => "NOT REACHABLE",
        };
        out += &format!("store      {}, {state}\n", url(status));
        out += &format!("archived   {}\n", archived(status));
    }
    if let Some(before) = status.moved_before {
        out += &format!("moved      the hours before {}\n", format_second(before.0));
    }
    out += &restores(status);
    if let Some(running) = status.progress {
        out += &format!("busy       {}\n", progress(running));
    }
    for warning in &status.warnings {
        out += &format!("WARNING    {}\n", escape(warning));
    }
    for error in errors(status) {
        out += &format!("ERROR      {}\n", escape(&error));
    }
    let head = [
        "NODE",
        "HOT",
        "COLD, LOCAL",
        "FREE",
        "GROWTH A DAY",
        "DISK LASTS",
        "WAITING HOURS",
    ];
    let rows: Vec<_> = status.nodes.iter().map(row).collect();
    format!(
        "{out}\n{}Growth and how long a disk lasts are estimates from the last 24 hours.\n",
        table(&head, &rows)
    )
}

/// The error of the status, and those of nodes that it does not repeat.
fn errors(status: &ColdResponse) -> impl Iterator<Item = String> {
    let first = status.error.as_deref().unwrap_or_default();
    let of_nodes = status.nodes.iter().filter_map(move |node| {
        let error = node
            .error
            .as_deref()
            .filter(|error| !first.contains(error))?;
        Some(format!("node {}: {error}", node.node))
    });
    status.error.clone().into_iter().chain(of_nodes)
}

fn row(node: &NodeStorage) -> Vec<String> {
    let lasts = match (node.growth_bytes_per_day, node.lasts_seconds) {
        (None, _) => "not known yet".to_owned(),
        (Some(_), None) => "does not fill".to_owned(),
        (Some(_), Some(seconds)) => match seconds / SECONDS_PER_HOUR {
            0 => "under an hour".to_owned(),
            hours @ 1..48 => counted(hours, "hour", "hours"),
            hours => format!("{} days", hours / 24),
        },
    };
    vec![
        node.node.clone(),
        size(node.hot_bytes),
        size(node.cold_local_bytes),
        size(node.free_bytes),
        node.growth_bytes_per_day
            .map_or("not known yet".to_owned(), size),
        lasts,
        node.waiting_hours.to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use spandrel_model::cold::{self, ColdStatus};
    use spandrel_model::ids::NodeId;

    use super::*;

    #[test]
    fn a_store_that_was_taken_over_is_not_called_unreachable() {
        let text = render(&ColdResponse::from(ColdStatus {
            url: Some("file:///srv/cold".to_owned()),
            other_owner: Some(7),
            ..ColdStatus::default()
        }));
        assert!(text.contains("cold, OWNED BY ANOTHER CLUSTER\n"), "{text}");
    }

    #[test]
    fn the_status_tells_unknown_from_never_and_names_each_error_once() {
        let node = |id, growth_bytes_per_day, lasts_seconds, error: &str| cold::NodeStorage {
            node: NodeId(id),
            growth_bytes_per_day,
            lasts_seconds,
            error: Some(error.to_owned()),
            ..cold::NodeStorage::default()
        };
        let text = render(&ColdResponse::from(ColdStatus {
            is_enabled: true,
            url: Some("file:///srv/cold".to_owned()),
            error: Some("full".to_owned()),
            own: node(2, None, None, "full"),
            others: vec![
                node(3, Some(1), None, "de\x1bnied"),
                node(1, Some(2_048), Some(300_000), "full"),
            ],
            ..ColdStatus::default()
        }));
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "file:///srv/cold, NOT REACHABLE",
            "ERROR full ERROR node 3: de\\u{1b}nied NODE",
            "2.0 KiB 3 days 0 2 0 B 0 B 0 B not known yet not known yet 0 3",
            "does not fill",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
