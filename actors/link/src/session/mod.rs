//! One session with another node, from the end of its handshake until it is closed.
//!
//! The other files open it, keep it alive and carry its calls.

pub(crate) mod connector;
pub(crate) mod driver;
pub(crate) mod frames;
pub(crate) mod outbox;
pub(crate) mod reasons;
pub(crate) mod supervisor;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use spandrel_model::ids::NodeId;
use tokio::sync::mpsc;

use super::{Caller, Credential, LinkClass, MAX_LINK_MESSAGE_BYTES, PeerService};
use crate::protocol::envelope::{Answer, CallKind, Header};
use crate::protocol::hello::{Purpose, Token};
use crate::transport::stream_monitor::StreamMonitor;
use outbox::{Credit, Outbox, Outgoing, Ticket};

/// The result of a handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SessionFacts {
    pub(crate) purpose: Purpose,
    /// The other node; `None` while it joins.
    pub(crate) peer: Option<NodeId>,
    /// The kind of the key that both sides have proved.
    pub(crate) credential: Credential,
    /// Counts the starts of the other node's data directory.
    pub(crate) boot: u64,
    /// Whether the node with the lower id opened the connection.
    pub(crate) by_lower: bool,
    /// Counts the connections of the node that opened it.
    pub(crate) sequence: u64,
    /// The token of incoming calls.
    pub(crate) own_token: Token,
    /// The token of outgoing calls.
    pub(crate) their_token: Token,
    /// Actor id of the other node's gateway.
    pub(crate) gateway: u64,
}

impl SessionFacts {
    /// Decides which of two sessions with one node and of one class stays. Both sides must choose the same one: the
    /// session with the newer process of the peer, then the one that the lower id opened, then the later one.
    pub(crate) fn is_preferred_to(&self, other: &Self) -> bool {
        let rank = |facts: &Self| (facts.boot, facts.by_lower, facts.sequence);
        rank(self) > rank(other)
    }

    /// Whether the session uses its own frames instead of ractor_cluster.
    pub(crate) fn uses_frames(&self) -> bool {
        self.purpose == Purpose::Member(LinkClass::Bulk)
    }
}

/// Why a call got no response; becomes a [`LinkError`](super::LinkError) that names the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The other node has certainly not received the call.
    Unsent(String),
    /// The other node may have received the call.
    NoAnswer(String),
    /// The other node refused the call.
    Refused(String),
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) facts: SessionFacts,
    pub(crate) monitor: Arc<StreamMonitor>,
    pub(crate) outbox: Outbox,
    ended: AtomicBool,
    /// Cost of the peer's calls that are not answered yet.
    received: Mutex<usize>,
    /// Receives calls whose callers went away while their credit is in use. Unbounded, but each entry holds credit.
    abandoned: mpsc::UnboundedSender<Ticket>,
}

impl Session {
    /// Also returns the calls that the session's driver takes over from callers that went away.
    pub(crate) fn new(facts: SessionFacts) -> (Arc<Self>, mpsc::UnboundedReceiver<Ticket>) {
        let (abandoned, taken_over) = mpsc::unbounded_channel();
        let session = Self {
            outbox: Outbox::new(facts.purpose.class()),
            facts,
            monitor: StreamMonitor::new(),
            ended: AtomicBool::new(false),
            received: Mutex::new(0),
            abandoned,
        };
        (Arc::new(session), taken_over)
    }

    /// Closes the stream. Requests that wait for credit are not sent, and requests that were sent get no response.
    pub(crate) fn end(&self) {
        self.ended.store(true, Ordering::Release);
        self.outbox.close();
        self.monitor.close();
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    pub(crate) fn class(&self) -> LinkClass {
        self.facts.purpose.class()
    }

    pub(crate) fn caller(&self) -> Caller {
        let joining = Caller::Joining(self.facts.credential);
        self.facts.peer.map_or(joining, Caller::Node)
    }

    /// Calls the other node. The request takes its place in the order when this future is first polled.
    pub(crate) async fn call(
        self: &Arc<Self>,
        service: PeerService,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, Failure> {
        let message = Outgoing {
            header: self.header(CallKind::Service(service, deadline)),
            payload: request,
        };
        let ticket = self.outbox.submit(message);
        let ticket = ticket.map_err(|reason| Failure::Unsent(reason.to_owned()))?;
        let mut pending = Pending {
            session: self,
            ticket: Some(ticket),
        };
        let Ok(answer) = tokio::time::timeout(deadline, pending.answer()).await else {
            let after = format!("within {} ms", deadline.as_millis());
            return Err(if pending.give_up() {
                Failure::NoAnswer(format!("none {after}"))
            } else {
                Failure::Unsent(format!("no credit {after}"))
            });
        };
        let reason = match answer?.and_then(Answer::decode) {
            Some(Answer::Done(bytes)) => return Ok(bytes),
            Some(Answer::Refused(reason)) => return Err(Failure::Refused(reason)),
            Some(Answer::Late) => {
                format!("its service gave none within {} ms", deadline.as_millis())
            }
            Some(Answer::Stopping) => "the node is stopping".to_owned(),
            Some(Answer::TooLarge) => {
                format!("its answer is over the limit of {MAX_LINK_MESSAGE_BYTES} bytes")
            }
            None => "its answer is malformed".to_owned(),
        };
        Err(Failure::NoAnswer(reason))
    }

    pub(crate) fn ping(&self) -> Outgoing {
        Outgoing {
            header: self.header(CallKind::Ping),
            payload: Bytes::new(),
        }
    }

    fn header(&self, kind: CallKind) -> Vec<u8> {
        let token = self.facts.their_token;
        Header { kind, token }.encode()
    }

    /// Takes credit for an incoming call; `None` when the peer exceeds it.
    pub(crate) fn receive(self: &Arc<Self>, bytes: usize) -> Option<Received> {
        let credit = Credit::of(self.class());
        let cost = credit.cost(bytes);
        let mut used = self.received.lock();
        credit.fits(*used, cost).then(|| {
            *used += cost;
            Received {
                session: Arc::clone(self),
                cost,
            }
        })
    }
}

/// The credit of an incoming call. Returned before the response is sent, so that the receiver never counts more than
/// the sender.
#[derive(Debug)]
pub(crate) struct Received {
    session: Arc<Session>,
    cost: usize,
}

impl Drop for Received {
    fn drop(&mut self) {
        let received = &self.session.received;
        *received.lock() -= self.cost;
    }
}

/// A call that waits for its response. If it is dropped early, the session's driver takes over its credit.
struct Pending<'a> {
    session: &'a Session,
    ticket: Option<Ticket>,
}

impl Pending<'_> {
    /// Waits for the response and returns the credit.
    async fn answer(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        let Some(ticket) = &mut self.ticket else {
            return Ok(None);
        };
        let answer = (&mut ticket.answer).await;
        let (sent, cost) = (ticket.sent(), ticket.cost);
        self.ticket = None;
        match (answer, sent) {
            (Ok(bytes), _) => {
                self.session.outbox.release(cost);
                Ok(Some(bytes))
            }
            (Err(_), true) => Err(Failure::NoAnswer("the session has ended".to_owned())),
            (Err(_), false) => Err(Failure::Unsent("the session has ended".to_owned())),
        }
    }

    /// Stops waiting; true when the other node may have received the request.
    fn give_up(&mut self) -> bool {
        let Some(ticket) = self.ticket.take() else {
            return true;
        };
        if self.session.outbox.withdraw(&ticket) || !ticket.sent() {
            return false;
        }
        // Fails once the session has ended: its credit no longer matters.
        let _ = self.session.abandoned.send(ticket);
        true
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.give_up();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{LINK_CONTROL_CALL_BYTES, LINK_CONTROL_CREDIT_BYTES};

    #[test]
    fn calls_beyond_the_credit_are_refused() {
        let (session, _abandoned) = Session::new(SessionFacts {
            credential: Credential::LinkSecret,
            purpose: Purpose::Member(LinkClass::Control),
            peer: Some(NodeId(2)),
            boot: 1,
            by_lower: true,
            sequence: 1,
            own_token: Token([1; 16]),
            their_token: Token([2; 16]),
            gateway: 1,
        });
        let most = LINK_CONTROL_CREDIT_BYTES / LINK_CONTROL_CALL_BYTES;
        let mut held: Vec<_> = (0..most).map_while(|_| session.receive(1)).collect();
        assert_eq!(held.len(), most);
        assert!(session.receive(1).is_none());
        held.pop();
        assert!(session.receive(1).is_some());
    }
}
