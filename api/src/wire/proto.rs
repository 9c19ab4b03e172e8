//! The code that the build generates from the files in `proto`.

#![allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    clippy::nursery
)]

tonic::include_proto!("spandrel.v1");

pub mod jaeger {
    tonic::include_proto!("jaeger.api_v2");
}

pub mod tempo {
    use super::super::tempo_json as json;

    tonic::include_proto!("tempopb");
}

/// The compiled descriptors, for reflection.
pub(crate) const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/spandrel.v1.bin"));
