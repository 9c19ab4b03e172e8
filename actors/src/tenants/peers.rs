//! Asks other nodes about tenants.

use spandrel_model::cluster::Copying;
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
        self.member
            .call(node, &request, DESCRIBE_MS)
            .await
            .ok()?
            .body
    }

    /// The numbers of a node's lost blocks with data that no other node has and of its damaged ones, and the progress of its copies.
    pub(crate) async fn older_data(&self, node: NodeId) -> Option<(u64, u64, Option<Copying>)> {
        let request = Request::OlderData(wire::OlderDataRequest {});
        let Answer::OlderData(data) = self.ask(node, request).await? else {
            return None;
        };
        let copying = data.copying.map(|copying| Copying {
            is_move: copying.is_move,
            copied_bytes: copying.copied_bytes,
            percent: u8::try_from(copying.percent).unwrap_or(0),
            seconds_left: copying.seconds_left,
        });
        Some((data.lost_blocks, data.damaged_blocks, copying))
    }

    /// Asks all other nodes at once. Also returns those that did not answer.
    pub(super) async fn ask_all(&self, request: &Request) -> (Vec<Answer>, Vec<NodeId>) {
        let request = wire::TenantsRequest {
            body: Some(request.clone()),
        };
        let (mut answers, mut silent) = (Vec::new(), Vec::new());
        for (node, answer) in self.member.call_all(&request, DESCRIBE_MS).await {
            match answer.ok().and_then(|answer| answer.body) {
                Some(answer) => answers.push(answer),
                None => silent.push(node),
            }
        }
        (answers, silent)
    }
}
