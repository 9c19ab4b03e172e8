//! Finds the span that failed first.

use spandrel_model::ids::SpanId;

use super::clocks::Aligned;
use super::fault::Fault;
use super::spans::{Facts, Spans};
use super::tree::{Subject, Tree};
use crate::dto::FailedSpan;

impl Spans {
    /// The span that the outline names as the first failure.
    pub(crate) fn first_failure(&self) -> Option<(FailedSpan, &Fault)> {
        let tree = Tree::new(&self.facts);
        self.first_failure_in(&tree, &Aligned::new(&tree, &self.facts))
    }

    pub(super) fn first_failure_in(
        &self,
        tree: &Tree,
        aligned: &Aligned,
    ) -> Option<(FailedSpan, &Fault)> {
        let failed = failed_nodes(tree, &self.facts);
        self.failure_at(tree, first_failure(tree, &failed, aligned)?)
    }

    pub(super) fn failure_at(&self, tree: &Tree, node: usize) -> Option<(FailedSpan, &Fault)> {
        let Subject::Span(at) = tree.nodes[node].subject else {
            return None;
        };
        let span = &self.facts[at];
        let fault = span.fault.as_deref()?;
        let failed = FailedSpan {
            span_id: SpanId(span.id.to_be_bytes()).to_string(),
            kind: span.kind,
            service: self.services.text(span.service).to_owned(),
            operation: self.names.text(span.name).to_owned(),
            message: fault.message.text.clone(),
            exception_type: fault.exception_type.text.clone(),
            description: fault.description(),
        };
        Some((failed, fault))
    }
}

/// For each node, whether it or a span below it failed.
pub(super) fn failed_nodes(tree: &Tree, spans: &[Facts]) -> Vec<bool> {
    let mut failed = Vec::from_iter(tree.nodes.iter().map(|node| node.is_error(spans)));
    tree.mark_ancestors(&mut failed);
    failed
}

/// The failed span that ended first among those without failed descendants. The other spans only propagated a failure.
pub(super) fn first_failure(tree: &Tree, failed: &[bool], aligned: &Aligned) -> Option<usize> {
    let mut propagated = vec![false; tree.nodes.len()];
    for (at, node) in tree.nodes.iter().enumerate() {
        if let (true, Some(parent)) = (failed[at], node.parent) {
            propagated[parent] = true;
        }
    }
    (0..tree.nodes.len())
        .filter(|at| failed[*at] && !propagated[*at])
        .min_by_key(|at| aligned.times(tree, *at).1)
}
