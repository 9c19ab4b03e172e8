//! Every limit of this crate, with its unit and its reason.

use crate::MAX_LINK_MESSAGE_BYTES;

/// Largest response of a service in bytes, which leaves room for its envelope in a message.
pub const MAX_ANSWER_BYTES: usize = MAX_LINK_MESSAGE_BYTES - (16 << 10);
/// Milliseconds between two pings of a session.
pub const LINK_PING_MS: u64 = 250;
/// Ping intervals in a row without any byte from the peer after which a session ends: a stopped peer is noticed after
/// 500 to 750 ms.
pub const LINK_MISSED_PINGS: u32 = 2;
/// Milliseconds after which an unanswered ping ends a session that still receives bytes. The ping may wait behind the
/// full credit of a bulk session (at 4 MB/s); after that the peer's gateway hangs.
pub const LINK_PING_ANSWER_MS: u64 = 3_000;
/// Most unanswered bytes of requests in a control session: a second of heartbeats and queries, sent in 10 ms at 1
/// Gbit/s.
pub const LINK_CONTROL_CREDIT_BYTES: usize = 1 << 20;
/// Most unanswered bytes of requests in a bulk session: keeps 10 Gbit/s busy for a round trip of 6 ms.
pub const LINK_BULK_CREDIT_BYTES: usize = 8 << 20;
/// Least credit in bytes that a call takes in a control session: at most 512 calls are unanswered.
pub const LINK_CONTROL_CALL_BYTES: usize = 2 << 10;
/// Least credit in bytes that a call takes in a bulk session: at most 128 calls are unanswered, so that their responses
/// of up to 1 MiB stay below 128 MiB.
pub const LINK_BULK_CALL_BYTES: usize = 64 << 10;
/// Most calls that wait for credit in one session; their callers account for the memory.
pub const MAX_LINK_WAITING_CALLS: usize = 4_096;
/// Bytes of a ractor_cluster frame beyond the payload: header, tags, lengths, names.
pub const LINK_FRAME_OVERHEAD_BYTES: u64 = 4_096;
/// Milliseconds for connecting, TLS and the handshake together: some round trips to another continent.
pub const LINK_HANDSHAKE_MS: u64 = 2_000;
/// First pause in milliseconds before a node is dialled again; doubles with each failure.
pub const LINK_REDIAL_MIN_MS: u64 = 50;
/// Longest such pause in milliseconds: a node that comes back is found within about a second.
pub const LINK_REDIAL_MAX_MS: u64 = 1_000;
/// Milliseconds for which the node with the higher id lets the other one dial first: if both dial at once, one session
/// is wasted.
pub const LINK_YIELD_MS: u64 = 300;
/// Most incoming connections whose node is not known to be a member, including those of joining nodes.
pub const MAX_LINK_UNVERIFIED: usize = 64;
/// Milliseconds after which the session of a joining node ends: longer than any of its calls.
pub const LINK_SINGLE_CALL_MS: u64 = 30_000;
/// Milliseconds that a session has to end by itself before its actors are killed.
pub const LINK_END_MS: u64 = 1_000;
/// Most removed nodes that are remembered in order to refuse them: as many as a cluster may have nodes.
pub const MAX_LINK_REMOVED: usize = 256;
/// Longest advertised address in a handshake in bytes, as in the settings: a DNS name and a port.
pub const MAX_LINK_ADDRESS_BYTES: usize = 260;
/// Most keys that a handshake proves: two link secrets, a join token, the join secret and a local token.
pub const MAX_LINK_PROOFS: usize = 5;
/// Bytes that are read from a socket at once. rustls alone reads 4 KiB, which takes many system calls for a frame.
pub const LINK_READ_BYTES: usize = 64 << 10;
/// Bytes that are encrypted for one write to a socket: a usual frame of spans. Each further write wakes the receiver again.
pub const LINK_WRITE_BYTES: usize = 256 << 10;
/// Longest reason of a refusal in bytes: a sentence.
pub const MAX_LINK_REASON_BYTES: usize = 512;
