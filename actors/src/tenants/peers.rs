//! Asks other nodes about tenants.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use spandrel_link::{LinkClass, PeerService};
use spandrel_model::ids::NodeId;
use spandrel_runtime::wire;
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use crate::limits::DESCRIBE_MS;
use crate::membership::Member;

/// The other nodes of the cluster.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) member: Member,
}

impl Peers {
    /// Asks one node; `None` if it does not answer in time.
    pub(super) async fn ask(&self, node: NodeId, request: Request) -> Option<Answer> {
        let request = wire::TenantsRequest {
            body: Some(request),
        };
        let request = Bytes::from(request.encode_to_vec());
        let (service, deadline) = (PeerService::Tenants, Duration::from_millis(DESCRIBE_MS));
        let link = &self.member.link;
        let called = link.call(node, service, LinkClass::Bulk, request, deadline);
        let answer = tokio::time::timeout(deadline, called).await.ok()?.ok()?;
        wire::TenantsAnswer::decode(answer).ok()?.body
    }

    /// The number of a node's lost blocks with data that no other node has.
    pub(crate) async fn lost_blocks(&self, node: NodeId) -> Option<u64> {
        match self
            .ask(node, Request::LostBlocks(wire::LostBlocksRequest {}))
            .await?
        {
            Answer::LostBlocks(blocks) => Some(blocks),
            _ => None,
        }
    }

    /// Asks all other nodes at once. Also returns those that did not answer.
    pub(crate) async fn ask_all(&self, request: &Request) -> (Vec<Answer>, Vec<NodeId>) {
        let state = self.member.settings.state();
        let others = state.nodes.keys();
        let others = others.filter(|node| **node != self.member.node());
        let asked = others.map(async |node| (*node, self.ask(*node, request.clone()).await));
        let (mut answers, mut silent) = (Vec::new(), Vec::new());
        for (node, answer) in join_all(asked).await {
            match answer {
                Some(answer) => answers.push(answer),
                None => silent.push(node),
            }
        }
        (answers, silent)
    }
}
