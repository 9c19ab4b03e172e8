//! The links of one node. They use ractor_cluster, and frames of their own for bulk sessions. ractor_cluster's own
//! server is not used: it does not reconnect and does not notice a hung peer.
//!
//! One gateway actor serves all sessions. With one per session, any peer could address the gateways of the others.
//!
//! The other files keep a session open with each peer and dispatch incoming calls.

pub(crate) mod dialler;
pub(crate) mod dispatcher;
pub(crate) mod gateway;
#[cfg(test)]
mod hub_test;
pub(crate) mod peer_table;
#[cfg(test)]
mod peer_table_test;
pub(crate) mod tasks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use ractor::Actor;
use rand::SeedableRng;
use rand_chacha::ChaCha20Rng;
use spandrel_model::ids::NodeId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::session::{Failure, Session};
use super::{Link, LinkClass, LinkError, MAX_LINK_MESSAGE_BYTES, PeerHandler, PeerService, Peers};
use crate::limits::{LINK_END_MS, LINK_PING_MS, LINK_REDIAL_MIN_MS};
use crate::protocol::hello::Purpose;
use crate::session::connector::{ConnectError, Connector};
use crate::session::supervisor::Root;
use crate::transport::streams::Streams;
use crate::{Keys, meters};
use dialler::keep_connected;
use dispatcher::Dispatcher;
use gateway::Gateway;
use peer_table::{NodeIdentity, PeerTable};
use tasks::Tasks;

/// Options of [`Hub::start`].
pub struct HubOptions {
    /// This node; `None` for a node that joins, until [`Hub::set_identity`].
    pub identity: Option<NodeIdentity>,
    /// Counts the starts of the data directory.
    pub boot: u64,
    /// The address (`host:port`) at which other nodes reach this one. The settings contain it, and the node's
    /// certificate names its host.
    pub advertised: String,
    /// Opens and accepts the connections.
    pub streams: Arc<dyn Streams>,
    /// The secrets that both sides of each connection prove.
    pub keys: Arc<dyn Keys>,
    /// Random bytes from the operating system, for session tokens and the jitter of reconnects.
    pub seed: [u8; 32],
    /// Stops the process; called when a part of the Hub panicked.
    pub halt: Arc<dyn Fn(&str) + Send + Sync>,
}

impl std::fmt::Debug for HubOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HubOptions")
            .field("identity", &self.identity)
            .field("boot", &self.boot)
            .field("advertised", &self.advertised)
            .finish_non_exhaustive()
    }
}

/// The actors of a Hub cannot be started.
#[derive(Debug, thiserror::Error)]
#[error("the links between nodes cannot be started: {reason}")]
pub struct HubError {
    /// The reason, for people.
    pub reason: String,
}

/// The links of one node, see [`Link`]. A process may run several.
///
/// A call to a node that is not connected fails at once as unreachable; the caller decides whether to try again.
/// [`Link::peers`] is updated after each change, and every [`LINK_PING_MS`](crate::limits::LINK_PING_MS) while a peer
/// is connected, so that `last_heard` is never older than that.
pub struct Hub {
    connector: Arc<Connector>,
}

impl std::fmt::Debug for Hub {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hub")
            .field("identity", &self.connector.identity())
            .field("address", &self.connector.address)
            .finish_non_exhaustive()
    }
}

impl Hub {
    /// Starts the links. They accept connections at once, and dial the nodes that [`Link::set_peers`] names.
    ///
    /// # Errors
    /// [`HubError`] when the runtime is shutting down.
    pub fn start(
        options: HubOptions,
        handler: Arc<dyn PeerHandler>,
    ) -> BoxFuture<'static, Result<Self, HubError>> {
        async move {
            let failed = |error: ractor::SpawnErr| HubError {
                reason: error.to_string(),
            };
            let peer_table = PeerTable::new(options.identity);
            let tasks = Tasks::new(Arc::clone(&options.halt));
            let dispatcher = Arc::new(Dispatcher::new(peer_table, tasks, handler));
            let (root, _) = Actor::spawn(None, Root(options.halt), ())
                .await
                .map_err(failed)?;
            let gateway = Gateway(Arc::clone(&dispatcher));
            let (gateway, _) = Actor::spawn_linked(None, gateway, (), root.get_cell())
                .await
                .map_err(failed)?;
            let connector = Arc::new(Connector {
                dispatcher,
                streams: Mutex::new(Some(options.streams)),
                keys: options.keys,
                root,
                gateway: gateway.get_id().pid(),
                address: options.advertised,
                boot: options.boot,
                random: Mutex::new(ChaCha20Rng::from_seed(options.seed)),
                sequence: AtomicU64::new(1),
                unverified: Connector::unverified(),
            });
            let tasks = &connector.dispatcher.tasks;
            tasks.spawn(accept_connections(Arc::clone(&connector)));
            tasks.spawn(publish_periodically(Arc::clone(&connector)));
            Ok(Self { connector })
        }
        .boxed()
    }

    /// Sets the id of this node after it joined or joined again. All sessions end and start again under the new id.
    pub fn set_identity(&self, cluster_id: u64, node: NodeId) {
        let identity = NodeIdentity { cluster_id, node };
        let dispatcher = &self.connector.dispatcher;
        let before = dispatcher.peer_table.lock().set_identity(identity);
        if before != Some(identity) {
            dispatcher.end_all();
        }
        dispatcher.announce();
    }

    /// Ends all sessions and closes the listener. Calls fail from now on.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        async move {
            self.close_all();
            let dispatcher = &self.connector.dispatcher;
            let mut changes = dispatcher.changes();
            let all_ended = async {
                loop {
                    changes.mark_unchanged();
                    if dispatcher.peer_table.lock().sessions().next().is_none()
                        || changes.changed().await.is_err()
                    {
                        return;
                    }
                }
            };
            // Sessions that are still open after this time are killed with the root actor.
            let _ = timeout(Duration::from_millis(LINK_END_MS), all_ended).await;
            if let Some(mut tasks) = dispatcher.tasks.stop() {
                tasks.shutdown().await;
            }
            let _ = self.connector.root.stop_and_wait(None, None).await;
        }
        .boxed()
    }

    #[cfg(test)]
    pub(crate) fn sessions_for_tests(&self) -> usize {
        self.connector
            .dispatcher
            .peer_table
            .lock()
            .sessions()
            .count()
    }

    /// Closes all sessions and prevents new ones.
    fn close_all(&self) {
        let connector = &self.connector;
        connector.dispatcher.peer_table.lock().stopped = true;
        connector.dispatcher.end_all();
        connector.dispatcher.announce();
        let mut streams = connector.streams.lock();
        streams.take();
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.close_all();
        drop(self.connector.dispatcher.tasks.stop());
        self.connector.root.stop(None);
    }
}

#[async_trait]
impl Link for Hub {
    async fn call(
        &self,
        to: NodeId,
        service: PeerService,
        class: LinkClass,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, LinkError> {
        check_size(&request)?;
        // No await before the request has its place in the session's order.
        let session = self.connector.dispatcher.route(to, class);
        let session = session.map_err(|reason| LinkError::Unreachable { to, reason })?;
        let answer = session.call(service, request, deadline).await;
        answer.map_err(|failure| with_node(failure, to))
    }

    async fn call_address(
        &self,
        address: &str,
        service: PeerService,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, LinkError> {
        let to = NodeId(0);
        check_size(&request)?;
        let end = Instant::now() + deadline;
        let opened = timeout_at(end, self.connector.open(address, None, Purpose::SingleCall)).await;
        let session = match opened {
            Ok(Ok(session)) => SingleCall(session),
            Ok(Err(ConnectError::Failed(reason))) => {
                return Err(LinkError::Unreachable { to, reason });
            }
            Ok(Err(ConnectError::Refused(reason))) => {
                return Err(LinkError::Refused { to, reason });
            }
            Ok(Err(ConnectError::OtherProtocol(theirs))) => {
                return Err(LinkError::OtherProtocol(theirs));
            }
            Ok(Err(ConnectError::NoCommonKey)) => return Err(LinkError::NoCommonKey),
            Err(_) => {
                let reason = format!("no session within {} ms", deadline.as_millis());
                return Err(LinkError::Unreachable { to, reason });
            }
        };
        let rest = end.saturating_duration_since(Instant::now());
        let answer = session.0.call(service, request, rest).await;
        answer.map_err(|failure| with_node(failure, to))
    }

    fn peers(&self) -> watch::Receiver<Peers> {
        self.connector.dispatcher.peers()
    }

    fn set_peers(&self, peers: BTreeMap<NodeId, String>) {
        let dispatcher = &self.connector.dispatcher;
        let diallers = dispatcher
            .peer_table
            .lock()
            .set_peers(peers, Instant::now());
        for (node, class) in diallers {
            let connector = Arc::clone(&self.connector);
            dispatcher
                .tasks
                .spawn(keep_connected(connector, node, class));
        }
        dispatcher.announce();
    }

    fn set_isolated(&self, reason: Option<String>) {
        let dispatcher = &self.connector.dispatcher;
        let ends = reason.is_some();
        dispatcher.peer_table.lock().isolation = reason;
        if ends {
            dispatcher.end_all();
        }
        dispatcher.announce();
    }

    fn take_sent_bytes(&self) -> BTreeMap<NodeId, u64> {
        let peer_table = &self.connector.dispatcher.peer_table;
        peer_table.lock().take_sent_bytes()
    }

    async fn close(&self) {
        self.stop().await;
    }
}

/// Closes a session for a single call when dropped.
struct SingleCall(Arc<Session>);

impl Drop for SingleCall {
    fn drop(&mut self) {
        self.0.end();
    }
}

fn check_size(request: &Bytes) -> Result<(), LinkError> {
    let bytes = request.len();
    if bytes > MAX_LINK_MESSAGE_BYTES {
        return Err(LinkError::TooLarge { bytes });
    }
    Ok(())
}

fn with_node(failure: Failure, to: NodeId) -> LinkError {
    match failure {
        Failure::Unsent(reason) => LinkError::Unreachable { to, reason },
        Failure::NoAnswer(reason) => LinkError::NoAnswer { to, reason },
        Failure::Refused(reason) => LinkError::Refused { to, reason },
    }
}

/// Keeps the published `last_heard` at most one ping interval old. Ends with the tasks.
async fn publish_periodically(connector: Arc<Connector>) {
    loop {
        sleep(Duration::from_millis(LINK_PING_MS)).await;
        connector.dispatcher.publish();
    }
}

/// Accepts connections until the links are stopped.
async fn accept_connections(connector: Arc<Connector>) {
    while let Some(streams) = connector.streams() {
        let incoming = match streams.accept().await {
            Ok(incoming) => incoming,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(Duration::from_millis(LINK_REDIAL_MIN_MS)).await;
                continue;
            }
        };
        match Arc::clone(&connector.unverified).try_acquire_owned() {
            Ok(permit) => {
                let accept = Arc::clone(&connector).accept(incoming, permit);
                connector.dispatcher.tasks.spawn(accept);
            }
            Err(_) => meters::connection_refused(),
        }
    }
}
