//! The tree of spans with their times.

pub(super) use spandrel_model::span_tree::Subject;
use spandrel_model::span_tree::TreeNode;

use super::spans::{Facts, Outlined};
use crate::analysis::spans::{Name, Table};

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

/// The spans of a trace in display order.
///
/// Invariants: each span is one node; a parent precedes its children;
/// the descendants of a node follow it directly.
pub(super) struct Tree {
    pub(super) nodes: Vec<Node>,
    /// For each node that is a call, the service that has answered it.
    pub(super) callees: Vec<Option<Name>>,
    /// Start of the earliest span, in nanoseconds since 1970.
    pub(super) start: u64,
}

impl Tree {
    pub(super) fn new(table: &Table<Outlined>) -> Self {
        let start = table.spans.iter().map(|span| span.start).min().unwrap_or(0);
        let since_start = |time: u64| i64::try_from(time.saturating_sub(start)).unwrap_or(i64::MAX);
        let node = |node: TreeNode| {
            let span = table.span(&node);
            Node {
                subject: node.subject,
                parent: node.parent,
                start: span.map_or(i64::MAX, |span| since_start(span.start)),
                end: span.map_or(0, |span| since_start(span.end)),
                is_cycle: node.is_cycle,
            }
        };
        let tree = table.tree();
        let callees = table.callees(&tree);
        let mut nodes: Vec<Node> = tree.into_iter().map(node).collect();
        stretch_missing(&mut nodes);
        Self {
            nodes,
            callees,
            start,
        }
    }

    /// The span of a node, unless that is a missing parent.
    pub(super) fn span<'a>(&self, spans: &'a [Facts], node: usize) -> Option<&'a Facts> {
        match self.nodes[node].subject {
            Subject::Span(at) => spans.get(at),
            Subject::Missing(_) => None,
        }
    }

    /// Whether the parent of a node may wait for its end.
    pub(super) fn is_awaited(&self, spans: &[Facts], node: usize) -> bool {
        let parent = self.nodes[node]
            .parent
            .and_then(|parent| self.span(spans, parent));
        parent
            .zip(self.span(spans, node))
            .is_none_or(|(parent, child)| parent.waits_for(child))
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
