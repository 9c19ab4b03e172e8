//! Typed calls between members, on both sides. The type of a request names its service and its answer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use spandrel_link::{Caller, IncomingCall, LinkClass, PeerHandler, PeerService};
use spandrel_model::ids::NodeId;
use spandrel_runtime::{Shared, wire};
use tokio::sync::oneshot;

use super::Member;

/// The refusal of a request without a body.
pub(crate) const UNKNOWN_REQUEST: &str = "it does not know the request";

/// The request of a service.
pub(crate) trait PeerRequest: Message + Default + 'static {
    /// A request without a result gets the default, which has no bytes.
    type Answer: Message + Default;
    const SERVICE: PeerService;
    const CLASS: LinkClass;
    /// What the service is about, for messages and for the names of jobs.
    const SUBJECT: &'static str;
}

macro_rules! services {
    ($($request:ident -> $answer:ident: $service:ident, $class:ident, $subject:literal;)*) => {$(
        impl PeerRequest for wire::$request {
            type Answer = wire::$answer;
            const SERVICE: PeerService = PeerService::$service;
            const CLASS: LinkClass = LinkClass::$class;
            const SUBJECT: &'static str = $subject;
        }
    )*};
}

services! {
    TenantsRequest -> TenantsAnswer: Tenants, Bulk, "limits of tenants";
    ColdRequest -> ColdAnswer: Cold, Control, "cold tier";
    CountsRequest -> CountsPart: Counts, Bulk, "counts";
    FlowsRequest -> KeepLinkedAnswer: Flows, Bulk, "linker";
    DryRunCall -> DryRunReply: DryRuns, Bulk, "dry runs";
}

/// An answer, or the reason why there is none.
pub(crate) type Answered<Request> = Result<<Request as PeerRequest>::Answer, String>;

/// Answers the requests of one service. Each runs as a job, so they may end in any order.
pub(crate) trait Serves<Request: PeerRequest>: Send + Sync + 'static {
    fn reply(
        &self,
        asker: &Asker,
        request: Request,
    ) -> impl Future<Output = Answered<Request>> + Send;
}

/// The member that has sent a request.
pub(crate) struct Asker {
    pub(crate) node: NodeId,
    reply: oneshot::Sender<Result<Bytes, String>>,
}

impl Asker {
    pub(crate) fn is_waiting(&self) -> bool {
        !self.reply.is_closed()
    }
}

impl Member {
    /// Asks another member, and waits for at most `limit_ms`.
    pub(crate) async fn call<R: PeerRequest>(
        &self,
        node: NodeId,
        request: &R,
        limit_ms: u64,
    ) -> Answered<R> {
        let (request, deadline) = (
            request.encode_to_vec().into(),
            Duration::from_millis(limit_ms),
        );
        let answer = self
            .link
            .call(node, R::SERVICE, R::CLASS, request, deadline)
            .await
            .map_err(|error| {
                tracing::debug!(%error, subject = R::SUBJECT, "a member did not answer");
                error.to_string()
            })?;
        R::Answer::decode(answer).map_err(|error| format!("its answer cannot be read: {error}"))
    }

    /// Asks all other members at once.
    pub(crate) async fn call_all<R: PeerRequest>(
        &self,
        request: &R,
        limit_ms: u64,
    ) -> Vec<(NodeId, Answered<R>)> {
        let mut nodes = Vec::from_iter(self.settings.state().nodes.keys().copied());
        nodes.retain(|node| *node != self.node());
        let calls = Vec::from_iter(nodes.iter().map(|node| self.call(*node, request, limit_ms)));
        nodes.into_iter().zip(join_all(calls).await).collect()
    }

    /// The other members that are connected.
    pub(crate) fn connected(&self) -> Vec<NodeId> {
        let peers = Arc::clone(&self.link.peers().borrow());
        let serving = peers.iter().filter(|(_, peer)| peer.connected);
        serving.map(|(node, _)| *node).collect()
    }

    /// From now on, `server` answers the other members.
    pub(crate) fn serve<R: PeerRequest>(&self, shared: &Arc<Shared>, server: impl Serves<R>) {
        let (shared, server) = (Arc::clone(shared), Arc::new(server));
        let deliver = move |IncomingCall {
                                from,
                                request,
                                reply,
                                ..
                            }| {
            let (Caller::Node(node), Ok(request)) = (from, R::decode(request)) else {
                let _ = reply.send(Err(
                    "the request cannot be read, or is not from a member".to_owned()
                ));
                return;
            };
            let (server, asker) = (Arc::clone(&server), Asker { node, reply });
            shared.spawn_job(R::SUBJECT, async move {
                let answer = server.reply(&asker, request).await;
                let _ = asker
                    .reply
                    .send(answer.map(|answer| answer.encode_to_vec().into()));
            });
        };
        self.router.set(R::SERVICE, Arc::new(Handler(deliver)));
    }
}

struct Handler<F>(F);

impl<F: Fn(IncomingCall) + Send + Sync + 'static> PeerHandler for Handler<F> {
    fn deliver(&self, call: IncomingCall) {
        self.0(call);
    }
}
