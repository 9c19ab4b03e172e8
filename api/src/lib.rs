//! The protocols of Spandrel's clients: OTLP by gRPC and HTTP, the native HTTP and gRPC API, Tempo's trace fetch, the
//! web interface; and [`client`], a typed client. docs/api.md describes them for users.
//!
//! **API boundary.** This crate calls the ports `Ingest`, `Query`, `Admin` and `Access` of the model and knows nothing behind
//! them. It must never import storage, raft, actors or their libraries.
//!
//! **Invariant.** No byte of a body is buffered before credit admitted it. The exception is the HTTP/2 window, which a
//! client may fill before the node reads: 4 MiB for each of the first 16 connections of a listener, 64 KiB for the
//! others.
//!
//! An export passes `connection` (bounds on connections, headers and streams), `otlp/body` (credit), `otlp/decompress`
//! (decompression) and, if it is JSON, `otlp/json`, which writes protobuf while it reads. gRPC messages are framed and
//! never decoded. [`limits`] has every bound. `error::ApiError` is the only mapping of errors to HTTP and gRPC.
//!
//! `tests/api` runs the whole crate over loopback sockets with fakes behind the ports; its OTLP client is tonic's.

mod access;
pub mod client;
mod connection;
mod convert;
mod cross_site;
mod cursor;
mod cuts;
mod drain_body;
pub mod dto;
mod error;
mod grpc_web;
mod hints;
pub mod limits;
mod native;
mod otlp;
pub mod outline;
mod parameters;
mod pieces;
mod proto;
mod public_path;
mod query_input;
#[cfg(test)]
mod query_input_oracle;
mod query_service;
mod rpc_status;
mod sampling;
mod search_order;
mod serve;
mod span_input;
mod starting;
mod survey;
mod telemetry;
mod tempo;
mod tenant;
pub mod time;
mod tls;
pub mod trace_id;

pub use otlp::{CorsOrigin, InvalidOrigin};
pub use public_path::{InvalidPath, PublicPath};
pub use serve::{Listeners, Ports, ServeError, ServeOptions, native_rights, otlp_rights, serve};
pub use starting::serve_until_started;
pub use telemetry::describe_metrics;
pub use tls::{ServerTls, ServerTlsError};
