//! Counts over the cluster, for series and surveys: each cell is counted by exactly one node, and the sums are merged.
//!
//! Sums cannot be told apart once they are added. So the cells of a node go to another one only after it has failed or its
//! answer was discarded, and never because it is late.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, NodeId, TenantId, UnixNanos};
use spandrel_model::search::{MissingPart, Receipt, add_missing};
use spandrel_runtime::Shared;
use tokio::time::Instant;

use super::{Coordinator, add_missing_part};
use crate::cells::{CellPlan, Cells, CellsPart, Lack, lacks};
use crate::missing::missing_parts;
use crate::plan::{Missing, NodeStatus, QueryScope};

/// A query whose answer is the sum of the answers for its cells.
#[async_trait]
pub(super) trait CellQuery: Sync {
    type Sums: Send;

    fn tenant(&self) -> &TenantId;

    /// The starts that count; the end is exclusive.
    fn range(&self) -> (UnixNanos, UnixNanos);

    fn no_sums(&self, shared: &Shared) -> Result<Self::Sums, PortError>;

    fn merge(sums: &mut Self::Sums, other: Self::Sums) -> Result<(), PortError>;

    /// Whether a node has nothing in its cells that could count.
    fn is_empty(part: &CellsPart<Self::Sums>) -> bool;

    async fn count_here(&self, task: Task<'_>) -> Result<CellsPart<Self::Sums>, PortError>;

    async fn count_on_peer(
        &self,
        node: NodeId,
        task: Task<'_>,
    ) -> Result<CellsPart<Self::Sums>, Failure>;
}

/// The work for one node.
#[derive(Clone, Copy)]
pub(super) struct Task<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) cells: &'a Cells,
    /// If the node reads archives, it may use the query's bound for that divided by this. With 0 it reads none.
    pub(super) sharers: u32,
    pub(super) deadline: Instant,
}

impl Task<'_> {
    pub(super) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

/// Why a node has not counted its cells.
pub(super) enum Failure {
    /// The reason, for the receipt. Another node may succeed.
    OfNode(String),
    /// The sums pass a limit, whoever counts them.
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
pub(super) struct Counted<Sums> {
    pub(super) sums: Sums,
    pub(super) receipt: Receipt,
    /// The spans that only other nodes than the counting one hold. They are not in the receipt yet, because a search reaches
    /// them.
    pub(super) lacking: Vec<MissingPart>,
    /// The editions of the archives that the nodes knew.
    pub(super) editions: BTreeSet<u64>,
    /// The last bucket in which a shard was counted by another node than its open traces.
    pub(super) last_split: Option<Bucket>,
}

enum Reply<Sums> {
    /// A node has counted its cells, or has failed. The number is its divisor of the bound for archives.
    Sums(NodeId, (Cells, u32), Box<Result<CellsPart<Sums>, Failure>>),
    /// A witness has told whether something is missing.
    Missing(Vec<MissingPart>),
}

/// A running query to several nodes.
struct Gathering<'a, Q: CellQuery> {
    coordinator: &'a Coordinator,
    request: &'a Q,
    scope: &'a QueryScope<'a>,
    began: Instant,
    deadline: Instant,
    status: NodeStatus,
    /// The whole range is in past hours that have moved.
    is_cold: bool,
    running: FuturesUnordered<BoxFuture<'a, Reply<Q::Sums>>>,
    counted: Counted<Q::Sums>,
}

impl Coordinator {
    /// Counts all cells.
    pub(super) async fn count<Q: CellQuery>(
        &self,
        request: &Q,
        deadline: Instant,
    ) -> Result<Counted<Q::Sums>, PortError> {
        // This comes first because it may update the shard map.
        let stale_map = self.stale_map(request.range()).await;
        let mut counted = self.gather(request, deadline).await?;
        let receipt = &mut counted.receipt;
        add_missing_part(receipt, stale_map);
        receipt.index_watermark = receipt.index_watermark.min(self.now());
        Ok(counted)
    }

    /// The applied index with which a node must catch up before it looks at archives; 0 if no hour has moved.
    pub(super) fn index_of_moves(&self) -> u64 {
        let state = self.state();
        let has_moved = self.local().shared.cold.settings(&state).moved_before() > Bucket(0);
        if has_moved { state.applied_index } else { 0 }
    }

    async fn gather<Q: CellQuery>(
        &self,
        request: &Q,
        deadline: Instant,
    ) -> Result<Counted<Q::Sums>, PortError> {
        let (state, shared) = (self.state(), &self.local().shared);
        let scope = self.scope(&state, request.tenant(), None, request.range());
        let all = Cells::all(shared.storage.router.shards());
        if self.local_part(&scope)?.is_some() {
            let task = Task {
                coordinator: self,
                cells: &all,
                sharers: 1,
                deadline,
            };
            let mut part = request.count_here(task).await?;
            add_missing_part(&mut part.receipt, part.damage);
            return Ok(Counted {
                sums: part.sums,
                receipt: part.receipt,
                editions: [part.edition].into(),
                last_split: None,
                lacking: Vec::new(),
            });
        }
        let current = Bucket::containing(self.now(), scope.bucket_nanos);
        let first_hot = shared.cold.settings(&state).moved_before().min(current);
        let gathering = Gathering {
            began: Instant::now(),
            is_cold: scope.to.minus(1) <= first_hot.start(scope.bucket_nanos),
            coordinator: self,
            request,
            scope: &scope,
            deadline,
            status: self.status(&state),
            running: FuturesUnordered::new(),
            counted: Counted {
                sums: request.no_sums(shared)?,
                editions: BTreeSet::new(),
                receipt: Receipt::empty(scope.from, scope.to),
                last_split: None,
                lacking: Vec::new(),
            },
        };
        gathering.run(&all).await
    }

    /// Counts cells on a node, which may be this one.
    async fn count_on<Q: CellQuery>(
        &self,
        node: NodeId,
        request: &Q,
        (cells, sharers): (&Cells, u32),
        deadline: Instant,
    ) -> Result<CellsPart<Q::Sums>, Failure> {
        let task = Task {
            coordinator: self,
            cells,
            sharers,
            deadline,
        };
        if node != self.parts.node {
            return request.count_on_peer(node, task).await;
        }
        let part = request.count_here(task).await?;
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
}

impl<Q: CellQuery> Gathering<'_, Q> {
    /// Each call ends by the deadline, and so does this.
    async fn run(mut self, cells: &Cells) -> Result<Counted<Q::Sums>, PortError> {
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
                Reply::Missing(parts) => add_missing(&mut self.counted.lacking, parts),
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

    fn add(
        &mut self,
        node: NodeId,
        cells: &Cells,
        part: CellsPart<Q::Sums>,
    ) -> Result<(), PortError> {
        let Counted {
            sums,
            receipt,
            editions,
            last_split,
            ..
        } = &mut self.counted;
        receipt.add(part.receipt);
        add_missing(&mut receipt.missing, part.damage);
        *last_split = cells.listed.keys().copied().chain(*last_split).max();
        editions.insert(part.edition);
        Q::merge(sums, part.sums)?;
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
                && Q::is_empty(&part)
                && part.edition == edition
                && part.receipt.is_complete()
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
            && left > self.began.elapsed()
            && plan.missing.is_empty()
            && plan.asks.iter().all(is_better);
        if is_replaced {
            metrics::counter!("spandrel_query_failovers_total", "reason" => "damaged").increment(1);
            self.ask(plan, sharers);
        }
        is_replaced
    }
}
