//! Tokens, access, and the record of changes.

use serde::{Deserialize, Serialize};
use spandrel_model::tenancy::{AccessView, AuditView, NewToken, StrangerView, TokenView};

use super::serde_with_decimal as decimal;
use crate::input::time::Instant;

/// `GET /v1/admin/access`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessResponse {
    /// `open`, `remote` or `always`.
    pub mode: String,
    /// Everyone whose requests of the last hour had no valid token, the newest first.
    pub without_token: Vec<CallerWithoutToken>,
    /// Nodes that did not answer.
    pub silent_nodes: Vec<String>,
}

/// A sender of requests without a valid token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CallerWithoutToken {
    /// Its address.
    pub address: String,
    /// The name of its program, as it says.
    pub agent: String,
    /// Its activity, such as `send spans`.
    pub activity: String,
    /// The tenant that it named; empty for none.
    pub tenant: String,
    /// When its last request came.
    pub last_seen: Instant,
    /// Its requests.
    #[serde(with = "decimal")]
    pub requests: u64,
}

/// `POST /v1/admin/access`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetAccessRequest {
    /// `open`, `remote` or `always`.
    pub mode: String,
}

/// `GET /v1/admin/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokensResponse {
    /// By name.
    pub tokens: Vec<TokenRow>,
}

/// A token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenRow {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// `ingest`, `read` or `admin`.
    pub role: String,
    /// Its tenant; `*` for all.
    pub tenant: String,
    /// When it was created.
    pub created: Instant,
    /// When it expires; null for never.
    pub expires: Option<Instant>,
    /// When it was last used, since the nodes started.
    pub last_used: Option<Instant>,
}

/// `POST /v1/admin/tokens`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CreateTokenRequest {
    /// Its name, for operators.
    pub name: String,
    /// `ingest`, `read` or `admin`.
    pub role: String,
    /// Its tenant; `*` for all. Without it, the tenant is `default`, and for an admin token all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Its lifetime, such as `90d`; without it, the token does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<String>,
}

/// The token that was created. It cannot be shown again.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CreatedToken {
    /// Its id.
    pub id: String,
    /// The token.
    pub token: String,
}

impl std::fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreatedToken")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// `GET /v1/admin/audit`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuditResponse {
    /// The newest first.
    pub changes: Vec<AuditRow>,
}

/// One change of a setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuditRow {
    /// When.
    pub at: Instant,
    /// Name of the token, or `loopback`.
    pub by: String,
    /// Address of the client.
    pub address: String,
    /// The setting.
    pub setting: String,
    /// Its value before; of a long text, the changed lines.
    pub before: String,
    /// Its value from then on.
    pub after: String,
}

impl From<AccessView> for AccessResponse {
    fn from(view: AccessView) -> Self {
        let caller = |stranger: StrangerView| CallerWithoutToken {
            address: stranger.address,
            agent: stranger.agent,
            activity: stranger.activity,
            tenant: stranger.tenant,
            last_seen: Instant(stranger.last_seen),
            requests: stranger.requests,
        };
        let silent = view.silent.iter();
        Self {
            mode: view.mode.to_string(),
            without_token: view.strangers.into_iter().map(caller).collect(),
            silent_nodes: silent.map(|node| node.0.to_string()).collect(),
        }
    }
}

impl From<TokenView> for TokenRow {
    fn from(view: TokenView) -> Self {
        Self {
            id: view.id,
            name: view.name,
            role: view
                .role
                .map_or_else(|| "join".to_owned(), |role| role.to_string()),
            tenant: view.tenant.map_or_else(|| "*".to_owned(), Into::into),
            created: Instant(view.created),
            expires: view.expires.map(Instant),
            last_used: view.last_used.map(Instant),
        }
    }
}

impl From<NewToken> for CreatedToken {
    fn from(token: NewToken) -> Self {
        Self {
            id: token.id,
            token: token.secret,
        }
    }
}

impl From<AuditView> for AuditRow {
    fn from(view: AuditView) -> Self {
        Self {
            at: Instant(view.at),
            by: view.by,
            address: view.address,
            setting: view.setting,
            before: view.before,
            after: view.after,
        }
    }
}
