//! The Raft leader's duties for the cluster: it adds new nodes, chooses voters, detects silent nodes, and fails their
//! shards over to in-sync replicas. Every node also keeps its links connected to the current members, and registers
//! again if the cluster marked it down.
//!
//! [`duties`](spandrel_cluster::duties) is pure; the actor performs the duties. Every command is compare-and-set, so
//! that two nodes that both consider themselves the leader do no harm.

mod actor;
mod leadership;

pub(crate) use actor::{Controller, ControllerArguments};
