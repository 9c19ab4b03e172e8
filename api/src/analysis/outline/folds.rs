//! Groups many similar siblings under one row.

use super::labels::folded_name;
use super::spans::Spans;
use super::tree::Tree;
use crate::analysis::spans::Names;

/// Most similar siblings that are displayed without a group.
const MAX_UNFOLDED: usize = 5;

/// Groups of more than [`MAX_UNFOLDED`] similar siblings in display order: same parent, service, name, kind and peer.
/// Failed spans are not grouped. Spans on the critical path are grouped only if they are many, as in a loop of
/// sequential calls.
pub(super) fn folds(tree: &Tree, spans: &Spans, on_path: &[bool]) -> Vec<Vec<usize>> {
    let span = |at: usize| tree.span(&spans.table.spans, at);
    let mut failed =
        Vec::from_iter((0..tree.nodes.len()).map(|at| span(at).is_some_and(|span| span.is_error)));
    tree.mark_ancestors(&mut failed);
    let mut folded = Names::default();
    let names = Vec::from_iter(
        spans
            .names
            .texts()
            .map(|name| folded.number(&folded_name(name))),
    );
    let likeness = |at: usize| {
        let span = span(at).filter(|_| !tree.nodes[at].is_cycle)?;
        // The replicas of one service may have different addresses.
        let peer = tree.callees[at].ok_or(span.own.call.peer);
        Some((
            tree.nodes[at].parent,
            span.service,
            names[span.own.name as usize],
            span.kind,
            peer,
        ))
    };
    let mut by_likeness: Vec<_> = (0..tree.nodes.len())
        .filter(|at| !failed[*at])
        .filter_map(|at| Some((likeness(at)?, at)))
        .collect();
    by_likeness.sort_unstable();
    let fold = |group: &[(_, usize)]| {
        let members = || group.iter().map(|(_, at)| *at);
        let is_loop = members().filter(|at| on_path[*at]).count() > MAX_UNFOLDED;
        let folded: Vec<usize> = members().filter(|at| is_loop || !on_path[*at]).collect();
        (folded.len() > MAX_UNFOLDED).then_some(folded)
    };
    by_likeness
        .chunk_by(|(one, _), (other, _)| one == other)
        .filter_map(fold)
        .collect()
}
