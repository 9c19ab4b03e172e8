//! The beginning and the end of every query: its turn, its deadline, the hashed forms of its values, the gaps that concern
//! the whole cluster, and its metric.

use std::time::Duration;

use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::query::Filters;
use spandrel_model::query::Spansets;
use spandrel_model::search::{DROPS_HAVE_EXPIRED, MissingPart, Receipt, add_missing};
use spandrel_model::settings::{ClusterSetting, ColdOrigin};
use spandrel_model::tenancy::{DeletedTenant, Limit};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::Coordinator;
use super::peer::answer_ms;
use crate::coverage::{Times, missing_part};
use crate::limits::{NEW_LEADER_WAIT_MS, QUERY_QUEUE_MS};

/// The way in which a query waits for its turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Weight {
    /// It asks the holders for a few results.
    Light,
    /// It may read every span. A dashboard sends many of these at once, so they wait for as long as they may take, and
    /// get only half of the tenant's turns.
    Scan,
    /// It reads only what every node has a copy of.
    Mirrored,
}

/// A query that has its turn.
pub(crate) struct Admitted<'a> {
    coordinator: &'a Coordinator,
    tenant: TenantId,
    range: Times,
    pub(crate) deadline: Instant,
    missing: Vec<MissingPart>,
    _turns: Vec<OwnedSemaphorePermit>,
    _timer: Timer<'a>,
}

/// Records the duration of a query when it is dropped.
pub(crate) struct Timer<'a>(&'a Coordinator, &'static str, UnixNanos);

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        let seconds = spandrel_runtime::seconds(self.0.now().since(self.2));
        metrics::histogram!("spandrel_query_seconds", "query" => self.1).record(seconds);
    }
}

impl Coordinator {
    /// Waits until the tenant may run another query. `name` is its label in the metrics.
    pub(crate) async fn admit(
        &self,
        (name, weight): (&'static str, Weight),
        (tenant, range): (&TenantId, Times),
        timeout_ms: u64,
    ) -> Result<Admitted<'_>, PortError> {
        let (timer, timeout) = (self.timer(name), Duration::from_millis(timeout_ms));
        let (mut deadline, mut turns) = (Instant::now() + timeout, Vec::new());
        if weight == Weight::Scan {
            turns.push(
                self.scan_gate
                    .enter(tenant, self.most_queries(tenant).div_ceil(2), timeout_ms)
                    .await?,
            );
            turns.push(self.turn(tenant, answer_ms(deadline)).await?);
        } else {
            turns.push(self.turn(tenant, QUERY_QUEUE_MS).await?);
        }
        let began = Instant::now();
        let stale_map = match weight {
            // Opening the archives does this for the others.
            Weight::Mirrored => {
                self.local().await_first_look().await;
                None
            }
            Weight::Light | Weight::Scan => self.stale_map(range, timeout_ms).await,
        };
        if weight != Weight::Scan {
            // The API allows for the usual waits, but not for that for a new leader.
            deadline = Instant::now() + timeout - began.elapsed().min(patience(timeout_ms));
        }
        Ok(Admitted {
            coordinator: self,
            tenant: tenant.clone(),
            range,
            deadline,
            missing: Vec::from_iter(stale_map),
            _turns: turns,
            _timer: timer,
        })
    }

    pub(crate) fn timer(&self, name: &'static str) -> Timer<'_> {
        Timer(self, name, self.now())
    }

    /// Waits until the tenant may run another query, for at most `wait_ms`.
    pub(crate) async fn turn(
        &self,
        tenant: &TenantId,
        wait_ms: u64,
    ) -> Result<OwnedSemaphorePermit, PortError> {
        self.check_not_deleted(tenant)?;
        self.gate
            .enter(tenant, self.most_queries(tenant), wait_ms)
            .await
    }

    fn most_queries(&self, tenant: &TenantId) -> usize {
        let state = self.parts.cluster.borrow().clone();
        let limits = self.parts.local.shared.quotas.limits(&state);
        let most = limits.of(tenant).value(Limit::Queries).unwrap_or(1);
        usize::try_from(most).unwrap_or(usize::MAX)
    }

    /// Refuses a deleted tenant, whose open traces and journal records no first hour hides.
    pub(crate) fn check_not_deleted(&self, tenant: &TenantId) -> Result<(), PortError> {
        if DeletedTenant::of(&*self.state(), tenant).is_none() {
            return Ok(());
        }
        let message = format!("tenant `{tenant}` was deleted");
        Err(PortError::new(ErrorClass::Forbidden, "unknown_tenant", message).with_tenant(tenant))
    }

    pub(crate) fn is_erased(&self, tenant: &TenantId, trace_id: TraceId) -> bool {
        let erased = self.local().shared.erased(&self.state());
        erased.of_tenant(tenant).contains(&trace_id)
    }

    /// The missing part for a node without contact to a majority: its list of holders may be outdated. This comes before the
    /// plan, because it may update the shard map.
    pub(crate) async fn stale_map(&self, range: Times, timeout_ms: u64) -> Option<MissingPart> {
        let reason = "the node asked has no contact to the majority of the cluster: \
                      newer data may be held by nodes that it does not know of";
        let is_fresh =
            self.parts.link.is_none() || (self.parts.contact)(patience(timeout_ms)).await;
        (!is_fresh).then(|| missing_part(self.parts.node, range, reason))
    }
}

/// The part of its time that a query can spare to wait for a new Raft leader.
fn patience(timeout_ms: u64) -> Duration {
    Duration::from_millis(NEW_LEADER_WAIT_MS.min(timeout_ms / 5))
}

impl Admitted<'_> {
    /// The query of a search or a survey as the holders get it.
    pub(crate) fn prepare_search(&mut self, query: Spansets) -> Spansets {
        let mut query = self.with_hashes(query);
        query.guard_against_placeholders();
        query
    }

    /// The query, which also finds hashed values by their clear text. In a cluster that was founded from a store it cannot
    /// find those of the earlier cluster, which had another secret.
    pub(crate) fn with_hashes<Query: Filters + Clone + PartialEq>(
        &mut self,
        query: Query,
    ) -> Query {
        let (state, shared) = (self.coordinator.state(), &self.coordinator.local().shared);
        let (tenant, (from, to)) = (&self.tenant, self.range);
        let oldest = shared
            .hidden_before(tenant)
            .start(shared.storage.bucket_nanos);
        // A span may arrive before it starts.
        let since = from.max(oldest).minus(MAX_TIME_AHEAD_NANOS);
        if let Some(founded) = ColdOrigin::in_force(&*state)
            && from.max(oldest) < founded.at
            && shared.rules.needs_secret(&state, (tenant, since), &query)
        {
            let reason = "the cluster was founded from a cold store, and the values under `keyed_hash` from before were \
                          hashed with another secret: their clear text does not find them";
            self.missing.push(missing_part(
                self.coordinator.parts.node,
                (from, to.min(founded.at)),
                reason,
            ));
        }
        shared.rules.with_hashes(&state, (tenant, since), query)
    }

    /// Completes the receipt of an answer that depends on the traces from `needed` on.
    pub(crate) fn conclude(self, receipt: &mut Receipt, needed: Option<UnixNanos>) {
        let (coordinator, (from, to)) = (self.coordinator, self.range);
        add_missing(&mut receipt.missing, self.missing);
        if needed.unwrap_or(from) < receipt.dropped_since {
            receipt.missing.push(missing_part(
                coordinator.parts.node,
                (from, to.min(receipt.dropped_since)),
                DROPS_HAVE_EXPIRED,
            ));
        }
        receipt.index_watermark = receipt.index_watermark.min(coordinator.now());
        coordinator.local().qualify(receipt);
    }
}
