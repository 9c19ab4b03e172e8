//! The protocols of Spandrel's clients: OTLP by gRPC and HTTP, the native HTTP and gRPC API with the web interface,
//! the query APIs of Tempo and Jaeger, Jaeger's remote sampling and Zipkin's spans; and [`client`], a typed client.
//! docs/reference/api.md describes them for users.
//!
//! **Order.** `serve` puts the protocols (`otlp`, `native`, `grpc`, `tempo`, `jaeger`, `mcp`) on the listeners of `server`. No
//! protocol imports another, and `server` imports none. `native`, `grpc` and `mcp` translate the [`operations`].
//! `analysis` computes answers from the ports without HTTP. Below
//! lie `wire`, [`dto`] and `input`, which the client and the reader of [`files`] share. ARCHITECTURE.md has the table, and a test guards it.
//!
//! **API boundary.** This crate calls the ports `Ingest`, `Query`, `Admin` and `Access` of the model and knows nothing behind
//! them. It must never import storage, raft, actors or their libraries.
//!
//! **Invariant.** No byte of a body is buffered before credit admitted it. The exception is the HTTP/2 window, which a
//! client may fill before the node reads: 4 MiB for each of the first 16 connections of a listener, 64 KiB for the
//! others.
//!
//! An export passes `server/connection` (bounds on connections, headers and streams), `otlp/body` (credit),
//! `otlp/decompress` and, if it is JSON, `wire/otlp_json` or `wire/zipkin`, which write protobuf while they read. gRPC
//! messages are framed and never decoded. [`limits`] has every bound. `server/error` has the only mapping of errors to HTTP and gRPC.
//!
//! `tests/api` runs the whole crate over loopback sockets with fakes behind the ports; its OTLP client is tonic's.

mod analysis;
pub mod client;
pub mod dto;
pub mod files;
mod grpc;
mod input;
mod jaeger;
pub mod limits;
mod mcp;
mod native;
pub mod operations;
mod otlp;
mod serve;
mod server;
mod tempo;
#[cfg(any(test, debug_assertions))]
pub mod testing;
mod wire;

pub use analysis::doctor::Check as DoctorCheck;
pub use analysis::hints::similar::similar_names;
pub use analysis::outline;
pub use input::{time, trace_id};
pub use otlp::{CorsOrigin, InvalidOrigin};
pub use serve::{Listeners, ServeError, ServeOptions, native_rights, otlp_rights, serve};
pub use server::ports::Ports;
pub use server::public_path::{InvalidPath, PublicPath};
pub use server::starting::serve_until_started;
pub use server::telemetry::describe_metrics;
pub use server::tls::{ServerTls, ServerTlsError};
