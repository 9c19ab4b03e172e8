//! Merges the spans of several traces into one tree of operations.

use std::collections::HashMap;
use std::hash::Hash;

use spandrel_model::span_tree::preorder;

/// Spans with equal labels below the same node share a node. Parents have smaller numbers than their children.
pub(crate) struct Merged<Label> {
    numbers: HashMap<(Option<usize>, Label), usize>,
    pub(crate) parents: Vec<Option<usize>>,
    pub(crate) labels: Vec<Label>,
    /// The earliest start of each node, in nanoseconds after the start of its trace.
    starts: Vec<i64>,
}

impl<Label> Default for Merged<Label> {
    fn default() -> Self {
        Self {
            numbers: HashMap::new(),
            parents: Vec::new(),
            labels: Vec::new(),
            starts: Vec::new(),
        }
    }
}

impl<Label: Copy + Eq + Hash> Merged<Label> {
    /// Adds a span, and returns its node.
    pub(crate) fn add(&mut self, parent: Option<usize>, label: Label, start: i64) -> usize {
        let node = *self.numbers.entry((parent, label)).or_insert_with(|| {
            self.parents.push(parent);
            self.labels.push(label);
            self.starts.push(start);
            self.labels.len() - 1
        });
        self.starts[node] = self.starts[node].min(start);
        node
    }

    /// The nodes with their depths. Each is followed by its children, in the order of their starts.
    pub(crate) fn rows(&self) -> impl ExactSizeIterator<Item = (usize, usize)> {
        let mut by_start = Vec::from_iter(0..self.parents.len());
        by_start.sort_by_key(|node| self.starts[*node]);
        let mut depths = vec![0; by_start.len()];
        preorder(&self.parents, &by_start)
            .into_iter()
            .map(move |node| {
                depths[node] = self.parents[node].map_or(0, |parent| depths[parent] + 1);
                (node, depths[node])
            })
    }
}
