//! Adds to the results of a search what only their spans tell: the first failure, the operation of GraphQL, and attributes.

use bytes::Bytes;
use spandrel_model::meaning::GRAPHQL_OPERATION;
use spandrel_model::otlp::{RawValue, visit_attributes, visit_resource_attributes, visit_spans};
use spandrel_model::template::shortened;

use super::failure::first_failure;
use super::outliers::graphql_spans;
use super::trace_reader::TraceReader;
use crate::analysis::budget::Budget;
use crate::analysis::probe::Probe;
use crate::dto::FoundTrace;
use crate::limits::{HINT_TIMEOUT_MS, MAX_FAILURES_READ};

/// The values of one key that fit into a cell.
const MOST_VALUES: usize = 3;

/// Reads the first traces that need it, as far as the time allows. Unreadable traces stay as they are, because the page is
/// useful anyway.
pub(crate) async fn add_columns(
    reader: TraceReader<'_>,
    traces: &mut [FoundTrace],
    (with_failures, mut keys): (bool, Vec<String>),
    budget: Budget,
) {
    let has_failed = |trace: &FoundTrace| with_failures && trace.status == "error";
    let reads_all = !keys.is_empty()
        || traces.iter().all(has_failed)
        || with_failures && has_graphql(&reader, traces, budget).await == Some(true);
    traces
        .iter_mut()
        .for_each(|trace| trace.failed_in = with_failures.then_some(None));
    let mut chosen = Vec::from_iter(traces.iter_mut().filter(|it| reads_all || has_failed(it)));
    chosen.sort_by_key(|trace| !has_failed(trace));
    chosen.truncate(MAX_FAILURES_READ);
    let failed = chosen.partition_point(|trace| has_failed(trace));
    let wanted = chosen
        .iter()
        .filter_map(|trace| Some((trace.trace_id.parse().ok()?, trace.span_count)));
    keys.push(GRAPHQL_OPERATION.to_owned());
    let read = reader.read(wanted.collect(), budget, move |number, pieces| {
        (
            (number < failed).then(|| first_failure(pieces)),
            values(pieces, &keys),
        )
    });
    for (number, (failure, mut columns)) in read.await.unwrap_or_default() {
        if let Some(trace) = chosen.get_mut(number) {
            let operations = columns
                .pop()
                .filter(|names| with_failures && !names.is_empty());
            trace.graphql_operation = operations.map(|names| names.join(", "));
            trace.failed_in = failure.or(trace.failed_in.take());
            trace.columns = columns;
        }
    }
}

/// Whether the tenant has requests to GraphQL from the time of these traces. Their roots may have any name.
async fn has_graphql(
    reader: &TraceReader<'_>,
    traces: &[FoundTrace],
    budget: Budget,
) -> Option<bool> {
    let starts = traces.iter().map(|trace| trace.start_time.0);
    let range = (starts.clone().min()?, starts.max()?.plus(1));
    let budget = Budget::new(HINT_TIMEOUT_MS.min(budget.half().left_ms()));
    let probe = Probe {
        include_dropped: traces.iter().all(|trace| trace.state == "dropped"),
        ..Probe::new(reader.query, reader.tenant, range, budget)
    };
    probe.finds(graphql_spans()).await
}

/// The distinct values of each key.
fn values(pieces: &[Bytes], keys: &[String]) -> Vec<Vec<String>> {
    let mut columns = vec![Vec::new(); keys.len()];
    let mut note = |key: &str, value: RawValue<'_>| {
        for (_, known) in keys
            .iter()
            .zip(&mut columns)
            .filter(|(wanted, _)| *wanted == key)
        {
            value.visit_single(&mut |single| {
                let text = single.text().map(|text| shortened(&text));
                known.extend(text.filter(|it| known.len() < MOST_VALUES && !known.contains(it)));
                true
            });
        }
    };
    for piece in pieces {
        let mut last = None;
        // Stored spans are valid. If not, the spans before the fault are used.
        let _ = visit_spans(piece, &mut |context, span| {
            if last.replace(context.resource.as_ptr()) != Some(context.resource.as_ptr()) {
                let _ = visit_resource_attributes(context.resource, &mut note);
            }
            let _ = visit_attributes(span, &mut note);
        });
    }
    columns
}
