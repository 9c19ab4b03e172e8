//! Places the spans that Zipkin's libraries send without a time. Their stored times are substitutes.

use std::collections::HashMap;

use spandrel_model::meaning::Role;
use spandrel_model::span_tree::Subject;

use super::{Columns, Table};

impl<Own: Columns> Table<Own> {
    /// Makes such spans add no time to the trace. Call it when all spans are added.
    pub(crate) fn place_untimed(&mut self) {
        if self.spans.iter().any(|span| span.is_untimed) {
            self.join_parts();
            self.place_halves();
        }
    }

    /// A part has the id and the service of another span, and no other kind.
    fn join_parts(&mut self) {
        let mut spans = std::mem::take(&mut self.spans);
        spans.sort_by_key(|span| (span.is_untimed, span.role == Role::Work));
        let mut wholes = HashMap::<_, usize>::new();
        for span in spans {
            let key = |kind| (span.id, span.service, kind);
            let kind = (span.role != Role::Work).then_some(span.kind);
            if let (true, Some(at)) = (span.is_untimed, wholes.get(&key(kind))) {
                self.spans[*at].is_error |= span.is_error;
                self.spans[*at].own.join(&span.own);
            } else {
                wholes.entry(key(kind)).or_insert(self.spans.len());
                wholes.entry(key(None)).or_insert(self.spans.len());
                self.spans.push(span);
            }
        }
    }

    /// A half takes the times of its twin, or else the start of its parent or of the trace.
    fn place_halves(&mut self) {
        let timed = || self.spans.iter().filter(|span| !span.is_untimed);
        let twins: HashMap<_, _> = timed()
            .map(|span| (span.id, (span.start, span.end)))
            .collect();
        let (first, tree) = (timed().map(|span| span.start).min(), self.tree());
        for node in &tree {
            if let Subject::Span(at) = node.subject
                && self.spans[at].is_untimed
            {
                let parent = node.parent.and_then(|parent| self.span(&tree[parent]));
                let start = parent.map(|parent| parent.start).or(first);
                let span = &mut self.spans[at];
                let start = start.unwrap_or(span.start);
                (span.start, span.end) = *twins.get(&span.id).unwrap_or(&(start, start));
            }
        }
    }
}
