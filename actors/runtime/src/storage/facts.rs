//! Derives the facts of a trace from its spans again: for entries that know only some facts, and for conditions that
//! only spans can answer.

use spandrel_assembler::{
    CompiledSettings, Effects, PriorVerdict, ShardOptions, ShardState, Step, VerdictHistory,
};
use spandrel_model::batch::{SpanBatch, SpanHeader};
use spandrel_model::evaluate::{Condition, ContextMatch};
use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::limits::{MAX_MATCHED_SPANS, UNKNOWN_SERVICE};
use spandrel_model::otlp::RawContext;
use spandrel_model::search::FoundTrace;
use spandrel_model::search_plan::SearchPlan;

use super::arena::{SpanArena, SpanList};
use crate::shared::Shared;

/// The spans of one trace, copied out of frames and blocks.
#[derive(Debug, Default)]
pub struct TraceSpans {
    arena: SpanArena,
    list: SpanList,
}

impl TraceSpans {
    /// Reserves memory for so many bytes of spans and contexts.
    pub fn reserve(&mut self, bytes: usize) {
        self.arena.reserve(bytes);
    }

    pub fn push(&mut self, context: &RawContext<'_>, span: &[u8]) {
        self.arena.push(&mut self.list, context, span);
    }

    pub fn bytes(&self) -> usize {
        self.arena.bytes()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn len(&self) -> usize {
        self.list.len()
    }

    pub fn scan(
        self,
        tenant: &TenantId,
        at: UnixNanos,
        settings: &CompiledSettings,
    ) -> Option<SpanBatch> {
        self.arena.scan(self.list, tenant, at, settings)
    }
}

struct NoDecisions;

impl VerdictHistory for NoDecisions {
    fn prior(&self, _: ShardId, _: &TenantId, _: TraceId, _: Lsn) -> PriorVerdict {
        PriorVerdict::None
    }
}

/// Builds a shard state that holds only the trace of `batch`.
pub fn single_trace_state(
    shared: &Shared,
    batch: &SpanBatch,
    settings: &CompiledSettings,
) -> ShardState {
    let options = ShardOptions {
        shard: batch.spans.first().map_or(ShardId(0), |span| {
            shared.storage.shard(&batch.tenant, span.trace_id)
        }),
        term: spandrel_model::ids::Term(0),
        router: shared.storage.router,
        bucket_nanos: shared.storage.bucket_nanos,
    };
    let mut state = ShardState::new(options, Lsn(0));
    let rows: Vec<u32> = (0u32..).take(batch.spans.len()).collect();
    let step = Step {
        decides: true,
        settings,
        limits: &shared.quotas.last_limits(),
        decided: &NoDecisions,
        limiters: &shared.settings.limiters,
        pressure: 0,
        now: batch.received_at,
    };
    state.collect(&batch.clone(), &rows, &step, &mut Effects::default());
    state
}

/// Evaluates a filter on all spans of a trace; `None` if it does not match. `start` is the position of the trace in the
/// search order, which late spans do not change.
pub fn evaluate(
    shared: &Shared,
    batch: &SpanBatch,
    plan: &SearchPlan,
    start: UnixNanos,
    settings: &CompiledSettings,
) -> Option<FoundTrace> {
    // The entry of a trace with many classes, keys or long texts is incomplete: only the spans name all its services.
    let has_service = |wanted: &String| {
        let mut spans = batch.spans.iter();
        spans.any(|span| service_of(batch, span) == wanted)
    };
    if !plan.services.iter().all(has_service) {
        return None;
    }
    let state = single_trace_state(shared, batch, settings);
    let mut found = state.only_found()?;
    if !plan.admits(start, (found.earliest, found.earliest.plus(found.duration))) {
        return None;
    }
    found.start = start;
    found.earliest = found.earliest.min(start);
    let Some(predicate) = plan.span() else {
        return Some(found);
    };
    let condition = Condition::new(predicate);
    let contexts = batch.contexts.iter();
    let contexts: Vec<ContextMatch<'_>> = contexts
        .map(|context| condition.match_context(&context.of(&batch.buffer)))
        .collect();
    let matched = batch.spans.iter().filter(|span| {
        let context = contexts.get(span.context as usize);
        let meets = context.map(|context| condition.match_span(batch.bytes(span.span), context));
        matches!(meets, Some(Ok(true)))
    });
    found.matched_spans = matched
        .take(MAX_MATCHED_SPANS)
        .map(|span| span.span_id)
        .collect();
    (!found.matched_spans.is_empty()).then_some(found)
}

fn service_of<'a>(batch: &'a SpanBatch, span: &SpanHeader) -> &'a str {
    match batch.text(batch.context(span).service) {
        "" => UNKNOWN_SERVICE,
        name => name,
    }
}
