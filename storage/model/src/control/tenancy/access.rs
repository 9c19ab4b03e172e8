//! Decides which requests are accepted, by the right that each needs, its token, and the access mode of the cluster.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{AccessSetting, Source};
use crate::error::PortError;
use crate::ids::{TenantId, UnixNanos};
use crate::settings::{ClusterSetting, Kind, from_json, to_json};

/// The beginning of every token, which makes it recognisable in requests, logs and repositories.
pub const TOKEN_PREFIX: &str = "spandrel-";
/// The beginning of the token that a node writes into its data directory.
pub const LOCAL_TOKEN_PREFIX: &str = "spandrel-local-";

/// Text that names no value of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be {rule}")]
pub struct InvalidName {
    /// The accepted names.
    pub rule: &'static str,
}

/// The role of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It may send spans.
    Ingest,
    /// It may ask for sampling probabilities.
    Sampling,
    /// It may read and promote traces; with access to all tenants, also metrics and the state of the cluster.
    Read,
    /// It may do everything.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ingest => "ingest",
            Self::Sampling => "sampling",
            Self::Read => "read",
            Self::Admin => "admin",
        })
    }
}

impl FromStr for Role {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        match text.trim().to_ascii_lowercase().as_str() {
            "ingest" => Ok(Self::Ingest),
            "sampling" => Ok(Self::Sampling),
            "read" => Ok(Self::Read),
            "admin" => Ok(Self::Admin),
            _ => Err(InvalidName {
                rule: "ingest, sampling, read or admin",
            }),
        }
    }
}

/// The right that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Right {
    /// None: health checks, and pages without data.
    Public,
    /// To send spans.
    Ingest,
    /// To ask for sampling probabilities.
    Sample,
    /// To read traces of one tenant.
    Read,
    /// To read metrics and the state of the cluster.
    Observe,
    /// To change the cluster.
    Administer,
}

impl Right {
    /// The activity, as in "may not read traces".
    #[must_use]
    pub fn activity(self) -> &'static str {
        match self {
            Self::Public => "connect",
            Self::Ingest => "send spans",
            Self::Sample => "ask for sampling probabilities",
            Self::Read => "read traces",
            Self::Observe => "read the state of the cluster",
            Self::Administer => "administer the cluster",
        }
    }
}

/// A token as the settings of the cluster store it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessToken {
    /// Its name, for operators.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Its tenant; with `None`, each request names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantId>,
    /// The SHA-256 of the token, in hexadecimal digits.
    pub sha256: String,
    /// When it was created.
    pub created: UnixNanos,
    /// When it expires; `None` for never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<UnixNanos>,
}

impl AccessToken {
    fn grants(&self, right: Right) -> bool {
        match (self.role, right) {
            (Role::Admin, _) | (_, Right::Public) => true,
            (Role::Ingest, right) => matches!(right, Right::Ingest | Right::Sample),
            (Role::Sampling, right) => right == Right::Sample,
            (Role::Read, Right::Read) => true,
            (Role::Read, Right::Observe) => self.tenant.is_none(),
            (Role::Read, Right::Ingest | Right::Sample | Right::Administer) => false,
        }
    }
}

impl ClusterSetting for AccessToken {
    const KIND: Kind = Kind::TOKEN;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }

    fn describe(&self) -> String {
        let tenant = self.tenant.as_ref().map_or("*", TenantId::as_str);
        format!("{}, tenant {tenant}", self.role)
    }
}

/// A token with its id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownToken {
    /// Short and unique, for operators.
    pub id: String,
    /// The token.
    pub token: AccessToken,
}

/// The mistake in something that is evidently meant as a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MalformedToken {
    /// It is in quotes.
    Quoted,
    /// It is empty, or a variable or a placeholder.
    Unexpanded,
    /// It has a wrong scheme or none, or is in another header or the query.
    Misplaced,
    /// It is other text in the header for tokens.
    Other,
}

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// It needs a token and has none.
    NoToken,
    /// It would need no token under one of the node's own names.
    ForeignName,
    /// Its token cannot be read.
    Malformed(MalformedToken),
    /// Its token is not known.
    UnknownToken,
    /// Its token has expired.
    ExpiredToken,
    /// Its token does not give the right.
    Role(Arc<KnownToken>),
}

/// The tokens and the access mode of a cluster.
#[derive(Debug, Default)]
pub struct AccessRules {
    mode: AccessSetting,
    /// By SHA-256.
    tokens: HashMap<String, Arc<KnownToken>>,
}

impl AccessRules {
    /// Rules with these tokens.
    pub fn new(
        mode: impl Into<AccessSetting>,
        tokens: impl IntoIterator<Item = Arc<KnownToken>>,
    ) -> Self {
        let by_hash = |token: Arc<KnownToken>| (token.token.sha256.clone(), token);
        Self {
            mode: mode.into(),
            tokens: tokens.into_iter().map(by_hash).collect(),
        }
    }

    /// The access mode.
    #[must_use]
    pub fn mode(&self) -> AccessSetting {
        self.mode
    }

    /// The tokens, in no order.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<KnownToken>> {
        self.tokens.values()
    }

    /// Decides about a request, and returns its token. A token binds its holder in every mode: spans with a revoked one
    /// must not arrive as those of another tenant.
    ///
    /// # Errors
    /// [`Refusal`].
    pub fn decide(
        &self,
        right: Right,
        source: Source,
        sha256: Option<&str>,
        now: UnixNanos,
    ) -> Result<Option<Arc<KnownToken>>, Refusal> {
        if right == Right::Public {
            return Ok(None);
        }
        if let Some(hash) = sha256 {
            let known = self.identify(hash, now)?;
            return if known.token.grants(right) {
                Ok(Some(Arc::clone(known)))
            } else {
                Err(Refusal::Role(Arc::clone(known)))
            };
        }
        let under_own_name = Source {
            has_foreign_name: false,
            ..source
        };
        if self.mode.admits(right, source) {
            Ok(None)
        } else if self.mode.admits(right, under_own_name) {
            Err(Refusal::ForeignName)
        } else {
            Err(Refusal::NoToken)
        }
    }

    /// The rights of a session: those to read that its token has.
    ///
    /// # Errors
    /// [`Refusal`].
    pub fn decide_session(
        &self,
        right: Right,
        token_id: &str,
        now: UnixNanos,
    ) -> Result<Arc<KnownToken>, Refusal> {
        let known = self.tokens.values().find(|token| token.id == token_id);
        let known = known.ok_or(Refusal::UnknownToken)?;
        let known = self.identify(&known.token.sha256, now)?;
        let is_read = matches!(right, Right::Read | Right::Observe);
        if is_read && known.token.grants(right) {
            Ok(Arc::clone(known))
        } else {
            Err(Refusal::Role(Arc::clone(known)))
        }
    }

    fn identify(&self, sha256: &str, now: UnixNanos) -> Result<&Arc<KnownToken>, Refusal> {
        let known = self.tokens.get(sha256).ok_or(Refusal::UnknownToken)?;
        match known.token.expires {
            Some(expires) if expires <= now => Err(Refusal::ExpiredToken),
            _ => Ok(known),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tenancy::AccessMode;

    fn token(role: Role, tenant: Option<&str>) -> Arc<KnownToken> {
        Arc::new(KnownToken {
            id: format!("{role}-{tenant:?}"),
            token: AccessToken {
                name: role.to_string(),
                role,
                tenant: tenant.map(|name| name.parse().unwrap()),
                sha256: format!("{role}{}", tenant.unwrap_or_default()),
                created: UnixNanos(0),
                expires: Some(UnixNanos(10)),
            },
        })
    }

    fn rules(mode: AccessMode) -> AccessRules {
        let tokens = [
            token(Role::Ingest, Some("shop")),
            token(Role::Read, Some("shop")),
            token(Role::Read, None),
            token(Role::Admin, None),
        ];
        AccessRules::new(mode, tokens)
    }

    const RIGHTS: [Right; 5] = [
        Right::Public,
        Right::Ingest,
        Right::Read,
        Right::Observe,
        Right::Administer,
    ];

    /// The accepted rights, as a row of the table in the manual.
    fn accepted(mode: AccessMode, is_local: bool, token: Option<&str>) -> String {
        let rules = rules(mode);
        let source = Source {
            is_local,
            ..Source::default()
        };
        let decide = |right| rules.decide(right, source, token, UnixNanos(9));
        let marks = RIGHTS.map(|right| if decide(right).is_ok() { 'x' } else { '-' });
        marks.iter().collect()
    }

    #[test]
    fn a_token_binds_its_holder_in_every_mode() {
        for mode in [AccessMode::Open, AccessMode::Remote, AccessMode::Always] {
            for is_local in [true, false] {
                let accepted = |token| accepted(mode, is_local, Some(token));
                assert_eq!(accepted("ingestshop"), "xx---");
                assert_eq!(accepted("readshop"), "x-x--");
                assert_eq!(accepted("read"), "x-xx-");
                assert_eq!(accepted("admin"), "xxxxx");
                assert_eq!(accepted("revoked"), "x----");
            }
        }
    }

    #[test]
    fn a_session_may_read_while_its_token_is_valid() {
        let rules = rules(AccessMode::Always);
        let decide = |right, id, now| rules.decide_session(right, id, UnixNanos(now)).map(drop);
        assert_eq!(decide(Right::Read, "admin-None", 9), Ok(()));
        assert_eq!(decide(Right::Observe, "admin-None", 9), Ok(()));
        let role = |refused| matches!(refused, Err(Refusal::Role(_)));
        assert!(role(decide(Right::Administer, "admin-None", 9)));
        assert_eq!(
            decide(Right::Read, "admin-None", 10),
            Err(Refusal::ExpiredToken)
        );
        assert_eq!(decide(Right::Read, "gone", 9), Err(Refusal::UnknownToken));
        let ingests = "ingest-Some(\"shop\")";
        assert!(role(decide(Right::Read, ingests, 9)));
    }

    #[test]
    fn a_refusal_names_its_reason() {
        let rules = rules(AccessMode::Always);
        let refused = |right, token, now| {
            let decided = rules.decide(right, Source::default(), token, UnixNanos(now));
            decided.unwrap_err()
        };
        assert_eq!(refused(Right::Read, None, 1), Refusal::NoToken);
        assert_eq!(refused(Right::Read, Some("x"), 1), Refusal::UnknownToken);
        let expired = refused(Right::Read, Some("read"), 10);
        assert_eq!(expired, Refusal::ExpiredToken);
        let role = refused(Right::Ingest, Some("read"), 9);
        assert!(matches!(role, Refusal::Role(token) if token.token.name == "read"));
    }
}
