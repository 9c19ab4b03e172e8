//! The secrets with which the two sides of a connection prove that they belong together.
//!
//! No key crosses the network. Each side sends an HMAC of its role and of a value that TLS derives for this connection
//! alone (RFC 9266). So a proof is worthless on any other connection, also to somebody in the middle.

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// The kind of a key. Only the link secret opens a session of members; the other kinds let a node ask to join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// The secret that the cluster gives to its members.
    LinkSecret,
    /// The secret of `--join-secret-file`.
    JoinSecret,
    /// The member's `local.token`, which only its Unix user can read.
    LocalToken,
    /// The join token with this id.
    JoinToken([u8; 5]),
}

/// A secret. `Debug` hides it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// Its kind. Only the kind that the accepting side gives it counts.
    pub credential: Credential,
    /// The secret.
    pub bytes: [u8; 32],
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Key({:?})", self.credential)
    }
}

/// The keys of a node. Each handshake asks anew, so a change holds from the next connection on.
pub trait Keys: Send + Sync + 'static {
    /// The keys that this node proves to the node at an address. The first
    /// [`MAX_LINK_PROOFS`](crate::limits::MAX_LINK_PROOFS) count.
    fn offered(&self, address: &str) -> Vec<Key>;

    /// The keys that a caller may prove, the preferred key first.
    fn accepted(&self) -> Vec<Key>;
}

/// A value that both ends of one TLS connection know, and that no other connection has.
pub type ChannelBinding = [u8; 32];

/// The side of a connection. A proof names its side, so that it cannot be sent back.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Dialling = 1,
    Accepting = 2,
}

/// Shows that its sender knows a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Proof(pub(crate) [u8; 32]);

impl Key {
    /// The key of a token or of another secret that people handle as text.
    #[must_use]
    pub fn of_text(credential: Credential, text: &str) -> Self {
        let bytes = Sha256::digest(text.as_bytes()).into();
        Self { credential, bytes }
    }

    pub(crate) fn prove(&self, side: Side, binding: &ChannelBinding) -> Proof {
        // HMAC fills a short key with zeros.
        let mut key = [0; 64];
        key[..self.bytes.len()].copy_from_slice(&self.bytes);
        let mut mac = Hmac::<Sha256>::new(&key.into());
        mac.update(&[side as u8]);
        mac.update(binding);
        Proof(mac.finalize().into_bytes().into())
    }

    pub(crate) fn is_proved(&self, proofs: &[Proof], side: Side, binding: &ChannelBinding) -> bool {
        let right = self.prove(side, binding);
        proofs.iter().any(|proof| proof.0.ct_eq(&right.0).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_for_one_key_side_and_connection() {
        let key = Key::of_text(Credential::JoinSecret, "shared");
        let proofs = [key.prove(Side::Dialling, &[1; 32])];
        assert!(key.is_proved(&proofs, Side::Dialling, &[1; 32]));
        assert!(!key.is_proved(&proofs, Side::Accepting, &[1; 32]));
        assert!(!key.is_proved(&proofs, Side::Dialling, &[2; 32]));
        let other = Key::of_text(Credential::JoinSecret, "other");
        assert!(!other.is_proved(&proofs, Side::Dialling, &[1; 32]));
    }
}
