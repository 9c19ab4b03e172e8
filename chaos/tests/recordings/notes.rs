//! Compares the rows of an answer with a driver's notes, and returns a line for each difference.
//! Each note takes the rows that it describes, and no row may be left.

use serde_json::{Value, json};

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn text<'a>(row: &'a Value, field: &str) -> &'a str {
    row[field].as_str().unwrap_or_default()
}

fn sum(rows: &[Value], field: &str) -> u64 {
    rows.iter().map(|row| row[field].as_u64().unwrap()).sum()
}

fn take(rows: &mut Vec<Value>, fits: impl Fn(&Value) -> bool) -> Vec<Value> {
    rows.extract_if(.., |row| fits(row)).collect()
}

/// Compares the notes of one topic. `shown` names the fields by which a row without a note is reported.
fn compare(
    notes: &Value,
    topic: &str,
    mut rows: Vec<Value>,
    shown: &[&str],
    fits: impl Fn(&str, &Value) -> bool,
) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, noted) in entries(&notes[topic]) {
        let taken = take(&mut rows, |row| fits(name, row));
        let found = entries(noted).map(|(field, _)| (field, sum(&taken, field)));
        let found: Value = found.collect();
        if found != *noted {
            lines.push(format!("{topic}: `{name}` has {found} instead of {noted}"));
        }
    }
    for row in rows {
        let row: Value = shown.iter().map(|field| row[field].clone()).collect();
        lines.push(format!("{topic}: no note has {row}"));
    }
    lines
}

pub(super) fn requests(notes: &Value, series: Vec<Value>) -> Vec<String> {
    let shown = ["service", "operation", "calls", "errors"];
    compare(notes, "requests", series, &shown, |service, row| {
        row["service"] == service && row["operation"] != "(other)"
    })
}

/// Notes give the whole name of a service, and a part of the name of any other node.
fn is_node(noted: &str, id: &str) -> bool {
    match noted.split_once(':') {
        None | Some(("service", _)) => noted == id,
        Some((kind, part)) => id.starts_with(kind) && id.contains(part),
    }
}

/// Takes the edges that lead from one service through queues to another, and counts the messages at both ends.
fn take_way(edges: &mut Vec<Value>, from: &str, to: &str) -> Value {
    let enters_queue = |edge: &Value| is_node("queue:", text(edge, "to"));
    let mut reached = take(edges, |edge| edge["from"] == from && enters_queue(edge));
    let sent = sum(&reached, "calls");
    let mut handled = Vec::new();
    while let Some(before) = reached.pop() {
        let follows = |edge: &Value| edge["from"] == before["to"];
        handled.extend(take(edges, |edge| follows(edge) && edge["to"] == to));
        reached.extend(take(edges, |edge| follows(edge) && enters_queue(edge)));
    }
    json!({"sent": sent, "handled": sum(&handled, "calls"), "failed": sum(&handled, "errors")})
}

pub(super) fn map(notes: &Value, mut edges: Vec<Value>) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, noted) in entries(&notes["queues"]) {
        let (from, to) = name.split_once(" -> ").unwrap();
        let found = take_way(&mut edges, from, to);
        if found != *noted {
            lines.push(format!("queues: `{name}` has {found} instead of {noted}"));
        }
    }
    let shown = ["from", "to", "calls", "errors"];
    let all = edges.clone();
    lines.extend(compare(notes, "edges", edges, &shown, |name, edge| {
        let (from, to) = name.split_once(" -> ").unwrap();
        let fits = |edge: &&Value| edge["from"] == from && is_node(to, text(edge, "to"));
        // A note takes only one edge, so that a database that is drawn twice is a difference.
        all.iter().find(fits) == Some(edge)
    }));
    lines
}

pub(super) fn failures(notes: &Value, mut groups: Vec<Value>) -> Vec<String> {
    let names = |parts: &str, group: &Value| {
        let description = text(group, "description");
        parts.split(" & ").all(|part| description.contains(part))
    };
    let recovered = take(&mut groups, |group| {
        text(group, "description").ends_with("recovered")
    });
    let shown = ["service", "operation", "description", "traces"];
    [("failures", groups), ("recovered", recovered)]
        .map(|(topic, groups)| compare(notes, topic, groups, &shown, names))
        .concat()
}

pub(super) fn findings(notes: &Value, findings: Vec<Value>) -> Vec<String> {
    let shown = ["severity", "check", "service", "peer"];
    compare(notes, "findings", findings, &shown, |name, finding| {
        shown.map(|field| text(finding, field)).join(" ").trim_end() == name
    })
}
