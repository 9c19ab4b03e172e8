//! The places of a trace's spans in their tree, as nested sets.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::batch::SpanKind;
use crate::evaluate::{MessageRows, RowsError, SpanRows};
use crate::query::{Field, Value};
use crate::span_tree::{Subject, TreeNode, TreeSpan, span_tree};

/// The place of a span.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Place {
    /// Its descendants have numbers between `left` and `right`. The first span has 1.
    pub(super) left: usize,
    pub(super) right: usize,
    /// The row of its parent, if the trace has that span.
    pub(super) parent: Option<usize>,
    /// Spans with the same number are siblings, also under a missing parent. `None` for a root.
    pub(super) family: Option<usize>,
    pub(super) children: usize,
    /// The row that has its children in the tree, if that is another version of the same span.
    pub(super) twin: Option<u32>,
    pub(super) has_parent_id: bool,
}

/// The place of each row. A span whose parent is missing is the root of its part.
#[derive(Debug)]
pub(super) struct Forest(pub(super) Vec<Place>);

impl Forest {
    /// The forest in `slot`, which is built on first use.
    pub(super) fn in_slot<'f>(
        slot: &'f mut Option<Self>,
        rows: &mut MessageRows<'_>,
    ) -> Result<&'f Self, RowsError> {
        Ok(match slot {
            Some(forest) => forest,
            None => slot.insert(Self::new(&tree_spans(rows)?)),
        })
    }

    fn new(spans: &[TreeSpan]) -> Self {
        let nodes = span_tree(spans);
        let row_of = |node: &TreeNode| match node.subject {
            Subject::Span(row) => Some(row),
            Subject::Missing(_) => None,
        };
        let mut places = vec![Place::default(); spans.len()];
        // The ancestors of the next span, which have no right number yet.
        let mut open: Vec<usize> = Vec::new();
        let mut number = 0;
        let mut next = || {
            number += 1;
            number
        };
        for node in &nodes {
            let Some(row) = row_of(node) else { continue };
            let parent = node.parent.and_then(|parent| row_of(&nodes[parent]));
            while let Some(finished) = open.pop_if(|last| Some(*last) != parent) {
                places[finished].right = next();
            }
            places[row] = Place {
                left: next(),
                parent,
                family: node.parent,
                has_parent_id: spans[row].parent_id != 0,
                ..Place::default()
            };
            if let Some(parent) = parent {
                places[parent].children += 1;
            }
            open.push(row);
        }
        while let Some(finished) = open.pop() {
            places[finished].right = next();
        }
        share_children(spans, &mut places);
        Self(places)
    }

    /// The row below which the children of a row are.
    pub(super) fn as_parent(&self, row: u32) -> u32 {
        self.place(row).twin.unwrap_or(row)
    }

    pub(super) fn place(&self, row: u32) -> Place {
        self.0.get(row as usize).copied().unwrap_or_default()
    }
}

/// Makes all versions of a span the parents of its children. The tree has them below the one that happened to come first.
fn share_children(spans: &[TreeSpan], places: &mut [Place]) {
    let key = |span: &TreeSpan| (span.id, span.parent_id, span.service, span.kind as u8);
    let all = spans.iter().zip(&*places).zip(0..);
    let parents: HashMap<_, _, FixedState> = all
        .filter(|((_, place), _)| place.children > 0)
        .map(|((span, place), row)| (key(span), (row, place.children)))
        .collect();
    for (span, place) in spans.iter().zip(places) {
        if place.children == 0
            && let Some((row, children)) = parents.get(&key(span))
        {
            (place.twin, place.children) = (Some(*row), *children);
        }
    }
}

/// Makes each untimed part a version of its span, so that both have the same parent and children.
fn join_parts(spans: &mut [TreeSpan], untimed: &BTreeSet<usize>) {
    if untimed.is_empty() {
        return;
    }
    let timed = spans
        .iter()
        .enumerate()
        .filter(|(row, _)| !untimed.contains(row));
    let timed: HashMap<_, _, FixedState> = timed
        .map(|(_, span)| ((span.id, span.service), *span))
        .collect();
    for &row in untimed {
        let part = &mut spans[row];
        if let Some(span) = timed.get(&(part.id, part.service))
            && [SpanKind::Internal, span.kind].contains(&part.kind)
        {
            *part = *span;
        }
    }
}

fn tree_spans(rows: &mut MessageRows<'_>) -> Result<Vec<TreeSpan>, RowsError> {
    let (services, kinds) = (rows.column(&Field::service())?, rows.column(&Field::Kind)?);
    // Values of a column may repeat, so its indexes do not identify a service.
    let mut distinct: Vec<&Value> = services.values.iter().collect();
    distinct.sort_unstable();
    distinct.dedup();
    let (ids, parents) = (rows.span_ids()?.to_vec(), rows.parent_ids()?.to_vec());
    let (starts, _) = rows.times()?;
    let spans = ids.iter().zip(&parents).zip(starts).enumerate();
    let spans = spans.map(|(row, ((id, parent), start))| TreeSpan {
        id: u64::from_be_bytes(id.0),
        parent_id: u64::from_be_bytes(parent.0),
        start: *start,
        service: distinct.partition_point(|service| *service < services.value(row)),
        kind: match kinds.value(row) {
            Value::Kind(kind) => *kind,
            _ => SpanKind::Unspecified,
        },
    });
    let mut spans = Vec::from_iter(spans);
    join_parts(&mut spans, &rows.untimed());
    // Only a query that asks for placeholders has such rows. Without an id and a kind, they take no children from their spans.
    for row in rows.replaced_placeholders() {
        (spans[row].id, spans[row].kind) = (0, SpanKind::Unspecified);
    }
    Ok(spans)
}
