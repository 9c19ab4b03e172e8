//! Says what a span means, whichever library has written it. Counts, the map, flows, the doctor and failures all ask here.

mod address;
mod attributes;
mod endpoint;
mod failure;
#[cfg(test)]
mod meaning_test;
mod renamed;
mod request;
mod servers;

pub(crate) use attributes::{Attributes, ServiceAttributes};
pub use endpoint::Endpoint;
pub use failure::{Failure, FieldText, ResponseCode};
pub use renamed::other_keys;
pub use request::{GRAPHQL_OPERATION, HTTP_METHODS, Request, authority, delivery_of};
pub use servers::{Server, nest_servers};

use self::attributes::{ENVIRONMENT, NAMESPACE, OLD_ENVIRONMENT};
use crate::batch::{Slice, SpanKind};
use crate::otlp::number::RESOURCE_ATTRIBUTES;
use crate::otlp::parts::pairs;
use crate::tracestate::OtelState;

/// The attribute of a span that was sent without a time, as Zipkin allows for a late part of a span or one half of it.
pub const UNTIMED_KEY: &str = "spandrel.untimed";
/// The attributes that give the name and the version of a scope in formats without scopes, each with its older key.
pub const SCOPE_KEYS: [[&str; 2]; 2] = [
    ["otel.scope.name", "otel.library.name"],
    ["otel.scope.version", "otel.library.version"],
];
/// The name of all temporary queues. Their own names are generated.
pub const TEMPORARY: &str = "(temporary)";

/// The part that a span plays. Its kind alone does not tell that. The numbers are sent between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[repr(u8)]
pub enum Role {
    /// It works inside its service, or does not say what it does.
    #[default]
    Work = 0,
    /// It answers a request.
    Serve = 1,
    /// It calls a service or a host.
    Call = 2,
    /// It calls a database.
    Query = 3,
    /// It sends a message.
    Send = 4,
    /// It fetches messages, which other spans may process.
    Receive = 5,
    /// It processes a message.
    Process = 6,
    /// It is a consumer that no message has started, such as the job of a timer.
    Job = 7,
    /// It prepares for requests that get other spans, often in other traces, as the middleware of Next.js or a new connection does.
    Prepare = 8,
}

impl Role {
    /// All roles, in the order of their numbers.
    pub const ALL: [Self; 9] = [
        Self::Work,
        Self::Serve,
        Self::Call,
        Self::Query,
        Self::Send,
        Self::Receive,
        Self::Process,
        Self::Job,
        Self::Prepare,
    ];

    /// Whether the children of such a span are on the other side of a call or a queue.
    #[inline]
    #[must_use]
    pub fn is_outgoing(self) -> bool {
        matches!(self, Self::Call | Self::Query | Self::Send)
    }

    /// Whether it takes messages from a queue.
    #[inline]
    #[must_use]
    pub fn consumes(self) -> bool {
        matches!(self, Self::Receive | Self::Process)
    }

    /// Whether its other end is a queue.
    #[inline]
    #[must_use]
    pub fn has_queue(self) -> bool {
        self.consumes() || self == Self::Send
    }
}

/// The meaning of a span. Its texts are not checked for UTF-8, and are empty if the span lacks them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Meaning {
    /// The part that it plays.
    pub role: Role,
    /// The other end: a queue, a database system, or a service or host. [`Self::name`] reads it.
    pub target: Slice,
    /// The messaging system of a queue, the namespace of a database, or that of a host in Kubernetes.
    pub namespace: Slice,
    /// The host of the other end.
    pub host: Slice,
    /// Its port, or 0.
    pub port: u16,
    /// Fields of the `Span` message that include all its links; empty without any. [`crate::otlp::link_targets`] reads them.
    pub links: Slice,
    /// The span has asked a queue for messages, and shows none.
    pub is_poll: bool,
    /// Its queue is temporary or anonymous.
    pub is_temporary: bool,
    /// The span stands for one that a limit has rejected, and is not counted.
    pub is_placeholder: bool,
    /// It has the attribute [`UNTIMED_KEY`], so its times say nothing.
    pub is_untimed: bool,
    /// Its attributes name a sampler that drops spans, as those of Jaeger's libraries do.
    pub names_sampler: bool,
}

impl Meaning {
    /// Reads a stored `Span` message as the scanner does. The slices refer to `span`.
    #[must_use]
    pub fn of(span: &[u8]) -> Self {
        crate::otlp::meaning_of(span)
    }

    /// The name of the other end.
    #[inline]
    #[must_use]
    pub fn name<'a>(&self, buffer: &'a [u8]) -> &'a [u8] {
        if self.is_temporary {
            TEMPORARY.as_bytes()
        } else {
            self.target.of(buffer)
        }
    }

    /// Whether a span of this kind has got a message from a broker, so that a link or an ancestor should lead to its sender.
    /// A client only fetches, and the spans that process its messages may be in other traces.
    #[inline]
    #[must_use]
    pub fn needs_sender(&self, kind: SpanKind) -> bool {
        let has_broker = self.is_temporary || !self.target.is_empty() || !self.namespace.is_empty();
        kind == SpanKind::Consumer && self.role.consumes() && has_broker && !self.is_poll
    }

    /// Whether the span, which has this `tracestate`, has passed a sampler that drops others.
    #[inline]
    #[must_use]
    pub fn is_sampled(&self, trace_state: &[u8]) -> bool {
        let drops = |state| OtelState::parse(state).threshold > Some(0);
        self.names_sampler
            || (!trace_state.is_empty() && std::str::from_utf8(trace_state).is_ok_and(drops))
    }
}

/// The namespace and the environment of a `Resource` message. An absent one is empty.
#[must_use]
pub fn scope_of(resource: &[u8]) -> [&[u8]; 2] {
    let text = |key: &[u8]| {
        pairs(resource, RESOURCE_ATTRIBUTES)
            .find(|pair| pair.key == key)?
            .text()
            .filter(|text| !text.is_empty())
    };
    [
        text(NAMESPACE),
        text(ENVIRONMENT).or_else(|| text(OLD_ENVIRONMENT)),
    ]
    .map(Option::unwrap_or_default)
}

/// Whether the parent of a span with these flags of OTLP is in another process. Older SDKs do not say.
#[inline]
#[must_use]
pub fn has_remote_parent(flags: u32) -> Option<bool> {
    (flags & 0x100 != 0).then_some(flags & 0x200 != 0)
}
