//! Aligns the clocks of services. A service cannot start before it is called; if it seems to, its clock is wrong.

use super::spans::Facts;
use super::tree::{Node, Subject, Tree};
use crate::limits::TIME_TOLERANCE_NANOS;

/// Corrections that align the clocks.
pub(super) struct Aligned {
    /// Nanoseconds to add to the times of each node.
    pub(super) shifts: Vec<i64>,
}

impl Aligned {
    /// Shifts a span, with all its descendants, into its caller if the caller is another service and the span is not
    /// within the call.
    pub(super) fn new(tree: &Tree, spans: &[Facts]) -> Self {
        let mut aligned = Self {
            shifts: Vec::with_capacity(tree.nodes.len()),
        };
        for node in &tree.nodes {
            let shift = match (node.parent, node.subject) {
                (Some(parent), Subject::Span(called)) => {
                    let shift = aligned.shifts[parent];
                    let caller = aligned.times(tree, parent);
                    match tree.nodes[parent].subject {
                        Subject::Span(at) if !spans[at].shares_service(&spans[called]) => {
                            // A caller that failed may have given up while the other side worked on.
                            let gave_up = spans[at].is_error
                                && (caller.0..caller.1).contains(&moved(node, shift).0);
                            let is_awaited = spans[at].waits_for(&spans[called]) && !gave_up;
                            let correction = correction(caller, moved(node, shift), is_awaited);
                            shift.saturating_add(correction)
                        }
                        _ => shift,
                    }
                }
                _ => 0,
            };
            aligned.shifts.push(shift);
        }
        aligned
    }

    /// Aligned start and end of a node.
    pub(super) fn times(&self, tree: &Tree, node: usize) -> (i64, i64) {
        moved(&tree.nodes[node], self.shifts[node])
    }
}

/// Whether a span has ended at an instant, apart from a small overlap.
pub(super) fn ends_by((start, end): (i64, i64), instant: i64) -> bool {
    end.saturating_sub(instant) < (end.saturating_sub(start) / 2).clamp(1, TIME_TOLERANCE_NANOS)
}

fn moved(node: &Node, shift: i64) -> (i64, i64) {
    (
        node.start.saturating_add(shift),
        node.end.saturating_add(shift),
    )
}

fn correction(caller: (i64, i64), called: (i64, i64), is_awaited: bool) -> i64 {
    let length = |(start, end): (i64, i64)| end.saturating_sub(start);
    let spare = length(caller).saturating_sub(length(called));
    if spare < 0 || !is_awaited {
        // The caller did not wait for the end, so only the order of the starts is certain.
        return caller.0.saturating_sub(called.0).max(0);
    }
    let (early, late) = (
        caller.0.saturating_sub(called.0),
        called.1.saturating_sub(caller.1),
    );
    // A server often closes its span just after the caller has got the response.
    if early <= 0 && late < TIME_TOLERANCE_NANOS {
        return 0;
    }
    // Request and response are assumed to take equally long, but a small overhang proves only a small difference.
    let most = early.max(late).saturating_mul(2);
    early.saturating_add(spare / 2).clamp(-most, most)
}
