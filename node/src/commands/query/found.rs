//! Formats the results of a search: traces, their matching spans, and hints.

use spandrel_api::dto::{
    FoundTrace, MatchedSpan, NamedValues, Receipt, SearchResponse, SpanSet, Suggestion,
};
use spandrel_api::time::{format_duration, format_instant, ms_to_nanos};
use spandrel_model::amount::counted;

use crate::output::{receipt_line, table};
use crate::waterfall::{cut, escape};

/// Widest name or value in the line of a span, in columns. `--json` has them whole.
const MAX_VALUE_WIDTH: usize = 120;
/// Fields that the line of each span shows anyway.
const SHOWN_FIELDS: [&str; 4] = ["name", "status", "duration", "resource.service.name"];

/// A table of traces, each with its matching spans below it.
pub(super) fn render_traces(traces: &[FoundTrace]) -> String {
    let head = [
        "START", "DURATION", "ROOT", "SERVICES", "SPANS", "ERRORS", "STATE", "TRACE",
    ];
    let table = table(&head, &traces.iter().map(row).collect::<Vec<_>>());
    let below = std::iter::once(String::new()).chain(traces.iter().map(render_spans));
    let lines = table.split_inclusive('\n').zip(below);
    lines
        .flat_map(|(line, below)| [line.to_owned(), below])
        .collect()
}

pub(in crate::commands) fn row(trace: &FoundTrace) -> Vec<String> {
    let mark = if trace.root_is_guessed {
        " (guessed)"
    } else {
        ""
    };
    [
        format_instant(trace.start_time.0)
            .get(..23)
            .unwrap_or_default()
            .to_owned(),
        duration(trace.duration_ms),
        format!("{} {}{mark}", trace.root_service, trace.root_operation),
        trace.services.len().to_string(),
        trace.span_count.to_string(),
        trace.error_count.to_string(),
        trace.state.clone(),
        trace.trace_id.clone(),
    ]
    .map(|cell| escape(&cell))
    .to_vec()
}

/// The lines of the matching spans of a trace.
pub(in crate::commands) fn render_spans(trace: &FoundTrace) -> String {
    let mut lines = Vec::new();
    for set in &trace.span_sets {
        if !set.attributes.is_empty() || trace.span_sets.len() > 1 {
            let spans = counted(set.matched, "span", "spans");
            lines.push(format!("  {spans}{}\n", values(&set.attributes, &[])));
        }
        lines.extend(set.spans.iter().map(|span| span_line(trace, span)));
        lines.extend(left_out(set));
    }
    lines.concat()
}

fn span_line(trace: &FoundTrace, span: &MatchedSpan) -> String {
    let offset = i128::from(span.start_time.0.0) - i128::from(trace.start_time.0.0);
    let offset = format!("+{}", format_duration(offset.max(0)));
    let (took, name) = (
        duration(span.duration_ms),
        shown(&format!("{} {}", span.service, span.name)),
    );
    let status = if span.status == "error" {
        "  ERROR"
    } else {
        ""
    };
    let fields = values(&span.fields, &SHOWN_FIELDS);
    format!("    {offset:>8} {took:>8}  {name}{status}{fields}\n")
}

fn left_out(set: &SpanSet) -> Option<String> {
    let shown = u32::try_from(set.spans.len()).unwrap_or(u32::MAX);
    let more = set.matched.saturating_sub(shown);
    (more > 0).then(|| format!("    and {more} more\n"))
}

fn values(values: &NamedValues, except: &[&str]) -> String {
    let values = values
        .iter()
        .filter(|(name, _)| !except.contains(&name.as_str()));
    let values = values.map(|(name, value)| format!("  {}={}", shown(name), shown(&plain(value))));
    values.collect::<Vec<_>>().concat()
}

/// A value without the quotes of JSON.
pub(super) fn plain(value: &serde_json::Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn shown(text: &str) -> String {
    cut(&escape(text), MAX_VALUE_WIDTH)
}

pub(super) fn duration(ms: f64) -> String {
    format_duration(ms_to_nanos(ms).unwrap_or(u64::MAX).into())
}

/// The lines below the traces of a search.
pub(super) fn render_notes(found: &SearchResponse) -> String {
    let mut out = String::new();
    for trace in found.traces.iter().filter(|trace| !trace.cut_by.is_empty()) {
        let limits = trace.cut_by.join(" and ");
        let cut = format!("{} was cut by {limits}", trace.trace_id);
        out.push_str(&format!("{}\n", escape(&cut)));
    }
    out.push_str(&with_receipt(
        &render_hints(&found.hints, &found.suggestions),
        &found.receipt,
    ));
    if let Some(cursor) = &found.next_cursor {
        out.push_str(&format!("more with --cursor {cursor}\n"));
    }
    out
}

/// Hints and the receipt. An incomplete one comes first, because it is the likelier reason for a result that lacks something.
pub(super) fn with_receipt(hints: &str, receipt: &Receipt) -> String {
    let line = receipt_line(receipt);
    if receipt.complete {
        format!("{hints}{line}")
    } else {
        format!("{line}{hints}")
    }
}

/// A line for each hint, and below it the command with the query that it proposes.
pub(in crate::commands) fn render_hints(hints: &[String], suggestions: &[Suggestion]) -> String {
    let lines = hints.iter().map(|hint| {
        let Some(Suggestion { query, .. }) = suggestions.iter().find(|one| one.hint == *hint)
        else {
            return format!("{}\n", escape(hint));
        };
        let sentence = hint.strip_suffix(query).unwrap_or(hint).trim_end();
        let quoted = escape(query).replace('\'', r"'\''");
        format!("{}\n  spandrel query '{quoted}'\n", escape(sentence))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn spans_stand_below_their_trace_as_plain_text() {
        let span = json!({
            "spanId": "01", "service": "pay", "name": "charge\u{1b}[2J", "status": "error",
            "startTime": "2000000", "durationMs": 1.5,
            "fields": {"name": "charge", "span.code": 502, "span.note": "a\nb"},
        });
        let trace = json!({
            "traceId": "ab", "rootService": "shop", "rootOperation": "GET", "startTime": "0", "durationMs": 9.0,
            "status": "error", "spanCount": 5, "errorCount": 1, "services": ["pay", "shop"], "state": "kept",
            "matchedSpans": [], "spanSets": [{"matched": 3, "attributes": {"count()": 3}, "spans": [span]}],
        });
        let text = render_traces(&[serde_json::from_value(trace).unwrap()]);
        let expected = [
            "  3 spans  count()=3",
            r"    +2.00 ms  1.50 ms  pay charge\u{1b}[2J  ERROR  span.code=502  span.note=a\nb",
            "    and 2 more",
        ];
        assert_eq!(text.lines().skip(2).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn an_incomplete_receipt_comes_before_the_hints() {
        let notes = |complete| {
            let receipt = json!({
                "complete": complete, "from": "0", "to": "0", "indexWatermark": "0", "missing": [],
                "inspectedSpans": "0", "inspectedBytes": "0",
            });
            with_receipt("a hint\n", &serde_json::from_value(receipt).unwrap())
        };
        assert!(notes(true).starts_with("a hint\ncomplete"));
        assert!(notes(false).starts_with("INCOMPLETE") && notes(false).ends_with("\na hint\n"));
    }

    #[test]
    fn a_suggestion_is_a_command_for_a_shell() {
        let (hint, query) = (r#"try: { .a = "it's" }"#, r#"{ .a = "it's" }"#);
        let suggestion = serde_json::from_value(json!({"hint": hint, "query": query})).unwrap();
        let text = render_hints(&["plain".to_owned(), hint.to_owned()], &[suggestion]);
        assert_eq!(
            text,
            "plain\ntry:\n  spandrel query '{ .a = \"it'\\''s\" }'\n"
        );
    }
}
