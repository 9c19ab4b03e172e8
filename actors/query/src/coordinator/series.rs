//! Time series and cost over the cluster: each cell is counted by exactly one node, and the sums are merged.
//!
//! Sums cannot be told apart once they are added. So the cells of a node go to another one only after it has failed or its
//! answer was discarded, and never because it is late.
//!
//! Each node reads the archives of its own cells, and gets an equal share of the query's bound for that.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::evaluate::{Accumulator, SeriesError, check_series, finish};
use spandrel_model::ids::{Bucket, NodeId};
use spandrel_model::limits::MAX_EXEMPLARS;
use spandrel_model::search::{MissingPart, Receipt, add_missing};
use spandrel_model::series::{CostAnswer, CostBy, CostRequest, SeriesAnswer, SeriesRequest};
use spandrel_runtime::Stage;
use tokio::time::Instant;

use super::{Coordinator, add_missing_part, answer_ms};
use crate::limits::{MAX_SERIES_FRAME_BYTES, SERIES_ANSWER_FACTOR};
use crate::missing::missing_parts;
use crate::plan::{Missing, NodeStatus, QueryScope};
use crate::series::{CellPlan, Cells, ColdShare, Lack, SeriesPart, Sums, lacks, needs_traces};

/// Why a node has not counted its cells.
pub(super) enum Failure {
    /// The reason, for the receipt. Another node may succeed.
    OfNode(String),
    /// The series pass a limit, whoever counts them.
    OfQuery(PortError),
}

impl From<PortError> for Failure {
    fn from(error: PortError) -> Self {
        match error.class {
            ErrorClass::Invalid => Self::OfQuery(error),
            _ => Self::OfNode(error.to_string()),
        }
    }
}

/// The sums of the cells that were counted.
struct Counted {
    sums: Sums,
    receipt: Receipt,
    /// Several nodes have counted cells of one shard.
    is_split: bool,
}

enum Reply {
    /// A node has counted its cells, or has failed. The number is its divisor of the bound for archives.
    Sums(NodeId, (Cells, u32), Box<Result<SeriesPart, Failure>>),
    /// A witness has told whether something is missing.
    Missing(Vec<MissingPart>),
}

/// A running query to several nodes.
struct Gathering<'a> {
    coordinator: &'a Coordinator,
    request: &'a SeriesRequest,
    scope: &'a QueryScope<'a>,
    deadline: Instant,
    status: NodeStatus,
    /// The whole range is in past hours that have moved.
    is_cold: bool,
    running: FuturesUnordered<BoxFuture<'a, Reply>>,
    counted: Counted,
}

impl Coordinator {
    pub(super) async fn compute(&self, request: SeriesRequest) -> Result<SeriesAnswer, PortError> {
        check_series(&request.query, request.steps)?;
        let (request, counted, _turn) = self.count_in_turn(request).await?;
        self.answer_series(request, counted).await
    }

    pub(super) async fn add_up_cost(&self, request: CostRequest) -> Result<CostAnswer, PortError> {
        if let CostBy::Field(field) = &request.by
            && field.needs_trace()
        {
            let message = format!(
                "`{field}` depends on the whole trace, and cost is counted span by span: use an attribute, or a field such as `name`"
            );
            return Err(PortError::invalid("by", message));
        }
        let (_, counted, _turn) = self.count_in_turn(request.into()).await?;
        let (mut sums, receipt) = (counted.sums, counted.receipt);
        let (size, is_journal_sampled) = (sums.memory_bytes(), sums.is_journal_sampled);
        let work = move || {
            let only = sums.accumulators.pop().ok_or(SeriesError::Mismatch);
            (only.and_then(Accumulator::into_costs), sums.memory)
        };
        let (costs, _memory) = self.local().shared.compute(Stage::Query, size, work).await;
        Ok(CostAnswer {
            costs: costs?,
            is_journal_sampled,
            receipt,
        })
    }

    /// Waits for a turn of the tenant and counts. Returns the request as it was counted, and the turn for the rest of the work.
    async fn count_in_turn(
        &self,
        request: SeriesRequest,
    ) -> Result<(SeriesRequest, Counted, impl Send + use<>), PortError> {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms);
        // A dashboard sends many queries at once, so they wait longer than searches.
        let turn = self
            .series_turn(&request.tenant, request.timeout_ms)
            .await?;
        let rules = &self.local().shared.rules;
        let other_secret =
            self.other_secret((&request.tenant, &request.query), request.steps.covered());
        let exemplars = request.exemplars.min(MAX_EXEMPLARS);
        let request = SeriesRequest {
            exemplars: if request.query.exemplars {
                exemplars
            } else {
                0
            },
            query: rules.with_hashes(&self.state(), &request.tenant, request.query),
            ..request
        };
        let (from, to) = request.steps.covered();
        // This comes first because it may update the shard map.
        let stale_map = self.stale_map((from, to.plus(1))).await;
        let mut counted = self.count(&request, deadline).await?;
        let receipt = &mut counted.receipt;
        add_missing_part(receipt, stale_map);
        add_missing_part(receipt, other_secret);
        receipt.complete = receipt.missing.is_empty();
        receipt.index_watermark = receipt.index_watermark.min(self.now());
        Ok((request, counted, turn))
    }

    async fn count(
        &self,
        request: &SeriesRequest,
        deadline: Instant,
    ) -> Result<Counted, PortError> {
        let (state, shared) = (self.state(), &self.local().shared);
        let (from, to) = request.steps.covered();
        let scope = self.scope(&state, &request.tenant, None, (from, to.plus(1)));
        let all = Cells::all(shared.storage.router.shards());
        if self.local_part(&scope)?.is_some() {
            let mut part = self.count_here(request, (all, 1), deadline).await?;
            add_missing_part(&mut part.receipt, part.damage);
            return Ok(Counted {
                sums: part.sums,
                receipt: part.receipt,
                is_split: false,
            });
        }
        let current = Bucket::containing(self.now(), scope.bucket_nanos);
        let first_hot = shared.cold.settings(&state).moved_before().min(current);
        let gathering = Gathering {
            is_cold: to <= first_hot.start(scope.bucket_nanos),
            coordinator: self,
            request,
            scope: &scope,
            deadline,
            status: self.status(&state),
            running: FuturesUnordered::new(),
            counted: Counted {
                sums: Sums::new(shared, request)?,
                receipt: Receipt::empty(scope.from, scope.to),
                is_split: false,
            },
        };
        gathering.run(&all).await
    }

    async fn count_here(
        &self,
        request: &SeriesRequest,
        (cells, sharers): (Cells, u32),
        deadline: Instant,
    ) -> Result<SeriesPart, PortError> {
        let request = SeriesRequest {
            timeout_ms: answer_ms(deadline.saturating_duration_since(Instant::now())),
            ..request.clone()
        };
        let access = &self.cold;
        self.local()
            .count(request, cells, ColdShare { access, sharers })
            .await
    }

    /// Counts cells on a node, which may be this one.
    async fn count_on(
        &self,
        node: NodeId,
        request: &SeriesRequest,
        (cells, sharers): (&Cells, u32),
        deadline: Instant,
    ) -> Result<SeriesPart, Failure> {
        if node != self.parts.node {
            return self
                .count_on_peer(node, request, (cells, sharers), deadline)
                .await;
        }
        let part = self
            .count_here(request, (cells.clone(), sharers), deadline)
            .await?;
        // A replica that has left its shard meanwhile may have discarded open traces before they were listed.
        let state = self.state();
        let is_in_sync = |shard| state.shard(shard).is_some_and(|it| it.isr.contains(&node));
        match cells.live.iter().find(|shard| !is_in_sync(*shard)) {
            None => Ok(part),
            Some(shard) => Err(Failure::OfNode(format!(
                "its replica of shard {} is not in sync",
                shard.0
            ))),
        }
    }

    async fn answer_series(
        &self,
        request: SeriesRequest,
        counted: Counted,
    ) -> Result<SeriesAnswer, PortError> {
        let mut notes = self.notes(&request, &counted);
        let Counted {
            mut sums, receipt, ..
        } = counted;
        let is_estimate = sums.is_weighted || sums.is_journal_sampled;
        let size = sums.memory_bytes();
        sums.memory.resize(SERIES_ANSWER_FACTOR * size)?;
        let work = move || (finish(&request.query, sums.accumulators), sums.memory);
        let (finished, _memory) = self.local().shared.compute(Stage::Query, size, work).await;
        let (series, of_values) = finished?;
        notes.extend(of_values);
        Ok(SeriesAnswer {
            series,
            is_estimate,
            notes,
            receipt,
        })
    }

    /// Explains the values, unless they count every span that was sent.
    fn notes(&self, request: &SeriesRequest, counted: &Counted) -> Vec<String> {
        let (shared, tenant) = (&self.local().shared, &request.tenant);
        let (settings, limits) = (shared.settings.load(), shared.quotas.last_limits());
        let policies = settings.current().set();
        let weighted = "values are extrapolated from sampled traces: a span counts for the inverse of its \
             probability to be kept; `with(extrapolate=false)` counts each span once";
        let sampled = format!(
            "the newest values are estimated from an even sample of about {} MiB of the spans that are not in a block yet",
            MAX_SERIES_FRAME_BYTES >> 20
        );
        let unrepresented = "the sampling policies may drop traces that no sample represents, and those are \
             not counted; open traces count until they are dropped";
        let in_parts = "several nodes hold the hours of one shard, so a trace whose late spans reached \
             only the later node is evaluated in two parts";
        let needs_traces = request.query.aggregations().into_iter().any(needs_traces);
        let notes = [
            (counted.sums.is_weighted, weighted),
            (counted.sums.is_journal_sampled, &sampled),
            (
                !policies.represents_all(tenant, limits.of(tenant).tier()),
                unrepresented,
            ),
            (counted.is_split && needs_traces, in_parts),
        ];
        let notes = notes.into_iter().filter(|(applies, _)| *applies);
        notes.map(|(_, note)| note.to_owned()).collect()
    }
}

impl Gathering<'_> {
    /// Each call ends by the deadline, and so does this.
    async fn run(mut self, cells: &Cells) -> Result<Counted, PortError> {
        self.ask(self.plan(cells), 1);
        while let Some(reply) = self.running.next().await {
            match reply {
                Reply::Sums(node, (cells, sharers), sums) => match *sums {
                    Ok(part)
                        if self.replaces_damaged(node, (&cells, sharers), part.damage.as_ref()) => {
                    }
                    Ok(part) => self.add(node, &cells, part)?,
                    Err(Failure::OfNode(reason)) => {
                        self.replace_failed(node, (&cells, sharers), reason)
                    }
                    Err(Failure::OfQuery(error)) => return Err(error),
                },
                Reply::Missing(parts) => add_missing(&mut self.counted.receipt.missing, parts),
            }
        }
        Ok(self.counted)
    }

    fn plan(&self, cells: &Cells) -> CellPlan {
        if self.is_cold {
            CellPlan::compact(self.scope, &self.status, cells)
        } else {
            CellPlan::new(self.scope, &self.status, cells)
        }
    }

    /// The nodes of the plan divide one of `shares` equal shares of the bound for archives.
    fn ask(&mut self, plan: CellPlan, shares: u32) {
        let sharers = shares.saturating_mul(u32::try_from(plan.asks.len()).unwrap_or(u32::MAX));
        self.note_missing(&plan.missing);
        let (coordinator, request, deadline) = (self.coordinator, self.request, self.deadline);
        for (node, cells) in plan.asks {
            let ask = async move {
                let reply = coordinator
                    .count_on(node, request, (&cells, sharers), deadline)
                    .await;
                Reply::Sums(node, (cells, sharers), Box::new(reply))
            };
            self.running.push(ask.boxed());
        }
    }

    fn note_missing(&mut self, missing: &BTreeMap<NodeId, Missing>) {
        let parts = missing_parts(missing, self.scope, &self.status.failed);
        add_missing(&mut self.counted.receipt.missing, parts);
    }

    fn add(&mut self, node: NodeId, cells: &Cells, part: SeriesPart) -> Result<(), PortError> {
        let Counted {
            sums,
            receipt,
            is_split,
        } = &mut self.counted;
        receipt.add(part.receipt);
        add_missing(&mut receipt.missing, part.damage);
        *is_split |= !cells.listed.is_empty();
        sums.merge(part.sums)?;
        for lack in lacks(self.scope, &self.status, node, cells) {
            self.ask_witness(lack, part.edition);
        }
        Ok(())
    }

    /// Asks whether the terms that a node lacks can matter; the sums of the witness are not used. Otherwise one change of
    /// replicas would make a day of queries incomplete, because spans may start that long after they arrive.
    ///
    /// The witness reads no archives, because the node has counted those of its `edition`.
    fn ask_witness(&mut self, lack: Lack, edition: u64) {
        let (coordinator, request, deadline) = (self.coordinator, self.request, self.deadline);
        let ask = async move {
            if let Some(node) = lack.witness
                && let Ok(part) = coordinator
                    .count_on(node, request, (&lack.cells, 0), deadline)
                    .await
                && part.receipt.inspected_spans == 0
                && part.edition == edition
                && part.receipt.complete
                && part.damage.is_none()
            {
                return Reply::Missing(Vec::new());
            }
            Reply::Missing(lack.parts)
        };
        self.running.push(ask.boxed());
    }

    fn replace_failed(&mut self, node: NodeId, (cells, sharers): (&Cells, u32), reason: String) {
        tracing::debug!(node = node.0, reason, "a holder did not count its cells");
        self.status.failed.insert(node, reason);
        if Instant::now() >= self.deadline {
            return self.note_missing(&[(node, cells.into())].into());
        }
        metrics::counter!("spandrel_query_failovers_total", "reason" => "failed").increment(1);
        self.ask(self.plan(cells), sharers);
    }

    /// If a node cannot read some of its data, asks others for all its cells, provided that they hold them and that time
    /// is left for it. Returns whether its answer is to be discarded, which happens at most once for a node.
    fn replaces_damaged(
        &mut self,
        node: NodeId,
        (cells, sharers): (&Cells, u32),
        damage: Option<&MissingPart>,
    ) -> bool {
        let Some(damage) = damage else {
            return false;
        };
        let is_first = self.status.damaged.insert(node, damage.clone()).is_none();
        let left = self.deadline.saturating_duration_since(Instant::now());
        let plan = self.plan(cells);
        let is_better = |(other, cells): (&NodeId, &Cells)| {
            !self.status.damaged.contains_key(other)
                && lacks(self.scope, &self.status, *other, cells).is_empty()
        };
        let is_replaced = is_first
            && left > Duration::from_millis(self.request.timeout_ms / 2)
            && plan.missing.is_empty()
            && plan.asks.iter().all(is_better);
        if is_replaced {
            metrics::counter!("spandrel_query_failovers_total", "reason" => "damaged").increment(1);
            self.ask(plan, sharers);
        }
        is_replaced
    }
}
