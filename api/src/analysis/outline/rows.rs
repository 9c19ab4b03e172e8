//! Builds the rows of an outline from the tree and its groups.

use spandrel_model::ids::{SpanId, UnixNanos};
use spandrel_model::span_tree::preorder;

use super::clocks::Aligned;
use super::critical_path::{Piece, critical_path, only_root};
use super::folds::folds;
use super::gaps::{gaps, request_nanos};
use super::labels::{common_label, folded_name};
use super::own_time::own_nanos;
use super::recovery::Attempts;
use super::spans::Spans;
use super::tree::{Subject, Tree};
use crate::dto::OutlineGap;

/// A trace as rows in display order.
///
/// Invariants: each span has exactly one row, with all its parts; the descendants of a row follow it directly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outline {
    /// Start of the earliest span.
    pub start: UnixNanos,
    /// From there to the end of the last span.
    pub duration_nanos: i64,
    /// The duration of the root span, if the trace lasts over a tenth longer.
    pub request_nanos: Option<i64>,
    /// The long times without a span, in order.
    pub gaps: Vec<OutlineGap>,
    /// The rows.
    pub rows: Vec<Row>,
    /// Services; rows refer to them by index.
    pub services: Vec<String>,
    /// Span names; rows refer to them by index.
    pub names: Vec<String>,
    /// Hosts with paths, and statements; rows refer to them by index.
    pub labels: Vec<String>,
    /// Spans with status error.
    pub error_count: usize,
    /// Spans beyond the limit, which have no row.
    pub left_out_spans: usize,
    /// Spans with a time far ahead, which are placed within the extent of the trace.
    pub spans_ahead: usize,
    /// The names of the limits that have cut the trace.
    pub cut_by: Vec<String>,
    /// The span in which the error that ended the request began.
    pub first_error: Option<FirstError>,
    /// The critical path in order of time, or a sentence that says why there is none.
    pub critical_path: Result<Vec<Segment>, String>,
}

/// One row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The content of the row.
    pub content: Content,
    /// The parent row in the tree.
    pub parent: Option<usize>,
    /// Nanoseconds after the start of the trace, by the clients' clocks.
    pub start_nanos: i64,
    /// Never negative. Missing parents and folds extend from the start of their first child to the end of their last
    /// child.
    pub duration_nanos: i64,
    /// The part of the duration in which no child ran, by aligned clocks. For a fold the sum over its members.
    pub own_nanos: i64,
    /// Index of the service; `None` for a missing parent.
    pub service: Option<usize>,
    /// Index of the name; `None` for a missing parent.
    pub name: Option<usize>,
    /// Index of the label, if the name of a call does not say what it asks for.
    pub label: Option<usize>,
    /// The number of attempts, if the span failed and its request recovered. It is 1 if nothing was repeated.
    pub recovered_attempts: Option<u32>,
    /// The number of this attempt at a call that was retried, and otherwise 0.
    pub attempt: u32,
    /// OTLP's number, 0 to 5.
    pub kind: u8,
    /// Nanoseconds to add to the start to align clocks.
    pub clock_nanos: i64,
    /// Nanoseconds by which the span starts before its parent, by the clients' clocks; 0 if it does not.
    pub early_nanos: i64,
    /// Its parents form a cycle.
    pub is_cycle: bool,
}

/// The subject of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// A span.
    Span {
        /// Index of the span in the order of addition.
        index: usize,
        /// Its id.
        id: SpanId,
        /// Its status is error.
        is_error: bool,
        /// Its end lies before its start.
        is_backwards: bool,
        /// One of its times lies far ahead, and the row has the time that searches count instead.
        is_ahead: bool,
        /// It has events.
        has_events: bool,
        /// It has links.
        has_links: bool,
    },
    /// A parent that was not received, with its children below it.
    MissingParent(SpanId),
    /// A group of similar siblings, which are below this row.
    Fold {
        /// Number of siblings.
        count: usize,
        /// Sum of their durations.
        total_nanos: i64,
    },
}

/// The span in which the error that ended the request began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstError {
    /// Its row.
    pub row: usize,
    /// The message of its status or of its exception; may be empty.
    pub message: String,
    /// The type of its last exception, or else its `error.type`; may be empty.
    pub exception_type: String,
    /// The type and the message for people, or an HTTP status without a message; may be empty.
    pub description: String,
}

/// A part of the critical path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// The row. Segments of rows below a fold refer to the fold.
    pub row: usize,
    /// Start in nanoseconds after the start of the trace, by the clock of the row.
    pub from_nanos: i64,
    /// End, by the same clock.
    pub to_nanos: i64,
}

impl Outline {
    /// Service and name of a row; empty for a missing parent.
    #[must_use]
    pub fn names_of(&self, row: &Row) -> (&str, &str) {
        let service = row.service.and_then(|number| self.services.get(number));
        let name = row.name.and_then(|number| self.names.get(number));
        (
            service.map_or("", String::as_str),
            name.map_or("", String::as_str),
        )
    }

    /// The label of a row.
    #[must_use]
    pub fn label_of(&self, row: &Row) -> Option<&str> {
        self.labels.get(row.label?).map(String::as_str)
    }

    /// Outlines the spans of one trace, after [`Spans::placed_within`].
    #[must_use]
    pub fn of(mut spans: Spans) -> Self {
        let facts = &spans.table.spans;
        let tree = Tree::new(&spans.table);
        let aligned = Aligned::new(&tree, facts);
        let (failure, attempts) = spans.failures(&tree, &aligned);
        let failure = failure.map(|(span, cause)| (span, cause.node));
        let path = critical_path(&tree, facts, &aligned);
        let mut on_path = vec![false; tree.nodes.len()];
        for piece in path.iter().flatten() {
            on_path[piece.node] = true;
        }
        tree.mark_ancestors(&mut on_path);
        let folds = folds(&tree, &spans, &on_path);
        let (rows, row_of) = Builder {
            spans: &mut spans,
            attempts: &attempts,
            tree: &tree,
            aligned: &aligned,
            own_nanos: &own_nanos(&tree, &aligned),
            folds: &folds,
        }
        .rows();

        let facts = &spans.table.spans;
        let first_error = failure.map(|(span, node)| FirstError {
            row: row_of[node],
            message: span.message,
            exception_type: span.exception_type,
            description: span.description,
        });
        let duration_nanos = tree.nodes.iter().map(|node| node.end).max().unwrap_or(0);
        let root = only_root(&tree.nodes).ok();
        Self {
            start: UnixNanos(tree.start),
            duration_nanos,
            request_nanos: root.and_then(|root| request_nanos(&tree, root, duration_nanos)),
            gaps: gaps(&tree, &spans, &aligned, &row_of),
            critical_path: path.map(|path| segments(&path, &rows, &row_of)),
            rows,
            error_count: facts.iter().filter(|span| span.is_error).count(),
            left_out_spans: spans.table.left_out,
            spans_ahead: facts.iter().filter(|span| span.own.is_ahead).count(),
            cut_by: spans.cuts.names(),
            first_error,
            services: spans.table.services.texts().map(str::to_owned).collect(),
            labels: spans.labels.texts().map(str::to_owned).collect(),
            names: spans.names.texts().map(str::to_owned).collect(),
        }
    }
}

/// Converts the path to rows. Spans below a fold are reported as the fold, so that the path is visible while the fold
/// is closed.
fn segments(path: &[Piece], rows: &[Row], row_of: &[usize]) -> Vec<Segment> {
    let mut seen_as: Vec<usize> = Vec::with_capacity(rows.len());
    for (at, row) in rows.iter().enumerate() {
        let above = row.parent.map(|parent| seen_as[parent]);
        let fold = above.filter(|above| matches!(rows[*above].content, Content::Fold { .. }));
        seen_as.push(fold.unwrap_or(at));
    }
    let mut segments: Vec<Segment> = Vec::new();
    for piece in path {
        let row = seen_as[row_of[piece.node]];
        let by_its_clock = |time: i64| time.saturating_sub(rows[row].clock_nanos);
        let to_nanos = by_its_clock(piece.to);
        match segments.last_mut() {
            // The path has no gaps, so this segment continues the last one.
            Some(last) if last.row == row => last.to_nanos = to_nanos,
            _ => segments.push(Segment {
                row,
                from_nanos: by_its_clock(piece.from),
                to_nanos,
            }),
        }
    }
    segments
}

struct Builder<'a> {
    spans: &'a mut Spans,
    attempts: &'a Attempts,
    tree: &'a Tree,
    aligned: &'a Aligned,
    /// Own time of each node of the tree.
    own_nanos: &'a [i64],
    folds: &'a [Vec<usize>],
}

impl Builder<'_> {
    /// Returns all rows, and the row of each node of the tree.
    fn rows(mut self) -> (Vec<Row>, Vec<usize>) {
        let nodes = &self.tree.nodes;
        // Folds are numbered after the nodes.
        let mut parents: Vec<Option<usize>> = nodes.iter().map(|node| node.parent).collect();
        let mut fold_before = vec![None; nodes.len()];
        for (number, fold) in self.folds.iter().enumerate() {
            let number = nodes.len() + number;
            let first = fold.first().copied();
            parents.push(first.and_then(|first| nodes[first].parent));
            if let Some(first) = first {
                fold_before[first] = Some(number);
            }
            for at in fold {
                parents[*at] = Some(number);
            }
        }
        let order: Vec<usize> = (0..nodes.len())
            .flat_map(|at| fold_before[at].into_iter().chain([at]))
            .collect();
        let drawn = preorder(&parents, &order);
        let mut row_of = vec![0; drawn.len()];
        for (row, at) in drawn.iter().enumerate() {
            row_of[*at] = row;
        }
        let row = |at: &usize| {
            let row = match at.checked_sub(nodes.len()) {
                None => self.row(*at),
                Some(fold) => self.fold(&self.folds[fold]),
            };
            Row {
                parent: parents[*at].map(|parent| row_of[parent]),
                ..row
            }
        };
        (drawn.iter().map(row).collect(), row_of)
    }

    fn row(&self, at: usize) -> Row {
        let node = &self.tree.nodes[at];
        let row = Row {
            content: Content::MissingParent(SpanId::default()),
            parent: None,
            start_nanos: node.start,
            duration_nanos: node.end.saturating_sub(node.start),
            own_nanos: self.own_nanos[at],
            service: None,
            name: None,
            label: None,
            recovered_attempts: None,
            attempt: 0,
            kind: 0,
            clock_nanos: self.aligned.shifts[at],
            early_nanos: 0,
            is_cycle: node.is_cycle,
        };
        let index = match node.subject {
            Subject::Span(index) => index,
            Subject::Missing(id) => {
                return Row {
                    content: Content::MissingParent(SpanId(id.to_be_bytes())),
                    ..row
                };
            }
        };
        let span = &self.spans.table.spans[index];
        let parent_start = node.parent.map(|parent| self.tree.nodes[parent].start);
        Row {
            content: Content::Span {
                index: span.own.index,
                id: SpanId(span.id.to_be_bytes()),
                is_error: span.is_error,
                is_backwards: span.own.is_backwards,
                is_ahead: span.own.is_ahead,
                has_events: span.own.has_events,
                has_links: span.own.has_links,
            },
            service: Some(span.service as usize),
            name: Some(span.own.name as usize),
            label: span.own.call.label.map(|label| label as usize),
            recovered_attempts: span.is_error.then(|| self.attempts.recovered[at]).flatten(),
            attempt: self.attempts.turns.get(&at).map_or(0, |turn| turn.number),
            kind: span.kind as u8,
            early_nanos: parent_start.map_or(0, |start| start.saturating_sub(node.start).max(0)),
            ..row
        }
    }

    fn fold(&mut self, members: &[usize]) -> Row {
        let nodes = || members.iter().map(|at| &self.tree.nodes[*at]);
        let start = nodes().map(|node| node.start).min().unwrap_or(0);
        let end = nodes().map(|node| node.end).max().unwrap_or(0);
        let aligned_starts = members
            .iter()
            .map(|at| self.aligned.times(self.tree, *at).0);
        let durations = nodes().map(|node| node.end.saturating_sub(node.start));
        let own_nanos = members.iter().map(|at| self.own_nanos[*at]);
        let like = members.first().map(|first| self.row(*first));
        let Spans {
            table,
            names,
            labels,
            ..
        } = &mut *self.spans;
        let spans = members
            .iter()
            .filter_map(|at| self.tree.span(&table.spans, *at));
        let label = common_label(
            spans
                .clone()
                .filter_map(|span| Some(labels.text(span.own.call.label?))),
        );
        let name = like.as_ref().and_then(|like| like.name);
        let other = spans
            .map(|span| span.own.name)
            .find(|other| Some(*other as usize) != name);
        let folded = other.map(|other| names.number(&folded_name(names.text(other))) as usize);
        Row {
            content: Content::Fold {
                count: members.len(),
                total_nanos: durations.fold(0, i64::saturating_add),
            },
            parent: None,
            start_nanos: start,
            duration_nanos: end.saturating_sub(start),
            own_nanos: own_nanos.fold(0, i64::saturating_add),
            service: like.as_ref().and_then(|like| like.service),
            name: folded.or(name),
            label: label.map(|label| labels.number(&label) as usize),
            recovered_attempts: None,
            attempt: 0,
            kind: like.map_or(0, |like| like.kind),
            clock_nanos: aligned_starts.min().unwrap_or(start).saturating_sub(start),
            early_nanos: 0,
            is_cycle: false,
        }
    }
}
