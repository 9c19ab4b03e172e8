//! The query port of a node. It plans which nodes hold the wanted data, queries them, turns to the next holder if one
//! fails or is late, and merges the responses. The receipt names the data that it could not reach.
//!
//! The data of this node is queried without the links. A node that is alone in its cluster needs no plan. One that
//! holds everything plans all the same, because others may be able to read data that it cannot.

mod counts;
mod earlier_parts;
mod gathering;
mod holder_parts;
mod linked;
mod merge;
#[cfg(test)]
mod merge_test;
mod merged_reader;
mod names;
mod origin;
mod outdated;
mod peer;
mod promote;
mod released;
mod remote_reader;
mod scatter;
mod search;
mod series;
mod series_peer;
mod survey;
mod trace;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use spandrel_link::Link;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{NodeId, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{DecisionView, Query, TraceAbsence, TraceLookup};
use spandrel_model::search::{
    ColdReads, MissingPart, NamesAnswer, NamesRequest, Receipt, SearchAnswer, SearchRequest,
};
use spandrel_model::series::{CostAnswer, CostRequest, SeriesAnswer, SeriesRequest};
use spandrel_model::services::{
    MapAnswer, MapRequest, ServiceTotals, StatisticsAnswer, StatisticsRequest,
};
use spandrel_model::survey::{SurveyAnswer, SurveyRequest};
use spandrel_model::tenancy::Limit;
use spandrel_raft::ClusterState;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::Instant;

use super::QueryPort;
use super::gate::Gate;
use super::part::NodePart;
use super::plan::{NodeStatus, QueryScope, ScatterPlan};
use crate::cold::ColdAccess;
use crate::limits::{HOLDERS_RETRY_MS, LOOKUP_TIMEOUT_MS, QUERY_QUEUE_MS};

pub(crate) use scatter::answer_ms;

/// The parts of the node that a coordinator uses.
#[derive(Clone)]
pub struct CoordinatorParts {
    /// Queries this node's data.
    pub local: Arc<QueryPort>,
    /// Connects to other nodes; `None` on a node that is alone.
    pub link: Option<Arc<dyn Link>>,
    pub cluster: watch::Receiver<Arc<ClusterState>>,
    pub node: NodeId,
    /// Whether a majority of the Raft group confirms that this node's shard map is current. If not, responses say so.
    pub contact: Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>,
}

/// Answers queries from the data of the whole cluster. Cheap to clone.
#[derive(Clone)]
pub struct Coordinator {
    parts: CoordinatorParts,
    gate: Arc<Gate>,
    /// Queries for series pass it first, so that a dashboard leaves turns for searches.
    series_gate: Arc<Gate>,
    cold: Arc<ColdAccess>,
}

#[async_trait]
impl Query for Coordinator {
    async fn trace(&self, tenant: &TenantId, trace_id: TraceId) -> Result<TraceLookup, PortError> {
        self.check_not_deleted(tenant)?;
        let started = self.now();
        let mut answer = self.fetch(tenant, trace_id).await;
        if let Ok(TraceLookup::Absent(TraceAbsence::Unknown {
            store_unchecked, ..
        })) = &mut answer
        {
            *store_unchecked = self.cold.is_unchecked();
        }
        self.observe("trace", started);
        answer
    }

    async fn search(&self, request: SearchRequest) -> Result<SearchAnswer, PortError> {
        let started = self.now();
        let _turn = self.turn(&request.tenant, QUERY_QUEUE_MS).await?;
        let range = (request.filter.from, request.filter.to);
        let other_secret = self.other_secret((&request.tenant, &request.filter.query), range);
        let request = self.with_hashes(request);
        // This comes first because it may update the shard map.
        let stale_map = self.stale_map(range).await;
        let answer = self.find(request).await.map(|mut answer| {
            add_missing_part(&mut answer.receipt, stale_map);
            add_missing_part(&mut answer.receipt, other_secret);
            answer
        });
        self.conclude("search", started, answer, |it| &mut it.receipt)
    }

    async fn survey(&self, request: SurveyRequest) -> Result<SurveyAnswer, PortError> {
        let started = self.now();
        let answer = self.count_traces(request).await;
        self.conclude("survey", started, answer, |it| &mut it.receipt)
    }

    async fn series(&self, request: SeriesRequest) -> Result<SeriesAnswer, PortError> {
        let started = self.now();
        let answer = self.compute(request).await;
        self.conclude("series", started, answer, |it| &mut it.receipt)
    }

    async fn cost(&self, request: CostRequest) -> Result<CostAnswer, PortError> {
        let started = self.now();
        let answer = self.add_up_cost(request).await;
        self.conclude("series", started, answer, |it| &mut it.receipt)
    }

    async fn names(&self, request: NamesRequest) -> Result<NamesAnswer, PortError> {
        let started = self.now();
        let _turn = self.turn(&request.tenant, QUERY_QUEUE_MS).await?;
        let range = (request.from, request.to);
        let stale_map = self.stale_map(range).await;
        let first = self
            .scope(&self.state(), &request.tenant, None, range)
            .first_bucket();
        let answer = self.list(request).await.map(|mut answer| {
            // Names come from blocks alone. This tells the client that the range has archives, of which none was read.
            answer.receipt.cold = self.cold.has_moved(first).then(ColdReads::default);
            add_missing_part(&mut answer.receipt, stale_map);
            answer
        });
        self.cold.await_first_look().await;
        self.conclude("names", started, answer, |it| &mut it.receipt)
    }

    async fn statistics(&self, request: StatisticsRequest) -> Result<StatisticsAnswer, PortError> {
        let started = self.now();
        let answer = self.add_up_spans(request).await;
        self.cold.await_first_look().await;
        self.conclude("statistics", started, answer, |it| &mut it.receipt)
    }

    async fn service_map(&self, request: MapRequest) -> Result<MapAnswer, PortError> {
        let started = self.now();
        let answer = self.add_up_edges(request).await;
        self.cold.await_first_look().await;
        self.conclude("map", started, answer, |it| &mut it.receipt)
    }

    async fn service_totals(&self, tenant: &TenantId) -> Result<ServiceTotals, PortError> {
        let _turn = self.turn(tenant, QUERY_QUEUE_MS).await?;
        Ok(self.local().shared.counts.totals.lock().of(tenant))
    }

    fn stored_forms(&self, tenant: &TenantId, text: &str) -> Vec<String> {
        let state = self.parts.cluster.borrow().clone();
        let rules = &self.parts.local.shared.rules;
        Vec::from_iter(rules.stored_forms(&state, tenant, text))
    }

    fn knows_key(&self, tenant: &TenantId, key: &str) -> bool {
        self.parts
            .local
            .shared
            .storage
            .values
            .knows_key(tenant, key)
    }

    fn size_limits(&self, tenant: &TenantId) -> Vec<Limit> {
        let state = self.parts.cluster.borrow().clone();
        let limits = self.parts.local.shared.quotas.limits(&state);
        let is_set = |limit: &Limit| limits.of(tenant).value(*limit).is_some();
        [Limit::TraceBytes, Limit::TraceSpans]
            .into_iter()
            .filter(is_set)
            .collect()
    }

    async fn promote(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<DecisionView, PortError> {
        self.check_not_deleted(tenant)?;
        match self.promote_on_primary(tenant, trace_id).await {
            Err(error) if error.class == ErrorClass::NotFound => {
                self.earlier_keep(tenant, trace_id).await?.ok_or(error)
            }
            promoted => promoted,
        }
    }
}

impl Coordinator {
    /// The request, which also finds hashed values by their clear text.
    fn with_hashes(&self, mut request: SearchRequest) -> SearchRequest {
        let state = self.parts.cluster.borrow().clone();
        let rules = &self.parts.local.shared.rules;
        request.filter.query = rules.with_hashes(&state, &request.tenant, request.filter.query);
        request
    }

    /// Waits until the tenant may run another query, for at most `wait_ms`.
    async fn turn(
        &self,
        tenant: &TenantId,
        wait_ms: u64,
    ) -> Result<OwnedSemaphorePermit, PortError> {
        self.check_not_deleted(tenant)?;
        self.gate
            .enter(tenant, self.most_queries(tenant), wait_ms)
            .await
    }

    /// Waits for a turn of a query for series, which may have half of the tenant's turns.
    async fn series_turn(
        &self,
        tenant: &TenantId,
        wait_ms: u64,
    ) -> Result<[OwnedSemaphorePermit; 2], PortError> {
        let (half, began) = (
            self.most_queries(tenant).div_ceil(2),
            tokio::time::Instant::now(),
        );
        let of_series = self.series_gate.enter(tenant, half, wait_ms).await?;
        let waited_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        Ok([
            of_series,
            self.turn(tenant, wait_ms.saturating_sub(waited_ms)).await?,
        ])
    }

    fn most_queries(&self, tenant: &TenantId) -> usize {
        let state = self.parts.cluster.borrow().clone();
        let limits = self.parts.local.shared.quotas.limits(&state);
        let most = limits.of(tenant).value(Limit::Queries).unwrap_or(1);
        usize::try_from(most).unwrap_or(usize::MAX)
    }

    pub fn new(parts: CoordinatorParts) -> Self {
        Self {
            cold: Arc::new(ColdAccess::new(&parts.local.shared, parts.cluster.clone())),
            parts,
            gate: Arc::new(Gate::default()),
            series_gate: Arc::new(Gate::default()),
        }
    }

    fn has_no_peers(&self) -> bool {
        self.parts.link.is_none() || self.state().nodes.len() < 2
    }

    fn local(&self) -> &Arc<QueryPort> {
        &self.parts.local
    }

    fn now(&self) -> UnixNanos {
        self.parts.local.shared.env.now()
    }

    /// The last step of every query that has a receipt.
    fn conclude<T>(
        &self,
        what: &'static str,
        started: UnixNanos,
        mut answer: Result<T, PortError>,
        receipt: fn(&mut T) -> &mut Receipt,
    ) -> Result<T, PortError> {
        if let Ok(answer) = &mut answer {
            self.cold.qualify(receipt(answer));
        }
        self.observe(what, started);
        answer
    }

    fn observe(&self, what: &'static str, started: UnixNanos) {
        let nanos = self.now().since(started);
        metrics::histogram!("spandrel_query_seconds", "query" => what)
            .record(spandrel_runtime::seconds(nanos));
    }

    fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.parts.cluster.borrow())
    }

    fn scope<'a>(
        &self,
        state: &'a ClusterState,
        tenant: &TenantId,
        shard: Option<ShardId>,
        (from, to): (UnixNanos, UnixNanos),
    ) -> QueryScope<'a> {
        QueryScope {
            state,
            me: self.parts.node,
            bucket_nanos: self.parts.local.shared.storage.bucket_nanos,
            shard,
            from,
            to,
            hidden_before: self.parts.local.shared.hidden_before(tenant),
            every_holder: false,
        }
    }

    /// The state of the nodes at the beginning of a query.
    fn status(&self, state: &ClusterState) -> NodeStatus {
        let mut status = NodeStatus::default();
        if let Some(link) = &self.parts.link {
            let peers = Arc::clone(&link.peers().borrow());
            let is_silent = |node: &NodeId| peers.get(node).is_none_or(|peer| !peer.connected);
            let silent = state.nodes.keys().copied().filter(is_silent);
            status.silent = silent.filter(|node| *node != self.parts.node).collect();
        }
        status
    }

    /// The part to query on this node, if that is the only one and holds everything.
    ///
    /// # Errors
    /// `Unavailable` until the cluster's shards have primaries.
    fn local_part(&self, scope: &QueryScope<'_>) -> Result<Option<NodePart>, PortError> {
        if self.parts.link.is_none() {
            let shards = self.parts.local.shared.storage.router.shards();
            return Ok(Some(NodePart::all(shards)));
        }
        if scope.state.shard_map.is_empty() {
            let message = "the cluster's shards have no primaries yet";
            return Err(PortError::unavailable(
                "starting",
                message,
                HOLDERS_RETRY_MS,
            ));
        }
        if !self.has_no_peers() {
            return Ok(None);
        }
        let mut plan = ScatterPlan::new(scope, &NodeStatus::default());
        let mine = plan.asks.remove(&scope.me);
        Ok(mine.filter(|_| plan.asks.is_empty() && plan.missing.is_empty()))
    }

    /// The missing part for a node without contact to a majority: its list of holders may be outdated.
    async fn stale_map(&self, (from, to): (UnixNanos, UnixNanos)) -> Option<MissingPart> {
        let is_fresh = self.parts.link.is_none() || (self.parts.contact)().await;
        (!is_fresh).then(|| MissingPart {
            node: self.parts.node,
            shards: Vec::new(),
            from,
            to,
            reason: "the node asked has no contact to the majority of the cluster: \
                     newer data may be held by nodes that it does not know of"
                .to_owned(),
        })
    }
}

fn add_missing_part(receipt: &mut Receipt, missing: Option<MissingPart>) {
    receipt.missing.extend(missing);
}

/// The deadline for names and traces by id.
fn lookup_deadline() -> Instant {
    Instant::now() + Duration::from_millis(LOOKUP_TIMEOUT_MS)
}

/// The error if nothing was found and a possible holder did not answer.
fn holders_unreachable(me: NodeId, tenant: &TenantId, missing: &[MissingPart]) -> PortError {
    let nodes: std::collections::BTreeSet<NodeId> = missing.iter().map(|part| part.node).collect();
    let others = nodes.into_iter().filter(|node| *node != me);
    let others: Vec<String> = others.map(|node| node.0.to_string()).collect();
    let reason = missing.first().map_or("", |part| part.reason.as_str());
    let message = if others.is_empty() {
        reason.to_owned()
    } else {
        format!("did not reach node {}: {reason}", others.join(", "))
    };
    PortError::unavailable("holders_unreachable", message, HOLDERS_RETRY_MS).with_tenant(tenant)
}
