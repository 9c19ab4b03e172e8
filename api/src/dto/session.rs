//! Describes the sender of a request, and the tenants that it may read.

use serde::{Deserialize, Serialize};

/// `GET /v1/session`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SessionResponse {
    /// The name of the request's token; null if it has none.
    pub token: Option<String>,
    /// The name of the user whom a proxy has signed in; absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Whether the token came by the cookie that `DELETE /login` deletes.
    pub can_log_out: bool,
    /// The tenant of the request; null if it must name one, or names one that does not exist.
    pub tenant: Option<String>,
    /// The tenants that the sender may read, sorted.
    pub tenants: Vec<String>,
    /// One of `tenants` of which this node has seen traces, preferably `tenant`; null if it knows none. If the header
    /// names a tenant, it is no other.
    pub tenant_with_traces: Option<String>,
    /// Whether the sender may read all tenants, and with them the policy and the state of the cluster.
    pub all_tenants: bool,
    /// The node's port for OTLP by gRPC.
    pub otlp_grpc_port: u16,
    /// The node's port for OTLP by HTTP.
    pub otlp_http_port: u16,
}
