//! The tools that relate traces to each other, and the parts that all tools for single traces share.

use std::cmp::Reverse;

use serde_json::{Value, json};
use spandrel_model::batch::SpanKind;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::TraceAnswer;

use super::Mcp;
use super::answer::{Answer, List};
use crate::analysis::chosen;
use crate::analysis::read::{head_of, lookup};
use crate::dto::{ComparedRow, OperationTotals, Receipt, TraceComparison};
use crate::input::flow::FlowInput;
use crate::input::parameters::Parameters;
use crate::input::time::nanos_to_ms;
use crate::input::trace_id::parse_id;
use crate::server::error::ApiError;

/// Finds the trace that an argument names. Errors name that argument.
pub(super) async fn named_trace(
    mcp: &Mcp,
    tenant: &TenantId,
    parameters: &mut Parameters,
    name: &str,
) -> Result<(TraceId, TraceAnswer), ApiError> {
    let text = parameters.one(name)?.unwrap_or_default();
    let found = async {
        let id = parse_id(&text)?;
        Ok((id, lookup(mcp.query(), tenant, id).await?))
    };
    found.await.map_err(|mut error: ApiError| {
        error.detail.field = Some(name.to_owned());
        error
    })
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
    mcp: Mcp,
    tenant: TenantId,
    mut parameters: Parameters,
) -> Result<Answer, ApiError> {
    let (a_id, a) = named_trace(&mcp, &tenant, &mut parameters, "a").await?;
    let (b_id, b) = named_trace(&mcp, &tenant, &mut parameters, "b").await?;
    parameters.finish()?;
    let mut heads = json!({
        "complete": a.is_complete() && b.is_complete(),
        "a": head_of(a_id, &a),
        "b": head_of(b_id, &b),
    });
    let answer = move |compared: TraceComparison| {
        // The holders' numbers are from before the spans were read.
        heads["a"]["spanCount"] = compared.a.span_count.into();
        heads["b"]["spanCount"] = compared.b.span_count.into();
        comparison(Answer::new(heads), compared)
    };
    Ok(chosen::compare(&mcp.analysis_slots, [a_id, b_id], [a, b], answer).await?)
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
    mcp: Mcp,
    tenant: TenantId,
    mut parameters: Parameters,
) -> Result<Answer, ApiError> {
    let trace_id = parameters.one("traceId")?.unwrap_or_default();
    let input = FlowInput::from_parameters(&mut parameters)?;
    parameters.finish()?;
    let request = input.into_request(tenant, &trace_id)?;
    let admin = mcp.ports.admin.as_ref();
    let mut flow = mcp.flow_slots.flow(mcp.query(), admin, &request).await?;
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
