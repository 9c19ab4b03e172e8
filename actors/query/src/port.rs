//! The query port of a node, which leads each call to its kind.

use async_trait::async_trait;
use spandrel_assembler::{EarlierPart, MissedDrop};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{DecisionView, Query, TraceLookup};
use spandrel_model::search::{NamesAnswer, NamesRequest, SearchAnswer, SearchOrder, SearchRequest};
use spandrel_model::series::{CostAnswer, CostRequest, SeriesAnswer, SeriesRequest};
use spandrel_model::services::{
    MapAnswer, MapRequest, ServiceTotals, StatisticsAnswer, StatisticsRequest,
};

use spandrel_model::survey::{SurveyAnswer, SurveyRequest};
use spandrel_model::tenancy::{Erasure, Limit};
use spandrel_runtime::StoredTraces;

use crate::coordinator::{Coordinator, Weight};
use crate::coverage::missing_part;
use crate::kinds::trace::{Fetch, Gathered, Marks};
use crate::limits::{LOOKUP_TIMEOUT_MS, QUERY_QUEUE_MS};
use crate::plan::lacking_cells;
use crate::store::Reading;

#[async_trait]
impl Query for Coordinator {
    async fn trace(&self, tenant: &TenantId, trace_id: TraceId) -> Result<TraceLookup, PortError> {
        self.check_not_deleted(tenant)?;
        let _timer = self.timer("trace");
        self.fetch_paid(tenant, trace_id).await
    }

    async fn search(&self, mut request: SearchRequest) -> Result<SearchAnswer, PortError> {
        let (order, range) = (request.order, (request.filter.from, request.filter.to));
        let mut query = self
            .admit(
                ("search", Weight::Light),
                (&request.tenant, range),
                request.timeout_ms,
            )
            .await?;
        request.filter.query = query.prepare_search(request.filter.query);
        let mut answer = self.find(request, query.deadline).await?;
        let page_end = answer.next.filter(|_| order == SearchOrder::Newest);
        query.conclude(&mut answer.receipt, page_end.map(|end| UnixNanos(end.rank)));
        Ok(answer)
    }

    async fn survey(&self, mut request: SurveyRequest) -> Result<SurveyAnswer, PortError> {
        let mut query = self
            .admit(
                ("survey", Weight::Scan),
                (&request.tenant, (request.filter.from, request.filter.to)),
                request.timeout_ms,
            )
            .await?;
        request.filter.query = query.prepare_search(request.filter.query);
        let mut answer = self.count_traces(&request, query.deadline).await?;
        query.conclude(&mut answer.receipt, None);
        Ok(answer)
    }

    async fn series(&self, request: SeriesRequest) -> Result<SeriesAnswer, PortError> {
        self.compute(request).await
    }

    async fn cost(&self, request: CostRequest) -> Result<CostAnswer, PortError> {
        self.add_up_cost(request).await
    }

    async fn names(&self, request: NamesRequest) -> Result<NamesAnswer, PortError> {
        let query = self
            .admit(
                ("names", Weight::Light),
                (&request.tenant, request.range()),
                LOOKUP_TIMEOUT_MS,
            )
            .await?;
        let (state, range) = (self.state(), request.range());
        let has_erased = !self
            .local()
            .shared
            .erased(&state)
            .of_tenant(&request.tenant)
            .is_empty();
        let mut answer = self.list(request, query.deadline).await?;
        if has_erased && Erasure::is_under_way(&*state) {
            let reason = "traces are being erased, and the list may still have their names";
            let part = missing_part(self.parts.node, range, reason);
            answer.receipt.missing.push(part);
        }
        query.conclude(&mut answer.receipt, None);
        Ok(answer)
    }

    async fn statistics(&self, request: StatisticsRequest) -> Result<StatisticsAnswer, PortError> {
        let query = self
            .admit(
                ("statistics", Weight::Mirrored),
                (&request.tenant, (request.from, request.to)),
                request.timeout_ms,
            )
            .await?;
        let mut answer = self.add_up_spans(request, query.deadline).await?;
        query.conclude(&mut answer.receipt, None);
        Ok(answer)
    }

    async fn service_map(&self, request: MapRequest) -> Result<MapAnswer, PortError> {
        let query = self
            .admit(
                ("map", Weight::Mirrored),
                (&request.tenant, (request.from, request.to)),
                request.timeout_ms,
            )
            .await?;
        let mut answer = self.add_up_edges(request, query.deadline).await?;
        query.conclude(&mut answer.receipt, None);
        Ok(answer)
    }

    async fn service_totals(&self, tenant: &TenantId) -> Result<ServiceTotals, PortError> {
        let _turn = self.turn(tenant, QUERY_QUEUE_MS).await?;
        let now = self.now();
        Ok(self.local().shared.counts.totals.lock().scrape(tenant, now))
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
        spandrel_runtime::history::size_limits(&self.parts.local.shared, &state, tenant)
    }

    async fn promote(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<DecisionView, PortError> {
        self.check_not_deleted(tenant)?;
        if self.is_erased(tenant, trace_id) {
            let erased = PortError::new(ErrorClass::NotFound, "not_found", "the trace was erased");
            return Err(erased.with_tenant(tenant));
        }
        match self.promote_on_primary(tenant, trace_id).await {
            Err(error) if error.class == ErrorClass::NotFound => {
                self.earlier_keep(tenant, trace_id).await?.ok_or(error)
            }
            promoted => promoted,
        }
    }
}

#[async_trait]
impl StoredTraces for Coordinator {
    fn is_alone(&self) -> bool {
        self.has_no_peers()
    }

    fn reaches_all(&self) -> bool {
        self.status(&self.state()).silent.is_empty()
    }

    fn lacks_hours(&self, shard: ShardId, last: Bucket) -> bool {
        let state = self.state();
        let mut lacking = lacking_cells(&state, self.parts.node, Bucket(0));
        lacking.any(|cell| cell.0 == shard && cell.1 <= last)
    }

    fn is_scattered(&self, shard: ShardId) -> bool {
        !self.has_no_peers()
            && self
                .local()
                .window()
                .scattered(&self.state())
                .contains(shard)
    }

    fn moved_before(&self) -> Bucket {
        self.local().cold_settings().moved_before()
    }

    async fn fetch_stored(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
        before: Option<Lsn>,
    ) -> Result<(TraceLookup, bool), PortError> {
        let fetch = Fetch {
            before,
            ..Fetch::whole(tenant, trace_id)
        };
        let Gathered { lookup, unread, .. } = self.fetch(fetch, Marks::None).await?;
        Ok((lookup, !unread.is_empty()))
    }

    async fn earlier_parts(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        traces: &[TraceId],
    ) -> Vec<(EarlierPart, MissedDrop)> {
        self.find_earlier_parts(tenant, shard, traces).await
    }

    async fn missed_drops(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        traces: &[TraceId],
    ) -> Vec<MissedDrop> {
        self.find_missed_drops(tenant, shard, traces).await
    }
}
