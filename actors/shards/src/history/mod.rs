//! Copies the history of a shard to a joining replica: the records of the recovery window from before its resync.
//!
//! Invariant: a replica enters the in-sync set only once it has the history. So every primary knows every verdict and has the
//! spans of every dropped trace, and asks no other node for them. Commits count a joining replica long before that, so
//! clients do not wait for the copy.
//!
//! | module | does |
//! |---|---|
//! | `inheritor` | fetches the records that this node lacks, and stores them as inherited slices of its journal |
//! | `server` | reads records for other nodes |

mod inheritor;
mod server;

pub(crate) use inheritor::Inheritor;
pub(crate) use server::{export, without_gap};
