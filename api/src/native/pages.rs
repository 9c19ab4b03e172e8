//! Serves the pages of the web interface and their files. The pages load all span data through the API.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
    REFERRER_POLICY, VARY,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use spandrel_model::tenancy::Right;
use spandrel_ui::Asset;

use super::Native;
use crate::limits::MAX_UNKNOWN_PAGE_PATH_BYTES;
use crate::server::access::Routes;
use crate::server::compression::takes_gzip;
use crate::server::error::ApiError;
use crate::server::public_path::PREFIX_HEADER;

/// The browser loads only files of this node. It also refuses markup that a script builds from text.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types 'none'";

/// For files whose URL contains the hash of their content.
const IMMUTABLE: HeaderValue = HeaderValue::from_static("public, max-age=31536000, immutable");
/// For files that must be revalidated every time.
const REVALIDATE: HeaderValue = HeaderValue::from_static("no-cache");

/// The routes of all pages.
pub(super) fn routes() -> Routes<Native> {
    spandrel_ui::paths().fold(Routes::new(), |routes, (name, path)| {
        let page = move |State(native): State<Native>, uri: Uri, headers: HeaderMap| async move {
            send_page(name, &root(&native, &uri, &headers), &headers)
        };
        routes.add(Right::Public, path, get(page))
    })
}

/// The page for an unknown path, if a browser asks. Paths of the APIs get none: some clients accept HTML by default.
pub(super) fn unknown(native: &Native, uri: &Uri, headers: &HeaderMap) -> Option<Response> {
    let path = uri.path();
    let is_api = path.starts_with("/v1/") || path.starts_with("/api/");
    let takes_html = headers.get(ACCEPT)?.to_str().ok()?.contains("text/html");
    if is_api || !takes_html || path.len() > MAX_UNKNOWN_PAGE_PATH_BYTES {
        return None;
    }
    let page = send_page("unknown", &root(native, uri, headers), headers);
    Some((StatusCode::NOT_FOUND, page).into_response())
}

/// Leads from `/limits/` to `/limits`. The address is relative, so it is right below any path of a proxy.
pub(super) fn without_final_slash(uri: &Uri) -> Option<Redirect> {
    let (parent, name) = uri.path().strip_suffix('/')?.rsplit_once('/')?;
    let mut pages = spandrel_ui::paths().filter_map(|(_, path)| path.rsplit_once('/'));
    let is_page = !name.is_empty()
        && pages.any(|page| page.0 == parent && (page.1 == name || page.1.starts_with('{')));
    let query = uri
        .query()
        .map_or_else(String::new, |query| format!("?{query}"));
    is_page.then(|| Redirect::temporary(&format!("../{name}{query}")))
}

/// The way from a page to the root. It is relative unless the path of a proxy is known, and so works below any path.
fn root(native: &Native, uri: &Uri, headers: &HeaderMap) -> String {
    match (native.public_path(headers), uri.path().matches('/').count()) {
        (Some(path), _) => path.prefix().to_owned(),
        (None, 0 | 1) => ".".to_owned(),
        (None, depth) => vec![".."; depth - 1].join("/"),
    }
}

/// `/ui/HASH/PATH`. During an upgrade, the page of one node may request its files from a node with another version,
/// which sends its own.
pub(super) async fn asset(
    Path((hash, path)): Path<(String, String)>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let asset = spandrel_ui::asset(&path).ok_or_else(|| super::nothing_at(&uri))?;
    let caching = if hash == spandrel_ui::hash() {
        IMMUTABLE
    } else {
        REVALIDATE
    };
    Ok(send(asset, caching, &headers))
}

fn send_page(name: &str, root: &str, headers: &HeaderMap) -> Response {
    // Cannot happen: the routes name existing pages, and a test requests each.
    let Some(page) = spandrel_ui::page(name, root) else {
        return ApiError::invalid("path", "there is no such page").into_response();
    };
    let mut response = send(page, REVALIDATE, headers);
    let headers = response.headers_mut();
    headers.insert(VARY, PREFIX_HEADER.into());
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    // The URL may contain search conditions, which must not leak to linked sites.
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    response
}

fn send(asset: Asset, caching: HeaderValue, headers: &HeaderMap) -> Response {
    let gzipped = asset.gzipped.filter(|_| takes_gzip(headers));
    let body = match gzipped {
        Some(bytes) => Body::from(bytes),
        None => Body::from(bytes::Bytes::from(asset.plain.into_owned())),
    };
    let mut response = body.into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(asset.content_type));
    headers.insert(CACHE_CONTROL, caching);
    headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    if gzipped.is_some() {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}
