//! The encodings that the server and the client share: the messages of gRPC, and OTLP's JSON; and the
//! reader of Zipkin's JSON.

pub(crate) mod convert;
mod doctor;
mod flow;
pub(crate) mod grpc;
pub(crate) mod otlp_json;
pub(crate) mod proto;
mod protobuf_writer;
pub(crate) mod query;
mod services;
mod tempo_json;
pub(crate) mod zipkin;
