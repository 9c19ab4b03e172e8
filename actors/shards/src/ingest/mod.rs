//! The ingest port: admits, scans, routes and journals spans, then acknowledges them.

mod error_spans;
mod placeholders;
mod refusals;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use spandrel_assembler::CompiledSettings;
use spandrel_model::amount::counted;
use spandrel_model::batch::SpanBatch;
use spandrel_model::credit::{Credit, Need, Purpose};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::PortFuture;
use spandrel_model::ids::TenantId;
use spandrel_model::otlp::{ChangedSpans, RejectReason, RejectedSpans, Scanned, scan_request};
use spandrel_model::ports::{ExportOutcome, Ingest, RefusedRequest};
use spandrel_model::tenancy::EffectiveLimits;
use spandrel_raft::ClusterState;
use spandrel_runtime::quotas::{FullTrace, LossReason};
use spandrel_runtime::{Shared, Stage, credit_for};
use tokio::sync::watch;
use tokio::time::Instant;

use self::error_spans::Refused;
use self::placeholders::placeholders;
pub use self::refusals::{FAIR_SHARE, LOW_PRIORITY, MEMORY};
use crate::meters;
use crate::route::{Dispatcher, Routed, route};
use crate::writer::DISK_RESERVE;

#[derive(Clone)]
pub(crate) struct IngestPort {
    pub(crate) shared: Arc<Shared>,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) cluster: watch::Receiver<Arc<ClusterState>>,
    /// Refuse requests without a tenant.
    pub(crate) require_tenant: bool,
}

impl Ingest for IngestPort {
    fn tenant(&self, name: Option<&str>) -> Result<TenantId, PortError> {
        let Some(name) = name else {
            if self.require_tenant {
                return Err(PortError::new(
                    ErrorClass::Unauthenticated,
                    "no_org_id",
                    "no org id",
                ));
            }
            return Ok(TenantId::default());
        };
        let tenant: TenantId = name
            .parse()
            .map_err(|error| PortError::invalid("X-Scope-OrgID", format!("{error}")))?;
        let known = tenant.as_str() == TenantId::DEFAULT
            || self.cluster.borrow().tenants.contains_key(&tenant);
        if known {
            return Ok(tenant);
        }
        let message = format!(
            "tenant `{tenant}` is unknown: an operator creates it with `spandrel tenant create {tenant}`"
        );
        Err(PortError::new(ErrorClass::Forbidden, "unknown_tenant", message).with_tenant(&tenant))
    }

    fn admit<'a>(
        &'a self,
        tenant: &'a TenantId,
        bytes: u64,
        patience: Duration,
    ) -> PortFuture<'a, Credit> {
        Box::pin(async move {
            self.check_share(tenant)
                .inspect_err(|refusal| meters::refused(refusal.code, bytes))?;
            let begun = Instant::now();
            if !self.shared.wait_unread(tenant, patience).await {
                return Err(self.refused_for_credit(tenant, bytes));
            }
            let patience = patience.saturating_sub(begun.elapsed());
            let need = Need {
                tenant: tenant.clone(),
                purpose: Purpose::Admit,
                bytes,
                held: 0,
            };
            let credit = credit_for(&self.shared.pool, need, patience).await;
            credit.ok_or_else(|| self.refused_for_credit(tenant, bytes))
        })
    }

    fn expand<'a>(
        &'a self,
        tenant: &'a TenantId,
        credit: &'a mut Credit,
        more: u64,
        patience: Duration,
    ) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let need = Need {
                tenant: tenant.clone(),
                purpose: Purpose::Expand,
                bytes: more,
                held: credit.bytes(),
            };
            match credit_for(&self.shared.pool, need, patience).await {
                Some(more) => credit.join(more),
                None => return Err(self.refused_for_credit(tenant, credit.bytes() + more)),
            }
            Ok(())
        })
    }

    fn export<'a>(
        &'a self,
        tenant: &'a TenantId,
        request: Bytes,
        credit: Credit,
    ) -> PortFuture<'a, ExportOutcome> {
        Box::pin(async move {
            let bytes = request.len() as u64;
            let outcome = self.take(tenant, request, credit).await;
            if let Err(error) = &outcome {
                meters::refused(error.code, bytes);
            }
            outcome
        })
    }

    fn refused(&self, tenant: &TenantId, refusal: &PortError) -> Option<Box<dyn RefusedRequest>> {
        let refused = Refused::unread(self, tenant, refusal)?;
        Some(Box::new(refused))
    }
}

impl IngestPort {
    async fn take(
        &self,
        tenant: &TenantId,
        request: Bytes,
        mut credit: Credit,
    ) -> Result<ExportOutcome, PortError> {
        let bytes = request.len() as u64;
        let (limits, _) = self.limits(tenant);
        let in_flight = self
            .shared
            .fair_shares
            .enter(tenant, limits.weight(), bytes);
        let Some(in_flight) = in_flight.await else {
            let refusal = self.above_share(tenant);
            return Err(match self.refused(tenant, &refusal) {
                Some(refused) => refused.store_errors(request, credit).await,
                None => refusal,
            });
        };
        let settings = self.shared.settings.load();
        let no_credit = |bytes| self.refused_for_credit(tenant, bytes);
        let mut scanned = self.scan(tenant, request, &mut credit, &settings, no_credit)?;
        let now = scanned.batch.received_at;
        let sender = if scanned.rejected.is_empty() {
            String::new()
        } else {
            only_service(&scanned.batch)
        };
        let full = &self.shared.quotas.full_traces;
        let full = full.reject(&mut scanned.batch, &limits);
        let accepted = scanned.batch.spans.len() as u64;
        let (batch, credit) = (Arc::new(scanned.batch), Arc::new(credit));
        let stored = self.store(&batch, bytes, &full, &settings, &credit).await;
        drop(in_flight);
        if let Err(refusal) = stored {
            return Err(match Refused::new(self, tenant, &refusal) {
                Some(refused) => refused.store_errors_of(batch, settings, credit).await,
                None => refusal,
            });
        }
        let outcome = ExportOutcome {
            accepted,
            rejected: scanned.rejected.total() + full.iter().map(|one| one.rejected).sum::<u64>(),
            message: describe(&scanned.rejected, &full, &scanned.changed, &limits, tenant),
        };
        meters::received(accepted, &scanned.rejected, &full, &scanned.changed, bytes);
        let quotas = &self.shared.quotas;
        quotas.accepted(tenant, accepted);
        for (reason, spans) in scanned.rejected.iter() {
            let reason = LossReason::Rejected(reason.as_str().to_owned());
            quotas.lost(tenant, &reason, [(&sender, spans)], now);
        }
        for trace in full {
            let reason = LossReason::Limit(trace.limit.name().to_owned());
            quotas.lost(tenant, &reason, [(trace.service, trace.rejected)], now);
        }
        Ok(outcome)
    }

    /// Applies the rules to a request, and scans it. `no_credit` makes the error for a request that they have grown to
    /// more bytes than there is credit for.
    fn scan(
        &self,
        tenant: &TenantId,
        request: Bytes,
        credit: &mut Credit,
        settings: &CompiledSettings,
        no_credit: impl FnOnce(u64) -> PortError,
    ) -> Result<Scanned, PortError> {
        let (request, edits) = self.edited(tenant, request, credit, no_credit)?;
        let now = self.shared.env.now();
        let scan = || scan_request(request, tenant.clone(), now, settings.rules());
        let mut scanned = self.shared.measured(Stage::Scan, scan).map_err(|error| {
            PortError::invalid("request", format!("{error}")).with_tenant(tenant)
        })?;
        scanned.changed.merge(&edits);
        let erased = self.shared.erased(&self.cluster.borrow().clone());
        let (erased, spans) = (erased.of_tenant(tenant), &mut scanned.batch.spans);
        if !erased.is_empty() {
            let rejected = spans.extract_if(.., |span| erased.contains(&span.trace_id));
            scanned
                .rejected
                .add(RejectReason::Erased, rejected.count() as u64);
        }
        Ok(scanned)
    }

    /// Stores the spans of a request of so many bytes, if the limits of its tenant allow it. `full` are the traces whose
    /// spans were removed from it.
    async fn store(
        &self,
        batch: &Arc<SpanBatch>,
        bytes: u64,
        full: &[FullTrace],
        settings: &Arc<CompiledSettings>,
        credit: &Arc<Credit>,
    ) -> Result<(), PortError> {
        self.charge(batch, bytes)?;
        let state = self.cluster.borrow().clone();
        self.shared.samplers.count(&state, batch);
        let tenant = &batch.tenant;
        let refusal = |error: PortError| match error.code {
            MEMORY | DISK_RESERVE => self.refusal(error.code, tenant),
            code => {
                let (reason, services) = (
                    LossReason::Failed(code.to_owned()),
                    batch.count_by_service(|_| true),
                );
                self.shared
                    .quotas
                    .lost(tenant, &reason, services, self.shared.env.now());
                error.with_tenant(tenant)
            }
        };
        // Placeholders come first. If they fail, no span of the client is stored, and its retry tries them again. A client
        // that is told of a rejection does not retry, so the trace must show by then that it is cut.
        if let Some(placeholders) = placeholders(batch, full, settings) {
            let placeholders = Arc::new(placeholders);
            let committed = self.commit(&placeholders, settings, credit);
            committed.await.map_err(refusal)?;
            self.shared.quotas.full_traces.marked(tenant, full);
        }
        if !batch.spans.is_empty() {
            let committed = self.commit(batch, settings, credit);
            committed.await.map_err(refusal)?;
        }
        Ok(())
    }

    /// Sends spans to the primaries of their shards, and returns when all are committed.
    async fn commit(
        &self,
        batch: &Arc<SpanBatch>,
        settings: &Arc<CompiledSettings>,
        credit: &Arc<Credit>,
    ) -> Result<(), PortError> {
        let (rows, shards) = route(self.shared.storage.router, batch);
        let request = Routed {
            batch: Arc::clone(batch),
            settings: Arc::clone(settings),
            rows,
            request: Arc::clone(credit),
        };
        self.dispatcher.take(&request, shards).await
    }

    /// The request as the rules for its tenant leave it, and what they have changed.
    fn edited(
        &self,
        tenant: &TenantId,
        request: Bytes,
        credit: &mut Credit,
        no_credit: impl FnOnce(u64) -> PortError,
    ) -> Result<(Bytes, ChangedSpans), PortError> {
        let state = self.cluster.borrow().clone();
        let edit = || self.shared.rules.edit(&state, tenant, &request);
        let edited = self.shared.measured(Stage::Scan, edit);
        let Some(edited) = edited.map_err(|error| error.with_tenant(tenant))? else {
            return Ok((request, ChangedSpans::default()));
        };
        let bytes = edited.request.len() as u64;
        // The growth is known only now. Credit for the most that rules may add would refuse requests that fit.
        let more = bytes.saturating_sub(request.len() as u64);
        if more > 0 && !credit.try_grow(more) {
            return Err(no_credit(bytes));
        }
        Ok((Bytes::from(edited.request), edited.changed))
    }

    /// The refusal of a request that has found no credit for so many bytes: for now, or for good.
    fn refused_for_credit(&self, tenant: &TenantId, bytes: u64) -> PortError {
        let Some(refusal) = self.shared.pool.never_fits(bytes) else {
            return self.refused_for_memory(tenant, bytes);
        };
        let reason = LossReason::Failed(refusal.code.to_owned());
        let now = self.shared.env.now();
        self.shared.quotas.lost_unread(tenant, &reason, now);
        meters::refused(refusal.code, bytes);
        refusal.with_tenant(tenant)
    }

    /// The limits of a tenant, and the number of nodes that share them.
    fn limits(&self, tenant: &TenantId) -> (Arc<EffectiveLimits>, usize) {
        let state = self.cluster.borrow();
        let limits = self.shared.quotas.limits(&state);
        (Arc::clone(limits.of(tenant)), state.running_nodes())
    }
}

/// The service of a request that has only one; otherwise nothing.
fn only_service(batch: &SpanBatch) -> String {
    let mut services = batch
        .contexts
        .iter()
        .map(|context| batch.text(context.service));
    match services.next() {
        Some(first) if services.all(|other| other == first) => first.to_owned(),
        _ => String::new(),
    }
}

/// Most full traces that a message names.
const NAMED_TRACES: usize = 3;

/// The message of `partial_success`: empty if all spans were accepted unchanged.
fn describe(
    rejected: &RejectedSpans,
    full: &[FullTrace],
    changed: &ChangedSpans,
    limits: &EffectiveLimits,
    tenant: &TenantId,
) -> String {
    let mut parts = Vec::new();
    if !rejected.is_empty() {
        parts.push(format!(
            "spans of tenant `{tenant}` are rejected: {rejected}"
        ));
    }
    for trace in full.iter().take(NAMED_TRACES) {
        let (limit, (setting, origin)) = (trace.limit, limits.get(trace.limit));
        let verb = if trace.rejected == 1 { "is" } else { "are" };
        parts.push(format!(
            "{} of tenant `{tenant}` {verb} rejected: trace {} has reached {} ({}, {origin})",
            counted(trace.rejected, "span", "spans"),
            trace.trace_id,
            limit.name(),
            limit.show(setting)
        ));
    }
    if full.len() > NAMED_TRACES {
        let more = counted(full.len() - NAMED_TRACES, "more trace", "more traces");
        parts.push(format!("and {more}"));
    }
    let changed = changed.told();
    if !changed.is_empty() {
        parts.push(format!("spans of tenant `{tenant}` are changed: {changed}"));
    }
    parts.join("; ")
}
