//! Dispatches incoming calls to the node's handler, and publishes which nodes can be reached.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ractor::RpcReplyPort;
use spandrel_model::ids::NodeId;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::peer_table::{Activation, PeerTable};
use super::tasks::Tasks;
use crate::meters;
use crate::protocol::envelope::{Answer, CallKind, Header};
use crate::session::frames::FrameReply;
use crate::session::reasons::CallRefusal;
use crate::session::{Received, Session};
use crate::{
    Caller, IncomingCall, LinkClass, MAX_LINK_MESSAGE_BYTES, PeerHandler, PeerService, Peers,
};

/// The way back for the response to a call.
pub(crate) enum ReplyTo {
    /// Through ractor_cluster.
    Gateway(RpcReplyPort<Vec<u8>>),
    /// Through the frames of a bulk session.
    Frames(FrameReply),
}

impl ReplyTo {
    fn send(self, answer: Answer) {
        let answer = answer.encode();
        match self {
            // Fails when the session has ended.
            Self::Gateway(port) => drop(port.send(answer)),
            Self::Frames(reply) => reply.send(answer),
        }
    }
}

/// See the module.
pub(crate) struct Dispatcher {
    pub(crate) peer_table: Mutex<PeerTable>,
    peers: watch::Sender<Peers>,
    /// Wakes the diallers.
    changed: watch::Sender<()>,
    pub(crate) tasks: Tasks,
    handler: Arc<dyn PeerHandler>,
    /// Held while a call is delivered, so that calls of an older session never follow those of its successor.
    order: Mutex<()>,
}

impl Dispatcher {
    pub(crate) fn new(peer_table: PeerTable, tasks: Tasks, handler: Arc<dyn PeerHandler>) -> Self {
        Self {
            peer_table: Mutex::new(peer_table),
            peers: watch::Sender::default(),
            changed: watch::Sender::default(),
            tasks,
            handler,
            order: Mutex::default(),
        }
    }

    pub(crate) fn peers(&self) -> watch::Receiver<Peers> {
        self.peers.subscribe()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Publishes which nodes can be reached and when they were last heard, if anything changed.
    pub(crate) fn publish(&self) {
        // Under the lock of the peer table, so that an older state never replaces a newer one.
        let peer_table = self.peer_table.lock();
        let peers = peer_table.peers();
        self.peers.send_if_modified(|published| {
            let changed = *published != peers;
            if changed {
                *published = peers;
            }
            changed
        });
    }

    /// Publishes the peers and wakes all tasks that wait for a change.
    pub(crate) fn announce(&self) {
        self.publish();
        self.changed.send_replace(());
    }

    /// Makes a session the active one for its node. False when it must end.
    pub(crate) fn activate(&self, session: &Arc<Session>) -> bool {
        let activation = self.peer_table.lock().activate(session, Instant::now());
        if activation == Activation::Activated {
            self.announce();
        }
        activation != Activation::Rejected
    }

    /// Handles an incoming call or ping without blocking.
    pub(crate) fn deliver(&self, header: &[u8], payload: Vec<u8>, reply: ReplyTo) {
        if let Err((reason, reply)) = self.take(header, payload, reply) {
            meters::call_refused(reason.label());
            reply.send(Answer::Refused(reason.to_string()));
        }
    }

    fn take(
        &self,
        header: &[u8],
        payload: Vec<u8>,
        reply: ReplyTo,
    ) -> Result<(), (CallRefusal, ReplyTo)> {
        let Some(header) = Header::decode(header) else {
            return Err((CallRefusal::Malformed, reply));
        };
        let session = self.peer_table.lock().session(header.token).cloned();
        let Some(session) = session else {
            return Err((CallRefusal::UnknownSession, reply));
        };
        let CallKind::Service(service, deadline) = header.kind else {
            reply.send(Answer::Done(Bytes::new()));
            return Ok(());
        };
        if payload.len() > MAX_LINK_MESSAGE_BYTES {
            return Err((CallRefusal::TooLarge, reply));
        }
        let _order = self.order.lock();
        // The other side may call before this side knows that the session is ready. Activating it here ends the older
        // session, whose remaining calls must not follow this one.
        if !self.activate(&session) {
            return Err((CallRefusal::Ended, reply));
        }
        let from = session.caller();
        if matches!(from, Caller::Joining(_)) && service != PeerService::Membership {
            return Err((CallRefusal::Joining, reply));
        }
        let Some(received) = session.receive(payload.len()) else {
            return Err((CallRefusal::Credit, reply));
        };
        let (answer, answered) = oneshot::channel();
        self.handler.deliver(IncomingCall {
            from,
            service,
            class: session.class(),
            request: Bytes::from(payload),
            reply: answer,
        });
        self.tasks
            .spawn(send_answer(answered, deadline, received, reply));
        Ok(())
    }

    pub(crate) fn end_all(&self) {
        let peer_table = self.peer_table.lock();
        peer_table.sessions().for_each(|session| session.end());
    }

    /// The active session with a node.
    pub(crate) fn route(&self, to: NodeId, class: LinkClass) -> Result<Arc<Session>, String> {
        self.peer_table.lock().route(to, class).cloned()
    }
}

/// Always responds to a call, because the caller's credit returns with the response.
async fn send_answer(
    answered: oneshot::Receiver<Result<Bytes, String>>,
    deadline: Duration,
    received: Received,
    reply: ReplyTo,
) {
    let answer = match tokio::time::timeout(deadline, answered).await {
        Ok(Ok(Ok(bytes))) if bytes.len() > MAX_LINK_MESSAGE_BYTES => {
            let bytes = bytes.len();
            tracing::error!(bytes, "response exceeds the message limit");
            Answer::TooLarge
        }
        Ok(Ok(Ok(bytes))) => Answer::Done(bytes),
        Ok(Ok(Err(reason))) => Answer::Refused(reason),
        Ok(Err(_)) => Answer::Stopping,
        Err(_) => Answer::Late,
    };
    drop(received);
    reply.send(answer);
}
