//! Join tokens: random, shown once, stored as a hash.

use std::fmt;

use sha2::{Digest, Sha256};
use spandrel_model::ids::UnixNanos;
use spandrel_raft::ClusterState;
use spandrel_raft::state::TokenHash;
use subtle::ConstantTimeEq;

/// Makes a token recognisable in logs and repositories.
const PREFIX: &str = "spandrel-join-";

/// A join token. `Debug` hides it, and it is never logged.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinSecret(String);

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinSecret(..)")
    }
}

impl JoinSecret {
    /// Makes a token of 256 random bits.
    #[must_use]
    pub fn from_random(bits: [u8; 32]) -> Self {
        Self(format!("{PREFIX}{}", const_hex::encode(bits)))
    }

    /// Takes a token as a user typed it.
    #[must_use]
    pub fn from_text(text: &str) -> Self {
        Self(text.trim().to_owned())
    }

    /// The token itself, for its user and for the member that checks it.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Whether both are the same. Takes constant time.
    pub(crate) fn matches(&self, other: &Self) -> bool {
        self.hash().0.ct_eq(&other.hash().0).into()
    }

    /// The hash that the cluster stores.
    pub(crate) fn hash(&self) -> TokenHash {
        TokenHash(Sha256::digest(self.0.as_bytes()).into())
    }
}

/// Whether the token is known and has not expired by `now`. Takes constant time.
pub(crate) fn is_valid_token(state: &ClusterState, secret: &JoinSecret, now: UnixNanos) -> bool {
    let hash = secret.hash();
    let mut found = subtle::Choice::from(0);
    for (known, expires) in &state.join_tokens {
        let live = subtle::Choice::from(u8::from(*expires > now));
        found |= known.0.ct_eq(&hash.0) & live;
    }
    found.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_token_is_valid_until_it_expires() {
        let mut state = ClusterState::default();
        let secret = JoinSecret::from_random([7; 32]);
        assert!(!is_valid_token(&state, &secret, UnixNanos(1)));
        state.join_tokens.insert(secret.hash(), UnixNanos(10));
        let other = JoinSecret::from_random([8; 32]);
        state.join_tokens.insert(other.hash(), UnixNanos(5));
        let typed = JoinSecret::from_text(&format!(" {}\n", secret.reveal()));
        assert!(is_valid_token(&state, &typed, UnixNanos(9)));
        assert!(!is_valid_token(&state, &typed, UnixNanos(10)));
        assert!(!is_valid_token(&state, &other, UnixNanos(9)));
        assert!(!is_valid_token(
            &state,
            &JoinSecret::from_text(""),
            UnixNanos(1)
        ));
    }

    #[test]
    fn a_token_is_not_shown_by_accident() {
        let secret = JoinSecret::from_random([7; 32]);
        assert!(!format!("{secret:?}").contains("0707"));
        assert!(secret.reveal().starts_with("spandrel-join-0707"));
        assert_eq!(secret.reveal().len(), PREFIX.len() + 64);
    }
}
