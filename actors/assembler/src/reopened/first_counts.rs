//! Remembers as which edge each call of a reopened trace was counted first. The counters for Prometheus cannot shrink, so they keep
//! the call there, also when another span takes it over.

use std::collections::BTreeMap;

use spandrel_model::services::{Correction, EdgeKind};

use crate::counting::{Edge, Outcome, Spans, Tree};
use crate::limits::MAX_NESTED_CALLS;

/// A span, and the place of an edge in its outcome.
type Side = (u32, usize);

#[derive(Debug, Default)]
pub(super) struct FirstCounts(BTreeMap<Side, Edge>);

impl FirstCounts {
    pub(super) fn memory_bytes(&self) -> usize {
        // The nodes of the tree are at least half full.
        self.0.len() * 2 * size_of::<(Side, Edge)>()
    }

    /// The counts that lead from the earlier outcomes of the spans to the present ones.
    pub(super) fn follow(
        &mut self,
        spans: Spans<'_>,
        tree: &Tree,
        [before, after]: [&[Outcome]; 2],
    ) -> Vec<(Edge, Option<Correction>)> {
        let edge = |outcomes: &[Outcome], (span, at): Side| outcomes.get(span as usize)?.edges[at];
        let sides = (0..)
            .take(after.len())
            .flat_map(|span| [(span, 0), (span, 1)]);
        let changed =
            Vec::from_iter(sides.filter(|side| edge(before, *side) != edge(after, *side)));
        let above = |(span, _): Side| {
            tree.above(span)
                .take(MAX_NESTED_CALLS)
                .flat_map(|span| [(span, 1), (span, 0)])
        };
        let mut counts = Vec::new();
        for &side in &changed {
            counts.extend(edge(before, side).map(|wrong| (wrong, Some(Correction::Withdrawn))));
            // A late server takes the request from one inside it.
            if (side.1, edge(after, side)) == (0, None)
                && let Some(outer) = above(side).find(|outer| edge(after, *outer).is_some())
                && spans.share_service(side.0, outer.0)
            {
                self.pass(side, outer, edge(after, outer));
            }
        }
        for &side in &changed {
            let Some(own) = edge(after, side) else {
                continue;
            };
            // A late span takes the call from a client, a producer or a consumer above it.
            for outer in above(side).take_while(|outer| edge(after, *outer).is_none()) {
                self.pass(outer, side, Some(own));
            }
            counts.push((
                own,
                self.0.contains_key(&side).then_some(Correction::Recounted),
            ));
            let first = self.0.entry(side).or_insert(own);
            if own.has_failed && !std::mem::replace(&mut first.has_failed, true) {
                counts.push((*first, Some(Correction::Failed)));
            }
        }
        counts
    }

    /// Gives a first count to an edge that has none, if that may be the same call or message.
    fn pass(&mut self, from: Side, to: Side, edge: Option<Edge>) {
        let of_queue = |edge: Edge| {
            Some(edge.kind).filter(|kind| matches!(kind, EdgeKind::FromQueue | EdgeKind::ToQueue))
        };
        if let Some(&first) = self.0.get(&from)
            && edge.map(of_queue) == Some(of_queue(first))
            && !self.0.contains_key(&to)
        {
            self.0.remove(&from);
            self.0.insert(to, first);
        }
    }
}
