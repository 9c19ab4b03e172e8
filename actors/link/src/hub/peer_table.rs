//! The peers of this node and their sessions. Pure state: the dispatcher and the diallers act on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_model::ids::NodeId;
use tokio::time::Instant;

use crate::limits::MAX_LINK_REMOVED;
use crate::protocol::hello::{Purpose, Token};
use crate::session::Session;
use crate::session::reasons::EndReason;
use crate::{LinkClass, Peers, Reachability};

/// A node and its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The cluster's id.
    pub cluster_id: u64,
    /// The node's id.
    pub node: NodeId,
}

/// See the module.
///
/// Invariants: a session in a slot is also in `sessions`, and belongs to the slot's node and class; a removed node has
/// no session in a slot.
#[derive(Debug, Default)]
pub(crate) struct PeerTable {
    pub(crate) identity: Option<NodeIdentity>,
    pub(crate) stopped: bool,
    /// Why this node is isolated; `None` when it is not.
    pub(crate) isolation: Option<String>,
    peers: BTreeMap<NodeId, Peer>,
    /// Former peers.
    removed: BTreeSet<NodeId>,
    /// All open sessions, by the token of incoming calls.
    sessions: BTreeMap<Token, Arc<Session>>,
    /// Bytes that ended sessions have sent to peers, until [`Self::take_sent_bytes`].
    sent_bytes: BTreeMap<NodeId, u64>,
}

#[derive(Debug)]
struct Peer {
    /// `None` for a node that connected by itself and is not in the settings of this node yet.
    address: Option<String>,
    control: Slot,
    bulk: Slot,
    last_heard: Instant,
    boot: u64,
    /// The last reason why the node could not be reached.
    failure: String,
}

#[derive(Debug, Default)]
struct Slot {
    session: Option<Arc<Session>>,
    /// Whether a task keeps this session connected.
    has_dialler: bool,
}

impl Peer {
    fn new(now: Instant) -> Self {
        Self {
            address: None,
            control: Slot::default(),
            bulk: Slot::default(),
            last_heard: now,
            boot: 0,
            failure: "not dialled yet".to_owned(),
        }
    }

    fn slot(&mut self, class: LinkClass) -> &mut Slot {
        match class {
            LinkClass::Control => &mut self.control,
            LinkClass::Bulk => &mut self.bulk,
        }
    }

    fn sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        [&self.control.session, &self.bulk.session]
            .into_iter()
            .flatten()
    }

    fn reachability(&self) -> Reachability {
        let heard = self
            .sessions()
            .map(|session| session.monitor.last_received());
        Reachability {
            connected: self.sessions().count() == 2,
            last_heard: heard.fold(self.last_heard, Instant::max),
            boot: self.boot,
        }
    }
}

/// The next step of a dialler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Dial {
    /// Stop: the node is no longer a peer.
    Stop,
    /// Wait for a change: there is a session, or this node is isolated or has no id yet.
    Wait,
    Now {
        address: String,
        /// Whether to let the other node dial first.
        yielding: bool,
    },
}

impl PeerTable {
    pub(crate) fn new(identity: Option<NodeIdentity>) -> Self {
        Self {
            identity,
            ..Self::default()
        }
    }

    /// Sets the id of this node and returns the previous one. A node is not a peer of itself.
    pub(crate) fn set_identity(&mut self, identity: NodeIdentity) -> Option<NodeIdentity> {
        if let Some(itself) = self.peers.get_mut(&identity.node) {
            itself.address = None;
        }
        self.forget_if_idle(identity.node);
        self.identity.replace(identity)
    }

    /// Registers a session, so that calls with its token are accepted. False if sessions are not allowed.
    pub(crate) fn add_session(&mut self, session: &Arc<Session>) -> bool {
        if self.stopped || self.isolation.is_some() {
            return false;
        }
        let token = session.facts.own_token;
        self.sessions.insert(token, Arc::clone(session));
        true
    }

    pub(crate) fn session(&self, token: Token) -> Option<&Arc<Session>> {
        self.sessions.get(&token)
    }

    /// Makes a session the active one of its node and class, unless it has ended or another one is preferred. Ends the
    /// session that it replaces.
    pub(crate) fn activate(&mut self, session: &Arc<Session>, now: Instant) -> Activation {
        if self.stopped || self.isolation.is_some() || session.has_ended() {
            return Activation::Rejected;
        }
        let (Purpose::Member(class), Some(node)) = (session.facts.purpose, session.facts.peer)
        else {
            return Activation::AlreadyActive;
        };
        if self.removed.contains(&node) {
            return Activation::Rejected;
        }
        let peer = self.peers.entry(node).or_insert_with(|| Peer::new(now));
        let slot = peer.slot(class);
        if let Some(current) = &slot.session {
            if Arc::ptr_eq(current, session) {
                return Activation::AlreadyActive;
            }
            if !current.has_ended() && !session.facts.is_preferred_to(&current.facts) {
                return Activation::Rejected;
            }
            current.end();
        }
        slot.session = Some(Arc::clone(session));
        peer.boot = session.facts.boot;
        peer.last_heard = now;
        self.check();
        Activation::Activated
    }

    /// Removes an ended session from its slot.
    pub(crate) fn deactivate(&mut self, session: &Arc<Session>, reason: EndReason) {
        let (Purpose::Member(class), Some(node)) = (session.facts.purpose, session.facts.peer)
        else {
            return;
        };
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let slot = peer.slot(class);
        let is_current = slot
            .session
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, session));
        if is_current {
            slot.session = None;
            peer.last_heard = peer.last_heard.max(session.monitor.last_received());
            peer.failure = reason.to_string();
        }
        self.forget_if_idle(node);
    }

    /// Forgets a session whose transport has stopped.
    pub(crate) fn remove_session(&mut self, session: &Session) {
        self.sessions.remove(&session.facts.own_token);
        if let Some(node) = session.facts.peer
            && self.peers.contains_key(&node)
        {
            *self.sent_bytes.entry(node).or_default() += session.monitor.take_sent_bytes();
        }
    }

    /// The bytes that were sent to each node since the last call.
    pub(crate) fn take_sent_bytes(&mut self) -> BTreeMap<NodeId, u64> {
        let mut sent = std::mem::take(&mut self.sent_bytes);
        for session in self.sessions.values() {
            if let Some(node) = session.facts.peer {
                *sent.entry(node).or_default() += session.monitor.take_sent_bytes();
            }
        }
        sent
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.sessions.values()
    }

    /// The active session with a node, or why there is none.
    pub(crate) fn route(&self, to: NodeId, class: LinkClass) -> Result<&Arc<Session>, String> {
        if self.stopped {
            return Err("the links are stopped".to_owned());
        }
        if let Some(reason) = &self.isolation {
            return Err(format!("this node is isolated: {reason}"));
        }
        let Some(peer) = self.peers.get(&to) else {
            return Err("it is not a peer of this node".to_owned());
        };
        let session = match class {
            LinkClass::Control => &peer.control.session,
            LinkClass::Bulk => &peer.bulk.session,
        };
        session
            .as_ref()
            .filter(|session| !session.has_ended())
            .ok_or_else(|| format!("not connected: {}", peer.failure))
    }

    /// Sets the nodes to connect to. Returns the slots that need a new dialler.
    pub(crate) fn set_peers(
        &mut self,
        wanted: BTreeMap<NodeId, String>,
        now: Instant,
    ) -> Vec<(NodeId, LinkClass)> {
        let own = self.identity.map(|identity| identity.node);
        let gone: Vec<NodeId> = self
            .peers
            .iter()
            .filter(|(node, peer)| peer.address.is_some() && !wanted.contains_key(node))
            .map(|(node, _)| *node)
            .collect();
        for node in gone {
            self.remove(node);
        }
        self.check();
        let mut diallers = Vec::new();
        for (node, address) in wanted {
            if Some(node) == own {
                continue;
            }
            self.removed.remove(&node);
            let peer = self.peers.entry(node).or_insert_with(|| Peer::new(now));
            peer.address = Some(address);
            for class in [LinkClass::Control, LinkClass::Bulk] {
                let slot = peer.slot(class);
                if !slot.has_dialler {
                    slot.has_dialler = true;
                    diallers.push((node, class));
                }
            }
        }
        diallers
    }

    fn remove(&mut self, node: NodeId) {
        self.removed.insert(node);
        if self.removed.len() > MAX_LINK_REMOVED {
            self.removed.pop_first();
        }
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.address = None;
            for session in peer.sessions() {
                session.end();
            }
            peer.control.session = None;
            peer.bulk.session = None;
        }
        self.forget_if_idle(node);
    }

    fn forget_if_idle(&mut self, node: NodeId) {
        let idle = |peer: &Peer| {
            peer.address.is_none()
                && peer.sessions().next().is_none()
                && !peer.control.has_dialler
                && !peer.bulk.has_dialler
        };
        if self.peers.get(&node).is_some_and(idle) {
            self.peers.remove(&node);
        }
    }

    /// Asserts the invariants, in debug builds.
    fn check(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        for (node, peer) in &self.peers {
            let slots = [
                (LinkClass::Control, &peer.control),
                (LinkClass::Bulk, &peer.bulk),
            ];
            for (class, session) in slots
                .iter()
                .filter_map(|(class, slot)| Some((class, slot.session.as_ref()?)))
            {
                assert_eq!(session.facts.peer, Some(*node), "a session of another node");
                assert_eq!(session.class(), *class, "a session of the other class");
                let known = self.sessions.contains_key(&session.facts.own_token);
                assert!(known, "a session that is not known");
                assert!(!self.removed.contains(node), "a session of a removed node");
            }
        }
    }

    /// Returns the next step for the dialler of a slot.
    pub(crate) fn next_dial(&mut self, node: NodeId, class: LinkClass) -> Dial {
        let (stopped, isolation) = (self.stopped, self.isolation.is_some());
        let own = self.identity.map(|identity| identity.node);
        let Some(peer) = self.peers.get_mut(&node) else {
            return Dial::Stop;
        };
        let address = peer.address.clone();
        let slot = peer.slot(class);
        let Some(address) = address.filter(|_| !stopped && own != Some(node)) else {
            slot.has_dialler = false;
            self.forget_if_idle(node);
            return Dial::Stop;
        };
        match own {
            Some(own) if slot.session.is_none() && !isolation => Dial::Now {
                address,
                yielding: own > node,
            },
            _ => Dial::Wait,
        }
    }

    /// Records why a node could not be reached.
    pub(crate) fn record_failure(&mut self, node: NodeId, reason: String) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.failure = reason;
        }
    }

    /// The link address of a member, if this node knows it.
    pub(crate) fn address(&self, node: NodeId) -> Option<&str> {
        self.peers.get(&node)?.address.as_deref()
    }

    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.removed.contains(&node)
    }

    /// The state of all nodes to connect to.
    pub(crate) fn peers(&self) -> Peers {
        let wanted = self.peers.iter().filter(|(_, peer)| peer.address.is_some());
        Arc::new(
            wanted
                .map(|(node, peer)| (*node, peer.reachability()))
                .collect(),
        )
    }
}

/// The result of activating a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activation {
    /// The session is active from now on.
    Activated,
    /// The session was active before, or belongs to no slot.
    AlreadyActive,
    /// The session must end.
    Rejected,
}
