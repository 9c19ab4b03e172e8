//! The port that decides about requests, and that manages tokens.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{AccessSetting, MalformedToken, Right, Role, SignIn, Source, User};
use crate::error::PortError;
use crate::future::{BoxFuture, PortFuture};
use crate::ids::{NodeId, TenantId, UnixNanos};

/// The sender of a request, as a listener sees it.
#[derive(Debug, Clone, Copy)]
pub struct Caller<'a> {
    /// Its address.
    pub address: IpAddr,
    /// Its machine and its Unix user.
    pub source: Source,
    /// The token that it sent.
    pub token: Option<&'a str>,
    /// The mistake, if it evidently meant to send a token and `token` is none.
    pub malformed: Option<MalformedToken>,
    /// The tenant that it named.
    pub tenant: Option<&'a str>,
    /// The service that it asks about, if it is a sampler.
    pub service: Option<&'a str>,
    /// The name of its program, as it says.
    pub agent: &'a str,
}

/// The person or program that changes a setting.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Author {
    /// The name of its token, or `user NAME` after a sign-in by a proxy; empty with neither.
    pub token: String,
    /// Its address; empty for the node itself.
    pub address: String,
}

/// The rights of an accepted request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permit {
    /// Its sender.
    pub author: Author,
    /// The tenant that its token belongs to; `None` if the request may name any.
    pub tenant: Option<TenantId>,
    /// The user, if a proxy has signed one in. `tenant` is then one of theirs.
    pub user: Option<User>,
}

/// The properties of a token that is to be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTokenRequest {
    /// Its name, for operators.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Its tenant; with `None`, each request names one.
    pub tenant: Option<TenantId>,
    /// Its lifetime; `None` for no end.
    pub lifetime: Option<Duration>,
}

/// A token that was just created.
#[derive(Clone, PartialEq, Eq)]
pub struct NewToken {
    /// Its id.
    pub id: String,
    /// The token. It is stored nowhere.
    pub secret: String,
}

impl std::fmt::Debug for NewToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewToken")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// A token, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenView {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its role; `None` for a join token.
    pub role: Option<Role>,
    /// Its tenant; `None` for all.
    pub tenant: Option<TenantId>,
    /// When it was created.
    pub created: UnixNanos,
    /// When it expires.
    pub expires: Option<UnixNanos>,
    /// When a request with it was last accepted, since the nodes started.
    pub last_used: Option<UnixNanos>,
}

/// A sender of requests without a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrangerView {
    /// Its address.
    pub address: String,
    /// The name of its program, as it says.
    pub agent: String,
    /// Its activity, such as `send spans`.
    pub activity: String,
    /// The tenant that it named; empty for none.
    pub tenant: String,
    /// When its last request came.
    pub last_seen: UnixNanos,
    /// Its requests, since the first of them without a pause of an hour.
    pub requests: u64,
}

/// Access to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessView {
    /// The mode in force.
    pub mode: AccessSetting,
    /// Everyone whose requests of the last hour had no valid token, the newest first.
    pub strangers: Vec<StrangerView>,
    /// Nodes that did not answer: `strangers` lacks what they know.
    pub silent: Vec<NodeId>,
}

/// One change of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditView {
    /// When.
    pub at: UnixNanos,
    /// Name of the token, `user NAME`, or `loopback`.
    pub by: String,
    /// Address of the client.
    pub address: String,
    /// The setting.
    pub setting: String,
    /// Its value before, shortened; empty if there was none.
    pub before: String,
    /// Its value from then on, shortened; empty if it was deleted.
    pub after: String,
}

/// Decides about requests, and manages tokens.
pub trait Access: Send + Sync {
    /// Decides whether a request is accepted.
    ///
    /// # Errors
    /// `Unauthenticated` when it needs a valid token; `Forbidden` when its token does not give the right, or belongs to
    /// another tenant; `Unavailable` when its token is not known here, and this node cannot reach the cluster.
    fn authorize<'a>(&'a self, right: Right, caller: Caller<'a>) -> PortFuture<'a, Permit>;

    /// Decides whether an accepted request may name a tenant. The answer does not tell whether that tenant exists.
    ///
    /// # Errors
    /// `Forbidden` when its token belongs to another tenant.
    fn authorize_tenant(&self, permit: &Permit, named: &str) -> Result<(), PortError>;

    /// Exchanges a token that may read for a session: a token of 12 hours that may only read, for browsers. It ends with
    /// the token.
    ///
    /// # Errors
    /// `Unauthenticated` or `Forbidden` for a token that may not read.
    fn log_in(&self, token: &str) -> Result<String, PortError>;

    /// Ends a session on all nodes. Text that is no valid session changes nothing.
    ///
    /// # Errors
    /// `Unavailable`.
    fn log_out<'a>(&'a self, session: &'a str) -> PortFuture<'a, ()>;

    /// The setting for sign-in by a proxy, without tenants that do not exist; `None` if there is none.
    fn sign_in(&self) -> Option<Arc<SignIn>>;

    /// The probability with which the programs of a service should sample.
    fn sampling_probability(&self, tenant: &TenantId, service: &str) -> f64;

    /// The access mode in force.
    fn mode(&self) -> AccessSetting;

    /// The access mode, and everyone who comes without a token.
    fn access(&self) -> BoxFuture<'_, AccessView>;

    /// The tokens by name, and then the join tokens.
    fn tokens(&self) -> BoxFuture<'_, Vec<TokenView>>;

    /// Creates a token.
    ///
    /// # Errors
    /// `Invalid` for an unknown tenant or a name that is too long, or when there are too many; `Unavailable`.
    fn create_token<'a>(
        &'a self,
        author: &'a Author,
        request: NewTokenRequest,
    ) -> PortFuture<'a, NewToken>;

    /// Makes a token invalid.
    ///
    /// # Errors
    /// `NotFound`; `Unavailable`.
    fn revoke_token<'a>(&'a self, author: &'a Author, id: &'a str) -> PortFuture<'a, ()>;

    /// The changes of settings since an instant, the newest first.
    fn audit(&self, since: UnixNanos) -> BoxFuture<'_, Vec<AuditView>>;
}
