//! Builds the tree of a trace's spans from arbitrary ids, for outlines and for structural queries.

mod children;
mod ids;

use std::collections::BTreeMap;

pub use children::{Children, preorder};

use self::ids::Ids;
use crate::batch::SpanKind;

/// What decides the place of a span in the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TreeSpan {
    /// Its id; zero if absent.
    pub id: u64,
    /// The id of its parent; zero if absent.
    pub parent_id: u64,
    /// Its start in nanoseconds since 1970.
    pub start: u64,
    /// A number for its service.
    pub service: usize,
    /// Its kind.
    pub kind: SpanKind,
}

/// The span of a node, or a parent that was not received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// Number of a span.
    Span(usize),
    /// Id of a span that others name as their parent.
    Missing(u64),
}

/// A node of a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TreeNode {
    /// What it stands for.
    pub subject: Subject,
    /// The place of its parent among the nodes.
    pub parent: Option<usize>,
    /// Its parents form a cycle, so it was made a root.
    pub is_cycle: bool,
}

/// The nodes of the tree: each span once, and each missing parent. The descendants of a node follow it directly, and
/// siblings are sorted by start. The roots are first the spans without a parent, then missing parents, then spans of
/// cycles.
#[must_use]
pub fn span_tree(spans: &[TreeSpan]) -> Vec<TreeNode> {
    span_tree_with_ends(spans, |_| 0)
}

/// As [`span_tree`], but siblings with equal starts are sorted by their ends. Some SDKs give starts in whole milliseconds.
#[must_use]
pub fn span_tree_with_ends(spans: &[TreeSpan], end_of: impl Fn(usize) -> u64) -> Vec<TreeNode> {
    let mut order: Vec<usize> = (0..spans.len()).collect();
    order.sort_unstable_by_key(|at| (spans[*at].start, spans[*at].id, *at));
    let mut links = Links::new(spans, &order);
    let cycles = links.break_cycles(&order);
    let mut is_cycle = vec![false; links.parents.len()];
    for top in &cycles {
        is_cycle[*top] = true;
    }
    order.retain(|at| !is_cycle[*at]);
    order.sort_by_key(|at| (spans[*at].start, end_of(*at)));
    order.extend(spans.len()..links.parents.len());
    order.extend(cycles);

    let drawn = preorder(&links.parents, &order);
    let mut places = vec![0; drawn.len()];
    for (place, at) in drawn.iter().enumerate() {
        places[*at] = place;
    }
    let node = |at: usize| TreeNode {
        subject: match at.checked_sub(spans.len()) {
            None => Subject::Span(at),
            Some(missing) => Subject::Missing(links.missing[missing]),
        },
        parent: links.parents[at].map(|parent| places[parent]),
        is_cycle: is_cycle[at],
    };
    drawn.into_iter().map(node).collect()
}

/// The parent of each span, followed by the missing parents.
struct Links {
    parents: Vec<Option<usize>>,
    /// Ids of the missing parents, in the order of their first children.
    missing: Vec<u64>,
}

impl Links {
    fn new(spans: &[TreeSpan], by_start: &[usize]) -> Self {
        let ids = Ids::new(spans, by_start);
        let mut links = Self {
            parents: vec![None; spans.len()],
            missing: Vec::new(),
        };
        let mut place_of_missing = BTreeMap::new();
        for at in by_start {
            links.parents[*at] = ids.parent(*at).map(|parent| match parent {
                Subject::Span(parent) => parent,
                Subject::Missing(id) => *place_of_missing.entry(id).or_insert_with(|| {
                    links.missing.push(id);
                    links.parents.push(None);
                    links.parents.len() - 1
                }),
            });
        }
        links
    }

    /// Breaks each cycle by removing the parent of its earliest span. Returns these spans, sorted by start.
    fn break_cycles(&mut self, by_start: &[usize]) -> Vec<usize> {
        let mut tops = Vec::new();
        let mut rank = vec![0; self.parents.len()];
        for (place, at) in by_start.iter().enumerate() {
            rank[*at] = place;
        }
        // The first walk that visited each node. A walk that meets itself has found a cycle.
        let mut walks: Vec<Option<usize>> = vec![None; self.parents.len()];
        for &from in by_start {
            let mut at = from;
            let met = loop {
                if walks[at].is_some() {
                    break (walks[at] == Some(from)).then_some(at);
                }
                walks[at] = Some(from);
                match self.parents[at] {
                    Some(parent) => at = parent,
                    None => break None,
                }
            };
            let Some(met) = met else { continue };
            let mut earliest = met;
            let mut next = self.parents[met];
            while let Some(at) = next.filter(|at| *at != met) {
                if rank[at] < rank[earliest] {
                    earliest = at;
                }
                next = self.parents[at];
            }
            self.parents[earliest] = None;
            tops.push(earliest);
        }
        tops.sort_unstable_by_key(|top| rank[*top]);
        tops
    }
}
