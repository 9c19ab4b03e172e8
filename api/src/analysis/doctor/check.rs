//! The checks of the doctor, with their names and advice.

use spandrel_model::services::PropagationCheck;

/// A check of the propagation doctor. Errors come before warnings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Check {
    /// A consumer has neither a parent from the producer nor a link.
    UnlinkedConsumer,
    /// A server span begins a new trace during a call of another service.
    BrokenCall,
    /// The parent of a span is missing.
    OrphanSpan,
    /// A program has no service name.
    UnknownService,
    /// A trace lacks only its root.
    MissingRoot,
    /// A server span starts outside of the call that it answers.
    ClockSkew,
    /// Calls begin new traces while their own service handles requests.
    LostContext,
}

impl Check {
    /// All checks.
    pub const ALL: &[Self] = &[
        Self::UnlinkedConsumer,
        Self::BrokenCall,
        Self::OrphanSpan,
        Self::UnknownService,
        Self::MissingRoot,
        Self::ClockSkew,
        Self::LostContext,
    ];

    /// The name in findings.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::UnlinkedConsumer => PropagationCheck::UnlinkedConsumer.as_str(),
            Self::BrokenCall => "broken_call",
            Self::OrphanSpan => PropagationCheck::OrphanSpan.as_str(),
            Self::UnknownService => PropagationCheck::UnknownService.as_str(),
            Self::MissingRoot => "missing_root",
            Self::ClockSkew => "clock_skew",
            Self::LostContext => "lost_context",
        }
    }

    pub(super) fn severity(self) -> &'static str {
        match self {
            Self::MissingRoot | Self::ClockSkew | Self::LostContext => "warning",
            _ => "error",
        }
    }

    pub(super) fn message(self, service: &str, peer: &str) -> String {
        match self {
            Self::UnlinkedConsumer if peer.is_empty() => {
                format!(
                    "{service} processes messages without a parent or a link to their producer."
                )
            }
            Self::UnlinkedConsumer => format!(
                "{service} processes messages of the queue {peer} without a parent or a link to their producer."
            ),
            Self::BrokenCall => {
                format!(
                    "{service} begins a new trace when {peer} calls it, instead of continuing the caller's."
                )
            }
            Self::OrphanSpan => format!("Spans of {service} name a parent that never arrived."),
            Self::UnknownService => {
                format!("A program has no service name, so its spans appear as {service}.")
            }
            Self::MissingRoot => {
                format!("Traces that reach {service} lack the span that started them.")
            }
            Self::LostContext => format!(
                "Calls of {service} begin new traces while it handles requests, so it seems to lose their context."
            ),
            Self::ClockSkew => format!(
                "Spans of {service} start outside of the calls from {peer} that they answer, so the clocks seem to differ."
            ),
        }
    }

    pub(super) fn fix(self) -> &'static str {
        match self {
            Self::UnlinkedConsumer => {
                "Inject the context into the message's headers in the producer, and extract it in the consumer."
            }
            Self::BrokenCall => {
                "Use the same OTEL_PROPAGATORS in both services, and let proxies pass the header traceparent."
            }
            Self::OrphanSpan => {
                "Flush spans before a program exits. Check for full export queues, for samplers that ignore the \
                parent, and with `spandrel tenant losses` for refused spans."
            }
            Self::UnknownService => "Set OTEL_SERVICE_NAME in that program.",
            Self::MissingRoot => {
                "Let the proxy or browser that starts these traces export its spans."
            }
            Self::LostContext => {
                "Pass the context on to threads, pools and callbacks, and load the SDK first."
            }
            Self::ClockSkew => "Synchronise the clocks of both services' machines.",
        }
    }
}
