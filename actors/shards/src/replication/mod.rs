//! Replicas of shards.
//!
//! A shard has a primary, which numbers its records and decides its traces, and followers. The replicated settings name
//! them in one record per shard, `{term, primary, isr, joining}`, which changes only by compare-and-set: `isr` is the
//! in-sync set, `joining` the joining replicas. Spans never pass through Raft.
//!
//! A record is committed when it is durable on the primary, on every node of `isr`, and on each joining replica that
//! has caught up or was complete before. Only then are clients acknowledged, and only then does any assembler see the
//! record, so that nothing in memory must be undone when a term ends. If two replicas are wanted and the cluster has
//! two nodes, a record needs at least two; a joining replica that has not caught up does not count.
//!
//! Only a node that reaches a majority of the voters can change the record of a shard. A primary that is cut off either
//! lacks the acknowledgement of an in-sync node, or is alone in its set, and then no other node can become primary.
//!
//! - `feeder`, `attach`, `intake`: send frames, bring a follower up to date, receive
//! - `resync`: repeats the open records for joining replicas
//! - `keeper`, `proposals`: changes of the shard record; `keeper` lists them
//!
//! The two sides of a shard, with the states of a follower, are pure code in the crate `cluster` (`primary`,
//! `follower`). The writer (`writer/`) holds them, because it numbers records and owns the journal. The messages are in
//! `proto/spandrel/peer/v1/shards.proto`.

mod attach;
mod feeder;
mod intake;
mod keeper;
mod proposals;
mod resync;

pub(crate) use attach::{Attachment, CaughtUp, attach, call_peer};
pub(crate) use feeder::{FedFrame, Feeder, FeederArguments, FeederMessage};
pub(crate) use intake::{BeginShard, Begun, Intake, Refusals, ReplicateReply, growth};
pub(crate) use keeper::{Keeper, KeeperArguments};
pub(crate) use resync::{ShardLog, resync};
