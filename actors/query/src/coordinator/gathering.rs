//! Counts over the cluster: each cell is counted by exactly one node, and the sums are merged.
//!
//! Sums cannot be told apart once they are added. So the cells of a node go to another one only after it has failed or its
//! answer was discarded, and never because it is late.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, NodeId};
use spandrel_model::search::{ColdReads, MissingPart, Receipt, add_missing};
use spandrel_runtime::Shared;
use tokio::time::Instant;

use super::Coordinator;
use super::peer::{ClusterQuery, PeerError, answer_ms};
use crate::coverage::{Gap, Part};
use crate::limits::COUNT_ATTEMPTS;
use crate::message::SERIES_LIMIT;
use crate::plan::{CellPlan, Cells, Missing, NodeStatus, QueryScope, lacks, missing_parts};
use crate::store::Share;

/// A query whose answer is the sum of the answers for its cells.
pub(crate) trait CellQuery: ClusterQuery {
    /// Whether it counts traces and not spans. Only the node of a cell can tell which spans its tiers share, so it reads
    /// both. Traces with archived spans are left to the coordinator, which must therefore know the same archives.
    fn counts_traces(&self) -> bool;

    fn no_sums(&self, shared: &Shared) -> Result<Self::Value, PortError>;
    fn merge(sums: &mut Self::Value, other: Self::Value) -> Result<(), PortError>;
}

/// The sums of the cells that were counted.
pub(crate) struct Counted<Sums> {
    pub(crate) sums: Sums,
    pub(crate) receipt: Receipt,
    /// The data that only other nodes than the counting one hold. It is not in the receipt yet, because a search reaches it.
    pub(crate) lacking: Vec<MissingPart>,
    /// The editions of the archives that the nodes knew.
    editions: BTreeSet<u64>,
}

impl<Sums> Counted<Sums> {
    /// Adds what the fetches of divided traces have read and left out.
    pub(crate) fn add_fetched(&mut self, fetched: Receipt) {
        add_missing(&mut self.receipt.missing, fetched.missing);
        let reads = self.receipt.cold.into_iter().chain(fetched.cold);
        self.receipt.cold = reads.reduce(ColdReads::plus);
    }

    fn add<Q: CellQuery<Value = Sums>>(&mut self, mut part: Part<Sums>) -> Result<(), PortError> {
        part.receipt.missing.extend(part.damage);
        self.receipt.add(part.receipt);
        self.editions.insert(part.edition);
        Q::merge(&mut self.sums, part.value)
    }
}

/// The answer of a node about its cells. The number is its divisor of the bound for archives.
type CellsAnswer<Sums> = (NodeId, (Cells, u32), Result<Part<Sums>, PeerError>);

/// A running query to several nodes.
struct Gathering<'a, Q: CellQuery> {
    coordinator: &'a Coordinator,
    request: &'a Q,
    scope: &'a QueryScope<'a>,
    began: Instant,
    deadline: Instant,
    status: NodeStatus,
    /// Few nodes are asked, because each would read the same pages of archives.
    is_compact: bool,
    running: FuturesUnordered<BoxFuture<'a, CellsAnswer<Q::Value>>>,
    counted: Counted<Q::Value>,
}

impl Coordinator {
    /// Counts all cells.
    pub(crate) async fn count<Q: CellQuery>(
        &self,
        query: &Q,
        deadline: Instant,
    ) -> Result<Counted<Q::Value>, PortError> {
        if !query.counts_traces() {
            return self.gather(query, deadline).await;
        }
        let (first, mut attempts) = (
            self.scope(&self.state(), query.tenant(), None, query.range())
                .first_bucket(),
            1,
        );
        loop {
            // The nodes may use all the time that they get, and the archives come after them.
            let (began, tiers) = (Instant::now(), 1 + u32::from(self.local().has_moved(first)));
            let mut counted = self
                .gather(
                    query,
                    began + deadline.saturating_duration_since(began) / tiers,
                )
                .await?;
            let Some(archived) = self
                .read_archives(query, (first, ColdReads::default()), deadline)
                .await?
            else {
                return Ok(counted);
            };
            counted.add::<Q>(archived)?;
            let has_moved = counted.editions.len() > 1;
            if !has_moved
                || attempts == COUNT_ATTEMPTS
                || Instant::now() + began.elapsed() >= deadline
            {
                counted
                    .receipt
                    .add_reasons(self.parts.node, has_moved.then(|| Gap::Moved.to_string()));
                return Ok(counted);
            }
            attempts += 1;
        }
    }

    /// Asks the nodes for their cells once, and reads no archives itself.
    pub(crate) async fn gather<Q: CellQuery>(
        &self,
        request: &Q,
        deadline: Instant,
    ) -> Result<Counted<Q::Value>, PortError> {
        let (state, local) = (self.state(), self.local());
        let (scope, all) = (
            self.scope(&state, request.tenant(), None, request.range()),
            Cells::all(local.shard_count()),
        );
        let mut counted = Counted {
            sums: request.no_sums(&local.shared)?,
            editions: BTreeSet::new(),
            receipt: Receipt::empty(scope.from, scope.to),
            lacking: Vec::new(),
        };
        if self.local_part(&scope)?.is_some() {
            let deadline = Instant::now() + Duration::from_millis(answer_ms(deadline));
            counted.add::<Q>(
                local
                    .read(request, Share::of_cells(all, 1, 0), deadline)
                    .await?,
            )?;
            return Ok(counted);
        }
        let first_hot = local
            .cold_settings()
            .moved_before()
            .min(Bucket::containing(self.now(), scope.bucket_nanos));
        let is_cold = scope.to.minus(1) <= first_hot.start(scope.bucket_nanos);
        let nodes_read_archives = !request.counts_traces() && local.has_moved(scope.first_bucket());
        let gathering = Gathering {
            began: Instant::now(),
            is_compact: is_cold || nodes_read_archives,
            coordinator: self,
            request,
            scope: &scope,
            deadline,
            status: self.status(&state),
            running: FuturesUnordered::new(),
            counted,
        };
        gathering.run(&all).await
    }
}

impl<Q: CellQuery> Gathering<'_, Q> {
    /// Each call ends by the deadline, and so does this.
    async fn run(mut self, cells: &Cells) -> Result<Counted<Q::Value>, PortError> {
        self.ask(self.plan(cells), 1);
        while let Some((node, (cells, sharers), answer)) = self.running.next().await {
            match answer {
                Ok(part)
                    if self.replaces_damaged(node, (&cells, sharers), part.damage.as_ref()) => {}
                Ok(part) => {
                    let counted = &mut self.counted;
                    add_missing(&mut counted.lacking, lacks(self.scope, node, &cells));
                    counted.add::<Q>(part)?;
                }
                // The sums pass a limit, whoever counts them.
                Err(PeerError::Local(error)) if error.class == ErrorClass::Invalid => {
                    return Err(error);
                }
                Err(PeerError::Refused { error, .. }) if error.code == SERIES_LIMIT => {
                    return Err(PortError::invalid("q", error.message));
                }
                Err(error) => self.replace_failed(node, (&cells, sharers), error.to_string()),
            }
        }
        Ok(self.counted)
    }

    fn plan(&self, cells: &Cells) -> CellPlan {
        if self.is_compact {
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
                let share =
                    Share::of_cells(cells.clone(), sharers, coordinator.local().index_of_moves());
                (
                    node,
                    (cells, sharers),
                    coordinator.ask(request, (node, share), deadline).await,
                )
            };
            self.running.push(ask.boxed());
        }
    }

    fn note_missing(&mut self, missing: &BTreeMap<NodeId, Missing>) {
        let parts = missing_parts(missing, self.scope, &self.status.failed);
        add_missing(&mut self.counted.receipt.missing, parts);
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

    /// If a node cannot read some of its data, asks again for all its cells, and others for the damaged ones, provided
    /// that they hold them and that time is left. Returns whether its answer is to be discarded, which happens at
    /// most once for a node.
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
            let is_damaged = |shard| self.status.is_damaged(*other, shard);
            !cells.part().stored.iter().any(is_damaged)
                && lacks(self.scope, *other, cells).is_empty()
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
