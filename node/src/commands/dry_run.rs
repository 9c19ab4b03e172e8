//! `spandrel policy try`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use spandrel_api::dto::{ChangedTraces, DryRunRequest, DryRunResponse, KeptVolume};
use spandrel_model::amount::{counted, format_period, format_rounded_size, parse_period};
use spandrel_model::settings::PolicyFile;

use super::{answer, connect, setting};
use crate::cli::ClientArgs;
use crate::output::{receipt_line, table, warn};
use crate::progress::ProgressLine;
use crate::user_path::user_path;
use crate::waterfall::escape;

/// Examples of each kind in the text. The JSON has more.
const SHOWN_EXAMPLES: usize = 3;

/// `spandrel policy try`.
#[derive(Debug, Args)]
pub struct DryRunArgs {
    /// The file
    #[arg(value_parser = user_path())]
    pub file: PathBuf,
    /// Length of the window; also spelled --last [default: 10m]
    #[arg(long, alias = "last", value_name = "PERIOD", value_parser = parse_period)]
    pub since: Option<Duration>,
    /// The node and the form of the answer.
    #[command(flatten)]
    pub client: ClientArgs,
}

pub(super) async fn run(args: DryRunArgs) -> anyhow::Result<()> {
    let request = DryRunRequest {
        yaml: setting::read::<PolicyFile>(&args.file)?.0,
        last: args.since.map(format_period),
    };
    let client = connect(&args.client).await?;
    let mut line = ProgressLine::new();
    let show = |done: f64| line.show(&format!("replaying the journal: {:.0} %", done * 100.0));
    let found = client.try_policy(&request, show).await;
    line.clear();
    let found = found?;
    warn(&found.warnings);
    answer(&args.client, &found, &render(&found))
}

/// The losses come first, because only they cannot be undone.
fn render(found: &DryRunResponse) -> String {
    let mut text = if found.traces == 0 {
        "No decided trace arrived in the window. If a node has just started or joined, try again in a minute; otherwise check --tenant and --since.\n".to_owned()
    } else {
        [changes(found), volumes(found), policies(found)].join("\n")
    };
    text += "\n";
    for note in &found.notes {
        text += &format!("{}\n", escape(note));
    }
    text + &receipt_line(&found.receipt)
}

fn changes(found: &DryRunResponse) -> String {
    let mut text = match found.lost.traces {
        0 => "No kept trace would be lost.\n".to_owned(),
        _ => with_examples(&found.lost, "would be lost"),
    };
    if found.lost_errors.traces > 0 {
        text += &with_examples(&found.lost_errors, "with an error would be lost");
    }
    if !found.lost_operations.is_empty() {
        let rows = found.lost_operations.iter().map(|lost| {
            let traces = lost.traces.to_string();
            vec![lost.service.clone(), lost.operation.clone(), traces]
        });
        text += "\nOperations that would have no kept trace:\n";
        text += &table(&["SERVICE", "OPERATION", "KEPT NOW"], &Vec::from_iter(rows));
        text += "\n";
    }
    if found.gained.traces > 0 {
        text += &with_examples(&found.gained, "would be gained");
    }
    text
}

fn with_examples(changed: &ChangedTraces, fate: &str) -> String {
    let traces = counted(changed.traces, "trace", "traces");
    let examples = changed.examples.iter().take(SHOWN_EXAMPLES);
    let examples: String = examples.map(|id| format!("  {}\n", escape(id))).collect();
    format!("{traces} {fate}, such as:\n{examples}")
}

fn volumes(found: &DryRunResponse) -> String {
    let row = |name: &str, kept: &KeptVolume| {
        let disk = kept.disk_bytes_per_day.map(format_rounded_size);
        vec![
            name.to_owned(),
            format!("{} of {}", kept.traces, found.traces),
            format_rounded_size(kept.bytes),
            format_rounded_size(kept.bytes_per_day),
            disk.map_or_else(|| "unknown".to_owned(), |size| format!("about {size}")),
        ]
    };
    table(
        &["", "KEPT TRACES", "BYTES", "BYTES A DAY", "DISK A DAY"],
        &[row("current", &found.current), row("tried", &found.tried)],
    )
}

fn policies(found: &DryRunResponse) -> String {
    let rows = found.policies.iter().map(|policy| {
        vec![
            policy.policy.clone(),
            policy.kept_traces.to_string(),
            policy.dropped_traces.to_string(),
            format_rounded_size(policy.bytes_per_day),
        ]
    });
    let head = ["POLICY", "KEEPS", "DROPS", "BYTES A DAY"];
    table(&head, &Vec::from_iter(rows))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_text_has_the_losses_first_and_no_control_characters() {
        let volume =
            json!({"traces": 5, "bytes": 2048, "bytesPerDay": 1 << 20, "diskBytesPerDay": null});
        let changed = |traces: u64, id: &str| json!({"traces": traces, "examples": [id]});
        let found = json!({
            "window": {"from": "0", "to": "0", "seconds": 600}, "traces": 9, "current": volume, "tried": volume,
            "policies": [{"policy": "gold", "keptTraces": 5, "droppedTraces": 0, "bytesPerDay": 1}],
            "gained": changed(2, "cc"), "lost": changed(2, "aa"), "lostErrors": changed(1, "bb"),
            "lostOperations": [{"service": "pay", "operation": "refund\u{1b}c", "traces": 1}],
            "promotedTraces": 0, "linkedTraces": 0, "undecidedTraces": 0, "overBudgetTraces": 0, "notes": ["A note."],
            "receipt": {
                "complete": true, "from": "0", "to": "0", "indexWatermark": "0", "inspectedSpans": "0",
                "inspectedBytes": "0", "missing": [],
            },
        });
        let text = render(&from_value(found).unwrap());
        assert!(!text.contains('\u{1b}'), "{text:?}");
        let places = [
            "2 traces would be lost, such as:\n  aa\n",
            "1 trace with an error would be lost, such as:\n  bb\n",
            "refund",
            "2 traces would be gained, such as:\n  cc\n",
            "5 of 9",
            "gold",
            "A note.\ncomplete from",
        ]
        .map(|part| text.find(part));
        assert!(places[0] == Some(0) && places.is_sorted(), "{text}");
    }
}
