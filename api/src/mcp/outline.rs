//! `get_trace`: the outline of a trace, or those of its rows that explain most.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::{Value, json};
use spandrel_model::ids::TenantId;

use super::answer::{Answer, List};
use super::traces::{about_trace, kind_word, ms};
use crate::analysis::outline::{Content, Outline, Row};
use crate::dto::TraceHead;
use crate::input::declared::Declared;
use crate::input::parameters::Parameters;
use crate::input::time::Instant;
use crate::limits::MAX_MCP_OUTLINE_ROW_BYTES;
use crate::operations::trace::GetOutline;
use crate::operations::{Backend, Operation};
use crate::server::error::ApiError;

const ROWS: List = List {
    row_bytes: MAX_MCP_OUTLINE_ROW_BYTES,
    ..List::new(
        "rows",
        "Failed and long spans are preferred. For others, call again with a `row` as `below`.",
    )
};

pub(super) async fn outline(
    node: Backend,
    tenant: TenantId,
    mut parameters: Parameters,
) -> Result<Answer, ApiError> {
    let below = parameters.number("below")?;
    let analysis = GetOutline::from_all(parameters)?.run(&node, tenant).await;
    let outlined = move |(outline, head): (Outline, TraceHead)| {
        let rows = subtree(&outline.rows, below)?;
        Ok(answer(&outline, rows, head))
    };
    analysis.map_err(about_trace)?.finish(outlined).await?
}

/// The descendants of a row follow it directly.
fn subtree(rows: &[Row], top: Option<usize>) -> Result<Range<usize>, ApiError> {
    let Some(top) = top else {
        return Ok(0..rows.len());
    };
    if top >= rows.len() {
        let message = format!(
            "`below` must be a `row` of this trace: less than {}",
            rows.len()
        );
        return Err(ApiError::invalid("below", message));
    }
    let is_below = |row: &&Row| row.parent.is_some_and(|parent| parent >= top);
    Ok(top..top + 1 + rows[top + 1..].iter().take_while(is_below).count())
}

fn answer(outline: &Outline, rows: Range<usize>, mut head: TraceHead) -> Answer {
    head.span_count = outline.span_count();
    head.cut_by.clone_from(&outline.cut_by);
    let mut answer = Answer::new(head);
    let first_error = outline.first_error.as_ref();
    answer.facts(json!({
        "startTime": Instant(outline.start),
        "durationMs": ms(outline.duration_nanos),
        "errorCount": outline.error_count,
        "firstError": first_error.map(|first| json!({"row": first.row, "message": first.description})),
        "noCriticalPath": outline.critical_path.as_ref().err(),
    }));
    if !outline.cut_by.is_empty() {
        answer.leave_out("Spans of this trace were rejected for the limit in `receipt.cutBy`.");
    }
    if outline.left_out_spans > 0 {
        let count = outline.left_out_spans;
        answer.leave_out(format!("{count} spans are beyond the limit of an outline."));
    }
    let mut critical: BTreeMap<usize, i64> = BTreeMap::new();
    for segment in outline.critical_path.iter().flatten() {
        let sum = critical.entry(segment.row).or_default();
        *sum = sum.saturating_add(segment.to_nanos.saturating_sub(segment.from_nanos));
    }
    let ranked = ranked(outline, rows).into_iter();
    let ranked = ranked.map(|at| row(outline, at, critical.get(&at).copied()));
    let shown = answer.list(ROWS, ranked);
    shown.sort_by_key(|row| row["row"].as_u64());
    answer
}

/// The top and the first failure, and then in turns: failed rows, the longest, and those with most time of their own.
/// The longest bring in the ancestors of the others, and no kind can crowd out another.
fn ranked(outline: &Outline, rows: Range<usize>) -> Vec<usize> {
    let by = |nanos: fn(&Row) -> i64| {
        let mut sorted: Vec<usize> = rows.clone().collect();
        sorted.sort_by_key(|at| Reverse(nanos(&outline.rows[*at])));
        sorted
    };
    let (longest, busiest) = (by(|row| row.duration_nanos), by(|row| row.own_nanos));
    let has_failed = |at: &&usize| {
        matches!(
            outline.rows[**at].content,
            Content::Span { is_error: true, .. }
        )
    };
    let mut failed = longest.iter().filter(has_failed).copied();
    let turns = longest.iter().zip(&busiest);
    let turns = turns.flat_map(|(long, busy)| [failed.next(), Some(*long), Some(*busy)]);
    let first_error = outline.first_error.as_ref().map(|first| first.row);
    let all = [Some(rows.start), first_error].into_iter().chain(turns);
    let mut seen = BTreeSet::new();
    let is_new = |at: &usize| rows.contains(at) && seen.insert(*at);
    all.flatten().filter(is_new).collect()
}

fn row(outline: &Outline, at: usize, critical_nanos: Option<i64>) -> Value {
    let row = &outline.rows[at];
    let mut shown = json!({
        "row": at,
        "parent": row.parent,
        "service": row.service.and_then(|index| outline.services.get(index)),
        "name": row.name.and_then(|index| outline.names.get(index)),
        "label": outline.label_of(row),
        "recovered": row.recovered_attempts.map(|attempts| json!({"attempts": attempts})),
        "kind": row.name.map(|_| kind_word(row.kind)),
        "startMs": ms(row.start_nanos),
        "durationMs": ms(row.duration_nanos),
        "ownMs": ms(row.own_nanos),
        "criticalMs": critical_nanos.map(ms),
        "clockOffsetMs": (row.clock_nanos != 0).then(|| ms(row.clock_nanos)),
    });
    match row.content {
        Content::Span {
            id,
            is_error,
            has_events,
            has_links,
            ..
        } => {
            shown["spanId"] = id.to_string().into();
            shown["error"] = is_error.into();
            shown["hasEvents"] = has_events.into();
            shown["hasLinks"] = has_links.into();
        }
        Content::MissingParent(id) => shown["missingSpan"] = id.to_string().into(),
        Content::Fold { count, .. } => shown["group"] = count.into(),
    }
    if let Some(fields) = shown.as_object_mut() {
        fields.retain(|_, value| !matches!(value, Value::Null | Value::Bool(false)));
    }
    shown
}
