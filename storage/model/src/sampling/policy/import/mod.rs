//! Imports the policies of the OpenTelemetry Collector's `tail_sampling` processor.
//!
//! The other files find the processor in a file and translate each policy.

pub(crate) mod composite;
pub(crate) mod find;
#[cfg(test)]
mod import_test;
mod ottl;
#[cfg(test)]
mod ottl_test;
pub(crate) mod policy;
pub(crate) mod values;

use std::time::Duration;

use super::error::PolicyError;
use super::set::PolicySet;
use super::yaml::fields::parse_duration_ms;
use super::yaml::tree::{Node, Place};
use crate::amount::{format_period, format_period_ms};
use crate::limits::{MAX_DECISION_MS, MIN_DECISION_MS};
use crate::yaml::Out;
use find::{PROCESSOR, Processor};
use policy::Importer;
use values::plain;

/// The result of importing a Collector configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// The equivalent policy file; [`PolicySet::parse`] accepts it.
    pub yaml: String,
    /// One sentence for each setting or policy that has no equivalent or behaves differently.
    pub not_taken_over: Vec<String>,
    /// One sentence for each imported policy whose meaning depends on the version of the Collector.
    pub notes: Vec<String>,
}

/// The Collector's default for `decision_wait`.
const COLLECTOR_DECISION_WAIT_MS: u64 = 30_000;

/// Settings of the processor that have no equivalent, with the reason.
const SETTINGS: [(&str, &str); 11] = [
    (
        "num_traces",
        "open traces are bounded by the node's memory (`--memory`), not by a count",
    ),
    (
        "expected_new_traces_per_sec",
        "nothing is allocated in advance",
    ),
    (
        "decision_cache",
        "verdicts are in the journal, and late spans follow them as long as the journal holds them",
    ),
    (
        "sample_on_first_match",
        "rate limits are checked only when nothing else keeps a trace, so it would save nothing",
    ),
    (
        "drop_pending_traces_on_shutdown",
        "pending traces are durable and are decided after the restart",
    ),
    (
        "block_on_overflow",
        "under pressure a node spills, decides early, and at last refuses with a retry hint",
    ),
    (
        "maximum_trace_size_bytes",
        "traces are bounded at 5 MB and 100,000 spans",
    ),
    (
        "sampling_strategy",
        "a trace is decided when it is complete, idle or too old, and early where nothing can change a keep",
    ),
    (
        "num_shards",
        "shards are a setting of the cluster (`--shards`)",
    ),
    ("tail_storage", "spans wait in the journal, on disk"),
    (
        "decision_wait_after_root_received_jitter",
        "decisions are not spread at random",
    ),
];

/// Converts a Collector file (the whole file, one embedded in another file, or the processor's block alone) to a
/// policy file.
///
/// # Errors
/// Text that is not YAML, has no `tail_sampling` processor, or has no policy that can be imported.
pub fn import_collector(yaml: &str) -> Result<Import, PolicyError> {
    let mut processors = find::find(yaml)?.into_iter();
    // `find` returns at least one.
    let Some(processor) = processors.next() else {
        return Err(PolicyError::new(Place::default(), "", "nothing to import"));
    };
    if is_policy_file(yaml, &processor) {
        let message = "is a policy file already: `spandrel policy apply FILE` puts it in force";
        return Err(PolicyError::new(processor.node.place, "policies", message));
    }
    let mut importer = Importer::default();
    for other in processors {
        importer.note(format!(
            "the processor `{}` (line {}): only one, `{}`, is imported",
            other.name, other.node.place.line, processor.name
        ));
    }
    let policies = policies(&processor, &mut importer)?;
    let file = Out::Map(vec![
        (
            "decision".to_owned(),
            decision(&processor.node, &mut importer),
        ),
        ("policies".to_owned(), Out::List(policies)),
    ]);
    for entry in processor.node.entries() {
        settings(&entry.key, &entry.node, &mut importer);
    }
    let yaml = format!(
        "# Imported from the {PROCESSOR} processor of an OpenTelemetry Collector.\n{}",
        file.render()
    );
    // Each policy was checked by itself; only the limits of the whole file can still be exceeded.
    let set = PolicySet::compile(&yaml, 0).map_err(|error| {
        let message = format!("what was imported breaks a limit: {}", error.message);
        PolicyError::new(processor.node.place, error.field, message)
    })?;
    if let Err(reason) = set.keeps_something() {
        importer.note(format!("a policy that keeps other traces: {reason}"));
    }
    Ok(Import {
        yaml,
        not_taken_over: importer.notes,
        notes: importer.remarks,
    })
}

/// True for a Spandrel policy file, whose policies have their fields beside `type`, not in a block.
fn is_policy_file(yaml: &str, processor: &Processor) -> bool {
    let root = &processor.node;
    let policies = root.get("policies").map(Node::items).unwrap_or_default();
    let mut fields = policies.iter().flat_map(Node::entries);
    let has_fields = fields.any(|entry| entry.key != "name" && entry.key != "type");
    processor.name.is_empty()
        && (has_fields || root.entries().len() > 1)
        && PolicySet::compile(yaml, 0).is_ok()
}

fn policies(processor: &Processor, importer: &mut Importer) -> Result<Vec<Out>, PolicyError> {
    let list = processor.node.get("policies");
    let items = list.map(Node::items).unwrap_or_default();
    let is_drop = |policy: &&Node| policy.get("type").and_then(Node::scalar) == Some("drop");
    let alone = items.len() - items.iter().filter(is_drop).count() == 1;
    let mut policies = Vec::new();
    for node in items {
        policies.extend(importer.policy(node, alone));
    }
    if !policies.is_empty() {
        return Ok(policies);
    }
    let filled_in = |node: &Node| node.scalar().is_some_and(|text| plain(text).is_none());
    let message = match importer.notes.as_slice() {
        _ if list.is_some_and(filled_in) || filled_in(&processor.node) => {
            "is filled in by the Collector (`${...}`): put the policies there and import again"
                .to_owned()
        }
        [] => "there is no policy to import".to_owned(),
        notes => format!("no policy can be taken over: {}", notes.join("; ")),
    };
    let place = list.map_or(processor.node.place, |list| list.place);
    Err(PolicyError::new(
        place,
        processor.path_of("policies"),
        message,
    ))
}

/// The decision times. The Collector waits for `decision_wait` from the first span, even if the root ends early,
/// unless `decision_wait_after_root_received` sets a shorter wait.
fn decision(processor: &Node, importer: &mut Importer) -> Out {
    let max_age = match time(processor, "decision_wait", importer) {
        // The Collector decides once a second.
        Some(0) => 1_000,
        Some(ms) => ms,
        None => COLLECTOR_DECISION_WAIT_MS,
    };
    let after_root = time(processor, "decision_wait_after_root_received", importer);
    let idle = after_root.filter(|ms| *ms > 0).unwrap_or(max_age);
    Out::Map(vec![
        ("idle".to_owned(), duration(idle.min(max_age))),
        ("max_age".to_owned(), duration(max_age)),
    ])
}

/// A duration of the processor, either 0 or within Spandrel's limits.
fn time(processor: &Node, key: &str, importer: &mut Importer) -> Option<u64> {
    let node = processor.get(key)?;
    let text = node.scalar()?;
    if plain(text).is_none() {
        importer.note(format!(
            "`{key}: {text}`: it is filled in by the Collector; write the value into `decision`"
        ));
        return None;
    }
    match parse_duration_ms(text) {
        _ if text == "0" => Some(0),
        Some(0) => Some(0),
        Some(ms) => {
            let bounded = ms.clamp(MIN_DECISION_MS, MAX_DECISION_MS);
            if bounded != ms {
                importer.note(format!(
                    "`{key}: {text}`: it became {}, the nearest that is allowed",
                    format_period_ms(bounded)
                ));
            }
            Some(bounded)
        }
        None => {
            importer.note(format!(
                "`{key}: {text}`: it is not a duration such as 10s or 1m30s"
            ));
            None
        }
    }
}

fn duration(ms: u64) -> Out {
    Out::scalar(format_period(Duration::from_millis(ms)))
}

fn settings(key: &str, node: &Node, importer: &mut Importer) {
    if matches!(
        key,
        "policies" | "decision_wait" | "decision_wait_after_root_received"
    ) {
        return;
    }
    let known = SETTINGS.iter().find(|(known, _)| *known == key);
    let reason = known.map_or("there is no such setting here", |(_, reason)| *reason);
    importer.note(format!("`{key}` (line {}): {reason}", node.place.line));
}
