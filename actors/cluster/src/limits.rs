//! Every bound of this crate, with its unit and its reason.

/// Virtual nodes on the placement ring for a node of weight 1. More do not balance better once the loads are bounded
/// (measured with 3 to 50 nodes).
pub const VIRTUAL_NODES: usize = 128;
/// How many percent above its share of primaries a node may get.
pub const PRIMARIES_SLACK_PERCENT: u64 = 10;
/// How many percent above its share of replicas a node may get.
pub const COPIES_SLACK_PERCENT: u64 = 5;
/// Resyncs that the shards of one node run at once: each sends its open records again, some megabytes.
pub const MAX_RESYNCS: usize = 8;
/// Shards that one node hands over at once: writes to each pause for some milliseconds.
pub const MAX_HANDOVERS: usize = 4;
/// Milliseconds of silence after which a node is marked down: three pings in a row were lost.
pub const DOWN_AFTER_MS: u64 = 750;
/// Milliseconds that a new leader waits before it marks nodes down: the longest allowed silence and one more ping. A
/// leader that was cut off itself has heard from nobody.
pub const LEADER_GRACE_MS: u64 = 1_000;
/// Commands that the leader proposes in one round. A round takes a few fsyncs, and an urgent command of the next round
/// must not wait longer.
pub const MAX_ROUND_COMMANDS: usize = 16;
/// Shards that one command changes. With seven in-sync and seven joining replicas per shard and the longest node ids,
/// the command has 340 KiB; the limit for a command is 512 KiB.
pub const MAX_SHARD_CHANGES: usize = 1_024;
/// Thousandths by which a disk must be fuller than another for hours to move: more than the journal grows and shrinks.
pub const UNEVEN_PER_MILLE: u128 = 50;
/// The same for giving up an hour that the other node has copied, which has made the difference smaller.
pub const RELEASE_MARGIN_PER_MILLE: u128 = 20;
