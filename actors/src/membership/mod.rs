//! How a node becomes and stays a member: joining, registering, its links and its part of the Raft group.
//!
//! A node's identity is its directory: the disk id in `identity.json`, and cluster and node id in `raft/`. An empty
//! directory makes a new node, whatever its address; a used one continues as the node that it was.

mod admin;
mod calls;
mod change;
mod contact;
mod handler;
mod join;
mod journals;
mod keyring;
mod locate;
mod member;
mod message;
#[cfg(any(test, debug_assertions))]
mod message_oracle;
#[cfg(any(test, debug_assertions))]
pub use message_oracle::check_any;
mod protocol;
mod raft_link;
#[cfg(test)]
mod raft_link_test;
mod register;
mod replication;
mod rotation;
mod router;
mod stop;
mod token;
mod view;

pub use crate::options::{JoinSecret, NodeStart, settings_dir};
pub(crate) use calls::{Answered, Asker, Serves, UNKNOWN_REQUEST};
pub(crate) use change::{Changes, check_free, command_groups, unavailable};
pub(crate) use contact::Contact;
pub use keyring::keep_link_secret;
pub(crate) use locate::peer_addresses;
pub(crate) use member::Member;
pub(crate) use protocol::await_same_protocol;
pub(crate) use register::{Registration, explain_refusal};
pub use router::PeerRouter;
pub(crate) use view::under_replicated_shards;
