//! Waits for an erasure, and says how far it is.

use anyhow::bail;
use serde_json::json;
use spandrel_api::client::Client;
use spandrel_api::dto::{ErasurePlace, ErasureResponse};
use spandrel_model::amount::counted;
use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::ErasureStep;
use tokio::time::Instant;

use crate::cli::ClientArgs;
use crate::commands::answer;
use crate::commands::transfer::limits::ERASURE_POLL;
use crate::commands::transfer::retry::Retries;
use crate::output::warn;
use crate::waterfall::escape;

const STAYS: &str = "counts of spans stay, and so do the names that other traces had, even dropped traces: --name erases such a name. Earlier backups and exports stay too";

/// The warning about deleted objects that a bucket keeps.
pub(super) const BUCKET_KEEPS: &str = "a bucket keeps what the erasure deletes if it has versioning, or the soft delete of Google Cloud Storage or Azure Blob Storage: these must be off beforehand";

/// The subject of a command.
#[derive(Clone, Copy)]
pub(super) enum Erased<'a> {
    /// The command only waits.
    Earlier,
    Traces(&'a TenantId, usize),
    Names(&'a TenantId),
}

/// Returns when the erasure has ended. It fails if nothing is at work for the time of `--timeout`.
pub(super) async fn wait(
    client: &Client,
    args: &ClientArgs,
    erased: Erased<'_>,
) -> anyhow::Result<()> {
    let (retries, mut worked_at, mut shown) =
        (Retries::new(args.timeout), Instant::now(), String::new());
    let progress = loop {
        let progress = retries.call(async || client.erasure().await).await?;
        if progress.finished {
            break progress;
        }
        let line = describe(&progress);
        if is_at_work(&progress) {
            worked_at = Instant::now();
        } else if worked_at.elapsed() >= args.timeout {
            bail!(
                "the traces are hidden, but not gone yet: {line}. The cluster keeps trying; `spandrel erase --wait` waits for it"
            );
        }
        if line != shown {
            eprintln!("{line}");
            shown = line;
        }
        tokio::time::sleep(ERASURE_POLL).await;
    };
    for place in &progress.places {
        let files = place.unreadable.iter();
        warn(&Vec::from_iter(files.map(|file| {
            format!(
                "{} has the damaged file {file}, which may still have the traces: delete it",
                name(place)
            )
        })));
    }
    let (places, stays) = if has_store(&progress) {
        (
            "any node or in the cold store",
            format!("{STAYS}\n{BUCKET_KEEPS}"),
        )
    } else {
        ("any node", STAYS.to_owned())
    };
    let text = match erased {
        Erased::Traces(tenant, 0) => format!(
            "the query finds no trace of tenant `{tenant}`, and no erased trace is on {places}\n"
        ),
        Erased::Traces(tenant, traces) => format!(
            "erased {} of tenant `{tenant}`: no span is left on {places}\n{stays}\n",
            counted(traces, "trace", "traces")
        ),
        Erased::Names(tenant) => format!(
            "the counts of tenant `{tenant}` have `(other)` for these names; stored traces keep them, and new spans bring them back\n"
        ),
        Erased::Earlier => format!("no erased trace is on {places}\n"),
    };
    let traces = match erased {
        Erased::Traces(_, traces) => traces,
        Erased::Earlier | Erased::Names(_) => 0,
    };
    answer(
        args,
        &json!({"traces": traces.to_string(), "places": progress.places}),
        &text,
    )
}

pub(super) fn has_store(progress: &ErasureResponse) -> bool {
    progress.places.iter().any(|place| place.node.is_none())
}

/// The store waits for the nodes.
fn is_at_work(progress: &ErasureResponse) -> bool {
    let mut left = progress
        .places
        .iter()
        .filter(|place| place.step != ErasureStep::Done);
    left.any(|place| {
        !place.unreachable
            && place.error.is_none()
            && (place.node.is_some() || place.step != ErasureStep::Waiting)
    })
}

fn name(place: &ErasurePlace) -> String {
    place
        .node
        .as_ref()
        .map_or("the cold store".to_owned(), |node| format!("node {node}"))
}

/// A line about the places that are not done.
fn describe(progress: &ErasureResponse) -> String {
    // The store's turn comes last, and it is no news that it waits for that.
    let left = progress.places.iter().filter(|place| match place.step {
        ErasureStep::Done => false,
        ErasureStep::Waiting => place.node.is_some() || place.error.is_some(),
        _ => true,
    });
    let parts = Vec::from_iter(left.map(|place| {
        let (name, done, total) = (name(place), place.done, place.total);
        match (place.step, &place.error) {
            _ if place.unreachable => format!("waiting for {name}, which does not answer: start it, or remove it and wipe its disk"),
            (_, Some(error)) => format!("{name} has failed: {error}"),
            (ErasureStep::Journal, _) => format!("{name} has rewritten {done} of {total} files of its journal"),
            (ErasureStep::Blocks, _) => format!("{name} has checked {done} of {total} blocks"),
            (ErasureStep::Archives, _) => format!("{name} is done for {done} of {total} tenants"),
            (ErasureStep::Waiting | ErasureStep::Done, _) => format!("waiting for {name}"),
        }
    }));
    if parts.is_empty() {
        return "the nodes are done, and the leader finishes the erasure".to_owned();
    }
    escape(&parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(node: Option<&str>, step: ErasureStep) -> ErasurePlace {
        ErasurePlace {
            node: node.map(str::to_owned),
            unreachable: false,
            step,
            done: 2,
            total: 5,
            error: None,
            unreadable: Vec::new(),
        }
    }

    #[test]
    fn an_absent_node_is_named_once_the_others_are_done() {
        let absent = ErasurePlace {
            unreachable: true,
            ..place(Some("3"), ErasureStep::Waiting)
        };
        let mut progress = ErasureResponse {
            finished: false,
            unread_traces: 0,
            places: vec![
                place(Some("1"), ErasureStep::Blocks),
                absent,
                place(None, ErasureStep::Waiting),
            ],
        };
        assert!(is_at_work(&progress));
        assert!(
            describe(&progress)
                .starts_with("node 1 has checked 2 of 5 blocks; waiting for node 3,")
        );
        progress.places[0].step = ErasureStep::Done;
        assert!(!is_at_work(&progress));
        let line = describe(&progress);
        assert!(line.starts_with("waiting for node 3, which does not answer"));
        assert!(!line.contains("cold store"));
        progress.places[2].step = ErasureStep::Archives;
        assert!(is_at_work(&progress));
    }
}
