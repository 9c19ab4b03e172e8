//! Asks all places that hold the data of a query whose results merge by their ids: the nodes, and then the archives, so that
//! a trace that moves meanwhile is not missed.

use std::time::Duration;

use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, NodeId, ShardId};
use spandrel_model::search::{ColdReads, MissingPart, Receipt, add_missing};
use spandrel_model::shard_set::ShardSet;
use tokio::time::Instant;

use super::Coordinator;
use super::peer::ClusterQuery;
use super::scatter::scatter;
use crate::coverage::{Part, Times, missing_part};
use crate::limits::COLD_BESIDE_HOT_MS;
use crate::plan::{NodePart, NodeStatus};
use crate::store::{Reading, Share};

/// A holder's response.
#[derive(Debug)]
pub(crate) struct Reply<A> {
    pub(crate) node: NodeId,
    /// The shards that it covers on its node; `None` for the data that all nodes share.
    pub(crate) part: Option<NodePart>,
    pub(crate) value: A,
    pub(crate) receipt: Receipt,
}

/// The responses of all holders.
#[derive(Debug)]
pub(crate) struct Scattered<A> {
    pub(crate) replies: Vec<Reply<A>>,
    /// The data that no node has answered, or that none can read.
    pub(crate) missing: Vec<MissingPart>,
    /// For some data no node has answered.
    pub(crate) is_unreached: bool,
    /// The error of a node that holds everything.
    pub(crate) failure: Option<PortError>,
}

impl<A> Scattered<A> {
    /// The replies, after adding all that they cover and lack to a receipt.
    pub(crate) fn add_to(self, receipt: &mut Receipt) -> Result<Vec<Reply<A>>, PortError> {
        add_missing(&mut receipt.missing, self.missing);
        self.replies
            .iter()
            .for_each(|reply| receipt.add(reply.receipt.clone()));
        self.failure.map_or(Ok(self.replies), Err)
    }
}

/// The holders of some data, with what one query has learned about them.
pub(crate) struct Holders {
    pub(crate) coordinator: Coordinator,
    /// Only this shard; `None`: all.
    shard: Option<ShardId>,
    range: Times,
    /// Nodes that have answered are not asked again.
    pub(crate) status: NodeStatus,
    /// Its use of the cold store so far.
    pub(crate) reads: ColdReads,
}

impl Holders {
    pub(crate) fn new(coordinator: &Coordinator, shard: Option<ShardId>, range: Times) -> Self {
        Self {
            status: coordinator.status(&coordinator.state()),
            coordinator: coordinator.clone(),
            shard,
            range,
            reads: ColdReads::default(),
        }
    }

    pub(crate) async fn ask<Q: ClusterQuery>(
        &mut self,
        query: &Q,
        mut deadline: Instant,
    ) -> Result<Scattered<Q::Value>, PortError> {
        let (coordinator, state) = (&self.coordinator, self.coordinator.state());
        let scope = coordinator.scope(&state, query.tenant(), self.shard, self.range);
        let mut scattered = match coordinator.local_part(&scope)? {
            Some(part) => self.ask_alone(query, part, deadline).await,
            None => scatter(&scope, &mut self.status, deadline, (coordinator, query)).await,
        };
        if self.shard.is_some() {
            deadline = deadline.max(Instant::now() + Duration::from_millis(COLD_BESIDE_HOT_MS));
        }
        let cheaper = query.after(&scattered.replies);
        let archived = self.coordinator.read_archives(
            cheaper.as_ref().unwrap_or(query),
            (scope.first_bucket(), self.reads),
            deadline,
        );
        if let Some(Part { value, receipt, .. }) = archived.await? {
            self.reads = self.reads.plus(receipt.cold.unwrap_or_default());
            // As the first response it wins among equals: a node may have lost a block while it read.
            scattered.replies.insert(
                0,
                Reply {
                    node: scope.me,
                    part: None,
                    value,
                    receipt,
                },
            );
        }
        Ok(scattered)
    }

    /// Reads only the archives; `None` if no hour has moved.
    pub(crate) async fn ask_archives<R: Reading>(
        &self,
        reading: &R,
        deadline: Instant,
    ) -> Result<Option<Part<R::Value>>, PortError> {
        self.coordinator
            .read_archives(reading, (Bucket(0), self.reads), deadline)
            .await
    }

    async fn ask_alone<Q: ClusterQuery>(
        &mut self,
        query: &Q,
        part: NodePart,
        deadline: Instant,
    ) -> Scattered<Q::Value> {
        let node = self.coordinator.parts.node;
        let mut scattered = Scattered {
            replies: Vec::new(),
            missing: Vec::new(),
            is_unreached: false,
            failure: None,
        };
        match self
            .coordinator
            .local()
            .read(query, Share::of_part(part.clone()), deadline)
            .await
        {
            Ok(Part {
                value,
                receipt,
                damage,
                ..
            }) => {
                self.status.answered.insert(node, part.clone());
                scattered.missing.extend(damage);
                scattered.replies.push(Reply {
                    node,
                    part: Some(part),
                    value,
                    receipt,
                });
            }
            Err(error) => {
                scattered
                    .missing
                    .push(missing_part(node, query.range(), &error));
                (scattered.is_unreached, scattered.failure) = (true, Some(error));
            }
        }
        scattered
    }

    /// The shards with an hour, from `first` on, that only silent or failed nodes hold.
    pub(crate) fn unreached_shards(&self, first: Bucket) -> ShardSet {
        let (state, status) = (self.coordinator.state(), &self.status);
        let is_unreached = |node: &NodeId| {
            status.failed.contains_key(node)
                || (status.silent.contains(node) && !status.answered.contains_key(node))
        };
        let records = state
            .holders
            .range(first..)
            .flat_map(|(_, records)| records.iter());
        let unreached =
            records.filter(|(_, holders)| !holders.is_empty() && holders.iter().all(is_unreached));
        unreached.map(|(key, _)| key.shard).collect()
    }
}
