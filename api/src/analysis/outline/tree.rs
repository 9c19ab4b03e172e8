//! The tree of spans with their times.

use spandrel_model::batch::SpanKind;
use spandrel_model::otlp::replaced_placeholders;
pub(super) use spandrel_model::span_tree::Subject;
use spandrel_model::span_tree::{TreeNode, TreeSpan, span_tree};

use super::spans::Facts;

/// A node of the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) subject: Subject,
    pub(super) parent: Option<usize>,
    /// Nanoseconds after the start of the trace.
    pub(super) start: i64,
    /// Never before the start. A missing parent extends from the start of its first child to the end of its last child.
    pub(super) end: i64,
    /// Its parents form a cycle, so it was made a root.
    pub(super) is_cycle: bool,
}

impl Node {
    pub(super) fn is_error(&self, spans: &[Facts]) -> bool {
        matches!(self.subject, Subject::Span(at) if spans[at].is_error)
    }
}

/// The spans of a trace in display order.
///
/// Invariants: each span is one node, except a placeholder beside its span; a parent precedes its children;
/// the descendants of a node follow it directly.
pub(super) struct Tree {
    pub(super) nodes: Vec<Node>,
    /// Start of the earliest span, in nanoseconds since 1970.
    pub(super) start: u64,
}

impl Tree {
    pub(super) fn new(spans: &[Facts]) -> Self {
        let key = |span: &Facts| ((span.id, span.kind), span.is_placeholder);
        let replaced = replaced_placeholders(spans.iter().map(key));
        let shown = Vec::from_iter((0..spans.len()).filter(|at| !replaced.contains(at)));
        let placed = shown.iter().map(|at| &spans[*at]).map(|span| TreeSpan {
            id: span.id,
            parent_id: span.parent_id,
            start: span.start,
            service: span.service,
            kind: SpanKind::from_wire(span.kind.into()),
        });
        let start = spans.iter().map(|span| span.start).min().unwrap_or(0);
        let since_start = |time: u64| i64::try_from(time.saturating_sub(start)).unwrap_or(i64::MAX);
        let node = |node: TreeNode| {
            let (subject, span) = match node.subject {
                Subject::Span(at) => (Subject::Span(shown[at]), spans.get(shown[at])),
                Subject::Missing(_) => (node.subject, None),
            };
            Node {
                subject,
                parent: node.parent,
                start: span.map_or(i64::MAX, |span| since_start(span.start)),
                end: span.map_or(0, |span| since_start(span.end.max(span.start))),
                is_cycle: node.is_cycle,
            }
        };
        let tree = span_tree(&placed.collect::<Vec<_>>());
        let mut nodes: Vec<Node> = tree.into_iter().map(node).collect();
        stretch_missing(&mut nodes);
        Self { nodes, start }
    }

    /// The spans that it shows.
    pub(super) fn spans<'a>(&self, spans: &'a [Facts]) -> impl Iterator<Item = &'a Facts> {
        self.nodes.iter().filter_map(|node| match node.subject {
            Subject::Span(at) => spans.get(at),
            Subject::Missing(_) => None,
        })
    }

    /// Marks all ancestors of marked nodes.
    pub(super) fn mark_ancestors(&self, marks: &mut [bool]) {
        for (at, node) in self.nodes.iter().enumerate().rev() {
            if let (true, Some(parent)) = (marks[at], node.parent) {
                marks[parent] = true;
            }
        }
    }
}

fn stretch_missing(nodes: &mut [Node]) {
    for at in 0..nodes.len() {
        let child = nodes[at];
        if let Some(parent) = child.parent.map(|parent| &mut nodes[parent])
            && matches!(parent.subject, Subject::Missing(_))
        {
            parent.start = parent.start.min(child.start);
            parent.end = parent.end.max(child.end);
        }
    }
}
