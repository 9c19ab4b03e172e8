//! The status of a node as JSON.

use std::net::SocketAddr;

use spandrel_model::ports::NodeStatus;

use crate::dto::StatusResponse;
use crate::input::time::Instant;

/// The addresses of the OTLP listeners.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) otlp_grpc: SocketAddr,
    pub(crate) otlp_http: SocketAddr,
}

impl StatusResponse {
    /// The status of a node with these OTLP listeners.
    pub(super) fn new(status: NodeStatus, addresses: Addresses) -> Self {
        Self {
            node: status.node.0.to_string(),
            cluster: status.cluster,
            version: status.version,
            ready: status.ready,
            not_ready_because: status.not_ready_because,
            shards: status.shards,
            pressure: status.pressure,
            credit_capacity_bytes: status.credit_capacity_bytes,
            credit_used_bytes: status.credit_used_bytes,
            open_traces: status.open_traces,
            unpaged_traces: status.unpaged_traces,
            uncompared_buckets: status.uncompared_buckets,
            differing_buckets: status.differing_buckets,
            journal_bytes: status.journal_bytes,
            block_bytes: status.block_bytes,
            index_bytes: status.index_bytes,
            journal_since: Instant(status.journal_since),
            index_watermark: Instant(status.index_watermark),
            policy_version: status.policy_version,
            policies: status.policies,
            retention_seconds: status.retention_seconds,
            expiry_paused_because: status.expiry_paused_because,
            paging_fails_because: status.paging_fails_because,
            oldest_release: Some(status.oldest_release),
            bounds: status.bounds,
            otlp_grpc_port: addresses.otlp_grpc.port(),
            otlp_http_port: addresses.otlp_http.port(),
        }
    }
}
