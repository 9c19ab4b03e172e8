//! Links in memory between the nodes of a test; each node can be disconnected. A call reaches the node that listens at
//! the address, even if another one did before. As a session carries calls in both directions, a node also reaches one
//! that dials it from a new address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use spandrel_link::{
    Caller, Credential, IncomingCall, Keys, Link, LinkClass, LinkError, LinkFactory, LinkIdentity,
    LinkStartError, MAX_LINK_MESSAGE_BYTES, PeerHandler, PeerService, Peers, Reachability,
};
use spandrel_model::ids::NodeId;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Milliseconds between two pings.
const PING_MS: u64 = 100;

#[derive(Default)]
pub struct Network {
    nodes: Mutex<BTreeMap<String, Attached>>,
    disconnected: Mutex<BTreeSet<String>>,
    /// The addresses whose nodes speak another protocol than the rest.
    pub foreign: Mutex<BTreeSet<String>>,
    /// Whether a node needs a key to join. Otherwise it counts as a node of the same Unix user.
    pub needs_keys: AtomicBool,
    /// Recorded requests by service, one of each length, because requests of different kinds differ in length.
    recorded: Mutex<BTreeMap<PeerService, Vec<Bytes>>>,
    calls: Mutex<BTreeMap<PeerService, usize>>,
}

/// Most recorded requests of a service.
const MAX_RECORDED: usize = 64;

#[derive(Clone)]
struct Attached {
    identity: LinkIdentity,
    keys: Arc<dyn Keys>,
    handler: Arc<dyn PeerHandler>,
    /// The addresses that it dials.
    dialled: Arc<Mutex<BTreeMap<NodeId, String>>>,
}

impl Attached {
    fn deliver(
        &self,
        from: Caller,
        service: PeerService,
        class: LinkClass,
        request: Bytes,
    ) -> oneshot::Receiver<Result<Bytes, String>> {
        let (reply, answer) = oneshot::channel();
        self.handler.deliver(IncomingCall {
            from,
            service,
            class,
            request,
            reply,
        });
        answer
    }
}

impl Network {
    /// The links of the node at an address.
    pub fn links(self: &Arc<Self>, address: &str) -> Arc<dyn LinkFactory> {
        Arc::new(MemoryLinks {
            network: Arc::clone(self),
            address: address.to_owned(),
        })
    }

    /// Disconnects an address in both directions.
    pub fn cut_off(&self, address: &str) {
        self.disconnected.lock().insert(address.to_owned());
    }

    /// Removes the node at an address, as if its process had died.
    pub fn detach(&self, address: &str) {
        self.nodes.lock().remove(address);
    }

    pub fn heal(&self, address: &str) {
        self.disconnected.lock().remove(address);
    }

    /// The recorded requests of a service.
    #[allow(dead_code)] // not every test listens
    pub fn recorded(&self, service: PeerService) -> Vec<Bytes> {
        let recorded = self.recorded.lock();
        recorded.get(&service).cloned().unwrap_or_default()
    }

    /// The number of requests to a service so far.
    #[allow(dead_code)] // not every test counts
    pub fn calls(&self, service: PeerService) -> usize {
        self.calls.lock().get(&service).copied().unwrap_or(0)
    }

    /// Sends a request to the node at an address in the name of another node.
    #[allow(dead_code)] // not every test speaks
    pub fn send_as(
        &self,
        address: &str,
        from: NodeId,
        service: PeerService,
        request: Bytes,
    ) -> oneshot::Receiver<Result<Bytes, String>> {
        let peer = self.find_node(address, address).unwrap();
        peer.deliver(Caller::Node(from), service, LinkClass::Bulk, request)
    }

    fn record(&self, service: PeerService, request: &Bytes) {
        *self.calls.lock().entry(service).or_default() += 1;
        let mut recorded = self.recorded.lock();
        let recorded = recorded.entry(service).or_default();
        let is_new = recorded.iter().all(|other| other.len() != request.len());
        if is_new && recorded.len() < MAX_RECORDED {
            recorded.push(request.clone());
        }
    }

    fn find_node(&self, from: &str, to: &str) -> Option<Attached> {
        let disconnected = self.disconnected.lock();
        if disconnected.contains(from) || disconnected.contains(to) {
            return None;
        }
        self.nodes.lock().get(to).cloned()
    }
}

struct MemoryLinks {
    network: Arc<Network>,
    address: String,
}

#[async_trait]
impl LinkFactory for MemoryLinks {
    async fn start(
        &self,
        identity: LinkIdentity,
        keys: Arc<dyn Keys>,
        handler: Arc<dyn PeerHandler>,
    ) -> Result<Arc<dyn Link>, LinkStartError> {
        let address = self.address.clone();
        let addresses = Arc::default();
        if identity.node.is_some() {
            let dialled = Arc::clone(&addresses);
            let attached = Attached {
                identity,
                keys: Arc::clone(&keys),
                handler,
                dialled,
            };
            let mut nodes = self.network.nodes.lock();
            if nodes.insert(address.clone(), attached).is_some() {
                let reason = format!("{address} is taken");
                return Err(LinkStartError { reason });
            }
        }
        let inner = Arc::new(Inner {
            network: Arc::clone(&self.network),
            address,
            identity,
            keys,
            addresses,
            peers: watch::Sender::new(Arc::default()),
        });
        let pinging = Arc::clone(&inner);
        let pings = tokio::spawn(async move {
            loop {
                pinging.ping();
                tokio::time::sleep(Duration::from_millis(PING_MS)).await;
            }
        });
        Ok(Arc::new(MemoryLink { inner, pings }))
    }
}

struct Inner {
    network: Arc<Network>,
    address: String,
    identity: LinkIdentity,
    keys: Arc<dyn Keys>,
    addresses: Arc<Mutex<BTreeMap<NodeId, String>>>,
    peers: watch::Sender<Peers>,
}

impl Inner {
    /// The address of a peer: the `known` one, unless the peer is not there and dials this node from another.
    fn route(&self, to: NodeId, known: String) -> String {
        let nodes = self.network.nodes.lock();
        let is_peer = |peer: &Attached| {
            (peer.identity.cluster_id, peer.identity.node) == (self.identity.cluster_id, Some(to))
        };
        if nodes.get(&known).is_some_and(is_peer) {
            return known;
        }
        let dials = |peer: &Attached| {
            let own = self.identity.node;
            own.is_some_and(|own| peer.dialled.lock().get(&own) == Some(&self.address))
        };
        let moved = nodes.iter().find(|(_, peer)| is_peer(peer) && dials(peer));
        moved.map_or(known, |(address, _)| address.clone())
    }

    /// The identity of this node for a peer. Members are checked at each call, but only in a network that needs keys.
    fn caller_at(&self, peer: &Attached, address: &str) -> Result<Caller, LinkError> {
        let credential = if self.network.needs_keys.load(Ordering::Relaxed) {
            let offered = self.keys.offered(address);
            let mut accepted = peer.keys.accepted().into_iter();
            let common = accepted.find(|key| offered.iter().any(|own| own.bytes == key.bytes));
            common.ok_or(LinkError::NoCommonKey)?.credential
        } else {
            Credential::LocalToken
        };
        Ok(self
            .identity
            .node
            .map_or(Caller::Joining(credential), Caller::Node))
    }

    /// Updates the state of all peers: an address may have its node, another one, or none.
    fn ping(&self) {
        let addresses = self.addresses.lock().clone();
        let before = self.peers.borrow().clone();
        let now = Instant::now();
        let mut after = BTreeMap::new();
        for (id, address) in addresses {
            let address = self.route(id, address);
            let known = before.get(&id).copied().unwrap_or(Reachability {
                connected: false,
                last_heard: now,
                boot: 0,
            });
            let reached = self.network.find_node(&self.address, &address);
            let reached = reached.filter(|peer| peer.identity.node == Some(id));
            let connected = reached.map(|peer| Reachability {
                connected: true,
                last_heard: now,
                boot: peer.identity.boot,
            });
            let lost = Reachability {
                connected: false,
                ..known
            };
            after.insert(id, connected.unwrap_or(lost));
        }
        self.peers.send_replace(Arc::new(after));
    }

    async fn ask(
        &self,
        to: NodeId,
        address: &str,
        service: PeerService,
        class: LinkClass,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, LinkError> {
        let bytes = request.len();
        if bytes > MAX_LINK_MESSAGE_BYTES {
            return Err(LinkError::TooLarge { bytes });
        }
        let unreachable = || LinkError::Unreachable {
            to,
            reason: "cut off".to_owned(),
        };
        let peer = self
            .network
            .find_node(&self.address, address)
            .ok_or_else(unreachable)?;
        let same_cluster = peer.identity.cluster_id == self.identity.cluster_id;
        if self.identity.node.is_some() && !same_cluster {
            let reason = "another cluster".to_owned();
            return Err(LinkError::Refused { to, reason });
        }
        self.network.record(service, &request);
        let is_foreign = |address: &str| self.network.foreign.lock().contains(address);
        if is_foreign(address) != is_foreign(&self.address) {
            return Err(LinkError::OtherProtocol(6));
        }
        let from = self.caller_at(&peer, address)?;
        let answer = peer.deliver(from, service, class, request);
        let no_answer = |reason: &str| LinkError::NoAnswer {
            to,
            reason: reason.to_owned(),
        };
        let answer = tokio::time::timeout(deadline, answer).await;
        let answer = answer.map_err(|_| no_answer("in time"))?;
        let answer = answer.map_err(|_| no_answer("it stops"))?;
        // A response is lost if the node was disconnected meanwhile.
        if self.network.find_node(&self.address, address).is_none() {
            return Err(no_answer("cut off"));
        }
        answer.map_err(|reason| LinkError::Refused { to, reason })
    }
}

struct MemoryLink {
    inner: Arc<Inner>,
    pings: JoinHandle<()>,
}

#[async_trait]
impl Link for MemoryLink {
    async fn call(
        &self,
        to: NodeId,
        service: PeerService,
        class: LinkClass,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, LinkError> {
        let address = self.inner.addresses.lock().get(&to).cloned();
        let Some(address) = address else {
            let reason = "it is not known here".to_owned();
            return Err(LinkError::Unreachable { to, reason });
        };
        let address = self.inner.route(to, address);
        let asked = self
            .inner
            .ask(to, &address, service, class, request, deadline);
        asked.await
    }

    async fn call_address(
        &self,
        address: &str,
        service: PeerService,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, LinkError> {
        let (nobody, class) = (NodeId(0), LinkClass::Control);
        let asked = self
            .inner
            .ask(nobody, address, service, class, request, deadline);
        asked.await
    }

    fn peers(&self) -> watch::Receiver<Peers> {
        self.inner.peers.subscribe()
    }

    fn set_peers(&self, peers: BTreeMap<NodeId, String>) {
        *self.inner.addresses.lock() = peers;
        self.inner.ping();
    }

    fn set_isolated(&self, reason: Option<String>) {
        let (network, address) = (&self.inner.network, &self.inner.address);
        match reason {
            Some(_) => network.cut_off(address),
            None => network.heal(address),
        }
    }

    async fn close(&self) {
        self.pings.abort();
        if self.inner.identity.node.is_some() {
            self.inner.network.nodes.lock().remove(&self.inner.address);
        }
    }
}
