//! Reads the user whom a proxy has signed in. The headers count only beside the proxy's secret.

use std::net::SocketAddr;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use spandrel_model::tenancy::{Access, Author, PROXY_SECRET_HEADER, Permit, Right, SignIn, User};

use crate::server::cross_site::check_own_origin;
use crate::server::error::ApiError;
use crate::server::tenant::TENANT_HEADER;

/// The proxy's part in a request.
pub(super) enum Proxy {
    /// There is no secret, or the proxy names no user.
    Silent,
    /// The secret is not one of the cluster.
    Unknown,
    /// The proxy names a user, who may be refused.
    SignedIn(Result<User, ApiError>),
}

impl Proxy {
    /// Browsers are signed in without being asked, as by a cookie, so a sign-in never counts for sending spans.
    pub(super) fn of(access: &dyn Access, right: Right, headers: &HeaderMap) -> Self {
        let counts = matches!(right, Right::Read | Right::Observe | Right::Administer);
        if !counts || !headers.contains_key(PROXY_SECRET_HEADER) {
            return Self::Silent;
        }
        let has_secret = |setting: &SignIn| {
            let mut sent = headers.get_all(PROXY_SECRET_HEADER).iter();
            sent.any(|secret| setting.is_secret(secret.as_bytes()))
        };
        match access.sign_in().filter(|setting| has_secret(setting)) {
            Some(setting) => {
                let user = user(&setting, headers).transpose();
                user.map_or(Self::Silent, Self::SignedIn)
            }
            None => Self::Unknown,
        }
    }
}

fn user(setting: &SignIn, headers: &HeaderMap) -> Result<Option<User>, ApiError> {
    let name = single(headers, setting.user_header())?;
    if name.is_empty() {
        return Ok(None);
    }
    let groups = setting.groups_header().map(|name| single(headers, name));
    let groups = groups.transpose()?.unwrap_or_default();
    Ok(Some(setting.user(name, groups)?))
}

/// The value of a header; empty without one. Of two values, one may come from the client.
fn single<'a>(headers: &'a HeaderMap, name: &str) -> Result<&'a [u8], ApiError> {
    let mut values = headers.get_all(name).iter().map(HeaderValue::as_bytes);
    let value = values.next().unwrap_or_default();
    if values.next().is_some() {
        let message = format!(
            "{name} is given more than once: the proxy must replace that header, not add to it"
        );
        return Err(ApiError::invalid(name, message));
    }
    Ok(value.trim_ascii())
}

/// Decides about the request of a user.
pub(super) fn permit(
    user: User,
    right: Right,
    address: SocketAddr,
    parts: &Parts,
) -> Result<Permit, ApiError> {
    if !parts.method.is_safe() {
        check_own_origin(&parts.uri, &parts.headers)?;
    }
    user.check_right(right)?;
    let named = named_tenant(&parts.headers);
    if let Some(named) = named {
        user.check_tenant(named)?;
    }
    // A user of some tenants always gets one of them, because a permit without a tenant is for all.
    let tenant = user.tenants().and_then(|own| {
        let chosen = own.iter().find(|one| Some(one.as_str()) == named);
        chosen.or(own.first()).cloned()
    });
    let author = Author {
        token: format!("user {}", user.name),
        address: address.ip().to_canonical().to_string(),
    };
    let user = Some(user);
    Ok(Permit {
        author,
        tenant,
        user,
    })
}

/// Whether a user of several tenants has named none.
pub(super) fn has_not_chosen(permit: &Permit, headers: &HeaderMap) -> bool {
    let tenants = permit.user.as_ref().and_then(User::tenants);
    tenants.is_some_and(|own| own.len() > 1) && named_tenant(headers).is_none()
}

fn named_tenant(headers: &HeaderMap) -> Option<&str> {
    headers.get(TENANT_HEADER)?.to_str().ok()
}
