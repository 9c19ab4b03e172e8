//! Finds the token of a request.

use std::borrow::Cow;

use axum::http::HeaderMap;
use axum::http::header::{AUTHORIZATION, COOKIE};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use spandrel_model::tenancy::Right;

/// The header for clients whose `Authorization` is taken, or is hard to write.
pub(crate) const TOKEN_HEADER: &str = "x-spandrel-token";
/// The cookie with the session of a browser.
pub(crate) const SESSION_COOKIE: &str = "spandrel-session";

/// The token, from its own header, or from a cookie, or as a bearer token, or as the password of basic authentication.
/// Cookies count for reading only: browsers send them to every port of a host, also with the spans of other pages. They
/// come before `Authorization`, which may have the password for a proxy.
pub(super) fn token(headers: &HeaderMap, right: Right) -> Option<Cow<'_, str>> {
    let reads = matches!(right, Right::Read | Right::Observe);
    let session = session(headers).filter(|_| reads && !headers.contains_key(TOKEN_HEADER));
    session
        .map(Cow::Borrowed)
        .or_else(|| without_cookie(headers))
}

/// As [`token`], without the session of a browser.
pub(super) fn without_cookie(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    match headers.get(TOKEN_HEADER) {
        Some(token) => Some(Cow::Borrowed(token.to_str().ok()?.trim())),
        None => authorization(headers),
    }
}

/// The session of a browser.
pub(crate) fn session(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(COOKIE).iter();
    let cookies = cookies.filter_map(|value| value.to_str().ok());
    let mut cookies = cookies.flat_map(|value| value.split(';'));
    cookies.find_map(|cookie| {
        cookie
            .trim()
            .strip_prefix(SESSION_COOKIE)?
            .strip_prefix('=')
    })
}

/// Splits the value of `Authorization` into its scheme and the rest.
pub(super) fn split_scheme(value: &str) -> Option<(&str, &str)> {
    // Some SDKs send the value of OTEL_EXPORTER_OTLP_HEADERS without decoding it.
    let (scheme, rest) = value.split_once("%20").or_else(|| value.split_once(' '))?;
    Some((scheme, rest.trim()))
}

fn authorization(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    let (scheme, rest) = split_scheme(headers.get(AUTHORIZATION)?.to_str().ok()?.trim())?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Cow::Borrowed(rest));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = String::from_utf8(STANDARD.decode(rest).ok()?).ok()?;
    let (_, password) = decoded.split_once(':')?;
    Some(Cow::Owned(password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(name: &'static str, value: &str) -> Option<String> {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        token(&headers, Right::Read).map(Cow::into_owned)
    }

    #[test]
    fn tokens_are_found_in_all_forms() {
        for (name, value) in [
            ("x-spandrel-token", " t "),
            ("authorization", "Bearer t"),
            ("authorization", "bearer  t"),
            ("authorization", "Bearer%20t"),
            // "user:t" and ":t"
            ("authorization", "Basic dXNlcjp0"),
            ("authorization", "basic OnQ="),
            ("cookie", "a=b; spandrel-session=t; c=d"),
        ] {
            assert_eq!(found(name, value).as_deref(), Some("t"), "{name}: {value}");
        }
        for value in ["t", "Digest t", "Basic t", "Basic dXNlcg=="] {
            assert_eq!(found("authorization", value), None, "{value}");
        }
    }

    #[test]
    fn cookies_count_for_reading_only() {
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, "spandrel-session=s".parse().unwrap());
        let found = |headers: &HeaderMap, right| token(headers, right).map(Cow::into_owned);
        assert_eq!(found(&headers, Right::Observe).as_deref(), Some("s"));
        assert_eq!(found(&headers, Right::Ingest), None);
        assert_eq!(found(&headers, Right::Administer), None);
        headers.insert(AUTHORIZATION, "Basic dXNlcjp0".parse().unwrap());
        assert_eq!(found(&headers, Right::Read).as_deref(), Some("s"));
        assert_eq!(found(&headers, Right::Ingest).as_deref(), Some("t"));
    }
}
