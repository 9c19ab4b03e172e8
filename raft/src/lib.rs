//! The replicated settings of a cluster, in one openraft group: its nodes, what is configured, which nodes own each
//! shard and which hold older data.
//!
//! [`Settings`] is the handle. Every [`Command`] is compare-and-set on what it changes, and [`ClusterState::apply`] is
//! the one pure function that changes the state.
//!
//! Invariants:
//! - No spans, no verdicts, nothing with a rate: a command costs two fsyncs on every node.
//! - After a failed write or fsync the group stops for good (`Settings::stopped`). The process must end and start
//!   again.
//!
//! May depend on `model` and on the disk trait of `storage`. Owns openraft and bincode: none of their types leaves the
//! crate. Must never open a socket (nodes reach each other through [`RaftTransport`], which others implement) or start
//! a task of its own; openraft runs its own.
//!
//! `codec` is the only place that knows the encoding, which `docs/internals/formats.md` describes. openraft's own storage tests
//! run in `store/suite_test.rs`, the properties of `apply` are in `state/apply_test.rs`.

pub mod copy;
pub mod limits;
pub mod state;

mod codec;
#[cfg(any(test, debug_assertions))]
mod codec_oracle;
mod error;
mod inbox;
mod members;
mod message;
mod open;
mod peers;
mod recover;
#[cfg(test)]
mod recover_test;
mod settings;
#[cfg(test)]
mod settings_test;
mod store;
mod transport;
mod types;
mod voters;

#[cfg(any(test, debug_assertions))]
pub use codec_oracle::{check_any_message, check_any_stored};
pub use error::{OpenError, ProposeError, RequestError};
pub use members::Members;
pub use open::{DirectoryIdentity, RaftOptions, Start};
pub use recover::{
    LogEnd, RecoverError, RecoveredCluster, StoreClaim, Survey, follow, recover, survey,
};
pub use settings::{Response, Settings};
pub use state::{Applied, ClusterSeed, ClusterState, Command, Conflict, Losses};
pub use store::StoreError;
pub use transport::{NoPeers, RaftCall, RaftTransport, TransportError};
pub use voters::choose_voters;
