//! The properties of a span that a query can name.

pub use crate::otlp::scoped::Scope;

/// An attribute or an intrinsic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Field {
    /// An attribute. Dots in the key also lead into maps.
    Attribute(Scope, String),
    /// `name`
    Name,
    /// `status`
    Status,
    /// `statusMessage`
    StatusMessage,
    /// `kind`
    Kind,
    /// `duration`
    Duration,
    /// `span:id`
    SpanId,
    /// `span:parentID`
    ParentId,
    /// `span:size`: the bytes of the span's message, without its resource and scope.
    Size,
    /// `span:childCount`
    ChildCount,
    /// `nestedSetLeft`
    NestedSetLeft,
    /// `nestedSetRight`
    NestedSetRight,
    /// `nestedSetParent`: -1 without a parent id, 0 if the parent is missing.
    NestedSetParent,
    /// `trace:id`
    TraceId,
    /// `traceDuration`
    TraceDuration,
    /// `rootName`
    RootName,
    /// `rootServiceName`
    RootService,
    /// `event:name`
    EventName,
    /// `event:timeSinceStart`
    EventTimeSinceStart,
    /// `link:traceID`
    LinkTraceId,
    /// `link:spanID`
    LinkSpanId,
    /// `instrumentation:name`
    InstrumentationName,
    /// `instrumentation:version`
    InstrumentationVersion,
}

impl Field {
    /// `resource.service.name`. A resource without one has the placeholder `unknown_service`.
    #[must_use]
    pub fn service() -> Self {
        Self::Attribute(Scope::Resource, "service.name".to_owned())
    }

    /// Whether its values are durations.
    #[must_use]
    pub fn is_duration(&self) -> bool {
        matches!(
            self,
            Self::Duration | Self::TraceDuration | Self::EventTimeSinceStart
        )
    }

    /// Whether its value depends on other spans of the trace.
    #[must_use]
    pub fn needs_trace(&self) -> bool {
        matches!(
            self,
            Self::ChildCount
                | Self::NestedSetLeft
                | Self::NestedSetRight
                | Self::NestedSetParent
                | Self::TraceDuration
                | Self::RootName
                | Self::RootService
        )
    }
}
