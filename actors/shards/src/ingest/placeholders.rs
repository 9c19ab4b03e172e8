//! Builds the placeholders by which traces show that a limit has cut them.

use spandrel_assembler::CompiledSettings;
use spandrel_model::batch::SpanBatch;
use spandrel_model::otlp::placeholder;
use spandrel_runtime::TraceSpans;
use spandrel_runtime::quotas::FullTrace;

/// A batch with a placeholder for each of the traces that lacks one; `None` if none does. `batch` is the request from
/// which their spans were removed. The attribute rules have been applied to it, and are not applied again.
pub(super) fn placeholders(
    batch: &SpanBatch,
    traces: &[FullTrace],
    settings: &CompiledSettings,
) -> Option<SpanBatch> {
    let mut spans = TraceSpans::default();
    for trace in traces {
        if let Some(span) = &trace.unmarked {
            let context = batch.context(span).of(&batch.buffer);
            spans.push(&context, &placeholder(batch, span, trace.limit));
        }
    }
    if spans.is_empty() {
        return None;
    }
    spans.scan(&batch.tenant, batch.received_at, settings)
}
