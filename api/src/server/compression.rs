//! Compresses large responses to other machines.

use std::io::{self, Write};

use axum::body::Body;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, VARY};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream::{self, StreamExt};
use spandrel_model::error::PortError;

use crate::analysis::slots::offloaded;
use crate::limits::{GZIP_BYTES, TEXT_PIECE_BYTES};
use crate::server::connection::Peer;

/// A JSON response, compressed if the client accepts it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JsonAnswer {
    may_gzip: bool,
}

impl JsonAnswer {
    pub(crate) fn to(request: &Parts) -> Self {
        Self {
            may_gzip: may_gzip(request),
        }
    }

    /// Builds the response, off the network threads if that takes a while.
    pub(crate) async fn offloaded_response(self, json: Vec<u8>) -> Result<Response, PortError> {
        if self.compresses(&json) {
            return offloaded(move || Ok(self.response(json))).await;
        }
        Ok(self.response(json))
    }

    fn compresses(self, json: &[u8]) -> bool {
        self.may_gzip && json.len() > GZIP_BYTES
    }

    /// Builds the response. This blocks for a while if `json` is long.
    pub(crate) fn response(self, json: Vec<u8>) -> Response {
        let gzipped = self.compresses(&json).then(|| gzip(&json));
        let is_gzipped = gzipped.is_some();
        response(
            gzipped.unwrap_or(json).into(),
            "application/json",
            is_gzipped,
        )
    }
}

/// A response whose text is written while it is sent, and compressed if the client accepts it.
pub(crate) fn streamed(
    request: &Parts,
    content_type: &'static str,
    texts: impl Iterator<Item = String> + Send + 'static,
) -> Response {
    let is_gzipped = may_gzip(request);
    let mut encoder = is_gzipped.then(|| GzEncoder::new(Vec::new(), Compression::fast()));
    let mut texts = texts.fuse();
    let mut next = move || -> io::Result<Option<Vec<u8>>> {
        let mut piece = Vec::new();
        while piece.len() < TEXT_PIECE_BYTES
            && let Some(text) = texts.next()
        {
            piece.extend_from_slice(text.as_bytes());
        }
        match &mut encoder {
            _ if piece.is_empty() => encoder.take().map(GzEncoder::finish).transpose(),
            None => Ok(Some(piece)),
            Some(encoder) => {
                encoder.write_all(&piece)?;
                Ok(Some(std::mem::take(encoder.get_mut())))
            }
        }
    };
    // A fast reader never makes the stream wait, so it must give way to other requests by itself.
    let pieces = stream::iter(std::iter::from_fn(move || next().transpose())).then(async |piece| {
        tokio::task::yield_now().await;
        piece
    });
    response(Body::from_stream(pieces), content_type, is_gzipped)
}

/// Never true on loopback, where compressing takes longer than sending.
fn may_gzip(request: &Parts) -> bool {
    let peer = request.extensions.get::<Peer>();
    let is_remote = peer.is_some_and(|Peer(peer)| !peer.ip().to_canonical().is_loopback());
    is_remote && takes_gzip(&request.headers)
}

fn response(body: Body, content_type: &'static str, is_gzipped: bool) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    if is_gzipped {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

fn gzip(json: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(json.len() / 4), Compression::fast());
    // Writing to memory cannot fail.
    let written = encoder.write_all(json);
    debug_assert!(written.is_ok());
    encoder.finish().unwrap_or_default()
}

/// Whether `Accept-Encoding` names gzip without refusing it (RFC 9110, 12.5.3).
pub(crate) fn takes_gzip(headers: &HeaderMap) -> bool {
    let codings = headers
        .get_all(ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));
    let mut found = None;
    for coding in codings {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let weight = weight.trim().strip_prefix("q=").unwrap_or("1");
        let is_taken = weight
            .trim()
            .parse::<f32>()
            .is_ok_and(|weight| weight > 0.0);
        match name.trim() {
            name if name.eq_ignore_ascii_case("gzip") => return is_taken,
            "*" => found = Some(is_taken),
            _ => {}
        }
    }
    found.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use axum::http::Request;
    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn accept_encoding_is_respected() {
        for (header, expected) in [
            ("gzip, deflate, br", true),
            ("br;q=1.0, GZIP;q=0.5", true),
            ("*", true),
            ("gzip;q=0, *", false),
            ("gzip; q=0.000", false),
            ("deflate,gzip", true),
            ("deflate", false),
            ("", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(header));
            assert_eq!(takes_gzip(&headers), expected, "{header}");
        }
    }

    fn request_from(peer: &str) -> Parts {
        let request = Request::builder().header(ACCEPT_ENCODING, "gzip");
        let (mut parts, ()) = request.body(()).unwrap().into_parts();
        parts.extensions.insert(Peer(peer.parse().unwrap()));
        parts
    }

    #[tokio::test]
    async fn a_streamed_text_is_one_gzip_member() {
        for lines in [0, TEXT_PIECE_BYTES / 2] {
            let texts = (0..lines).map(|line| format!("line {line}\n"));
            let response = streamed(&request_from("192.0.2.1:9"), "text/plain", texts.clone());
            assert_eq!(response.headers()[CONTENT_ENCODING], "gzip");
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let read = io::read_to_string(flate2::read::GzDecoder::new(&*body)).unwrap();
            assert_eq!(read, texts.collect::<String>());
        }
    }

    #[tokio::test]
    async fn long_responses_to_other_machines_are_gzipped() {
        let long = vec![b'1'; GZIP_BYTES + 1];
        for (peer, json, is_gzipped) in [
            ("192.0.2.1:9", long.clone(), true),
            ("192.0.2.1:9", b"1".to_vec(), false),
            ("127.0.0.1:9", long.clone(), false),
            ("[::ffff:127.0.0.1]:9", long.clone(), false),
        ] {
            let response = JsonAnswer::to(&request_from(peer)).response(json.clone());
            assert_eq!(
                response.headers().contains_key(CONTENT_ENCODING),
                is_gzipped,
                "{peer}"
            );
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let mut read = Vec::new();
            if is_gzipped {
                assert!(body.len() < json.len() / 50);
                flate2::read::GzDecoder::new(&*body)
                    .read_to_end(&mut read)
                    .unwrap();
            } else {
                read.extend_from_slice(&body);
            }
            assert_eq!(read, json);
        }
    }
}
