//! Selects the rows of an outline to draw, with the guide lines that connect them to their parents.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::{Span, TracesData};
use spandrel_api::outline::{Content, Outline, Row};
use spandrel_model::meaning::UNTIMED_KEY;

/// Most levels with guide lines. Deeper rows are drawn at this depth.
const MAX_GUIDES: usize = 24;

/// A span with the attributes of its resource.
#[derive(Clone, Copy)]
pub(super) struct SpanWithResource<'a> {
    pub(super) span: &'a Span,
    pub(super) resource: &'a [KeyValue],
}

/// A row with its position in the tree.
pub(super) struct Line<'a> {
    pub(super) row: &'a Row,
    /// The number of the row in the outline.
    pub(super) index: usize,
    /// The span; `None` for missing parents and folds.
    pub(super) sent: Option<SpanWithResource<'a>>,
    /// For each ancestor and the row itself, whether it is the last child. Empty for roots.
    pub(super) last: Vec<bool>,
    /// Levels below the root.
    pub(super) depth: usize,
}

impl<'a> Line<'a> {
    pub(super) fn is_error(&self) -> bool {
        matches!(self.row.content, Content::Span { is_error: true, .. })
    }

    pub(super) fn span(&self) -> Option<&'a Span> {
        self.sent.map(|sent| sent.span)
    }
}

/// The spans in the order of their indexes in an outline.
pub(super) fn spans(trace: &TracesData) -> Vec<SpanWithResource<'_>> {
    let mut sent = Vec::new();
    for resource_spans in &trace.resource_spans {
        let resource = resource_spans.resource.as_ref();
        let resource = resource.map_or(&[][..], |resource| resource.attributes.as_slice());
        let scopes = resource_spans.scope_spans.iter();
        let spans = scopes.flat_map(|scope_spans| &scope_spans.spans);
        sent.extend(spans.map(|span| SpanWithResource { span, resource }));
    }
    sent
}

/// A span with the events and the attributes of its parts, which replace its own.
pub(super) fn joined(spans: &[SpanWithResource<'_>], whole: usize, parts: &[usize]) -> Span {
    let mut span = spans[whole].span.clone();
    let mut attributes = BTreeMap::new();
    for part in parts.iter().map(|at| spans[*at].span) {
        span.events.extend_from_slice(&part.events);
        attributes.extend(part.attributes.iter().map(|it| (&*it.key, it)));
    }
    attributes.remove(UNTIMED_KEY);
    span.attributes
        .retain(|it| !attributes.contains_key(&*it.key));
    span.attributes.extend(attributes.into_values().cloned());
    span
}

/// All rows except those below a fold.
pub(super) fn lines<'a>(outline: &'a Outline, spans: &[SpanWithResource<'a>]) -> Vec<Line<'a>> {
    let rows = &outline.rows;
    // Parents come before their children.
    let mut is_drawn = vec![true; rows.len()];
    for (at, row) in rows.iter().enumerate() {
        let is_open = |parent: usize| {
            is_drawn[parent] && !matches!(rows[parent].content, Content::Fold { .. })
        };
        is_drawn[at] = row.parent.is_none_or(is_open);
    }
    let mut is_last = vec![false; rows.len()];
    let mut has_last = vec![false; rows.len()];
    for (at, row) in rows.iter().enumerate().rev() {
        if let Some(parent) = row.parent {
            is_last[at] = !std::mem::replace(&mut has_last[parent], true);
        }
    }
    let mut lines: Vec<Line> = Vec::new();
    // The lines from the root to the previous one, as (row, line).
    let mut above: Vec<(usize, usize)> = Vec::new();
    for (at, row) in rows.iter().enumerate().filter(|(at, _)| is_drawn[*at]) {
        while above
            .last()
            .is_some_and(|(open, _)| Some(*open) != row.parent)
        {
            above.pop();
        }
        let mut last = Vec::new();
        if let Some((_, parent)) = above.last() {
            last.clone_from(&lines[*parent].last);
            last.push(is_last[at]);
            last.truncate(MAX_GUIDES);
        }
        let sent = match row.content {
            Content::Span { index, .. } => spans.get(index).copied(),
            Content::MissingParent(_) | Content::Fold { .. } => None,
        };
        let depth = above.len();
        above.push((at, lines.len()));
        lines.push(Line {
            row,
            index: at,
            sent,
            last,
            depth,
        });
    }
    lines
}
