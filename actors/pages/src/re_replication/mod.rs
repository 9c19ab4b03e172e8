//! Copies stored data that has too few holders, because a node is lost or leaves, or because the cluster started with a
//! single node. Each in-sync replica also copies the recent hours of its shard.
//!
//! Data in blocks belongs to a bucket, a shard and a term. The nodes that should hold it fetch it. The plan is a pure
//! function of the replicated settings (`copies` in the crate `cluster`), and each node follows its own part, nodes in
//! sync with the shard first. There is no coordinator. A node is recorded as a holder only when all data is durable on
//! its disk. If holders sent the data instead, two of them could send the same, and neither would know when the copy is
//! complete.
//!
//! - Only finished terms are copied. A holder counts if it is a member, is not leaving, and has not been down for ten
//!   minutes. If it returns later, the extra copy stays until its retention has passed, or its disk is the fuller one.
//! - A holder refuses while kept traces of the bucket wait for their page, while it does not know whether the last
//!   records of the term are committed, when its journal lost records and another node has the data, and when a page is
//!   unreadable. One such page delays the whole bucket of that holder. A holder only remembers until its next restart
//!   that its journal lost records.
//! - Copied fragments get ids of their own (`Lsn::copied_from`): nodes divide traces into different fragments, so equal
//!   ids do not mean equal spans. So spans are compared, and those that the block has are left out.
//!
//! A trace of an older bucket that was dropped, and kept only in a later term, has no recorded holder and is not
//! copied.

mod copier;
mod copy;
mod fetch;
mod lost_blocks;
mod server;

pub(crate) use copier::{Copier, CopierArguments, CopierMessage};
pub(crate) use fetch::{PartFetcher, store_part};
pub(crate) use server::CopyServer;
