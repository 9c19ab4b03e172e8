//! Protects the native API from web pages of other sites. They run in the browsers of users who can reach the node.
//! They may not change anything, and they may not read traces through a host name of their own that resolves to this
//! node (DNS rebinding).

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{HOST, ORIGIN, USER_AGENT, VIA};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, Uri};
use axum::middleware::{self, Next};
use axum::response::Response;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::tenancy::PROXY_SECRET_HEADER;

use crate::server::error::ApiError;

/// The host names that the native API accepts.
#[derive(Clone)]
struct HostNames {
    listener: SocketAddr,
    /// If empty, only names that look like DNS rebinding are refused.
    names: Vec<String>,
}

/// Refuses requests from pages of other sites. `names` are all host names of the node, or empty if they are unknown.
pub(crate) fn refuse_cross_site(
    router: Router,
    listener: SocketAddr,
    names: Vec<String>,
) -> Router {
    let names = HostNames { listener, names };
    router.layer(middleware::from_fn_with_state(names, check))
}

/// Marks a request that calls the node by another name than an address, `localhost` or one of its own names.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ForeignName;

/// Marks the requests under a [`ForeignName`]. Whether they need a token for that depends on the access mode.
pub(crate) fn mark_foreign_names(router: Router, names: &[String]) -> Router {
    let mark = async |State(names): State<Arc<[String]>>, mut request: Request| {
        let is_own = match authority(request.uri(), request.headers()) {
            Some(authority) => is_own_name(&authority.host().to_ascii_lowercase(), &names),
            None => !request.headers().contains_key(HOST),
        };
        if !is_own {
            request.extensions_mut().insert(ForeignName);
        }
        request
    };
    router.layer(middleware::map_request_with_state(Arc::from(names), mark))
}

fn is_own_name(name: &str, names: &[String]) -> bool {
    cannot_be_rebound(name) || names.iter().any(|own| own == name)
}

/// Whether a browser has sent the request for a web page.
pub(crate) fn is_from_page(headers: &HeaderMap) -> bool {
    headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site")
}

async fn check(State(names): State<HostNames>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let authority = authority(request.uri(), headers);
    let refused = check_site(request.method(), headers).and_then(|()| match &authority {
        Some(authority) => names.check(authority, headers),
        None => Ok(()),
    });
    match refused {
        Ok(()) => next.run(request).await,
        Err(error) => error.answer(headers),
    }
}

fn authority(uri: &Uri, headers: &HeaderMap) -> Option<Authority> {
    match headers.get(HOST).and_then(|host| host.to_str().ok()) {
        Some(host) => host.parse().ok(),
        None => uri.authority().cloned(),
    }
}

/// Refuses the pages of every other origin, even of the same site, for credentials that browsers send by themselves.
/// Without TLS, browsers send only `Origin`. Other programs send neither header.
pub(crate) fn check_own_origin(uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    let is_own = match headers.get("sec-fetch-site") {
        Some(site) => site == "same-origin" || site == "none",
        None => !headers.contains_key(ORIGIN) || own_origin(uri, headers).is_some(),
    };
    let message = "a page of another origin may not change anything here. If it is a page of this node, the proxy must pass on the header `Host` with its port";
    is_own
        .then_some(())
        .ok_or_else(|| refusal("cross_site", message.to_owned()))
}

/// Refuses web pages, for a route that is meant for other programs. An `Origin` passes only if it is this node under an
/// address or `localhost`, which cannot be rebound.
pub(crate) fn refuse_pages(uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    let is_fixed = |own: Authority| cannot_be_rebound(&own.host().to_ascii_lowercase());
    if !headers.contains_key(ORIGIN) || own_origin(uri, headers).is_some_and(is_fixed) {
        return Ok(());
    }
    let message = "web pages may not call this route: send the request without the header `Origin`";
    Err(refusal("cross_site", message.to_owned()))
}

/// The host and port of the request, if `Origin` has the same.
fn own_origin(uri: &Uri, headers: &HeaderMap) -> Option<Authority> {
    let (_, origin) = headers.get(ORIGIN)?.to_str().ok()?.split_once("://")?;
    authority(uri, headers).filter(|own| own.as_str().eq_ignore_ascii_case(origin))
}

fn cannot_be_rebound(name: &str) -> bool {
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    is_address || name == "localhost" || name.ends_with(".localhost")
}

/// Browsers mark requests that pages of other sites send. Reads are not checked, because browsers do not show the
/// response to such a page.
fn check_site(method: &Method, headers: &HeaderMap) -> Result<(), ApiError> {
    let is_cross_site = headers
        .get("sec-fetch-site")
        .is_some_and(|site| site == "cross-site");
    if !is_cross_site || method.is_safe() {
        return Ok(());
    }
    Err(refusal(
        "cross_site",
        "a page of another site may not change anything here".to_owned(),
    ))
}

impl HostNames {
    fn check(&self, authority: &Authority, headers: &HeaderMap) -> Result<(), ApiError> {
        let name = authority.host().to_ascii_lowercase();
        if is_own_name(&name, &self.names) {
            return Ok(());
        }
        // A browser reaches a loopback listener by a name only if that name was made to resolve to 127.0.0.1. Proxies
        // listen on another port or send forwarding headers.
        let is_rebound = self.listener.ip().is_loopback()
            && authority.port_u16() == Some(self.listener.port())
            && is_browser(headers)
            && !is_forwarded(headers);
        if self.names.is_empty() && !is_rebound {
            return Ok(());
        }
        let message = format!(
            "this node does not go by the name `{name}`: open it by its address, or start it with --http-name {name}"
        );
        Err(refusal("foreign_name", message))
    }
}

fn refusal(code: &'static str, message: String) -> ApiError {
    PortError::new(ErrorClass::Forbidden, code, message).into()
}

fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Whether a proxy forwarded the request.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(VIA)
        || headers.contains_key(PROXY_SECRET_HEADER)
        || headers.keys().any(|name| {
            let name = name.as_str();
            name == "forwarded" || name == "x-real-ip" || name.starts_with("x-forwarded-")
        })
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderName;

    use super::*;

    const BROWSER: (&str, &str) = ("user-agent", "Mozilla/5.0 (X11; Linux x86_64)");

    fn headers(headers: &[(&'static str, &str)]) -> HeaderMap {
        let headers = headers.iter();
        headers
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()))
            .collect()
    }

    fn is_accepted(
        listener: &str,
        names: &[&str],
        host: &str,
        given: &[(&'static str, &str)],
    ) -> bool {
        let names = HostNames {
            listener: listener.parse().unwrap(),
            names: names.iter().map(ToString::to_string).collect(),
        };
        let authority = host.parse().unwrap();
        names.check(&authority, &headers(given)).is_ok()
    }

    #[test]
    fn rebound_names_are_refused_to_browsers() {
        let loopback = "127.0.0.1:3200";
        let taken = |host: &str, given: &[_]| is_accepted(loopback, &[], host, given);
        assert!(!taken("evil.example:3200", &[BROWSER]));
        for own in [
            "127.0.0.1:3200",
            "localhost:3200",
            "traces.localhost:3200",
            "[::1]:3200",
            // A proxy on another port.
            "traces.example",
            "traces.example:8080",
        ] {
            assert!(taken(own, &[BROWSER]), "{own}");
        }
        assert!(taken(
            "traces.example:3200",
            &[("user-agent", "curl/8.5.0")]
        ));
        for forwarded in ["via", "forwarded", "x-forwarded-for", "x-real-ip"] {
            let given = [BROWSER, (forwarded, "10.0.0.9")];
            assert!(taken("traces.example:3200", &given), "{forwarded}");
        }
        let everywhere = "0.0.0.0:3200";
        assert!(is_accepted(
            everywhere,
            &[],
            "node-1.example:3200",
            &[BROWSER]
        ));
    }

    #[test]
    fn configured_names_exclude_all_others() {
        let names = ["traces.example"];
        let taken = |host| is_accepted("0.0.0.0:3200", &names, host, &[("via", "a")]);
        assert!(taken("Traces.example") && taken("10.0.0.1:3200") && taken("localhost"));
        assert!(!taken("evil.example:3200"));
    }

    #[test]
    fn other_sites_may_read_but_not_write() {
        let strange = headers(&[("sec-fetch-site", "cross-site")]);
        assert!(check_site(&Method::POST, &strange).is_err());
        assert!(check_site(&Method::GET, &strange).is_ok());
        for own in ["same-origin", "none"] {
            assert!(check_site(&Method::POST, &headers(&[("sec-fetch-site", own)])).is_ok());
        }
        assert!(check_site(&Method::POST, &HeaderMap::new()).is_ok());
    }
}
