//! Every bound of this crate, with its unit and its reason.

use std::time::Duration;

/// How long a node may take to be ready. Generous, for a debug build that replays its journal on a busy machine: a node
/// that exceeds it hangs.
pub const READY_DEADLINE: Duration = Duration::from_secs(30);
/// How long a node may take to stop after SIGTERM, for the same reason.
pub const STOP_DEADLINE: Duration = Duration::from_secs(30);
/// Pause between two checks of a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Choices of free ports before giving up: another process may take a port between the choice and the start.
pub const PORT_ATTEMPTS: usize = 5;
/// Most bytes of an HTTP answer that is read: the largest here is a trace or the metrics.
pub const MAX_ANSWER_BYTES: u64 = 64 << 20;
/// Milliseconds after which a call of a client counts as unanswered.
pub const CALL_TIMEOUT_MS: u64 = 15_000;
/// Lines of a node's output that a failure shows.
pub const SHOWN_LOG_LINES: usize = 30;
/// The first port for nodes, and how many follow: below the ports that systems use for outgoing connections (32768 and
/// up on Linux).
pub const FIRST_PORT: u16 = 12_000;
/// See [`FIRST_PORT`].
pub const PORTS: u16 = 20_000;
/// How long the shard map may stay unchanged while a shard lacks a replica or a node leads too many. Generous, as
/// [`READY_DEADLINE`] is.
pub const SETTLE_DEADLINE: Duration = Duration::from_secs(60);
/// How long the shard map may keep changing without that end. Resyncs and handovers follow each other, and each takes
/// as long as the machine needs for it.
pub const SETTLING_DEADLINE: Duration = Duration::from_secs(300);
/// How long an export may be retried. A dead node is replaced within 5 s.
pub const ACKNOWLEDGE_DEADLINE: Duration = Duration::from_secs(60);
/// Milliseconds that one attempt of an export may take: less than the usual timeout of an SDK, so that a paused node
/// does not block every client for most of a test.
pub const EXPORT_TIMEOUT_MS: u64 = 3_000;
/// How long all decisions may take: the policies of tests decide within 12 s.
pub const DECIDED_DEADLINE: Duration = Duration::from_secs(30);
/// How long a node may report that it has no contact to the majority, which a busy machine causes without any fault.
pub const WHOLE_DEADLINE: Duration = Duration::from_secs(10);
/// Number of requests for which a client skips a node that did not answer.
pub const LEFT_OUT_REQUESTS: u64 = 20;
/// Violations that a failure shows.
pub const SHOWN_VIOLATIONS: usize = 20;
/// Traces for which a failure shows the answer of every node.
pub const SHOWN_TRACES: usize = 4;
/// How long a node that leaves may take to hand over its shards and the older data that no other node has.
pub const LEAVE_DEADLINE: Duration = Duration::from_secs(60);
/// Size of a node's own disk in bytes: a run of some minutes uses a small part of it.
pub const SMALL_DISK_BYTES: u64 = 512 << 20;
/// Bytes of that disk that the node is configured to keep free: more than it writes in the second between two checks of
/// the disk.
pub const SMALL_DISK_RESERVE_BYTES: u64 = 64 << 20;
/// Attempts to fill the disk: the node may free or use space meanwhile.
pub const FILL_ATTEMPTS: usize = 100;
