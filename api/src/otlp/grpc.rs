//! OTLP/gRPC without decoding: this module reads the gRPC frame from the HTTP/2 body and forwards the message as bytes.
//! Receiving costs 1.1 us per span (measured); decoding by prost alone would cost 6.7 us.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, Request};
use axum::response::Response;
use axum::routing::post;
use bytes::{BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use prost::Message;
use spandrel_model::credit::Credit;
use spandrel_model::ports::ExportOutcome;
use spandrel_model::tenancy::Right;

use super::admission::Admission;
use super::body::Buffer;
use super::budget::{Budget, too_large};
use super::decompress::{ACCEPTED, Encoding, decompress, expected_bytes, is_quick};
use super::grpc_head::{GrpcHead, deadline};
use super::{Exports, chunk_bytes, offloaded, response_of, within_deadline};
use crate::server::access::{Guard, Routes};
use crate::server::error::ApiError;
use crate::server::telemetry::{Observed, received, refused};
use crate::server::tenant;
use crate::wire::grpc::EXPORT_PATH;

const API: &str = "otlp_grpc";
/// Size of the prefix of a gRPC message: a flag for compression, and the length, big-endian.
const PREFIX_BYTES: usize = 5;

/// The route of an export.
pub(crate) fn router(exports: Exports, guard: &Guard) -> Router {
    routes().into_router(guard).with_state(exports)
}

pub(crate) fn routes() -> Routes<Exports> {
    Routes::new().add(Right::Ingest, EXPORT_PATH, post(export))
}

async fn export(State(exports): State<Exports>, request: Request<Body>) -> Response {
    let observed = Observed::start(API);
    let limit = deadline(request.headers());
    match within_deadline(limit, receive(&exports, request, limit)).await {
        Ok(outcome) => {
            observed.answered("ok");
            accepted(outcome)
        }
        Err(error) => {
            refused(API, &error.detail.code);
            observed.answered(format!("{:?}", error.code).to_lowercase());
            let mut response = error.tonic_status().into_http();
            let accepted = HeaderValue::from_static(ACCEPTED);
            response
                .headers_mut()
                .insert("grpc-accept-encoding", accepted);
            response
        }
    }
}

async fn receive(
    exports: &Exports,
    request: Request<Body>,
    deadline: Duration,
) -> Result<ExportOutcome, ApiError> {
    let head = GrpcHead::parse(request.headers())?;
    let tenant = tenant::from_headers(exports.ingest.as_ref(), request.headers())?;
    let mut admission = Admission::new(exports.ingest.as_ref(), tenant, deadline);
    let read = read(request, head, exports.max_request_bytes, &mut admission).await;
    admission.export(read).await
}

/// Reads the message of a call, and decompresses it.
async fn read(
    request: Request<Body>,
    head: GrpcHead,
    most_bytes: usize,
    admission: &mut Admission<'_>,
) -> Result<(Bytes, Credit), ApiError> {
    let (chunk_bytes, mut body) = (chunk_bytes(&request), request.into_body());
    let read = read_message(&mut body, chunk_bytes, most_bytes, admission);
    let (compressed, message, mut credit) = read.await?;
    received(API, message.len());
    match (compressed, head.encoding) {
        (false, _) => Ok((message, credit)),
        (true, Encoding::Identity) => {
            let message = "a message is marked as compressed, but grpc-encoding is not given";
            Err(ApiError::invalid("grpc-encoding", message))
        }
        (true, encoding) => {
            let used = credit.bytes();
            let expected = expected_bytes(encoding, &message, most_bytes);
            admission.expand(&mut credit, expected).await?;
            let is_quick = is_quick(encoding, &message);
            let work = move || {
                let mut budget = Budget::new(credit, used);
                let request = decompress(encoding, message, &mut budget, most_bytes)?;
                Ok((request, budget.into_credit()))
            };
            if is_quick {
                work()
            } else {
                offloaded(work).await
            }
        }
    }
}

/// Reads the message of a unary call, of at most `most_bytes`. Credit for the first chunk, which has at most
/// `chunk_bytes`, is taken before it is read, and credit for the others once it has told the length.
async fn read_message(
    body: &mut Body,
    chunk_bytes: usize,
    most_bytes: usize,
    admission: &mut Admission<'_>,
) -> Result<(bool, Bytes, Credit), ApiError> {
    let mut credit = admission.begin(PREFIX_BYTES + chunk_bytes).await?;
    let broken = || ApiError::invalid("body", "the body ends within a message");
    let mut start = Buffer::default();
    while start.len() < PREFIX_BYTES {
        let chunk = admission.next_chunk(body).await?.ok_or_else(broken)?;
        start.push(chunk, PREFIX_BYTES);
    }
    let mut rest = start.into_bytes();
    let prefix = rest.split_to(PREFIX_BYTES);
    let (compressed, length) = match *prefix {
        [flag @ (0 | 1), a, b, c, d] => (flag == 1, u32::from_be_bytes([a, b, c, d])),
        _ => {
            return Err(ApiError::invalid(
                "body",
                "a gRPC message begins with 0 or 1",
            ));
        }
    };
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length > most_bytes {
        return Err(too_large(length as u64, most_bytes));
    }
    if length as u64 > credit.bytes() {
        // A request that waits holds no more credit than it uses.
        credit.shrink_to(rest.len() as u64);
        let missing = length.saturating_sub(rest.len());
        admission.expand(&mut credit, missing).await?;
    }
    credit.shrink_to(length as u64);
    let mut message = Buffer::default();
    message.push(rest, length);
    while let Some(chunk) = admission.next_chunk(body).await? {
        if message.len() + chunk.len() > length {
            break;
        }
        message.push(chunk, length);
    }
    if message.len() != length {
        let message = "the body must be one message of the length that its prefix says";
        return Err(ApiError::invalid("body", message));
    }
    Ok((compressed, message.into_bytes(), credit))
}

fn accepted(outcome: ExportOutcome) -> Response {
    let message = response_of(outcome).encode_to_vec();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    frame.put_u8(0);
    // Far below 4 GiB: a number and a short text.
    frame.put_u32(u32::try_from(message.len()).unwrap_or(0));
    frame.put_slice(&message);
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let body = Full::new(frame.freeze()).with_trailers(async move { Some(Ok(trailers)) });
    let mut response = Response::new(Body::new(body));
    let headers = response.headers_mut();
    headers.insert("content-type", HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-accept-encoding", HeaderValue::from_static(ACCEPTED));
    response
}
