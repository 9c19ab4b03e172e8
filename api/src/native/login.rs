//! Logs browsers in: exchanges a token for a cookie.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header::SET_COOKIE;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use serde::Deserialize;

use super::admin::read_json_of;
use super::{Native, json_response};
use crate::analysis::budget::timed_out;
use crate::dto::DoneResponse;
use crate::limits::{LOGIN_BODY_MS, MAX_LOGIN_BODY_BYTES};
use crate::server::access::{SESSION_COOKIE, session};
use crate::server::connection::Encrypted;
use crate::server::error::ApiError;

/// Seconds for which browsers keep the cookie; the node decides when the session ends.
const MAX_AGE: u32 = 43_200;

/// `POST /login`.
#[derive(Deserialize)]
struct LogInRequest {
    token: String,
}

pub(super) async fn log_in(
    State(native): State<Native>,
    request: Request,
) -> Result<Response, ApiError> {
    let is_encrypted =
        request.extensions().get::<Encrypted>().is_some() || is_forwarded_https(request.headers());
    let attributes = attributes(&native, request.headers(), MAX_AGE);
    let body = read_json_of::<LogInRequest>(request, MAX_LOGIN_BODY_BYTES);
    let body = tokio::time::timeout(Duration::from_millis(LOGIN_BODY_MS), body).await;
    let body = body.map_err(|_| timed_out(LOGIN_BODY_MS))??;
    let session = native.ports.access.log_in(body.token.trim())?;
    // A browser ignores a secure cookie that comes in the clear.
    let secure = if is_encrypted { "; Secure" } else { "" };
    with_cookie(&format!("{session}{attributes}{secure}"))
}

pub(super) async fn log_out(
    State(native): State<Native>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    if let Some(session) = session(&headers) {
        native.ports.access.log_out(session).await?;
    }
    with_cookie(&attributes(&native, &headers, 0))
}

/// Other applications on the same host do not get the cookie. Without `Path`, browsers take the directory of `/login`
/// as they see it (RFC 6265, section 5.1.4), which is right behind a proxy that does not name its path.
fn attributes(native: &Native, headers: &HeaderMap, max_age: u32) -> String {
    let path = native.public_path(headers);
    let path = path.map_or_else(String::new, |path| format!("; Path={path}"));
    format!("{path}; HttpOnly; SameSite=Strict; Max-Age={max_age}")
}

/// Whether the browser speaks TLS to a proxy. Of several proxies the first one counts (RFC 7239, section 4).
fn is_forwarded_https(headers: &HeaderMap) -> bool {
    let is_https = |scheme: &str| {
        scheme
            .trim()
            .trim_matches('"')
            .eq_ignore_ascii_case("https")
    };
    let first = |name: &str| headers.get(name)?.to_str().ok()?.split(',').next();
    let pairs = first("forwarded").unwrap_or_default().split(';');
    let mut pairs = pairs.filter_map(|pair| pair.split_once('='));
    pairs.any(|(name, value)| name.trim().eq_ignore_ascii_case("proto") && is_https(value))
        || first("x-forwarded-proto").is_some_and(is_https)
}

fn with_cookie(value: &str) -> Result<Response, ApiError> {
    let cookie = HeaderValue::from_str(&format!("{SESSION_COOKIE}={value}"));
    let cookie = cookie.map_err(|error| ApiError::invalid("token", error.to_string()))?;
    let mut response = json_response(&DoneResponse {});
    response.headers_mut().insert(SET_COOKIE, cookie);
    Ok(response)
}
