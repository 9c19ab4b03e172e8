//! Finds the critical path: the spans that the end of the trace waited for. It is derived from times alone.

use std::cmp::Reverse;

use spandrel_model::span_tree::Children;

use super::clocks::{Aligned, ends_by};
use super::spans::Facts;
use super::tree::{Node, Subject, Tree};

/// A child may overlap the next one by one of so many parts of its duration.
const OVERLAP_PARTS: i64 = 20;

/// A time range that the critical path attributes to one node, by aligned clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) node: usize,
    pub(super) from: i64,
    pub(super) to: i64,
}

/// A node on the stack of the search.
struct Open {
    node: usize,
    from: i64,
    to: i64,
    /// The path after this instant is complete.
    rest_to: i64,
    /// The next child to examine.
    child: Option<usize>,
}

/// The path in order of time, or a sentence that says why there is none.
pub(super) fn critical_path(
    tree: &Tree,
    spans: &[Facts],
    aligned: &Aligned,
) -> Result<Vec<Piece>, String> {
    let mut pieces = paths_from([only_root(&tree.nodes)?], tree, spans, aligned);
    pieces.retain(|piece| piece.from < piece.to);
    pieces.reverse();
    if pieces.is_empty() {
        return Err("The root span has no duration.".to_owned());
    }
    Ok(pieces)
}

/// The paths of these nodes. The search runs backwards from the end of each, and always enters the child that ended last.
pub(super) fn paths_from(
    tops: impl IntoIterator<Item = usize>,
    tree: &Tree,
    spans: &[Facts],
    aligned: &Aligned,
) -> Vec<Piece> {
    let parents: Vec<Option<usize>> = tree.nodes.iter().map(|node| node.parent).collect();
    let mut by_end: Vec<usize> = (0..tree.nodes.len()).collect();
    by_end.sort_by_key(|node| Reverse(aligned.times(tree, *node).1));
    let children = Children::new(&parents, &by_end);

    let enter = |node: usize, from: i64, to: i64| Open {
        node,
        from,
        to,
        rest_to: to,
        child: children.first(node),
    };
    let mut tops = tops.into_iter().map(|top| {
        let (from, to) = aligned.times(tree, top);
        enter(top, from, to)
    });
    let (mut pieces, mut path) = (Vec::new(), Vec::from_iter(tops.next()));
    while let Some(open) = path.last_mut() {
        let Some(child) = open.child else {
            pieces.push(open.piece(open.from));
            let from = open.from;
            path.pop();
            match path.last_mut() {
                Some(parent) => parent.rest_to = from,
                None => path.extend(tops.next()),
            }
            continue;
        };
        open.child = children.next(child);
        let (start, end) = aligned.times(tree, child);
        let is_awaited = end <= open.to || tree.is_awaited(spans, child);
        let (start, end) = (start.max(open.from), end.min(open.to));
        let overlaps_little =
            end.saturating_sub(open.rest_to) < end.saturating_sub(start) / OVERLAP_PARTS;
        if is_awaited && start < end && (overlaps_little || ends_by((start, end), open.rest_to)) {
            let end = end.min(open.rest_to);
            pieces.push(open.piece(end));
            path.push(enter(child, start, end));
        }
    }
    pieces
}

impl Open {
    /// The time from `from` to the completed part.
    fn piece(&self, from: i64) -> Piece {
        Piece {
            node: self.node,
            from,
            to: self.rest_to,
        }
    }
}

pub(super) fn only_root(nodes: &[Node]) -> Result<usize, String> {
    let is_root = |node: &Node| {
        node.parent.is_none() && !node.is_cycle && matches!(node.subject, Subject::Span(_))
    };
    let mut roots = (0..nodes.len()).filter(|at| is_root(&nodes[*at]));
    match (roots.next(), roots.count()) {
        (None, _) => Err("The root span has not been received.".to_owned()),
        (Some(root), 0) => Ok(root),
        (Some(_), more) => Err(format!("The trace has {} root spans.", more + 1)),
    }
}
