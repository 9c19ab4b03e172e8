//! The question that `spandrel demo` asks before it sends.

use serde::{Deserialize, Serialize};

/// The services of the demo. The spans of any other service are real.
pub const DEMO_SERVICES: [&str; 9] = [
    "api-gateway",
    "auth-service",
    "order-service",
    "inventory-service",
    "payment-service",
    "fraud-service",
    "notification-service",
    "catalog-service",
    "settlement-worker",
];

/// `GET /v1/demo` on the OTLP ports. Whoever may send may ask, so it tells no names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DemoResponse {
    /// Whether the tenant has real spans; null if the nodes did not tell in time.
    pub has_real_spans: Option<bool>,
}
