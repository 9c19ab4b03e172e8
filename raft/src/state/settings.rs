//! Settings that operators change: policies, attributes, limits, tenants.

use serde::{Deserialize, Serialize};
use spandrel_model::otlp::AttributeRule;

/// The sampling policies in force.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyDocument {
    /// Counts the documents, 1 for the first.
    pub version: u32,
    /// The YAML text as it was applied.
    pub yaml: String,
}

/// The attribute rules in their legacy form, and the indexed attributes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributeSettings {
    /// Counts the changes, 1 for the first.
    pub version: u32,
    /// The rules, in order. The document with the rules takes their place.
    pub rules: Vec<AttributeRule>,
    /// Keys of the index, in the order given.
    pub indexed_keys: Vec<String>,
}

impl Default for AttributeSettings {
    /// No rules, and the default allowlist of the index.
    fn default() -> Self {
        let keys = [
            "deployment.environment.name",
            "http.route",
            "http.request.method",
            "http.response.status_code",
            "rpc.method",
            "messaging.destination.name",
        ];
        Self {
            version: 1,
            rules: Vec::new(),
            indexed_keys: keys.map(str::to_owned).to_vec(),
        }
    }
}

/// Limits of spans and traces that commands may set. No node applies them: the limits in force are those of
/// `spandrel_model::limits`, in every cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanLimits {
    /// Counts the changes, 1 for the first.
    pub version: u32,
    /// Longest attribute value in bytes.
    pub attribute_value_bytes: u32,
    /// Most attributes of a span.
    pub span_attributes: u32,
    /// Most events of a span.
    pub span_events: u32,
    /// Most links of a span.
    pub span_links: u32,
    /// Most spans of a trace.
    pub trace_spans: u32,
    /// Most bytes of a trace's spans.
    pub trace_bytes: u64,
}

impl Default for SpanLimits {
    /// The limits of a new cluster, and the most that a command may set. Every version must read one log in the same
    /// way, so these numbers never change; a command of a new kind may have others.
    fn default() -> Self {
        Self {
            version: 1,
            attribute_value_bytes: 2_048,
            span_attributes: 128,
            span_events: 64,
            span_links: 64,
            trace_spans: 100_000,
            trace_bytes: 5_000_000,
        }
    }
}

/// Limits of a tenant, cluster-wide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantSettings {
    /// Counts the changes, 1 for the first.
    pub version: u32,
    /// Most bytes of spans a second; `None` is no limit.
    pub bytes_per_second: Option<u64>,
    /// Most spans a second; `None` is no limit.
    pub spans_per_second: Option<u64>,
}

impl Default for TenantSettings {
    fn default() -> Self {
        Self {
            version: 1,
            bytes_per_second: None,
            spans_per_second: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::limits::{MAX_ATTRIBUTE_KEY_BYTES, MAX_ATTRIBUTE_RULES, MAX_TENANTS};

    use super::SpanLimits;

    /// Versions that check a command against different numbers would reach different states from the same log.
    #[test]
    fn the_bounds_of_commands_are_the_same_in_every_version() {
        let founded = SpanLimits {
            version: 1,
            attribute_value_bytes: 2_048,
            span_attributes: 128,
            span_events: 64,
            span_links: 64,
            trace_spans: 100_000,
            trace_bytes: 5_000_000,
        };
        assert_eq!(SpanLimits::default(), founded);
        assert_eq!(
            (MAX_TENANTS, MAX_ATTRIBUTE_RULES, MAX_ATTRIBUTE_KEY_BYTES),
            (10_000, 256, 1_024)
        );
    }
}
