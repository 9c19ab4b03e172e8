//! Opens outgoing connections, accepts incoming ones, and runs the session of each.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse, FusedFuture};
use parking_lot::Mutex;
use ractor::{Actor, ActorRef};
use ractor_cluster::NodeServerMessage;
use rand::{Rng, RngExt};
use rand_chacha::ChaCha20Rng;
use spandrel_model::ids::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

use super::driver::Driver;
use super::frames::FrameTransport;
use super::outbox::Wire;
use super::reasons::EndReason;
use super::supervisor::{RootMessage, SessionSupervisor, SupervisorArguments};
use super::{Session, SessionFacts};
use crate::hub::dispatcher::Dispatcher;
use crate::hub::peer_table::NodeIdentity;
use crate::keys::{Credential, Key, Keys, Side};
use crate::limits::{LINK_END_MS, LINK_HANDSHAKE_MS, MAX_LINK_PROOFS, MAX_LINK_UNVERIFIED};
use crate::protocol::hello::{
    Accepted, Hello, HelloAnswer, OtherProtocol, Purpose, Token, write_message,
};
use crate::transport::streams::{Incoming, LinkStream, Streams, host_of};
use crate::{LinkError, OTHER_PROTOCOL_ADVICE, PROTOCOL, meters};

/// Numbers the sessions of the process: ractor_cluster identifies remote actors by them, process-wide.
static NEXT_SESSION: AtomicU64 = AtomicU64::new(1);

/// The state that all connections of a [`Hub`](crate::Hub) share.
pub(crate) struct Connector {
    pub(crate) dispatcher: Arc<Dispatcher>,
    /// `None` once the links were stopped, so that the listener is closed.
    pub(crate) streams: Mutex<Option<Arc<dyn Streams>>>,
    pub(crate) keys: Arc<dyn Keys>,
    pub(crate) root: ActorRef<RootMessage>,
    /// Actor id of the gateway.
    pub(crate) gateway: u64,
    /// The address that this node advertises.
    pub(crate) address: String,
    pub(crate) boot: u64,
    pub(crate) random: Mutex<ChaCha20Rng>,
    pub(crate) sequence: AtomicU64,
    pub(crate) unverified: Arc<Semaphore>,
}

/// A connection that did not become a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ConnectError {
    /// The other node was not reached, or is not the expected one.
    Failed(String),
    /// The other node refused the connection.
    Refused(String),
    /// The other node speaks this protocol.
    OtherProtocol(u16),
    /// The other node accepts none of this node's keys.
    NoCommonKey,
}

impl std::fmt::Display for ConnectError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Failed(reason) => f.write_str(reason),
            Self::Refused(reason) => write!(f, "the node refused the connection: {reason}"),
            Self::OtherProtocol(theirs) => LinkError::OtherProtocol(*theirs).fmt(f),
            Self::NoCommonKey => LinkError::NoCommonKey.fmt(f),
        }
    }
}

/// A connection whose handshake is complete.
pub(crate) struct Connection {
    pub(crate) stream: LinkStream,
    pub(crate) facts: SessionFacts,
    pub(crate) dialled: bool,
    /// Held by an incoming connection until its node is known to be a member.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
}

impl Connector {
    /// The limit for incoming connections whose node is not known to be a member.
    pub(crate) fn unverified() -> Arc<Semaphore> {
        Arc::new(Semaphore::new(MAX_LINK_UNVERIFIED))
    }

    pub(crate) fn streams(&self) -> Option<Arc<dyn Streams>> {
        let streams = self.streams.lock();
        streams.clone()
    }

    pub(crate) fn identity(&self) -> Option<NodeIdentity> {
        self.dispatcher.peer_table.lock().identity
    }

    fn token(&self) -> Token {
        let mut bytes = [0; 16];
        let mut random = self.random.lock();
        random.fill_bytes(&mut bytes);
        Token(bytes)
    }

    /// Shortens a pause by up to a quarter, so that nodes do not dial at the same moment.
    pub(crate) fn jittered(&self, pause: Duration) -> Duration {
        let mut random = self.random.lock();
        pause.mul_f64(random.random_range(0.75..=1.0))
    }

    /// Connects to an address and returns the session once it can carry calls.
    pub(crate) async fn open(
        self: &Arc<Self>,
        address: &str,
        to: Option<NodeId>,
        purpose: Purpose,
    ) -> Result<Arc<Session>, ConnectError> {
        let limit = Duration::from_millis(LINK_HANDSHAKE_MS);
        let connection = timeout(limit, self.dial_handshake(address, to, purpose)).await;
        let connection = connection.map_err(|_| {
            ConnectError::Failed(format!(
                "no connection with {address} within {LINK_HANDSHAKE_MS} ms"
            ))
        })??;
        let (ready, session) = oneshot::channel();
        // A separate task, because the session must be closed properly even if the caller goes away.
        self.dispatcher
            .tasks
            .spawn(Arc::clone(self).run(connection, Some(ready)));
        let failed = || ConnectError::Failed(format!("the session with {address} did not begin"));
        session.await.map_err(|_| failed())
    }

    async fn dial_handshake(
        &self,
        address: &str,
        to: Option<NodeId>,
        purpose: Purpose,
    ) -> Result<Connection, ConnectError> {
        let failed = |reason: String| ConnectError::Failed(reason);
        let streams = self
            .streams()
            .ok_or_else(|| failed("the links are stopped".to_owned()))?;
        let unreachable = |error: std::io::Error| match error.downcast() {
            Ok(OtherProtocol(theirs)) => ConnectError::OtherProtocol(theirs),
            Err(error) => failed(format!("{address}: {error}")),
        };
        let mut stream = streams.dial(address).await.map_err(unreachable)?;
        let identity = self.identity();
        let own_token = self.token();
        let mut offered = self.keys.offered(address);
        offered.retain(|key| suffices(key, identity.map(|identity| identity.node)));
        offered.truncate(MAX_LINK_PROOFS);
        let binding = stream.binding;
        let proofs = offered
            .iter()
            .map(|key| key.prove(Side::Dialling, &binding));
        let hello = Hello {
            purpose,
            cluster_id: identity.map_or(0, |identity| identity.cluster_id),
            node: identity.map(|identity| identity.node),
            to,
            boot: self.boot,
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            token: own_token,
            gateway: self.gateway,
            address: self.address.clone(),
            proofs: proofs.collect(),
        };
        let written = write_message(&mut stream.writer, &hello.encode()).await;
        written.map_err(unreachable)?;
        let answer = HelloAnswer::read(&mut stream.reader).await;
        let accepted = match answer.map_err(unreachable)? {
            Err(OtherProtocol(theirs)) => return Err(ConnectError::OtherProtocol(theirs)),
            Ok(HelloAnswer::Refused { reason }) => return Err(ConnectError::Refused(reason)),
            Ok(HelloAnswer::NoCommonKey) => return Err(ConnectError::NoCommonKey),
            Ok(HelloAnswer::Accepted(accepted)) => accepted,
        };
        let is_proved = |key: &&Key| key.is_proved(&[accepted.proof], Side::Accepting, &binding);
        let key = offered
            .iter()
            .find(is_proved)
            .ok_or_else(|| failed(format!("{address} has proved none of this node's secrets")))?;
        check_accepted(&accepted, &hello).map_err(failed)?;
        Ok(Connection {
            facts: SessionFacts {
                purpose,
                peer: Some(accepted.node),
                credential: key.credential,
                boot: accepted.boot,
                by_lower: hello.node.is_some_and(|own| own < accepted.node),
                sequence: hello.sequence,
                own_token,
                their_token: accepted.token,
                gateway: accepted.gateway,
            },
            stream,
            dialled: true,
            permit: None,
        })
    }

    /// Accepts a connection that another node opened, and runs its session.
    pub(crate) async fn accept(self: Arc<Self>, incoming: Incoming, permit: OwnedSemaphorePermit) {
        let limit = Duration::from_millis(LINK_HANDSHAKE_MS);
        match timeout(limit, self.accept_handshake(incoming)).await {
            Ok(Ok(mut connection)) => {
                connection.permit = Some(permit);
                self.run(connection, None).await;
            }
            Ok(Err(reason)) => {
                meters::connection_refused();
                // A node that is still starting refuses every connection.
                if self.dispatcher.peer_table.lock().identity.is_some() {
                    tracing::warn!(%reason, "incoming connection refused");
                }
            }
            Err(_) => meters::connection_refused(),
        }
    }

    async fn accept_handshake(&self, incoming: Incoming) -> Result<Connection, String> {
        let mut stream = incoming.await.map_err(|error| error.to_string())?;
        let from = stream.peer.clone();
        let broken = |error: std::io::Error| format!("{from}: {error}");
        let hello = Hello::read(&mut stream.reader).await.map_err(broken)?;
        let checked = self.admit(hello, &stream);
        let answer = match &checked {
            Ok((_, accepted, _)) => HelloAnswer::Accepted(accepted.clone()),
            Err(None) => HelloAnswer::NoCommonKey,
            Err(Some(reason)) => HelloAnswer::Refused {
                reason: reason.clone(),
            },
        };
        let written = write_message(&mut stream.writer, &answer.encode()).await;
        written.map_err(broken)?;
        let (hello, accepted, credential) = checked.map_err(|reason| {
            let no_key = "the caller has no valid secret or join token";
            format!("{from}: {}", reason.as_deref().unwrap_or(no_key))
        })?;
        Ok(Connection {
            stream,
            facts: SessionFacts {
                purpose: hello.purpose,
                peer: hello.node,
                credential,
                boot: hello.boot,
                by_lower: hello.node.is_some_and(|node| node < accepted.node),
                sequence: hello.sequence,
                own_token: accepted.token,
                their_token: hello.token,
                gateway: hello.gateway,
            },
            dialled: false,
            permit: None,
        })
    }

    /// Decides whether the caller may open this connection. A caller without a valid key gets no reason.
    fn admit(
        &self,
        hello: Result<Hello, OtherProtocol>,
        stream: &LinkStream,
    ) -> Result<(Hello, Accepted, Credential), Option<String>> {
        let hello = hello.map_err(|OtherProtocol(theirs)| {
            format!("this node speaks protocol {PROTOCOL} and the caller {theirs}: {OTHER_PROTOCOL_ADVICE}")
        })?;
        let identity = self
            .identity()
            .ok_or_else(|| "this node has not joined a cluster yet".to_owned())?;
        let is_proved = |key: &Key| {
            suffices(key, hello.node)
                && key.is_proved(&hello.proofs, Side::Dialling, &stream.binding)
        };
        let key = self
            .keys
            .accepted()
            .into_iter()
            .find(is_proved)
            .ok_or(None)?;
        self.check_hello(&hello, identity, stream)?;
        let accepted = Accepted {
            cluster_id: identity.cluster_id,
            node: identity.node,
            boot: self.boot,
            token: self.token(),
            gateway: self.gateway,
            proof: key.prove(Side::Accepting, &stream.binding),
        };
        Ok((hello, accepted, key.credential))
    }

    /// Checks who the caller says that it is.
    fn check_hello(
        &self,
        hello: &Hello,
        identity: NodeIdentity,
        stream: &LinkStream,
    ) -> Result<(), String> {
        let peer_table = self.dispatcher.peer_table.lock();
        if let Some(reason) = &peer_table.isolation {
            return Err(format!("node {} is isolated: {reason}", identity.node.0));
        }
        let joins = hello.node.is_none() && hello.purpose == Purpose::SingleCall;
        if hello.node.is_none() && !joins {
            return Err("a session of members needs a node id".to_owned());
        }
        if hello.cluster_id != identity.cluster_id && !(joins && hello.cluster_id == 0) {
            let (theirs, ours) = (hello.cluster_id, identity.cluster_id);
            return Err(format!(
                "this node is of cluster {ours:016x}, the caller of {theirs:016x}"
            ));
        }
        if let Some(to) = hello.to.filter(|to| *to != identity.node) {
            let own = identity.node.0;
            return Err(format!("this is node {own}, not node {}", to.0));
        }
        if hello.node == Some(identity.node) {
            return Err(format!("node {} is this node itself", identity.node.0));
        }
        if let Some(node) = hello.node.filter(|node| peer_table.is_removed(*node)) {
            return Err(format!("node {} was removed from the cluster", node.0));
        }
        if let Some(certificate) = &stream.certificate {
            // A member is checked against its address in the settings, not against the address that it claims.
            let known = hello.node.and_then(|node| peer_table.address(node));
            let host = host_of(known.unwrap_or(&hello.address));
            if !certificate.names_host(host) {
                let advice = if host == host_of(&hello.address) {
                    ""
                } else {
                    ": a node that moves needs a certificate for its old host and its new one"
                };
                return Err(format!(
                    "the certificate does not name the host `{host}`{advice}"
                ));
            }
        }
        Ok(())
    }

    /// Runs a session from the end of its handshake until it is closed.
    async fn run(
        self: Arc<Self>,
        connection: Connection,
        ready: Option<oneshot::Sender<Arc<Session>>>,
    ) {
        let Connection {
            stream,
            facts,
            dialled,
            permit,
        } = connection;
        let from = stream.peer.clone();
        let (session, abandoned) = Session::new(facts.clone());
        if !self.dispatcher.peer_table.lock().add_session(&session) {
            return;
        }
        let started = if facts.uses_frames() {
            Some((self.start_frame_transport(stream, &session), Ok(())))
        } else {
            self.start_actor_transport(stream, &session, dialled).await
        };
        let Some((mut transport, started)) = started else {
            self.dispatcher.peer_table.lock().remove_session(&session);
            return;
        };
        let reason = match started {
            Err(reason) => reason,
            Ok(()) if self.dispatcher.activate(&session) => {
                let driver = Driver {
                    dispatcher: &self.dispatcher,
                    session: &session,
                    from: &from,
                    dialled,
                };
                let ended = &mut transport.ended;
                driver.run(ended, abandoned, ready, permit).await
            }
            Ok(()) => EndReason::NotPreferred,
        };
        session.end();
        self.dispatcher
            .peer_table
            .lock()
            .deactivate(&session, reason);
        self.dispatcher.announce();
        let limit = Duration::from_millis(LINK_END_MS);
        let is_late =
            !transport.ended.is_terminated() && timeout(limit, &mut transport.ended).await.is_err();
        if let (true, Some(supervisor)) = (is_late, transport.supervisor) {
            supervisor.kill();
        }
        self.dispatcher.peer_table.lock().remove_session(&session);
        self.dispatcher.announce();
    }
}

/// Completes when the transport of a session has stopped.
pub(crate) type TransportEnd = Fuse<BoxFuture<'static, ()>>;

/// The running transport of a session.
struct Transport {
    ended: TransportEnd,
    /// `None` if the session uses its own frames instead of ractor_cluster.
    supervisor: Option<ActorRef<NodeServerMessage>>,
}

impl Connector {
    fn start_frame_transport(&self, stream: LinkStream, session: &Session) -> Transport {
        let (transport, sender) = FrameTransport::new();
        // Before the first incoming call: that call activates the session, and outgoing calls then use it.
        session.outbox.open(Wire::Frames(sender));
        let (runs, ended) = oneshot::channel::<()>();
        let (monitor, dispatcher) = (Arc::clone(&session.monitor), Arc::clone(&self.dispatcher));
        self.dispatcher.tasks.spawn(async move {
            transport.run(stream, monitor, dispatcher).await;
            drop(runs);
        });
        Transport {
            ended: ended.map(drop).boxed().fuse(),
            supervisor: None,
        }
    }

    /// Returns once the session can carry calls, or with the reason why it cannot. `None` when the node is stopping.
    async fn start_actor_transport(
        &self,
        stream: LinkStream,
        session: &Session,
        dialled: bool,
    ) -> Option<(Transport, Result<(), EndReason>)> {
        let facts = &session.facts;
        let tokens = if dialled {
            (facts.own_token, facts.their_token)
        } else {
            (facts.their_token, facts.own_token)
        };
        let (proxy, gateway) = oneshot::channel();
        let arguments = SupervisorArguments {
            stream,
            monitor: Arc::clone(&session.monitor),
            number: NEXT_SESSION.fetch_add(1, Ordering::Relaxed),
            dialled,
            tokens,
            gateway: facts.gateway,
            ready: proxy,
        };
        let started =
            Actor::spawn_linked(None, SessionSupervisor, arguments, self.root.get_cell()).await;
        let (supervisor, ended) = started.ok()?;
        let transport = Transport {
            ended: ended.map(drop).boxed().fuse(),
            supervisor: Some(supervisor),
        };
        let limit = Duration::from_millis(LINK_HANDSHAKE_MS);
        let ready = match timeout(limit, gateway).await {
            Ok(Ok(gateway)) => {
                session.outbox.open(Wire::Gateway(gateway));
                Ok(())
            }
            Ok(Err(_)) => Err(EndReason::Closed),
            Err(_) => Err(EndReason::NotReady),
        };
        Some((transport, ready))
    }
}

/// Whether a key is enough for a connection that this node dials; `None` is a node that joins.
fn suffices(key: &Key, dialling: Option<NodeId>) -> bool {
    dialling.is_none() || key.credential == Credential::LinkSecret
}

/// Checks that the node that accepted the connection is the expected one.
fn check_accepted(accepted: &Accepted, hello: &Hello) -> Result<(), String> {
    if hello.cluster_id != 0 && accepted.cluster_id != hello.cluster_id {
        return Err(format!("it is of cluster {:016x}", accepted.cluster_id));
    }
    if hello.to.is_some_and(|to| to != accepted.node) {
        return Err(format!("it answers as node {}", accepted.node.0));
    }
    Ok(())
}
