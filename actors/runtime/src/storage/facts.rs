//! Derives the facts of a trace from its spans again: for entries that know only some facts, and for results that
//! have neither an entry nor a summary.

use std::collections::BTreeSet;

use spandrel_assembler::{
    CompiledSettings, Effects, PriorVerdict, ShardOptions, ShardState, Step, VerdictHistory,
};
use spandrel_model::batch::SpanBatch;
use spandrel_model::evaluate::{MessageRows, TraceRows};
use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::otlp::RawContext;
use spandrel_model::search::FoundTrace;

use super::arena::{SpanArena, SpanList};
use crate::shared::Shared;

/// The spans of one trace, copied out of frames and blocks.
#[derive(Debug, Clone, Default)]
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

    /// The spans, each with its context.
    pub fn iter(&self) -> impl Iterator<Item = (RawContext<'_>, &[u8])> {
        self.arena.iter(&self.list)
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

    /// The spans as the input of a query.
    pub fn rows(&self) -> MessageRows<'_> {
        self.rows_without(&BTreeSet::new())
    }

    /// The input of a query that judges the whole trace. Unless the query asks for placeholders, it sees one only until its
    /// span arrives.
    pub fn trace_rows(&self, wants_placeholders: bool) -> MessageRows<'_> {
        let rows = self.rows();
        if wants_placeholders || !self.arena.may_have_placeholders() {
            return rows;
        }
        self.rows_without(&rows.replaced_placeholders())
    }

    fn rows_without(&self, left_out: &BTreeSet<usize>) -> MessageRows<'_> {
        let mut rows = MessageRows::default();
        for (position, (context, span)) in self.iter().enumerate() {
            if !left_out.contains(&position) {
                rows.push(&context, span);
            }
        }
        rows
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

/// The result for a trace with these spans, without matched spans, state and policy.
pub fn describe(shared: &Shared, tenant: &TenantId, spans: TraceSpans) -> Option<FoundTrace> {
    let settings = shared.settings.load();
    let batch = spans.scan(tenant, shared.env.now(), &settings)?;
    single_trace_state(shared, &batch, &settings).only_found()
}
