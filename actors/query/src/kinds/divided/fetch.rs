//! Fetches the divided traces of a query, within its time and its bound for archives.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use spandrel_model::error::PortError;
use spandrel_model::evaluate::Projection;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::otlp::visit_spans;
use spandrel_model::ports::{DecisionView, TraceExtent, TraceLookup};
use spandrel_model::search::{ColdReads, MissingPart, Receipt, TraceState};
use spandrel_model::tenancy::Limit;
use spandrel_runtime::TraceSpans;
use tokio::time::{Instant, timeout_at};

use crate::coordinator::Coordinator;
use crate::coverage::{Fault, Gap};
use crate::kinds::trace::{Fetch, Marks};
use crate::limits::{
    COLD_BESIDE_HOT_MS, DIVIDED_FETCHES_AT_ONCE, EVALUATION_BYTES_PER_SPAN, MAX_EVALUATION_BYTES,
};
use crate::paid::Paid;
use crate::store::{WholeTrace, stoppable};

pub(crate) const NOT_FETCHED: &str = "some traces have spans in several places that were not read together, so they may be missing, count twice or have the figures of one part: if all nodes are up, allow more time or ask for a shorter range";

impl Coordinator {
    /// Says that some divided traces were not fetched. It names a silent node as the likely cause, or else this one.
    pub(super) fn note_unfetched(&self, receipt: &mut Receipt) {
        let silent = self.status(&self.state()).silent.first().copied();
        receipt.add_reasons(silent.unwrap_or(self.parts.node), [NOT_FETCHED.to_owned()]);
    }
}

/// A trace with all its spans.
pub(crate) struct Fetched {
    pub(crate) spans: TraceSpans,
    pub(crate) state: TraceState,
    pub(crate) decision: Option<DecisionView>,
    pub(crate) extent: Option<TraceExtent>,
    _paid: Paid,
}

/// Fetches whole traces for a query.
#[derive(Clone, Copy)]
pub(crate) struct Fetching<'a> {
    pub(crate) coordinator: &'a Coordinator,
    pub(crate) tenant: &'a TenantId,
    pub(crate) marks: Marks,
    /// The memory that the query needs for each span, beside the span itself.
    pub(crate) span_bytes: usize,
    /// The parts of spans that it reads; `None` for all.
    pub(crate) projection: Option<&'a Projection>,
    pub(crate) deadline: Instant,
}

impl Fetching<'_> {
    /// Runs `work` on each trace, on a thread that may block. `take` gets its result, or `None` for a trace that is absent.
    pub(super) async fn all<T: Send + 'static>(
        self,
        traces: Vec<TraceId>,
        receipt: &mut Receipt,
        work: impl Fn(TraceId, &Fetched) -> Result<T, Fault> + Send + Sync + 'static,
        mut take: impl FnMut(TraceId, Option<T>),
    ) {
        // A query may call this several times, and all calls share the further time.
        let deadline = self
            .deadline
            .max(Instant::now().min(self.deadline) + Duration::from_millis(COLD_BESIDE_HOT_MS));
        let work = Arc::new(work);
        let fetches = traces.into_iter().map(|trace_id| {
            let work = Arc::clone(&work);
            let mut reads = ColdReads::default();
            async move {
                let done = async {
                    (Instant::now() < deadline).then_some(()).ok_or(Gap::Time)?;
                    let fetched = timeout_at(deadline, Box::pin(self.twice(trace_id, &mut reads)));
                    let Some(trace) = fetched.await.map_err(|_| Gap::Time)?? else {
                        return Ok(None);
                    };
                    let shared = &self.coordinator.local().shared;
                    let done = stoppable(shared, deadline, move || work(trace_id, &trace));
                    done.await.ok_or(Gap::Time)?.map(Some)
                };
                let done: Result<_, Fault> = done.await;
                (trace_id, done, reads)
            }
        });
        let mut fetches = stream::iter(Vec::from_iter(fetches)).buffered(DIVIDED_FETCHES_AT_ONCE);
        let (mut too_large, mut used) = (None, ColdReads::default());
        while let Some((trace_id, judged, reads)) = fetches.next().await {
            if reads.requests > 0 {
                // The query has counted these archives.
                let reads = ColdReads {
                    archives: 0,
                    ..reads
                };
                receipt.cold = Some(receipt.cold.unwrap_or_default().plus(reads));
            }
            match judged {
                Ok(found) => take(trace_id, found),
                Err(Fault::Gap(gap @ Gap::TooLarge(_))) => too_large = Some(gap.to_string()),
                Err(error) => {
                    tracing::debug!(trace = %trace_id, %error, "a divided trace was not fetched");
                    self.coordinator.note_unfetched(receipt);
                }
            }
            used = used.plus(reads);
            if self.passes_bound(used) {
                receipt.add_reasons(self.coordinator.parts.node, [Gap::ArchiveBound.to_string()]);
                break;
            }
        }
        receipt.add_reasons(self.coordinator.parts.node, too_large);
    }

    /// The fetches have a bound for archives of their own, because a search may have used up the query's.
    fn passes_bound(self, used: ColdReads) -> bool {
        let limits = self.coordinator.local().shared.quotas.last_limits();
        let passes = |limit, amount| {
            limits
                .of(self.tenant)
                .value(limit)
                .is_some_and(|most| amount > most)
        };
        passes(Limit::ColdRequests, used.requests) || passes(Limit::ColdBytes, used.bytes)
    }

    /// A holder may stop, or hand its shard over, during a fetch. So an incomplete fetch is repeated once.
    async fn twice(
        self,
        trace_id: TraceId,
        reads: &mut ColdReads,
    ) -> Result<Option<Fetched>, Fault> {
        match Box::pin(self.one(trace_id, reads)).await {
            Err(Fault::Fatal(_) | Fault::Gap(Gap::Damaged)) => self.one(trace_id, reads).await,
            fetched => fetched,
        }
    }

    async fn one(self, trace_id: TraceId, reads: &mut ColdReads) -> Result<Option<Fetched>, Fault> {
        let fetch = Fetch::whole(self.tenant, trace_id);
        let found = self.coordinator.fetch(fetch, self.marks).await?;
        *reads = reads.plus(found.reads);
        let TraceLookup::Found(mut answer) = found.lookup else {
            return Ok(None);
        };
        let (mut whole, mut paid) = (
            WholeTrace::default(),
            Paid::new(&self.coordinator.local().shared),
        );
        while let Some(piece) = answer.reader.next().await? {
            visit_spans(&piece, &mut |context, span| {
                whole.push(context, span, self.projection)
            })
            .map_err(|error| PortError::internal(error.to_string()))?;
            let bytes = whole.memory_bytes(EVALUATION_BYTES_PER_SPAN + self.span_bytes);
            if bytes > MAX_EVALUATION_BYTES || !paid.covers(bytes) {
                return Err(Gap::TooLarge(trace_id).into());
            }
        }
        if !answer.missing.iter().all(MissingPart::has_expired) {
            return Err(Gap::Damaged.into());
        }
        Ok(Some(Fetched {
            spans: whole.spans,
            state: answer.state,
            decision: answer.decision,
            extent: answer.extent,
            _paid: paid,
        }))
    }
}
