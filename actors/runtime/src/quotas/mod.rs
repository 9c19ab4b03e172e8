//! Limits the rate of tenants on this node, and counts their use and their losses.
//!
//! A limit holds in the whole cluster. The leader of the settings divides it among the nodes each second, by what each
//! was offered ([`Demand`], [`Share`]). Without a share, a node uses an equal part.

mod archived;
mod copies;
mod full_traces;
mod losses;
mod retentions;
mod stored;
mod tenant_use;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::{Bucket, NodeId, TenantId, UnixNanos};
use spandrel_model::settings::Kind;
use spandrel_model::tenancy::{
    Demand, EffectiveLimits, KeptFrom, Limit, OwnLimits, Share, TenantLimits,
};
use spandrel_raft::ClusterState;
use spandrel_raft::state::tenancy::Document;
use tokio::time::Instant;

pub use archived::ArchivedBytes;
pub use copies::{OwnPart, copies};
pub use full_traces::{FullTrace, FullTraces, TraceSize};
use losses::Losses;
pub use losses::{Loss, LossReason, NO_POLICY_KEEPS};
pub use retentions::Retentions;
pub use stored::{HourBytes, StoredBytes};
use tenant_use::TenantUse;

use crate::Derived;
use crate::limits::{
    IDLE_TENANT_SECONDS, MAX_LABELLED_TENANTS, MAX_LIMIT_WAIT_MS, MAX_SHARED_LIMITS,
    MIN_LIMIT_WAIT_MS,
};

/// The label in metrics of all tenants without one of their own.
const OTHER_TENANTS: &str = "other";

/// A rate limit of a tenant.
pub type RateKey = (TenantId, Limit);

/// A request that passes a limit.
#[derive(Debug, Clone, PartialEq)]
pub struct OverLimit {
    pub limit: Limit,
    /// After this time the token bucket is no longer empty.
    pub wait: Duration,
    /// The service that sends the most, with its percentage.
    pub largest: Option<(String, u32)>,
}

impl OverLimit {
    /// When to try again. `jitter` is any number: it spreads the clients over half of the time.
    #[must_use]
    pub fn retry_ms(&self, jitter: u64) -> u64 {
        let wait = u64::try_from(self.wait.as_millis()).unwrap_or(u64::MAX);
        let wait = wait.clamp(MIN_LIMIT_WAIT_MS, MAX_LIMIT_WAIT_MS);
        wait + jitter % (wait / 2 + 1)
    }
}

/// The part of a tenant's rate limits that falls to this node; infinite where there is no limit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct NodeRates {
    pub spans_per_second: f64,
    pub bytes_per_second: f64,
}

/// Use of a tenant on this node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct UseView {
    /// Offered a second, refused ones included.
    pub spans_per_second: f64,
    pub bytes_per_second: f64,
    pub losses: Vec<Loss>,
    /// Kept traces on this node, without the hours that count as moved archives.
    pub stored_bytes: u64,
    /// This node's [part](OwnPart) of them.
    pub stored_part: u64,
    /// Entries in the value index of this hour.
    pub indexed_values: u64,
    /// Keys in it that count against the limit.
    pub indexed_keys: u64,
}

pub struct Quotas {
    begun: Instant,
    compiled: Derived<Compiled>,
    first_seen: Mutex<retentions::FirstSeen>,
    table: Mutex<Table>,
    pub full_traces: FullTraces,
    pub stored: StoredBytes,
    pub archived: ArchivedBytes,
}

/// The limits, and the settings that they were made from.
#[derive(Default)]
struct Compiled {
    source: ClusterState,
    limits: Arc<TenantLimits>,
    /// The first hours of tenants that have used up their storage, or were deleted.
    kept_from: Arc<BTreeMap<TenantId, KeptFrom>>,
    /// The retentions for deletions, and until when they hold.
    retentions: Mutex<Option<(Retentions, UnixNanos)>>,
}

impl Compiled {
    fn of(state: &ClusterState) -> Self {
        Self {
            source: ClusterState {
                tenancy: Arc::clone(&state.tenancy),
                retention_seconds: state.retention_seconds,
                ..ClusterState::default()
            },
            limits: Arc::new(compile(state, |document| &document.text)),
            kept_from: Arc::new(KeptFrom::with_deletions(state)),
            retentions: Mutex::default(),
        }
    }
}

#[derive(Default)]
struct Table {
    tenants: HashMap<TenantId, TenantUse>,
    /// Tenants with metrics of their own.
    labelled: HashSet<TenantId>,
    /// The number of services whose spans are counted.
    services: usize,
    losses: Losses,
}

impl Default for Quotas {
    fn default() -> Self {
        Self {
            begun: Instant::now(),
            compiled: Derived::default(),
            first_seen: Mutex::default(),
            table: Mutex::default(),
            full_traces: FullTraces::default(),
            stored: StoredBytes::default(),
            archived: ArchivedBytes::default(),
        }
    }
}

impl Quotas {
    fn compiled(&self, state: &ClusterState) -> Arc<Compiled> {
        self.compiled.get(state, |state| {
            let compiled = Compiled::of(state);
            self.full_traces.update(&compiled.limits);
            compiled
        })
    }

    /// The limits in force by these settings.
    pub fn limits(&self, state: &ClusterState) -> Arc<TenantLimits> {
        Arc::clone(&self.compiled(state).limits)
    }

    /// The limits by the newest settings that [`Self::limits`] was called with. The keeper calls it at each change.
    pub fn last_limits(&self) -> Arc<TenantLimits> {
        Arc::clone(&self.compiled.last().limits)
    }

    /// The first hour that a tenant keeps because of its limit on stored bytes, or its deletion. As old as [`Self::last_limits`].
    pub fn kept_from(&self, tenant: &TenantId) -> Bucket {
        let kept_from = Arc::clone(&self.compiled.last().kept_from);
        kept_from.get(tenant).map_or(Bucket(0), KeptFrom::visible)
    }

    /// How long traces must be stored.
    pub fn retentions(&self, state: &ClusterState, now: UnixNanos) -> Retentions {
        let compiled = self.compiled(state);
        let mut known = compiled.retentions.lock();
        if let Some((retentions, _)) = known.as_ref().filter(|(_, until)| now < *until) {
            return retentions.clone();
        }
        let (limits, kept_from) = (&compiled.limits, &compiled.kept_from);
        let (retentions, until) = Retentions::at(
            &compiled.source,
            Arc::clone(limits),
            Arc::clone(kept_from),
            &mut self.first_seen.lock(),
            now,
        );
        *known = Some((retentions.clone(), until));
        retentions
    }

    fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Refuses a request that is not read yet if its tenant has used up a limit. `nodes` is the size of the cluster.
    pub fn enter(
        &self,
        tenant: &TenantId,
        limits: &EffectiveLimits,
        nodes: usize,
    ) -> Result<(), OverLimit> {
        if !limits.limits_rate() {
            return Ok(());
        }
        let now = self.now();
        let mut table = self.table.lock();
        let tenant_use = table.of(tenant);
        if !tenant_use.knows_size() {
            return Ok(());
        }
        let checked = tenant_use.check(limits, nodes, now);
        if checked.is_err() {
            tenant_use.refuse_unread(now);
        }
        checked
    }

    /// Counts the spans of a request against the limits of its tenant.
    pub fn charge(
        &self,
        batch: &SpanBatch,
        bytes: u64,
        limits: &EffectiveLimits,
        nodes: usize,
    ) -> Result<(), OverLimit> {
        let now = self.now();
        let mut table = self.table.lock();
        let mut services = table.services;
        let tenant_use = table.of(&batch.tenant);
        tenant_use.offer(batch.spans.len(), bytes, now);
        if !limits.limits_rate() {
            return Ok(());
        }
        tenant_use.count_services(batch, &mut services, now);
        let checked = tenant_use.check(limits, nodes, now);
        if checked.is_ok() {
            tenant_use.lower(batch.spans.len(), bytes);
        }
        table.services = services;
        checked
    }

    /// Counts the spans that were stored.
    pub fn accepted(&self, tenant: &TenantId, spans: u64) {
        self.table
            .lock()
            .of(tenant)
            .metrics
            .accepted
            .increment(spans);
    }

    /// The part of a tenant's rate limits that falls to this node now.
    pub fn node_rates(
        &self,
        tenant: &TenantId,
        limits: &EffectiveLimits,
        nodes: usize,
    ) -> NodeRates {
        let now = self.now();
        self.table.lock().of(tenant).node_rates(limits, nodes, now)
    }

    /// Counts the error spans of a refused request that the reserve has stored.
    pub fn errors_stored(&self, tenant: &TenantId, spans: u64) {
        let mut table = self.table.lock();
        table.of(tenant).metrics.errors_stored.increment(spans);
    }

    /// Records those that it has not stored. The metric of the tenant's spans has counted them with their request.
    pub fn errors_refused(&self, tenant: &TenantId, spans: u64, now: UnixNanos) {
        let reason = LossReason::Limit(Limit::ErrorReserve.name().to_owned());
        let mut table = self.table.lock();
        table.of(tenant).metrics.errors_refused.increment(spans);
        table.losses.add(tenant, &reason, "", spans, now);
    }

    /// Records lost spans by service, for operators. A service without a name is unknown.
    pub fn lost<S: AsRef<str>>(
        &self,
        tenant: &TenantId,
        reason: &LossReason,
        services: impl IntoIterator<Item = (S, u64)>,
        now: UnixNanos,
    ) {
        let mut table = self.table.lock();
        for (service, spans) in services {
            if let Some(counter) = table.of(tenant).metrics.lost(reason) {
                counter.increment(spans);
            }
            table
                .losses
                .add(tenant, reason, service.as_ref(), spans, now);
        }
    }

    /// As [`Self::lost`], for a request whose spans were not counted.
    pub fn lost_unread(&self, tenant: &TenantId, reason: &LossReason, now: UnixNanos) {
        let services = self.table.lock().of(tenant).usual_spans(self.now());
        self.lost(tenant, reason, services, now);
    }

    /// Reports the use of the limits, and forgets tenants that have been idle for long.
    pub fn update(&self, limits: &TenantLimits) {
        self.full_traces.update(limits);
        let now = self.now();
        let idle = Duration::from_secs(IDLE_TENANT_SECONDS);
        let mut table = self.table.lock();
        table
            .tenants
            .retain(|_, one| now.saturating_sub(one.last_offer) < idle);
        let mut services = 0;
        for (tenant, one) in &mut table.tenants {
            one.report(limits.of(tenant), now);
            services += one.forget_idle_services(now);
        }
        table.services = services;
    }

    /// Whether the next report should not wait for the next second.
    pub fn is_report_due(&self, limits: &TenantLimits, nodes: usize) -> bool {
        let (now, mut table) = (self.now(), self.table.lock());
        let mut tenants = table.tenants.iter_mut();
        tenants.any(|(tenant, tenant_use)| tenant_use.is_report_due(limits.of(tenant), nodes, now))
    }

    /// The next report to the leader: the limits of which this node is offered the largest parts.
    pub fn demands(&self, limits: &TenantLimits, nodes: usize) -> Vec<(RateKey, Demand)> {
        let (now, mut demands) = (self.now(), Vec::new());
        for (tenant, one) in &mut self.table.lock().tenants {
            demands.extend(Limit::RATES.into_iter().filter_map(|limit| {
                let rate = limits.of(tenant).rate(limit, nodes)?;
                let demand = one.demand(limit, rate, now)?;
                Some((
                    demand.offered / rate.per_second,
                    ((tenant.clone(), limit), demand),
                ))
            }));
        }
        demands.sort_by(|one, other| other.0.total_cmp(&one.0));
        let demands = demands.into_iter().map(|(_, demand)| demand);
        demands.take(MAX_SHARED_LIMITS).collect()
    }

    /// Uses the leader's answer.
    pub fn adopt(&self, shares: Vec<(RateKey, Share)>, limits: &TenantLimits, nodes: usize) {
        let now = self.now();
        let mut table = self.table.lock();
        for ((tenant, limit), share) in shares {
            if let Some(rate) = limits.of(&tenant).rate(limit, nodes) {
                table.of(&tenant).adopt(limit, rate, share, now);
            }
        }
    }

    /// Whether a tenant has sent spans in the last `IDLE_TENANT_SECONDS`, as far as this node knows.
    pub fn is_active(&self, tenant: &TenantId) -> bool {
        self.table.lock().tenants.contains_key(tenant)
    }

    /// Describes a tenant, for operators.
    pub fn describe(
        &self,
        (state, node): (&ClusterState, NodeId),
        tenant: &TenantId,
        wall: UnixNanos,
    ) -> UseView {
        let mut hours = self.stored.hours(tenant);
        hours.retain(|bucket, _| !self.archived.has_hour(*bucket));
        let parts = hours
            .iter()
            .map(|(hour, bytes)| self.stored.own_part(state, node, *hour).of(*bytes));
        let now = self.now();
        let mut view = UseView {
            stored_bytes: hours.values().sum(),
            stored_part: parts.sum(),
            indexed_values: self.stored.indexed_values(tenant),
            indexed_keys: self.stored.indexed_keys(tenant),
            losses: self.table.lock().losses.of_day(tenant, wall),
            ..UseView::default()
        };
        if let Some(known) = self.table.lock().tenants.get(tenant) {
            view.spans_per_second = known.spans.per_second(now);
            view.bytes_per_second = known.bytes.per_second(now);
        }
        view
    }
}

impl Table {
    fn of(&mut self, tenant: &TenantId) -> &mut TenantUse {
        let labelled = &mut self.labelled;
        self.tenants.entry(tenant.clone()).or_insert_with(|| {
            if labelled.len() < MAX_LABELLED_TENANTS {
                labelled.insert(tenant.clone());
            }
            TenantUse::new(if labelled.contains(tenant) {
                tenant.as_str()
            } else {
                OTHER_TENANTS
            })
        })
    }
}

/// Combines the limits in the documents; `text` selects the text of each.
fn compile(state: &ClusterState, text: impl Fn(&Document) -> &str) -> TenantLimits {
    let tenancy = &state.tenancy;
    let own = |document: &Document| OwnLimits::from_json(text(document));
    let tiers = tenancy.of_kind(Kind::TIER.stored_as);
    let tiers = tiers.map(|(name, document)| (name.to_owned(), own(document)));
    let tenants = tenancy.of_kind(Kind::TENANT.stored_as);
    let tenants = tenants.filter_map(|(name, document)| Some((name.parse().ok()?, own(document))));
    TenantLimits::new(&tiers.collect(), tenants, state.retention_seconds)
}
