//! Asks one node, which may be this one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message;
use spandrel_link::{LinkClass, LinkError, PeerService};
use spandrel_model::error::PortError;
use spandrel_model::future::BoxFuture;
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_raft::ClusterState;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{QueryAnswer, QueryRequest};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Coordinator;
use super::holders::Reply;
use crate::coverage::Part;
use crate::limits::{ANSWER_MARGIN_MS, HOLDERS_RETRY_MS};
use crate::message::{Malformed, decode_refusal};
use crate::store::{QueryPort, Reading, Share};

/// A kind of query that other nodes answer too.
pub(crate) trait ClusterQuery: Reading + Send + Sized {
    /// Has another node read its share.
    fn ask<'a>(&'a self, peer: &'a Peer<'_>) -> PeerFuture<'a, Self::Value>;

    /// The question for a holder that is asked after others have answered, if that can be a cheaper one.
    fn after(&self, _: &[Reply<Self::Value>]) -> Option<Self> {
        None
    }
}

/// The future of another node's part of an answer.
pub(crate) type PeerFuture<'a, T> = BoxFuture<'a, Result<Part<T>, PeerError>>;

/// Why a node gave no valid response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    /// This node has failed.
    #[error(transparent)]
    Local(#[from] PortError),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("it sent an invalid answer: {0}")]
    Malformed(#[from] Malformed),
    #[error("node {}: {error}", node.0)]
    Refused { node: NodeId, error: PortError },
}

/// The error for an answer to another question.
pub(crate) const WRONG_ANSWER: PeerError = PeerError::Malformed(Malformed { field: "answer" });

/// Another node, with the share that it is asked for.
pub(crate) struct Peer<'a> {
    pub(crate) coordinator: &'a Coordinator,
    pub(crate) node: NodeId,
    pub(crate) tenant: &'a TenantId,
    pub(crate) share: Share,
    pub(crate) deadline: Instant,
}

impl Peer<'_> {
    pub(crate) async fn call(
        &self,
        class: LinkClass,
        question: Question,
    ) -> Result<Answer, PeerError> {
        let (parts, node) = (&self.coordinator.parts, self.node);
        let link = parts.link.as_ref().ok_or_else(|| LinkError::Unreachable {
            to: node,
            reason: "this node is alone".to_owned(),
        })?;
        let request = QueryRequest {
            timeout_ms: answer_ms(self.deadline),
            epoch: parts.cluster.borrow().epoch,
            tenant: self.tenant.as_str().to_owned(),
            question: Some(question),
        };
        let left = self.deadline.saturating_duration_since(Instant::now());
        let answer = link
            .call(
                node,
                PeerService::Query,
                class,
                request.encode_to_vec().into(),
                left,
            )
            .await?;
        let answer = QueryAnswer::decode(answer).map_err(|_| WRONG_ANSWER)?;
        self.coordinator
            .reported
            .fetch_max(answer.applied_index, Ordering::Relaxed);
        match answer.answer.ok_or(WRONG_ANSWER)? {
            Answer::Refused(refusal) => Err(PeerError::Refused {
                node,
                error: decode_refusal(&refusal),
            }),
            answer => Ok(answer),
        }
    }
}

impl Coordinator {
    /// Another node, for a question that is about no share.
    pub(crate) fn peer<'a>(
        &'a self,
        node: NodeId,
        tenant: &'a TenantId,
        deadline: Instant,
    ) -> Peer<'a> {
        Peer {
            coordinator: self,
            node,
            tenant,
            share: Share::default(),
            deadline,
        }
    }

    pub(crate) async fn ask<Q: ClusterQuery>(
        &self,
        query: &Q,
        (node, share): (NodeId, Share),
        deadline: Instant,
    ) -> Result<Part<Q::Value>, PeerError> {
        if node != self.parts.node {
            return query
                .ask(&Peer {
                    share,
                    ..self.peer(node, query.tenant(), deadline)
                })
                .await;
        }
        Ok(read_in_sync(
            self.local(),
            (node, &self.parts.cluster),
            (query, share),
            deadline,
        )
        .await?)
    }
}

/// Reads a share of this node early enough for the answer to arrive by the deadline.
///
/// A replica that has left its shard meanwhile may have discarded open traces before they were listed.
pub(crate) async fn read_in_sync<R: Reading>(
    local: &QueryPort,
    (node, cluster): (NodeId, &watch::Receiver<Arc<ClusterState>>),
    (reading, share): (&R, Share),
    deadline: Instant,
) -> Result<Part<R::Value>, PortError> {
    let live = share.part.live.clone();
    let check = || {
        let state = cluster.borrow();
        let behind = live.iter().find(|shard| {
            state
                .shard(*shard)
                .is_none_or(|record| !record.isr.contains(&node))
        });
        behind.map_or(Ok(()), |shard| {
            Err(not_member(&format!(
                "its replica of shard {} is not in sync",
                shard.0
            )))
        })
    };
    check()?;
    let part = local
        .read(
            reading,
            share,
            Instant::now() + Duration::from_millis(answer_ms(deadline)),
        )
        .await?;
    check().map(|()| part)
}

pub(crate) fn not_member(reason: &str) -> PortError {
    PortError::unavailable("not_member", reason, HOLDERS_RETRY_MS)
}

/// How many milliseconds a node gets to answer, so that the response is here in time.
pub(crate) fn answer_ms(deadline: Instant) -> u64 {
    let left = deadline.saturating_duration_since(Instant::now());
    let margin = (left / 10).min(Duration::from_millis(ANSWER_MARGIN_MS));
    u64::try_from(left.saturating_sub(margin).as_millis()).unwrap_or(u64::MAX)
}
