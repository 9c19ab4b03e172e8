//! Sessions of browsers: the id of a token and an end, signed with the secrets of the cluster, so that every node accepts
//! them.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use spandrel_model::ids::UnixNanos;
use spandrel_model::settings::ClusterSetting;
use spandrel_model::tenancy::{LinkSecret, Logouts};
use spandrel_raft::ClusterState;
use subtle::ConstantTimeEq;

use crate::limits::SESSION_SECONDS;

const PREFIX: &str = "spandrel-session-";

pub(super) fn is_session(token: &str) -> bool {
    token.starts_with(PREFIX)
}

/// The login of a browser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Session<'a> {
    pub(super) token_id: &'a str,
    /// It tells the sessions of one token apart.
    pub(super) expires: UnixNanos,
}

impl<'a> Session<'a> {
    pub(super) fn new(token_id: &'a str, now: UnixNanos) -> Self {
        let expires = now.plus(SESSION_SECONDS * UnixNanos::PER_SECOND);
        Self { token_id, expires }
    }

    /// `None` for a session that has ended or is not signed.
    pub(super) fn read(text: &'a str, state: &ClusterState, now: UnixNanos) -> Option<Self> {
        let mut parts = text.strip_prefix(PREFIX)?.split('-');
        let session = Self {
            token_id: parts.next()?,
            expires: UnixNanos(parts.next()?.parse().ok()?),
        };
        let is_signed: bool = session
            .signed(state)
            .as_bytes()
            .ct_eq(text.as_bytes())
            .into();
        let logouts = Logouts::named(state, session.token_id).unwrap_or_default();
        (is_signed && session.expires > now && !logouts.contains(session.expires))
            .then_some(session)
    }

    /// The text of the cookie. The key includes the link secret, so that a removed node cannot sign once that is replaced.
    pub(super) fn signed(self, state: &ClusterState) -> String {
        let mut key = [0; 64];
        key[..32].copy_from_slice(&state.tenancy.secret.0);
        key[32..]
            .copy_from_slice(&LinkSecret::in_force(state).map_or([0; 32], |secret| secret.current));
        let unsigned = format!("{PREFIX}{}-{}", self.token_id, self.expires.0);
        let mut mac = Hmac::<Sha256>::new(&key.into());
        mac.update(unsigned.as_bytes());
        format!(
            "{unsigned}-{}",
            const_hex::encode(mac.finalize().into_bytes())
        )
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_session_is_valid_until_its_end_with_its_signature() {
        let (state, now) = (ClusterState::default(), UnixNanos(5));
        let session = Session::new("1f", now);
        let text = session.signed(&state);
        assert!(is_session(&text));
        assert_eq!(Session::read(&text, &state, now), Some(session));
        let mut other = state.clone();
        Arc::make_mut(&mut other.tenancy).secret.0 = [8; 32];
        assert_eq!(Session::read(&text, &other, now), None);
        assert_eq!(Session::read(&text, &state, session.expires), None);
        assert_eq!(
            Session::read(&text.replacen("1f", "2f", 1), &state, now),
            None
        );
        assert_eq!(Session::read(&format!("{text}-x"), &state, now), None);
    }
}
