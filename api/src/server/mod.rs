//! The parts that all protocols share on the side of the server: listeners, connections, TLS, access, tenants and errors.
//! Nothing here knows a protocol.

pub(crate) mod access;
pub(crate) mod caching;
pub(crate) mod compression;
pub(crate) mod connection;
pub(crate) mod cross_site;
mod drain_body;
pub(crate) mod error;
mod grpc_web;
pub(crate) mod pieces;
pub(crate) mod ports;
pub(crate) mod public_path;
mod stall;
pub(crate) mod starting;
pub(crate) mod telemetry;
pub(crate) mod tenant;
pub(crate) mod tls;
