//! The children of each node as linked lists, which take two words per node.

/// The children of each node in a given order.
#[derive(Debug)]
pub struct Children {
    first: Vec<Option<usize>>,
    next: Vec<Option<usize>>,
    first_top: Option<usize>,
}

impl Children {
    /// `order` has each node once. Children keep this order.
    #[must_use]
    pub fn new(parents: &[Option<usize>], order: &[usize]) -> Self {
        let mut children = Self {
            first: vec![None; parents.len()],
            next: vec![None; parents.len()],
            first_top: None,
        };
        for &node in order.iter().rev() {
            let first = match parents[node] {
                Some(parent) => &mut children.first[parent],
                None => &mut children.first_top,
            };
            children.next[node] = first.replace(node);
        }
        children
    }

    /// The first child of a node.
    #[must_use]
    pub fn first(&self, node: usize) -> Option<usize> {
        self.first[node]
    }

    /// The next sibling.
    #[must_use]
    pub fn next(&self, node: usize) -> Option<usize> {
        self.next[node]
    }
}

/// All nodes in preorder. `order` as for [`Children::new`]; `parents` must not have cycles.
#[must_use]
pub fn preorder(parents: &[Option<usize>], order: &[usize]) -> Vec<usize> {
    let children = Children::new(parents, order);
    let mut found = Vec::with_capacity(order.len());
    let mut at = children.first_top;
    while let Some(node) = at {
        found.push(node);
        at = children.first(node);
        let mut finished = Some(node);
        while let (None, Some(last)) = (at, finished) {
            at = children.next(last);
            finished = parents[last];
        }
    }
    found
}
