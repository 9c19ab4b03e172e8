//! The nodes that take part in a dry run, as its coordinator sees them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, ShardId, UnixNanos};
use spandrel_model::search::MissingPart;
use spandrel_runtime::wire::dry_run_call::Body as Call;
use spandrel_runtime::wire::dry_run_reply::Body as Reply;
use spandrel_runtime::{Shared, wire};

use super::message::Failure;
use super::server::DryRunServer;
use crate::limits::{DRY_RUN_CALL_MS, DRY_RUN_RETRY_MS};
use crate::membership::Member;

/// Reaches all nodes, this one too.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) shared: Arc<Shared>,
    pub(crate) member: Member,
    pub(crate) local: DryRunServer,
}

impl Peers {
    async fn call(&self, node: NodeId, run: u64, body: Call) -> Result<Option<Reply>, Failure> {
        let call = wire::DryRunCall {
            run,
            body: Some(body),
        };
        let reply = if node == self.shared.node {
            self.local.answer(call).await
        } else {
            self.member
                .call(node, &call, DRY_RUN_CALL_MS)
                .await
                .map_err(Failure::other)?
        };
        match reply.body {
            Some(Reply::Failure(failure)) => Err(Failure::decode(failure)),
            body => Ok(body),
        }
    }
}

/// A node with the shards that it leads.
pub(super) struct Part {
    shards: Vec<ShardId>,
    /// The reason why its traces are missing.
    fault: Option<String>,
}

impl Part {
    pub(super) fn shard_numbers(&self) -> Vec<u32> {
        self.shards.iter().map(|shard| shard.0.into()).collect()
    }
}

/// Dropping it ends the run on all nodes.
pub(super) struct Parts {
    peers: Peers,
    run: u64,
    parts: BTreeMap<NodeId, Part>,
}

impl Parts {
    pub(super) fn new(peers: &Peers) -> Self {
        let mut parts = BTreeMap::new();
        for (shard, record) in (0..)
            .map(ShardId)
            .zip(peers.member.settings.state().shard_map.iter())
        {
            let part = parts.entry(record.primary).or_insert_with(|| Part {
                shards: Vec::new(),
                fault: None,
            });
            part.shards.push(shard);
        }
        Self {
            peers: peers.clone(),
            run: peers.shared.env.random_number(),
            parts,
        }
    }

    /// Calls the nodes that have answered so far, all at once. A node that fails now is left out from now on.
    ///
    /// # Errors
    /// A node is short of memory, or busy: a later run can be complete.
    pub(super) async fn ask<T>(
        &mut self,
        call: impl Fn(&Part) -> Call,
        read: impl Fn(Reply) -> Option<T>,
    ) -> Result<BTreeMap<NodeId, T>, PortError> {
        let (peers, run) = (&self.peers, self.run);
        let mut calls = Vec::new();
        for (&node, part) in self.parts.iter().filter(|(_, part)| part.fault.is_none()) {
            let body = call(part);
            calls.push(async move { (node, peers.call(node, run, body).await) });
        }
        let mut replies = BTreeMap::new();
        for (node, reply) in join_all(calls).await {
            match reply.map(|reply| reply.and_then(&read)) {
                Ok(Some(reply)) => drop(replies.insert(node, reply)),
                Ok(None) => self.leave_out(node, "its answer is not understood"),
                Err(Failure::Other(reason)) => self.leave_out(node, &reason),
                Err(Failure::Pressure) => return Err(short_of_memory(node)),
                Err(Failure::Busy) => return Err(busy(node)),
            }
        }
        Ok(replies)
    }

    /// Whether a node has answered all calls.
    pub(super) fn has(&self, node: NodeId) -> bool {
        self.parts.get(&node).is_some_and(|it| it.fault.is_none())
    }

    /// Names a node in the receipt, and asks it no more.
    pub(super) fn leave_out(&mut self, node: NodeId, reason: &str) {
        if let Some(part) = self.parts.get_mut(&node) {
            part.fault = Some(reason.to_owned());
        }
    }

    pub(super) fn missing(&self, from: UnixNanos, to: UnixNanos) -> Vec<MissingPart> {
        let missing = self.parts.iter().filter_map(|(node, part)| {
            Some(MissingPart {
                node: *node,
                reason: part.fault.clone()?,
                shards: part.shards.clone(),
                from,
                to,
            })
        });
        missing.collect()
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        // A runtime that is shutting down takes no job, and its node forgets the run anyway.
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        for &node in self.parts.keys() {
            let (peers, run) = (self.peers.clone(), self.run);
            self.peers.shared.spawn_job("dry run", async move {
                // A node that does not get this forgets the run when its lease ends.
                let _ = peers.call(node, run, Call::End(wire::DryRunEnd {})).await;
            });
        }
    }
}

fn short_of_memory(node: NodeId) -> PortError {
    let message = format!(
        "node {} is short of memory, and has given up the dry run so that ingest is not slowed down: try again later, or with a shorter period",
        node.0
    );
    PortError::unavailable("pressure", message, DRY_RUN_RETRY_MS)
}

fn busy(node: NodeId) -> PortError {
    let message = format!(
        "node {} has too many dry runs: try again when one has ended",
        node.0
    );
    PortError::unavailable("busy", message, DRY_RUN_RETRY_MS)
}
