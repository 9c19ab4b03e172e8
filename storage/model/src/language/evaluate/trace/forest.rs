//! The places of spans in the trees of their traces, as nested sets.

use std::collections::BTreeSet;
use std::ops::Range;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::batch::SpanKind;
use crate::evaluate::rows::pick;
use crate::evaluate::{RowsError, TraceRows};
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
pub(super) struct Forest {
    places: Vec<Place>,
    /// The index in `places` for each row of the source. Few rows of a page may belong to the traces.
    of_row: Vec<u32>,
}

impl Forest {
    pub(super) fn new(rows: &mut dyn TraceRows, traces: &[Range<u32>]) -> Result<Self, RowsError> {
        let wanted = Vec::from_iter(traces.iter().cloned().flatten());
        let (mut spans, mut of_row) = (tree_spans(rows, &wanted)?, vec![u32::MAX; rows.len()]);
        for (row, index) in wanted.iter().zip(0..) {
            of_row[*row as usize] = index;
        }
        let (untimed, replaced) = (rows.untimed(), rows.replaced_placeholders());
        let mut places = Vec::with_capacity(wanted.len());
        for trace in traces {
            let (first, spans) = (
                trace.start as usize,
                &mut spans[places.len()..][..trace.len()],
            );
            let within = |rows: &BTreeSet<usize>| {
                BTreeSet::from_iter(rows.range(first..trace.end as usize).map(|row| row - first))
            };
            join_parts(spans, &within(&untimed));
            // Only a query that asks for placeholders has such rows. Without an id and a kind, they take no children from
            // their spans.
            for row in within(&replaced) {
                (spans[row].id, spans[row].kind) = (0, SpanKind::Unspecified);
            }
            places.extend(Self::places_of(spans).into_iter().map(|place| Place {
                parent: place.parent.map(|row| first + row),
                twin: place.twin.map(|row| trace.start + row),
                ..place
            }));
        }
        Ok(Self { places, of_row })
    }

    /// The places of one trace, as if it had the first rows.
    fn places_of(spans: &[TreeSpan]) -> Vec<Place> {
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
        places
    }

    /// The row below which the children of a row are.
    pub(super) fn as_parent(&self, row: u32) -> u32 {
        self.place(row).twin.unwrap_or(row)
    }

    pub(super) fn place(&self, row: u32) -> Place {
        self.place_at(row as usize)
    }

    pub(super) fn place_at(&self, row: usize) -> Place {
        let place = self
            .of_row
            .get(row)
            .and_then(|at| self.places.get(*at as usize));
        place.copied().unwrap_or_default()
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

fn tree_spans(rows: &mut dyn TraceRows, wanted: &[u32]) -> Result<Vec<TreeSpan>, RowsError> {
    let services = rows.column_of(&Field::service(), wanted)?;
    let kinds = rows.column_of(&Field::Kind, wanted)?;
    // Values of a column may repeat, so its indexes do not identify a service.
    let mut distinct: Vec<&Value> = services.values.iter().collect();
    distinct.sort_unstable();
    distinct.dedup();
    let rank = |value| distinct.partition_point(|service| *service < value);
    let ranks = pick(
        &Vec::from_iter(services.values.iter().map(rank)),
        &services.indexes,
    );
    let ids = pick(rows.span_ids()?, wanted);
    let (parents, starts) = (pick(rows.parent_ids()?, wanted), rows.starts_of(wanted)?);
    let spans = ids.iter().zip(&parents).zip(&starts).enumerate();
    let spans = spans.map(|(row, ((id, parent), start))| TreeSpan {
        id: u64::from_be_bytes(id.0),
        parent_id: u64::from_be_bytes(parent.0),
        start: *start,
        service: ranks[row],
        kind: match kinds.value(row) {
            Value::Kind(kind) => *kind,
            _ => SpanKind::Unspecified,
        },
    });
    Ok(spans.collect())
}
