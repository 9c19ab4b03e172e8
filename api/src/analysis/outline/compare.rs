//! Compares two traces as one merged tree of operations.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{SpanId, UnixNanos};
use spandrel_model::template::Template;

use super::clocks::Aligned;
use super::labels::folded_name;
use super::merged::Merged;
use super::own_time::own_nanos;
use super::spans::Spans;
use super::tree::{Subject, Tree};
use crate::analysis::spans::{Name, Names};
use crate::dto::{ComparedRow, ComparedTrace, OperationTotals, TraceComparison};
use crate::input::time::{Instant, format_duration};
use crate::limits::MAX_COMPARED_ROWS;

/// The spans with the same service, name and kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Operation {
    service: Name,
    name: Name,
    kind: u8,
}

/// The operations of both traces.
#[derive(Default)]
struct Both {
    operations: Merged<Operation>,
    /// The totals of each operation, for both traces.
    totals: Vec<[Option<Totals>; 2]>,
    /// The own time of an operation's calls that a service has answered, for both traces.
    hops: BTreeMap<(usize, Name), [i64; 2]>,
    services: Names,
    names: Names,
}

#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    count: usize,
    total_nanos: i64,
    own_nanos: i64,
    errors: usize,
    longest_nanos: i64,
    longest: u64,
}

/// Compares two traces. The caller adds their ids to the result.
#[must_use]
pub fn compare(a: &Spans, b: &Spans) -> TraceComparison {
    let mut merged = Both::default();
    let (a, b) = (merged.add(a, b, 0), merged.add(b, a, 1));
    let (services, names) = (&merged.services, &merged.names);
    let summary = merged.summary(b.duration_nanos.saturating_sub(a.duration_nanos));

    let row = |(at, depth): (usize, usize)| {
        let operation = &merged.operations.labels[at];
        let [a, b] = merged.totals[at];
        ComparedRow {
            depth,
            service: services.text(operation.service).to_owned(),
            name: names.text(operation.name).to_owned(),
            kind: operation.kind,
            a: a.map(Into::into),
            b: b.map(Into::into),
        }
    };
    let order = merged.operations.rows();
    TraceComparison {
        a,
        b,
        summary,
        left_out_rows: order.len().saturating_sub(MAX_COMPARED_ROWS),
        rows: order.take(MAX_COMPARED_ROWS).map(row).collect(),
    }
}

impl Both {
    /// Adds the spans of one trace, `side` 0 or 1.
    fn add(&mut self, spans: &Spans, other: &Spans, side: usize) -> ComparedTrace {
        let tree = Tree::new(&spans.table);
        let aligned = Aligned::new(&tree, &spans.table.spans);
        let own_nanos = own_nanos(&tree, &aligned);
        let services = Vec::from_iter(
            spans
                .table
                .services
                .texts()
                .map(|text| self.services.number(text)),
        );
        let names = Vec::from_iter(
            matching_names(spans, other)
                .iter()
                .map(|text| self.names.number(text)),
        );
        let mut trace = ComparedTrace {
            start_time: Instant(UnixNanos(tree.start)),
            duration_nanos: tree.nodes.iter().map(|node| node.end).max().unwrap_or(0),
            span_count: spans.table.spans.len() + spans.table.left_out,
            error_count: spans
                .table
                .spans
                .iter()
                .filter(|span| span.is_error)
                .count(),
            cut_by: spans.cuts.names(),
            failed_in: spans.failures(&tree, &aligned).0.map(|(span, _)| span),
            ..ComparedTrace::default()
        };
        // Spans below a missing parent are treated as roots, because only the id of the parent is known.
        let mut operation_of: Vec<Option<usize>> = Vec::with_capacity(tree.nodes.len());
        for ((node, callee), own_nanos) in tree.nodes.iter().zip(&tree.callees).zip(own_nanos) {
            let Subject::Span(at) = node.subject else {
                operation_of.push(None);
                continue;
            };
            let span = &spans.table.spans[at];
            let parent = node.parent.and_then(|parent| operation_of[parent]);
            let label = Operation {
                service: services[span.service as usize],
                name: names[span.own.name as usize],
                kind: span.kind as u8,
            };
            let operation = self.operations.add(parent, label, node.start);
            self.totals.resize(self.operations.labels.len(), [None; 2]);
            operation_of.push(Some(operation));
            let nanos = node.end.saturating_sub(node.start);
            let totals = self.totals[operation][side].get_or_insert_default();
            if totals.count == 0 || nanos > totals.longest_nanos {
                (totals.longest_nanos, totals.longest) = (nanos, span.id);
            }
            totals.count += 1;
            totals.total_nanos = totals.total_nanos.saturating_add(nanos);
            totals.own_nanos = totals.own_nanos.saturating_add(own_nanos);
            totals.errors += usize::from(span.is_error);
            if let Some(callee) = callee {
                let hop = self
                    .hops
                    .entry((operation, services[*callee as usize]))
                    .or_default();
                hop[side] = hop[side].saturating_add(own_nanos);
            }
        }
        // The first node is a root.
        if let Some(Subject::Span(root)) = tree
            .nodes
            .first()
            .filter(|node| !node.is_cycle)
            .map(|node| node.subject)
        {
            trace.root_service = spans
                .table
                .services
                .text(spans.table.spans[root].service)
                .to_owned();
            trace.root_name = spans
                .names
                .text(spans.table.spans[root].own.name)
                .to_owned();
        }
        trace
    }

    /// A sentence with the difference between the traces and the operation whose own time changed most in the same
    /// direction.
    fn summary(&self, slower_nanos: i64) -> Option<String> {
        let sign = slower_nanos.signum();
        let (word, change) = match sign {
            1 => ("slower", "longer"),
            -1 => ("faster", "less"),
            _ => return None,
        };
        let own_nanos = |totals: Option<Totals>| totals.map_or(0, |totals| totals.own_nanos);
        let changes = self.totals.iter().zip(0..).map(|([a, b], operation)| {
            (
                own_nanos(*b)
                    .saturating_sub(own_nanos(*a))
                    .saturating_mul(sign),
                operation,
            )
        });
        let whole = slower_nanos.saturating_mul(sign);
        let duration = |nanos: i64| format_duration(nanos.into());
        let text = format!("B is {} {word}", duration(whole));
        Some(match changes.max_by_key(|(nanos, _)| *nanos) {
            Some((part, operation)) if part > whole => {
                format!(
                    "{text}; in sum, {} takes {} {change}",
                    self.place_of(operation, part, sign),
                    duration(part)
                )
            }
            Some((part, operation)) if part > 0 => {
                format!(
                    "{text}, {} of it in {}",
                    duration(part),
                    self.place_of(operation, part, sign)
                )
            }
            _ => text,
        })
    }

    /// Says where an operation's own time has changed by `nanos`. That of an answered call is spent between two services.
    fn place_of(&self, operation: usize, nanos: i64, sign: i64) -> String {
        let Operation { service, name, .. } = self.operations.labels[operation];
        let service = self.services.text(service);
        let hops = self.hops.range((operation, 0)..(operation + 1, 0));
        let changes =
            hops.map(|((_, callee), [a, b])| (b.saturating_sub(*a).saturating_mul(sign), *callee));
        let is_nearly_all = |part: i64| part >= nanos - nanos / 10;
        match changes.clone().max() {
            Some((part, callee)) if is_nearly_all(part) => {
                format!("the hop from {service} to {}", self.services.text(callee))
            }
            _ if is_nearly_all(changes.map(|(part, _)| part).fold(0, i64::saturating_add)) => {
                format!("the hop from {service} to the services that it calls")
            }
            _ => format!("{service} {} itself", self.names.text(name)),
        }
    }
}

/// The names of a trace's spans. One that the other trace has only with other ids loses its ids.
fn matching_names(spans: &Spans, other: &Spans) -> Vec<String> {
    let [own, other] =
        [spans, other].map(|it| BTreeSet::from_iter(it.names.texts().map(folded_name)));
    let unmatched = BTreeSet::from_iter(other.difference(&own).map(|name| Template::of(name)));
    let matching = |name: String| match Template::of(&name) {
        template if !other.contains(&name) && unmatched.contains(&template) => {
            template.as_str().to_owned()
        }
        _ => name,
    };
    spans.names.texts().map(folded_name).map(matching).collect()
}

impl From<Totals> for OperationTotals {
    fn from(totals: Totals) -> Self {
        Self {
            count: totals.count,
            total_nanos: totals.total_nanos,
            own_nanos: totals.own_nanos,
            errors: totals.errors,
            example_span: SpanId(totals.longest.to_be_bytes()).to_string(),
        }
    }
}
