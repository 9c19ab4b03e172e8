//! The query port of a node, which leads each call to its kind.

use spandrel_assembler::EarlierPart;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::{BoxFuture, PortFuture};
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
use crate::kinds::trace::{Fetch, Marks};
use crate::limits::{LOOKUP_TIMEOUT_MS, QUERY_QUEUE_MS};
use crate::store::Reading;

impl Query for Coordinator {
    fn trace<'a>(&'a self, tenant: &'a TenantId, trace_id: TraceId) -> PortFuture<'a, TraceLookup> {
        Box::pin(async move {
            self.check_not_deleted(tenant)?;
            let _timer = self.timer("trace");
            self.fetch_paid(tenant, trace_id).await
        })
    }

    fn search(&self, mut request: SearchRequest) -> PortFuture<'_, SearchAnswer> {
        Box::pin(async move {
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
        })
    }

    fn survey(&self, mut request: SurveyRequest) -> PortFuture<'_, SurveyAnswer> {
        Box::pin(async move {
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
        })
    }

    fn series(&self, request: SeriesRequest) -> PortFuture<'_, SeriesAnswer> {
        Box::pin(self.compute(request))
    }

    fn cost(&self, request: CostRequest) -> PortFuture<'_, CostAnswer> {
        Box::pin(self.add_up_cost(request))
    }

    fn names(&self, request: NamesRequest) -> PortFuture<'_, NamesAnswer> {
        Box::pin(async move {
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
        })
    }

    fn statistics(&self, request: StatisticsRequest) -> PortFuture<'_, StatisticsAnswer> {
        Box::pin(async move {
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
        })
    }

    fn service_map(&self, request: MapRequest) -> PortFuture<'_, MapAnswer> {
        Box::pin(async move {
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
        })
    }

    fn service_totals<'a>(&'a self, tenant: &'a TenantId) -> PortFuture<'a, ServiceTotals> {
        Box::pin(async move {
            let _turn = self.turn(tenant, QUERY_QUEUE_MS).await?;
            let now = self.now();
            Ok(self.local().shared.counts.totals.lock().scrape(tenant, now))
        })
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

    fn promote<'a>(
        &'a self,
        tenant: &'a TenantId,
        trace_id: TraceId,
    ) -> PortFuture<'a, DecisionView> {
        Box::pin(async move {
            self.check_not_deleted(tenant)?;
            if self.is_erased(tenant, trace_id) {
                let erased =
                    PortError::new(ErrorClass::NotFound, "not_found", "the trace was erased");
                return Err(erased.with_tenant(tenant));
            }
            match self.promote_on_primary(tenant, trace_id).await {
                Err(error) if error.class == ErrorClass::NotFound => {
                    self.earlier_keep(tenant, trace_id).await?.ok_or(error)
                }
                promoted => promoted,
            }
        })
    }
}

impl StoredTraces for Coordinator {
    fn is_alone(&self) -> bool {
        self.has_no_peers()
    }

    fn last_lacking_hour(&self, shard: ShardId) -> Option<Bucket> {
        let state = self.state();
        let mut lacking = state.lacking_hours(self.parts.node, shard, Bucket(0));
        lacking.next_back()
    }

    fn moved_before(&self) -> Bucket {
        self.local().cold_settings().moved_before()
    }

    fn fetch_stored<'a>(
        &'a self,
        tenant: &'a TenantId,
        trace_id: TraceId,
        before: Option<Lsn>,
    ) -> PortFuture<'a, TraceLookup> {
        Box::pin(async move {
            let fetch = Fetch {
                before,
                ..Fetch::whole(tenant, trace_id)
            };
            Ok(self.fetch(fetch, Marks::None).await?.lookup)
        })
    }

    fn earlier_parts<'a>(
        &'a self,
        tenant: &'a TenantId,
        shard: ShardId,
        traces: &'a [TraceId],
    ) -> BoxFuture<'a, Vec<EarlierPart>> {
        Box::pin(self.find_earlier_parts(tenant, shard, traces))
    }
}
