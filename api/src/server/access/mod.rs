//! Checks the right of each request before its handler runs. A route can only be added with the right that it needs.

mod credentials;
mod malformed;
mod own_machine;
mod sign_in;
mod socket_owner;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{USER_AGENT, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::MethodRouter;
use spandrel_model::tenancy::{Access, Caller, Permit, Right, Source, TOKEN_PREFIX};

pub(crate) use self::credentials::{SESSION_COOKIE, TOKEN_HEADER, session};
use self::sign_in::Proxy;
pub(crate) use self::socket_owner::{OwnUser, is_own_user};
use crate::server::connection::Peer;
use crate::server::cross_site::{ForeignName, is_from_page};
use crate::server::error::ApiError;
use crate::server::tenant::{NOT_CHOSEN, TENANT_HEADER};

/// Routes, each with the right that it needs.
pub(crate) struct Routes<S> {
    routes: Vec<(Right, &'static str, MethodRouter<S>)>,
}

impl<S: Clone + Send + Sync + 'static> Routes<S> {
    pub(crate) fn new() -> Self {
        Self { routes: Vec::new() }
    }

    /// Adds the methods of a path. The same path may be added again with other methods.
    pub(crate) fn add(
        mut self,
        right: Right,
        path: &'static str,
        methods: MethodRouter<S>,
    ) -> Self {
        self.routes.push((right, path, methods));
        self
    }

    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.routes.extend(other.routes);
        self
    }

    /// The paths with their rights.
    pub(crate) fn rights(&self) -> Vec<(&'static str, Right)> {
        let routes = self.routes.iter();
        routes.map(|(right, path, _)| (*path, *right)).collect()
    }

    /// A router that asks `guard` before each handler.
    pub(crate) fn into_router(self, guard: &Guard) -> Router<S> {
        let mut router = Router::new();
        for (right, path, methods) in self.routes {
            let checked = (guard.clone(), right);
            let methods = methods.route_layer(middleware::from_fn_with_state(checked, check));
            router = router.route(path, methods);
        }
        router
    }
}

/// The service that a sampler asks about. Its routes add it to the request before the guard decides.
#[derive(Clone)]
pub(crate) struct SampledService(pub(crate) String);

/// Decides about the requests of a listener, and answers those that are refused.
#[derive(Clone)]
pub(crate) struct Guard {
    pub(crate) access: Arc<dyn Access>,
    pub(crate) refuse: fn(&HeaderMap, ApiError) -> Response,
}

async fn check(
    State((guard, right)): State<(Guard, Right)>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    match permit(guard.access.as_ref(), right, &parts).await {
        Ok(permit) => {
            let tenant = permit.tenant.as_ref();
            if sign_in::has_not_chosen(&permit, &parts.headers) {
                parts
                    .headers
                    .insert(TENANT_HEADER, HeaderValue::from_static(NOT_CHOSEN));
            } else if let Some(Ok(tenant)) =
                tenant.map(|tenant| HeaderValue::from_str(tenant.as_str()))
            {
                parts.headers.insert(TENANT_HEADER, tenant);
            }
            parts.extensions.insert(permit);
            next.run(Request::from_parts(parts, body)).await
        }
        // Java's sampler cannot send a token, and would keep 0.1 % after a refusal. Its handler finds no permit.
        Err(error) if right == Right::Sample && error.detail.code == "token_required" => {
            next.run(Request::from_parts(parts, body)).await
        }
        Err(error) => {
            let mut response = (guard.refuse)(&parts.headers, error);
            if response.status() == StatusCode::UNAUTHORIZED {
                let scheme = HeaderValue::from_static("Bearer realm=\"spandrel\"");
                response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
            }
            response
        }
    }
}

async fn permit(access: &dyn Access, right: Right, parts: &Parts) -> Result<Permit, ApiError> {
    let Some(&Peer(address)) = parts.extensions.get::<Peer>() else {
        return Err(
            spandrel_model::error::PortError::internal("a request without a sender").into(),
        );
    };
    let by_token = |token| permit_by_token(access, right, address, parts, token);
    let token = credentials::token(&parts.headers, right);
    match Proxy::of(access, right, &parts.headers) {
        Proxy::Silent => by_token(token).await,
        Proxy::Unknown => by_token(token).await.map_err(|mut error| {
            error.detail.message += ". The proxy's headers were ignored, because its secret is not among those of `spandrel sign-in show`";
            error
        }),
        Proxy::SignedIn(user) => {
            // A token is sent on purpose and comes first. The cookie of an earlier login is not.
            let token = credentials::without_cookie(&parts.headers);
            let is_token = token.as_ref().is_some_and(|token| token.starts_with(TOKEN_PREFIX));
            if is_token || malformed::find(&parts.headers).is_some() {
                let permit = by_token(token).await?;
                // Text that passes as no token must not give a user the rights of the mode `open`.
                if !permit.author.token.is_empty() {
                    return Ok(permit);
                }
            }
            sign_in::permit(user?, right, address, parts)
        }
    }
}

async fn permit_by_token(
    access: &dyn Access,
    right: Right,
    address: SocketAddr,
    parts: &Parts,
    token: Option<Cow<'_, str>>,
) -> Result<Permit, ApiError> {
    let text = |name| {
        let value: Option<&HeaderValue> = parts.headers.get(name);
        value.and_then(|value| value.to_str().ok())
    };
    let check_sender = || own_machine::check(address, &parts.method, &parts.uri, &parts.headers);
    let is_readable = token
        .as_ref()
        .is_some_and(|token| token.starts_with(TOKEN_PREFIX));
    let malformed = if is_readable {
        None
    } else {
        malformed::find(&parts.headers).or(malformed::in_query(&parts.uri, right))
    };
    if right == Right::Administer && token.is_none() && malformed.is_none() {
        check_sender()?;
    }
    let service = parts.extensions.get::<SampledService>();
    let is_local = own_machine::is_local(address, &parts.headers);
    // Programs export under any name. A page cannot leave out the headers that show it.
    let may_be_page =
        !matches!(right, Right::Ingest | Right::Sample) || is_from_page(&parts.headers);
    let source = Source {
        is_local,
        is_owner: is_local && parts.extensions.get::<OwnUser>().is_some(),
        has_foreign_name: may_be_page && parts.extensions.get::<ForeignName>().is_some(),
    };
    let caller = Caller {
        address: address.ip(),
        source,
        token: token.as_deref(),
        malformed,
        tenant: text(&TENANT_HEADER),
        service: service.map(|SampledService(name)| name.as_str()),
        agent: text(&USER_AGENT).unwrap_or_default(),
    };
    let permit = access.authorize(right, caller).await?;
    if right == Right::Administer && permit.author.token.is_empty() {
        // The text that was sent as a token is no token.
        check_sender()?;
    }
    Ok(permit)
}
