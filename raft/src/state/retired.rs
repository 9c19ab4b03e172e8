//! Commands that no node proposes any more, and the parts of the state that only they change. They stay because old logs
//! must replay to the same state.

use serde::{Deserialize, Serialize};
use spandrel_model::ids::TenantId;

use super::apply::{in_range, next_version};
use super::{Applied, ClusterState, Conflict};

/// New [`SpanLimits`], whose own version is ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitsChange {
    pub(super) expected_version: u32,
    pub(super) limits: SpanLimits,
}

impl LimitsChange {
    pub(super) fn apply(&self, state: &mut ClusterState) -> Result<Applied, Conflict> {
        let (expected, limits) = (self.expected_version, self.limits);
        let version = next_version("limits version", expected, state.limits.version)?;
        check_limits(&limits)?;
        state.limits = SpanLimits { version, ..limits };
        Ok(Applied::Version(version))
    }
}

/// New [`TenantSettings`], whose own version is ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantChange {
    pub(super) tenant: TenantId,
    pub(super) expected_version: u32,
    pub(super) settings: TenantSettings,
}

impl TenantChange {
    pub(super) fn apply(&self, state: &mut ClusterState) -> Result<Applied, Conflict> {
        let Some(known) = state.tenants.get_mut(&self.tenant) else {
            let tenant = self.tenant.clone();
            return Err(Conflict::UnknownTenant { tenant });
        };
        let version = next_version("tenant version", self.expected_version, known.version)?;
        *known = self.settings;
        known.version = version;
        Ok(Applied::Version(version))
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

/// Limits of a tenant that no node applies: the limits in force are documents.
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

fn check_limits(limits: &SpanLimits) -> Result<(), Conflict> {
    let most = SpanLimits::default();
    let fields = [
        (
            "attribute_value_bytes",
            limits.attribute_value_bytes,
            most.attribute_value_bytes,
        ),
        (
            "span_attributes",
            limits.span_attributes,
            most.span_attributes,
        ),
        ("span_events", limits.span_events, most.span_events),
        ("span_links", limits.span_links, most.span_links),
        ("trace_spans", limits.trace_spans, most.trace_spans),
    ];
    for (field, value, most) in fields {
        in_range(field, "", (1, most.into()), value.into())?;
    }
    in_range(
        "trace_bytes",
        " bytes",
        (1, most.trace_bytes),
        limits.trace_bytes,
    )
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
