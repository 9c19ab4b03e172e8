//! Pays for a trace that a client reads at its own pace. A trace of less than one piece costs nothing.

use std::time::Duration;

use bytes::Bytes;
use spandrel_model::credit::Credit;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::{BoxFuture, PortFuture};
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::{TraceAnswer, TraceLookup, TraceReader};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

use super::{Fetch, Marks};
use crate::coordinator::Coordinator;
use crate::limits::{
    FETCH_WAIT_MS, FETCHED_SPAN_BYTES, LARGE_TRACE_SPANS, LARGEST_FETCH_PERCENT,
    QUERY_CREDIT_BYTES, TENANT_FETCHES_CREDIT_SHARE, TRACE_PIECE_BYTES,
};
use crate::paid;

/// The result of [`TraceReader::next`].
type Piece = Result<Option<Bytes>, PortError>;

/// A part of what the fetches of a tenant may hold, and the credit itself.
type Payment = (OwnedSemaphorePermit, Credit);

struct PaidReader {
    /// The piece that was read to learn whether the trace is large.
    first: Option<Piece>,
    rest: Box<dyn TraceReader>,
    _payment: Option<Payment>,
}

impl Coordinator {
    /// Fetches a trace for a client. While the fetch waits for credit it holds no spans, here or on other nodes.
    pub(crate) async fn fetch_paid(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<TraceLookup, PortError> {
        let until = Instant::now() + Duration::from_millis(FETCH_WAIT_MS);
        let mut payment = None;
        loop {
            let fetched = self
                .fetch(Fetch::whole(tenant, trace_id), Marks::Shown)
                .await?;
            let TraceLookup::Found(mut found) = fetched.lookup else {
                return Ok(fetched.lookup);
            };
            let spans = found.span_count;
            let mut first = None;
            if spans < LARGE_TRACE_SPANS {
                first = Some(found.reader.next().await);
            }
            if payment.is_none() && first.as_ref().is_none_or(is_full) {
                payment = self.pay(tenant, spans, Instant::now()).await.ok();
                if payment.is_none() {
                    drop((found, first));
                    payment = Some(self.pay(tenant, spans, until).await?);
                    continue;
                }
            }
            let reader = Box::new(PaidReader {
                first,
                rest: found.reader,
                _payment: payment,
            });
            return Ok(TraceLookup::Found(TraceAnswer { reader, ..found }));
        }
    }

    async fn pay(
        &self,
        tenant: &TenantId,
        spans: u32,
        until: Instant,
    ) -> Result<Payment, PortError> {
        let shared = &self.local().shared;
        let bytes = QUERY_CREDIT_BYTES + u64::from(spans) * FETCHED_SPAN_BYTES;
        if bytes > shared.reads.pool.capacity() / 100 * LARGEST_FETCH_PERCENT {
            let message = format!(
                "a trace of {spans} spans is too large to read: give the node more `--memory`"
            );
            return Err(
                PortError::new(ErrorClass::TooLarge, "too_large", message).with_tenant(tenant)
            );
        }
        // A comparison reads two traces, so none takes more than half of the turns.
        let most =
            (shared.pool.capacity() / TENANT_FETCHES_CREDIT_SHARE / QUERY_CREDIT_BYTES).max(2);
        let wanted = u32::try_from((bytes / QUERY_CREDIT_BYTES).min(most / 2)).unwrap_or(u32::MAX);
        let free = self
            .fetch_gate
            .turns(tenant, usize::try_from(most).unwrap_or(usize::MAX));
        let Ok(Ok(turns)) = timeout_at(until, free.acquire_many_owned(wanted)).await else {
            let message = format!(
                "clients of tenant `{tenant}` are reading too many large traces: try again"
            );
            let refusal = PortError::unavailable("too_many_readers", message, PRESSURE_RETRY_MS);
            return Err(refusal.with_tenant(tenant));
        };
        Ok((turns, paid::admit(shared, tenant, bytes, until).await?))
    }
}

/// Whether further pieces may follow.
fn is_full(piece: &Piece) -> bool {
    matches!(piece, Ok(Some(bytes)) if bytes.len() >= TRACE_PIECE_BYTES)
}

impl TraceReader for PaidReader {
    fn next(&mut self) -> BoxFuture<'_, Piece> {
        Box::pin(async move {
            match self.first.take() {
                Some(first) => first,
                None => self.rest.next().await,
            }
        })
    }

    fn count(&mut self) -> PortFuture<'_, Option<u32>> {
        Box::pin(async move {
            match &self.first {
                Some(Err(error)) => Err(error.clone()),
                _ => self.rest.count().await,
            }
        })
    }
}
