//! Join tokens as stored logs and snapshots have them. They admit no node.

use serde::{Deserialize, Serialize};
use spandrel_model::ids::UnixNanos;

/// The SHA-256 of a join token. The token itself is shown once, to its creator, and stored nowhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

/// A new join token, as its creator proposes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The token's hash.
    pub hash: TokenHash,
    /// Expiry, by the clock of the member that a node joins through.
    pub expires: UnixNanos,
}
