//! The protocols of other tracing systems.

mod jaeger;
mod zipkin;
