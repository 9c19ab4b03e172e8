//! Recognises programs on the node's own machine, which may administer it without a token.

use std::net::{IpAddr, SocketAddr};

use axum::http::header::{CONTENT_TYPE, HOST, ORIGIN};
use axum::http::{HeaderMap, Method, Uri};
use spandrel_model::error::{ErrorClass, PortError};

use crate::server::cross_site::is_forwarded;
use crate::server::error::ApiError;

/// Whether the sender is on this machine. A forwarded request may come from anywhere.
pub(super) fn is_local(address: SocketAddr, headers: &HeaderMap) -> bool {
    address.ip().to_canonical().is_loopback() && !is_forwarded(headers)
}

/// Accepts only programs on this machine, not web pages. A loopback address is not sufficient, because pages in a browser
/// on this machine also have one. But browsers send `Origin` with every request that changes something, ask before they
/// send JSON to another origin, and show a name that was bound to 127.0.0.1 in `Host`.
pub(super) fn check(
    address: SocketAddr,
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    let refused =
        |message: &str| Err(PortError::new(ErrorClass::Forbidden, "loopback_only", message).into());
    if !is_local(address, headers) {
        return refused(
            "administration is taken from the node's own machine only, or with a token of `spandrel token create --role admin`",
        );
    }
    let host = match uri.authority() {
        Some(authority) => Some(authority.as_str()),
        None => headers.get(HOST).and_then(|host| host.to_str().ok()),
    };
    if !host.is_some_and(is_loopback_name) || headers.contains_key(ORIGIN) {
        return refused(
            "administration is taken under a loopback address, not from web pages; through a proxy it needs an admin token",
        );
    }
    let json = headers
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    if method == Method::POST && !json {
        let message = "the content type must be application/json";
        return Err(ApiError::unsupported("content-type", message));
    }
    Ok(())
}

fn is_loopback_name(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    name.is_some_and(|name| {
        name.eq_ignore_ascii_case("localhost")
            || name
                .parse::<IpAddr>()
                .is_ok_and(|address| address.to_canonical().is_loopback())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_names_are_local() {
        for good in [
            "localhost",
            "LOCALHOST:3200",
            "127.0.0.1:1",
            "127.9.9.9",
            "[::1]:3200",
            "[::1]",
        ] {
            assert!(is_loopback_name(good), "{good}");
        }
        for bad in [
            "",
            "evil.example:3200",
            "127.0.0.1.evil.example",
            "10.0.0.1",
            "[::2]:1",
            "localhost.evil",
        ] {
            assert!(!is_loopback_name(bad), "{bad}");
        }
    }

    #[test]
    fn forwarded_requests_are_not_local() {
        let proxy = "127.0.0.1:9".parse().unwrap();
        let mut headers = HeaderMap::new();
        assert!(is_local(proxy, &headers));
        headers.insert("x-forwarded-for", "10.0.0.9".parse().unwrap());
        assert!(!is_local(proxy, &headers));
        assert!(!is_local("10.0.0.9:1".parse().unwrap(), &HeaderMap::new()));
    }
}
