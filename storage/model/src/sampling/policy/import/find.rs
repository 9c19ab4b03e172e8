//! Finds the processor's block in a file: a Collector configuration, the values of a Helm chart, a resource of the
//! operator, a ConfigMap (which may contain the configuration as text), one of several YAML documents, or the block
//! alone.

use crate::limits::MAX_POLICY_BYTES;
use crate::policy::error::PolicyError;
use crate::policy::yaml::tree::{self, Node, Place, Value};

/// The name of the processor; instances are called `tail_sampling/name`.
pub(crate) const PROCESSOR: &str = "tail_sampling";
/// Most embedded text that is parsed as YAML, in total bytes. Only a file with aliases can reach it.
const MAX_TEXT_BYTES: usize = 4 * MAX_POLICY_BYTES;

/// The configuration block of one processor.
#[derive(Debug)]
pub(crate) struct Processor {
    /// Its name in the file; empty when the file consists of the block alone.
    pub(crate) name: String,
    /// Its path in a Collector configuration.
    pub(crate) path: String,
    pub(crate) node: Node,
}

impl Processor {
    /// The path of one of its settings.
    pub(crate) fn path_of(&self, key: &str) -> String {
        let dot = if self.path.is_empty() { "" } else { "." };
        format!("{}{dot}{key}", self.path)
    }
}

/// All blocks of the processor: those with policies first, then in the order of the file.
///
/// # Errors
/// Text that is not YAML or has no such processor.
pub(crate) fn find(yaml: &str) -> Result<Vec<Processor>, PolicyError> {
    let mut documents = tree::parse_all(yaml)?;
    if documents.is_empty() {
        let place = Place { line: 1, column: 1 };
        return Err(PolicyError::new(place, "", "the file is empty"));
    }
    let mut search = Search {
        found: Vec::new(),
        text_bytes: 0,
        unreadable: None,
    };
    for document in &mut documents {
        search.walk(document, yaml, "");
    }
    search
        .found
        .sort_by_key(|processor| processor.node.get("policies").is_none());
    if !search.found.is_empty() {
        return Ok(search.found);
    }
    let mut documents = documents.into_iter();
    if let Some(node) = documents.find(|document| document.get("policies").is_some()) {
        return Ok(vec![Processor {
            name: String::new(),
            path: String::new(),
            node,
        }]);
    }
    Err(search.unreadable.unwrap_or_else(|| {
        PolicyError::new(
            Place { line: 1, column: 1 },
            format!("processors.{PROCESSOR}"),
            "there is no such processor in the file",
        )
    }))
}

struct Search {
    found: Vec<Processor>,
    text_bytes: usize,
    /// The parse error of an embedded text that may contain the processor.
    unreadable: Option<PolicyError>,
}

impl Search {
    /// Removes the blocks from a tree. `source` is the text that the tree was parsed from, `parent` the key of the
    /// tree.
    fn walk(&mut self, node: &mut Node, source: &str, parent: &str) {
        let place = node.place;
        match &mut node.value {
            Value::Map(entries) => {
                for entry in entries {
                    let suffix = entry.key.strip_prefix(PROCESSOR);
                    if suffix.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
                        let empty = Node {
                            place: entry.node.place,
                            value: Value::Null,
                        };
                        let above = if parent == "processors" {
                            "processors."
                        } else {
                            ""
                        };
                        self.found.push(Processor {
                            name: entry.key.clone(),
                            path: format!("{above}{}", entry.key),
                            node: std::mem::replace(&mut entry.node, empty),
                        });
                    } else if entry.key != "metadata" {
                        // `metadata` is skipped: its annotations may contain an older version of the resource as
                        // text.
                        self.walk(&mut entry.node, source, &entry.key);
                    }
                }
            }
            Value::List(items) => {
                for item in items {
                    self.walk(item, source, "");
                }
            }
            Value::Text(text) if text.contains(PROCESSOR) => self.text(text, place, source, parent),
            _ => {}
        }
    }

    /// Searches text that may itself be YAML.
    fn text(&mut self, text: &str, place: Place, source: &str, key: &str) {
        self.text_bytes += text.len();
        if self.text_bytes > MAX_TEXT_BYTES {
            return;
        }
        let begin = start_of_block(text, place, source);
        let outside = |inside: Place| match begin {
            Some(begin) => Place {
                line: begin.line + inside.line.saturating_sub(1),
                column: begin.column + inside.column.saturating_sub(1),
            },
            None => place,
        };
        match tree::parse_all(text) {
            Ok(documents) => {
                for mut document in documents {
                    if matches!(document.value, Value::Map(_) | Value::List(_)) {
                        move_places(&mut document, &outside);
                        self.walk(&mut document, text, key);
                    }
                }
            }
            Err(error) if text.contains("policies") => {
                let inside = Place {
                    line: error.line,
                    column: error.column,
                };
                let place = outside(inside);
                self.unreadable
                    .get_or_insert(PolicyError::new(place, key, error.message));
            }
            Err(_) => {}
        }
    }
}

/// Finds the start of a block scalar (`key: |`) in the file; `None` for quoted text, whose positions cannot be
/// mapped.
fn start_of_block(text: &str, place: Place, source: &str) -> Option<Place> {
    let empty = text
        .lines()
        .take_while(|line| line.trim().is_empty())
        .count();
    let first = text.lines().nth(empty)?;
    // The position is that of the `|` or of the text after it.
    let from = usize::try_from(place.line).ok()?.checked_sub(1)?;
    let mut near = source.lines().enumerate().skip(from).take(empty + 3);
    let (index, line) = near.find(|(_, line)| line.trim() == first.trim())?;
    let indent = line.find(first.trim_end())?;
    Some(Place {
        line: u32::try_from((index + 1).checked_sub(empty)?).ok()?,
        column: u32::try_from(indent + 1).ok()?,
    })
}

fn move_places(node: &mut Node, outside: &dyn Fn(Place) -> Place) {
    node.place = outside(node.place);
    match &mut node.value {
        Value::Map(entries) => {
            for entry in entries {
                entry.place = outside(entry.place);
                move_places(&mut entry.node, outside);
            }
        }
        Value::List(items) => {
            for item in items {
                move_places(item, outside);
            }
        }
        _ => {}
    }
}

/// Replaces the error of a policy file by a better one when the file is a Collector configuration.
pub(crate) fn explain(yaml: &str, error: PolicyError) -> PolicyError {
    const COMMAND: &str = "`spandrel policy import FILE` turns it into a policy file";
    if error.message.contains("spandrel policy import") {
        return error;
    }
    let Ok(mut found) = find(yaml) else {
        return error;
    };
    let first = found.swap_remove(0);
    if !first.name.is_empty() {
        let message = format!("is the configuration of an OpenTelemetry Collector: {COMMAND}");
        return PolicyError::new(first.node.place, first.path, message);
    }
    let has_block = |policy: &Node| {
        let kind = policy.get("type").and_then(Node::scalar);
        let block = kind.and_then(|kind| policy.get(kind));
        block.is_some_and(|block| matches!(block.value, Value::Map(_)))
    };
    let policies = first.node.get("policies").map(Node::items);
    let is_collectors = first.node.get("decision_wait").is_some()
        || policies.unwrap_or_default().iter().any(has_block);
    if !is_collectors {
        return error;
    }
    PolicyError {
        message: format!(
            "{}; this is the configuration of an OpenTelemetry Collector: {COMMAND}",
            error.message
        ),
        ..error
    }
}
