//! The links between nodes: [`Link`] calls other nodes and reports which ones can be reached, [`PeerHandler`] receives
//! their calls.
//!
//! Every call has a deadline, every message a size limit ([`MAX_LINK_MESSAGE_BYTES`]). Calls to one node in one class
//! reach its [`PeerHandler`] in the order in which they were made. The links deliver no call twice, but a call without
//! a response may have been delivered.
//!
//! Every connection is encrypted, and carries calls only after both sides have proved a common [`Key`].

mod hub;
mod keys;
pub mod limits;
mod link_factory;
mod meters;
mod no_link;
mod protocol;
mod session;
#[cfg(any(test, debug_assertions))]
pub mod testing;
mod transport;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use spandrel_model::ids::NodeId;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

pub use hub::peer_table::NodeIdentity;
pub use hub::{Hub, HubError, HubOptions};
pub use keys::{ChannelBinding, Credential, Key, Keys};
pub use link_factory::{LinkFactory, LinkIdentity, LinkStartError};
pub use no_link::{NoLink, NoLinks};
pub use protocol::hello::{OTHER_PROTOCOL_ADVICE, PROTOCOL};
pub use transport::streams::{Incoming, LinkStream, Streams};
pub use transport::tcp::TcpStreams;
pub use transport::tls::{LinkPem, LinkTls, PeerCertificate};

/// Largest request and largest response in bytes: a message must not block a session for long, and ractor_cluster ends
/// a session on a frame over 16 MiB.
pub const MAX_LINK_MESSAGE_BYTES: usize = 1 << 20;

/// The two sessions between a pair of nodes. They are separate so that a heartbeat never waits behind data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LinkClass {
    /// Small and urgent: consensus, membership, heartbeats, short queries.
    Control,
    /// Spans, frames, pieces of snapshots, large responses.
    Bulk,
}

/// The service that a call is addressed to; it defines the payload. The numbers are part of the protocol and never
/// reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum PeerService {
    /// Raft messages of the replicated settings (`spandrel_raft`).
    Raft = 1,
    /// Spans for a shard's primary, frames for its followers.
    Shards = 2,
    /// Requests of a query's coordinator.
    Query = 3,
    /// Joining, leaving, and a node's description of itself.
    Membership = 4,
    /// Older data for a node that lacks a copy of it.
    Copies = 5,
    /// Pages that a primary built, for its followers.
    Pages = 6,
    /// Summaries of a node's data, for comparison with another replica.
    Inventory = 7,
    /// What tenants and holders of tokens have sent to a node, for limits and for operators.
    Tenants = 8,
    /// Moves and restores of the cold tier, and the use of a node's disk.
    Cold = 9,
    /// Copies of the counts of services.
    Counts = 10,
    /// Requests to keep linked traces, and the search for them.
    Flows = 11,
    /// Replays of the journal under a policy that is tried.
    DryRuns = 12,
}

impl PeerService {
    /// Every service.
    pub const ALL: [Self; 12] = [
        Self::Raft,
        Self::Shards,
        Self::Query,
        Self::Membership,
        Self::Copies,
        Self::Pages,
        Self::Inventory,
        Self::Tenants,
        Self::Cold,
        Self::Counts,
        Self::Flows,
        Self::DryRuns,
    ];

    /// Decodes the number on the wire.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|one| *one as u8 == number)
    }
}

/// A call without a response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The node has certainly not received the call.
    #[error("node {} cannot be reached: {reason}", to.0)]
    Unreachable {
        /// The node; 0 when only an address is known.
        to: NodeId,
        /// The reason, for people.
        reason: String,
    },
    /// The node may have received the call and acted on it.
    #[error("node {} did not answer: {reason}", to.0)]
    NoAnswer {
        /// The node; 0 when only an address is known.
        to: NodeId,
        /// The reason, for people.
        reason: String,
    },
    /// The node refused the call: it belongs to another cluster, or does not understand the request.
    #[error("node {} refused: {reason}", to.0)]
    Refused {
        /// The node; 0 when only an address is known.
        to: NodeId,
        /// The reason, for people.
        reason: String,
    },
    /// The node at an address speaks this protocol instead of [`PROTOCOL`].
    #[error("it speaks protocol {0} and this node {PROTOCOL}: {OTHER_PROTOCOL_ADVICE}")]
    OtherProtocol(u16),
    /// The node at an address accepts none of this node's keys.
    #[error("it accepts none of this node's secrets")]
    NoCommonKey,
    /// The message is over [`MAX_LINK_MESSAGE_BYTES`]; it was not sent.
    #[error("{bytes} bytes are over the limit of {MAX_LINK_MESSAGE_BYTES} for one message")]
    TooLarge {
        /// Size of the message.
        bytes: usize,
    },
}

/// The state of the links to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reachability {
    /// Both sessions are open and the peer responds to pings.
    pub connected: bool,
    /// When the node last sent anything; before that, when it was first dialled.
    pub last_heard: Instant,
    /// The boot counter that the node sent when it connected: it grows with each start. 0 before that.
    pub boot: u64,
}

/// The nodes that this node should be connected to, without itself.
pub type Peers = Arc<BTreeMap<NodeId, Reachability>>;

/// Calls other nodes.
#[async_trait]
pub trait Link: Send + Sync + 'static {
    /// Sends a request to a node and waits for the response until the deadline. Dropping the future abandons the call.
    ///
    /// # Errors
    /// [`LinkError`]; `Unreachable` only when the node has certainly not received the request.
    async fn call(
        &self,
        to: NodeId,
        service: PeerService,
        class: LinkClass,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, LinkError>;

    /// Calls a node by its link address (`host:port`) alone, as a joining node must.
    ///
    /// # Errors
    /// As [`Link::call`].
    async fn call_address(
        &self,
        address: &str,
        service: PeerService,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, LinkError>;

    /// The peers and their state, updated after each change.
    fn peers(&self) -> watch::Receiver<Peers>;

    /// Sets the nodes to connect to, with their link addresses. Sessions with all other nodes end.
    fn set_peers(&self, peers: BTreeMap<NodeId, String>);

    /// Isolates this node: all sessions end, no new ones begin, and other nodes receive this reason. `None` ends the
    /// isolation.
    fn set_isolated(&self, reason: Option<String>);

    /// The bytes of requests, responses and pings that were sent to each node since the last call. Handshakes and the
    /// headers of TLS and TCP are not counted.
    fn take_sent_bytes(&self) -> BTreeMap<NodeId, u64> {
        BTreeMap::new()
    }

    /// Ends all sessions, drops the handler and closes the listener; later calls fail as `Unreachable`.
    async fn close(&self) {}
}

/// The sender of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// A node of this cluster.
    Node(NodeId),
    /// A node without an id, with the kind of key that it has proved: it may only ask to join.
    Joining(Credential),
}

/// An incoming call. Dropping it responds that the node is stopping.
#[derive(Debug)]
pub struct IncomingCall {
    /// The sender.
    pub from: Caller,
    /// The service that it is addressed to.
    pub service: PeerService,
    /// The session's class.
    pub class: LinkClass,
    /// The payload.
    pub request: Bytes,
    /// Sends the response, or the reason for refusing the call.
    pub reply: oneshot::Sender<Result<Bytes, String>>,
}

/// Handles the calls of other nodes.
pub trait PeerHandler: Send + Sync + 'static {
    /// Handles a call without blocking: longer work is queued or spawned, and responds later. The calls of one node and
    /// class arrive in order.
    fn deliver(&self, call: IncomingCall);
}
