//! OTLP as it arrives, and what its spans mean.

pub mod added_keys;
pub mod batch;
pub mod interest;
pub mod meaning;
pub mod otlp;
pub mod span_tree;
pub(crate) mod tracestate;
