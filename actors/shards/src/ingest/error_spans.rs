//! Stores the error spans of refused requests, so that an incident which overloads the cluster leaves its failed traces.
//!
//! Nothing is acknowledged by that: the client is refused, and may send the whole request again. The spans are stored
//! with the bytes that they then have, so the assemblers and the pager recognise them as duplicates.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use spandrel_assembler::CompiledSettings;
use spandrel_model::batch::{SpanBatch, SpanHeader};
use spandrel_model::credit::{Credit, Need, Purpose};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::BoxFuture;
use spandrel_model::ids::TenantId;
use spandrel_model::ports::RefusedRequest;
use spandrel_model::tenancy::Limit;
use spandrel_runtime::{ErrorSpans, ReserveTerms, TraceSpans, credit_for};
use tokio::sync::oneshot;

use super::IngestPort;
use super::refusals::FULL_NODE;
use crate::limits::{ERROR_SPANS_WAIT_MS, REFUSED_REQUEST_BYTES};

/// A refused request whose error spans may be stored.
pub(super) struct Refused {
    port: IngestPort,
    tenant: TenantId,
    refusal: PortError,
    terms: ReserveTerms,
    /// The spans and bytes that were read, which are counted when this is dropped. Until the request is complete, its
    /// credit stands for the bytes.
    read: Option<(usize, u64)>,
}

impl Refused {
    /// `None` if the cause of the refusal is not overload, or the tenant has no reserve.
    pub(super) fn new(port: &IngestPort, tenant: &TenantId, refusal: &PortError) -> Option<Self> {
        let is_node_full =
            FULL_NODE.contains(&refusal.code) || refusal.class == ErrorClass::TooLarge;
        if !is_node_full && refusal.class != ErrorClass::OverLimit {
            return None;
        }
        let (limits, nodes) = port.limits(tenant);
        let percent = limits.value(Limit::ErrorReserve);
        let terms = ReserveTerms {
            percent: percent.filter(|percent| *percent > 0)?,
            rates: port.shared.quotas.node_rates(tenant, &limits, nodes),
            is_node_full,
        };
        Some(Self {
            port: port.clone(),
            tenant: tenant.clone(),
            refusal: refusal.clone(),
            terms,
            read: None,
        })
    }

    /// As [`Self::new`], for a request that is not scanned yet. Also `None` if enough was read for the tenant.
    pub(super) fn unread(
        port: &IngestPort,
        tenant: &TenantId,
        refusal: &PortError,
    ) -> Option<Self> {
        Self::new(port, tenant, refusal).filter(Self::may_read)
    }

    fn may_read(&self) -> bool {
        self.port.shared.error_reserve.may_read(&self.tenant)
    }

    /// Stores the error spans of a scanned request, and returns the refusal. They are copied first, so that the request
    /// need not stay in memory until they are committed, and they keep a part of its credit.
    pub(super) async fn store_errors_of(
        self,
        batch: Arc<SpanBatch>,
        settings: Arc<CompiledSettings>,
        mut credit: Arc<Credit>,
    ) -> PortError {
        let (port, mut refusal) = (self.port.clone(), self.refusal.clone());
        let (tenant, terms) = (self.tenant.clone(), self.terms);
        drop(self);
        let ErrorSpans {
            new,
            known,
            refused,
        } = port.shared.error_reserve.take(&batch, terms);
        let copied = copy(&port, &batch, &new, &settings);
        drop(batch);
        let all = known + refused + new.len() as u64;
        let taken = copied
            .as_ref()
            .map_or(0, |copied| copied.spans.len() as u64);
        if known + taken < all {
            let quotas = &port.shared.quotas;
            quotas.errors_refused(&tenant, all - known - taken, port.shared.env.now());
        }
        let mut stored = known;
        if let Some(copied) = copied {
            // After a failed commit the writer may still hold the request.
            if let Some(credit) = Arc::get_mut(&mut credit) {
                credit.shrink_to(copied.buffer.len() as u64);
            }
            stored += commit(&port, copied, settings, credit).await;
        }
        if stored > 0 {
            let told = format!("; error spans are stored all the same ({stored} of {all})");
            refusal.message.push_str(&told);
        }
        refusal
    }
}

impl RefusedRequest for Refused {
    fn credit(
        &mut self,
        more: u64,
        held: u64,
        patience: Duration,
    ) -> BoxFuture<'_, Option<Credit>> {
        Box::pin(async move {
            let need = Need {
                tenant: self.tenant.clone(),
                purpose: if held == 0 {
                    Purpose::Admit
                } else {
                    Purpose::Expand
                },
                bytes: more,
                held,
            };
            let credit = credit_for(&self.port.shared.error_reserve.pool, need, patience).await?;
            // Requests that went first may have used up what is read for the tenant.
            if held == 0 && !self.may_read() {
                return None;
            }
            self.read = Some((0, held + more));
            Some(credit)
        })
    }

    fn store_errors(
        mut self: Box<Self>,
        request: Bytes,
        mut credit: Credit,
    ) -> BoxFuture<'static, PortError> {
        Box::pin(async move {
            let (port, tenant) = (&self.port, &self.tenant);
            let (settings, bytes) = (port.shared.settings.load(), request.len() as u64);
            let no_credit = |_| self.refusal.clone();
            let scanned = port.scan(tenant, request, &mut credit, &settings, no_credit);
            let spans = scanned.as_ref().map_or(0, |one| one.batch.spans.len());
            self.read = Some((spans, bytes));
            let Ok(mut scanned) = scanned else {
                return self.refusal.clone();
            };
            let (limits, _) = port.limits(tenant);
            let full_traces = &port.shared.quotas.full_traces;
            full_traces.reject(&mut scanned.batch, &limits);
            let (batch, credit) = (Arc::new(scanned.batch), Arc::new(credit));
            self.store_errors_of(batch, settings, credit).await
        })
    }
}

impl Drop for Refused {
    fn drop(&mut self) {
        if let Some((spans, bytes)) = self.read {
            let (reserve, bytes) = (
                &self.port.shared.error_reserve,
                bytes.max(REFUSED_REQUEST_BYTES),
            );
            reserve.count_read(&self.tenant, self.terms, spans, bytes);
        }
    }
}

/// Copies spans into a batch of their own. `None` if there are none, or there is no credit for the moment in which they
/// are in memory twice.
fn copy(
    port: &IngestPort,
    batch: &SpanBatch,
    spans: &[SpanHeader],
    settings: &CompiledSettings,
) -> Option<SpanBatch> {
    if spans.is_empty() {
        return None;
    }
    let bytes = batch.stored_bytes(spans).min(batch.buffer.len());
    let _credit = port.shared.pool.try_take(bytes as u64)?;
    let mut copy = TraceSpans::default();
    copy.reserve(bytes);
    for span in spans {
        let context = batch.context(span).of(&batch.buffer);
        copy.push(&context, batch.bytes(span.span));
    }
    copy.scan(&batch.tenant, batch.received_at, settings)
}

/// Commits error spans, also if their client goes away. Returns their number, or 0 if they are not committed soon.
async fn commit(
    port: &IngestPort,
    batch: SpanBatch,
    settings: Arc<CompiledSettings>,
    credit: Arc<Credit>,
) -> u64 {
    let (sender, stored) = oneshot::channel();
    let (job_port, batch) = (port.clone(), Arc::new(batch));
    port.shared.spawn_job("error reserve", async move {
        let committed = job_port.commit(&batch, &settings, &credit).await;
        let (shared, spans) = (&job_port.shared, batch.spans.len() as u64);
        if committed.is_err() {
            return shared
                .quotas
                .errors_refused(&batch.tenant, spans, shared.env.now());
        }
        shared.error_reserve.remember(&batch.tenant, &batch.spans);
        shared.quotas.errors_stored(&batch.tenant, spans);
        // The client may be gone.
        let _ = sender.send(spans);
    });
    let stored = tokio::time::timeout(Duration::from_millis(ERROR_SPANS_WAIT_MS), stored).await;
    stored.ok().and_then(Result::ok).unwrap_or(0)
}
