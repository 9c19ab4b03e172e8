//! The tools that relate traces to each other, and the parts that all tools for single traces share.

use std::cmp::Reverse;

use serde_json::{Value, json};
use spandrel_model::batch::SpanKind;
use spandrel_model::ids::TenantId;

use super::answer::{Answer, List};
use crate::analysis::slots::offloaded;
use crate::dto::{ComparedRow, OperationTotals, Receipt, TraceComparison};
use crate::input::declared::Declared;
use crate::input::parameters::Parameters;
use crate::input::time::nanos_to_ms;
use crate::operations::flow::GetFlow;
use crate::operations::trace::{Compare, Compared};
use crate::operations::{Backend, Operation};
use crate::server::error::ApiError;

/// Names the argument of a trace that does not exist.
pub(super) fn about_trace(mut error: ApiError) -> ApiError {
    if error.detail.reason.is_some() {
        error.detail.field = Some("traceId".to_owned());
    }
    error
}

/// Milliseconds with a fraction, which agents misread less often than nanoseconds.
pub(super) fn ms(nanos: i64) -> f64 {
    let ms = nanos_to_ms(nanos.unsigned_abs());
    if nanos < 0 { -ms } else { ms }
}

/// The word for OTLP's number of a kind.
pub(super) fn kind_word(number: u8) -> &'static str {
    SpanKind::from_wire(number.into()).as_str()
}

/// `compare_traces`.
pub(super) async fn compare(
    node: Backend,
    tenant: TenantId,
    parameters: Parameters,
) -> Result<Answer, ApiError> {
    let Compared(compared, [a, b]) = Compare::from_all(parameters)?.run(&node, tenant).await?;
    let mut heads = json!({"complete": a.complete && b.complete, "a": a, "b": b});
    // The holders' numbers are from before the spans were read.
    heads["a"]["spanCount"] = compared.a.span_count.into();
    heads["b"]["spanCount"] = compared.b.span_count.into();
    Ok(offloaded(|| Ok(comparison(Answer::new(heads), compared))).await?)
}

fn comparison(mut answer: Answer, mut compared: TraceComparison) -> Answer {
    answer.facts(json!({"a": compared.a, "b": compared.b, "summary": compared.summary}));
    if compared.left_out_rows > 0 {
        let count = compared.left_out_rows;
        answer.leave_out(format!("{count} further operations were not compared."));
    }
    compared.rows.sort_by_key(|row| {
        let figures = |side: &Option<OperationTotals>| {
            side.as_ref().map_or((0, 0), |it| (it.errors, it.own_nanos))
        };
        let (a, b) = (figures(&row.a), figures(&row.b));
        Reverse((a.0 != b.0, a.1.abs_diff(b.1)))
    });
    let list = List::new("operations", "The others differ less.");
    answer.list(list, compared.rows.iter().map(compared_row));
    answer
}

fn compared_row(row: &ComparedRow) -> Value {
    let side = |totals: &OperationTotals| {
        json!({
            "count": totals.count,
            "totalMs": ms(totals.total_nanos),
            "ownMs": ms(totals.own_nanos),
            "errors": totals.errors,
            "longestSpan": totals.example_span,
        })
    };
    json!({
        "service": row.service,
        "name": row.name,
        "kind": kind_word(row.kind),
        "depth": row.depth,
        "a": row.a.as_ref().map(side),
        "b": row.b.as_ref().map(side),
    })
}

/// `get_flow`.
pub(super) async fn flow(
    node: Backend,
    tenant: TenantId,
    parameters: Parameters,
) -> Result<Answer, ApiError> {
    let mut flow = GetFlow::from_all(parameters)?.run(&node, tenant).await?;
    let mut answer = Answer::new(Receipt::from(flow.receipt));
    if flow.is_cut {
        answer.leave_out("The flow goes on: raise `depth`, or ask for the flow of an outer trace.");
    }
    flow.traces.sort_by_key(|trace| trace.distance.abs());
    let traces = List {
        percent: 50,
        ..List::new(
            "traces",
            "The others are no nearer: ask for the flow of an outer trace.",
        )
    };
    answer.list(traces, flow.traces.iter());
    let handovers = List::new("handovers", "The others are later: lower `depth`.");
    answer.list(handovers, flow.handovers.iter());
    Ok(answer)
}
