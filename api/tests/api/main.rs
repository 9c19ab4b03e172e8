//! Tests of the API over real sockets, with fakes behind the ports.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    unreachable_pub
)]

mod access;
mod analyses;
mod client;
mod cold;
mod cost;
mod credit;
mod doctor;
mod dry_run;
mod flow;
mod foreign;
mod hints;
mod mcp;
mod native;
mod otlp_grpc;
mod otlp_http;
mod pages;
mod proxied;
mod proxied_client;
mod queries;
mod sampling;
mod services;
mod starting;
mod support;
mod survey;
mod teams;
mod tempo;
mod tls;
mod typed;
