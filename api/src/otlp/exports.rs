//! The shared state of the export handlers.

use std::sync::Arc;

use spandrel_model::ports::{Ingest, Query};

/// The port that receives exports, and the limit on the size of an export, compressed and decompressed.
#[derive(Clone)]
pub(crate) struct Exports {
    pub(crate) ingest: Arc<dyn Ingest>,
    /// It finds the spans of the parts that Zipkin sends later.
    pub(crate) query: Arc<dyn Query>,
    pub(crate) max_request_bytes: usize,
}
