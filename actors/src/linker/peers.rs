//! The calls between linkers, on both sides.

use std::sync::Arc;
use std::time::Duration;

use ractor::ActorRef;
use spandrel_assembler::LinkedKeep;
use spandrel_model::ids::{NodeId, TenantId, TraceId};
use spandrel_query::Coordinator;
use spandrel_runtime::Shared;
use spandrel_runtime::wire::flows_request::Body;
use spandrel_runtime::wire::{FlowNote, FlowNotes, FlowsRequest, KeepLinked, KeepLinkedAnswer};
use tokio::sync::{Semaphore, oneshot};

use super::LinkerMessage;
use super::note::{Note, decode_answer, decode_trace, encode_answer};
use crate::limits::{FLOW_NOTES_PER_CALL, LINKED_KEEPS_AT_ONCE, LINKER_CALL_MS};
use crate::membership::{Answered, Asker, Member, Serves};

/// Reaches the primaries of traces, and the linkers of other nodes.
pub(super) struct Peers {
    pub(super) shared: Arc<Shared>,
    pub(super) coordinator: Coordinator,
    member: Member,
    keeps: Semaphore,
}

impl Peers {
    pub(super) fn new(shared: Arc<Shared>, coordinator: Coordinator, member: Member) -> Self {
        Self {
            shared,
            coordinator,
            member,
            keeps: Semaphore::new(LINKED_KEEPS_AT_ONCE),
        }
    }

    /// Asks the primary of a trace to keep it; `None` if that gives no answer.
    pub(super) async fn keep(&self, tenant: &TenantId, trace_id: TraceId) -> Option<LinkedKeep> {
        let shard = self.shared.storage.shard(tenant, trace_id);
        let primary = self.member.settings.state().shard(shard)?.primary;
        if primary == self.shared.node {
            return self.keep_here(tenant, trace_id).await;
        }
        let request = Body::Keep(KeepLinked {
            tenant: tenant.to_string(),
            trace_id: trace_id.0.to_vec().into(),
        });
        decode_answer(self.call(primary, request).await?.outcome)
    }

    async fn keep_here(&self, tenant: &TenantId, trace_id: TraceId) -> Option<LinkedKeep> {
        let turn =
            tokio::time::timeout(Duration::from_millis(LINKER_CALL_MS), self.keeps.acquire());
        let _turn = turn.await.ok()?.ok()?;
        let kept = self.coordinator.keep_linked(tenant, trace_id).await;
        kept.inspect_err(|error| tracing::debug!(%error, "linked trace not kept"))
            .ok()
    }

    /// The other members that can be reached.
    pub(super) fn others(&self) -> Vec<NodeId> {
        self.member.connected()
    }

    /// Sends notes without waiting. They are lost if the node does not answer.
    pub(super) fn tell(self: &Arc<Self>, node: NodeId, announcements: &[Note], matches: &[Note]) {
        let encode = |notes: &[Note]| Vec::from_iter(notes.iter().map(Note::encode));
        let announcing = announcements
            .chunks(FLOW_NOTES_PER_CALL)
            .map(|notes| FlowNotes {
                announcements: encode(notes),
                ..FlowNotes::default()
            });
        let matching = matches.chunks(FLOW_NOTES_PER_CALL).map(|notes| FlowNotes {
            matches: encode(notes),
            ..FlowNotes::default()
        });
        for notes in announcing.chain(matching) {
            let peers = Arc::clone(self);
            self.shared.spawn_job("linker", async move {
                peers.call(node, Body::Notes(notes)).await;
            });
        }
    }

    async fn call(&self, node: NodeId, body: Body) -> Option<KeepLinkedAnswer> {
        let request = FlowsRequest { body: Some(body) };
        self.member.call(node, &request, LINKER_CALL_MS).await.ok()
    }
}

/// Answers the linkers of other nodes.
pub(super) struct FlowsServer {
    pub(super) peers: Arc<Peers>,
    pub(super) linker: ActorRef<LinkerMessage>,
}

impl Serves<FlowsRequest> for FlowsServer {
    async fn reply(&self, asker: &Asker, request: FlowsRequest) -> Answered<FlowsRequest> {
        let refusal = "the request is unknown, or this node cannot answer it now";
        answer(self, asker.node, request)
            .await
            .ok_or_else(|| refusal.to_owned())
    }
}

async fn answer(
    FlowsServer { peers, linker }: &FlowsServer,
    from: NodeId,
    request: FlowsRequest,
) -> Option<KeepLinkedAnswer> {
    match request.body? {
        Body::Keep(keep) => {
            let (tenant, trace_id) = decode_trace(&keep.tenant, &keep.trace_id)?;
            let outcome = encode_answer(peers.keep_here(&tenant, trace_id).await?);
            Some(KeepLinkedAnswer { outcome })
        }
        Body::Notes(notes) => {
            let decode = |notes: &[FlowNote]| {
                let notes = (notes.len() <= FLOW_NOTES_PER_CALL).then_some(notes)?;
                notes.iter().map(Note::decode).collect::<Option<Vec<_>>>()
            };
            // The call holds the link's credit until the linker has taken the notes.
            let (reply, taken) = oneshot::channel();
            let message = LinkerMessage::Notes {
                from,
                announcements: decode(&notes.announcements)?,
                matches: decode(&notes.matches)?,
                reply,
            };
            linker.cast(message).ok()?;
            taken.await.ok().map(|()| KeepLinkedAnswer::default())
        }
    }
}
