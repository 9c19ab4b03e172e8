//! Join tokens: random, shown once, stored as a hash.

use spandrel_link::{Credential, Key};
use spandrel_model::cluster::NewJoinToken;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::UnixNanos;
use spandrel_model::settings::{ClusterSetting, Stored, Update};
use spandrel_model::tenancy::{Author, JoinToken};
use spandrel_raft::ClusterState;
use spandrel_raft::limits::MAX_JOIN_TOKENS;

use super::change::Changes;
use crate::limits::JOIN_TOKEN_SECONDS;
use crate::options::JoinSecret;

/// The keys of the join tokens that have not expired by `now`.
pub(super) fn valid_tokens(
    state: &ClusterState,
    now: UnixNanos,
) -> impl Iterator<Item = Key> + use<> {
    let tokens = JoinToken::all::<String>(state).into_iter();
    let valid = tokens.filter(move |(_, token)| token.expires > now);
    valid.filter_map(|(id, token)| {
        Some(Key {
            credential: Credential::JoinToken(const_hex::decode_to_array(id).ok()?),
            bytes: token.sha256,
        })
    })
}

impl Changes {
    /// Creates a join token, and removes the tokens that have expired.
    pub(crate) async fn create_join_token(
        &self,
        author: &Author,
    ) -> Result<NewJoinToken, PortError> {
        let state = self.member.settings.state();
        let (expired, valid): (Vec<_>, Vec<_>) = JoinToken::all::<String>(&*state)
            .into_iter()
            .partition(|(_, token)| token.expires <= self.env.expiry_time());
        if valid.len() >= MAX_JOIN_TOKENS {
            let message =
                format!("there are {MAX_JOIN_TOKENS} join tokens already: use one, or revoke some");
            return Err(PortError::new(
                ErrorClass::Invalid,
                "too_many_join_tokens",
                message,
            ));
        }
        let secret = JoinSecret::from_random((self.env.secret)());
        let created = self.env.now();
        let token = JoinToken {
            sha256: secret.key().bytes,
            created,
            expires: created.plus(JOIN_TOKEN_SECONDS * UnixNanos::PER_SECOND),
        };
        let id = const_hex::encode(&self.env.random_number().to_le_bytes()[..5]);
        let mut update = Update::named(&*state, &id, Some(&token))?;
        // An id that is taken must not replace the other token.
        update.replaced = Stored::default();
        let difference = update.difference.clone();
        let removed = expired
            .iter()
            .map(|(id, _)| Update::named::<JoinToken>(&*state, id, None));
        let updates: Result<Vec<_>, _> = removed.chain([Ok(update)]).collect();
        self.store_all(author, &updates?, &difference).await?;
        Ok(NewJoinToken {
            token: secret.reveal().to_owned(),
            expires: token.expires,
        })
    }
}
