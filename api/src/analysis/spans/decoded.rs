//! Decodes stored spans without copying them.

use std::borrow::Cow;

use spandrel_model::meaning::Meaning;
use spandrel_model::otlp::{RawSpan, service_of, visit_spans};

use super::Scope;
use crate::limits::MAX_SHOWN_QUEUE_BYTES;

/// A span while its piece of the trace is read.
pub(crate) struct Decoded<'a> {
    pub(crate) message: &'a [u8],
    pub(crate) service: &'a str,
    pub(crate) scope: Scope,
    /// Its `InstrumentationScope` message.
    pub(super) library: &'a [u8],
    pub(crate) raw: RawSpan<'a>,
    pub(crate) meaning: Meaning,
}

impl Decoded<'_> {
    /// The queue of a sender or receiver, as the map names it.
    pub(super) fn queue(&self) -> Cow<'_, str> {
        let name = self
            .meaning
            .role
            .has_queue()
            .then(|| self.meaning.name(self.message));
        let name = name.unwrap_or_default();
        String::from_utf8_lossy(name.get(..MAX_SHOWN_QUEUE_BYTES).unwrap_or(name))
    }

    /// The host that it calls, or else the name of its peer.
    pub(crate) fn host(&self) -> Cow<'_, str> {
        let Meaning { host, target, .. } = self.meaning;
        String::from_utf8_lossy(if host.is_empty() { target } else { host }.of(self.message))
    }
}

/// The bytes are not valid spans.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a part of the trace cannot be read: {reason}")]
pub struct UnreadableSpans {
    /// The fault in the bytes.
    pub reason: String,
}

impl UnreadableSpans {
    pub(crate) fn because(reason: impl ToString) -> Self {
        Self {
            reason: reason.to_string(),
        }
    }
}

/// Calls `visit` with each span of an encoded `TracesData`, in order.
pub(crate) fn decode<'a>(
    piece: &'a [u8],
    mut visit: impl FnMut(&Decoded<'a>),
) -> Result<(), UnreadableSpans> {
    // Consecutive spans often share a resource.
    let (mut resource, mut service, mut scope) = (&[][..], service_of(&[]), Scope::default());
    let visited = visit_spans(piece, &mut |context, message| {
        if !std::ptr::eq(resource, context.resource) {
            (resource, service) = (context.resource, service_of(context.resource));
            scope = Scope::of(resource);
        }
        visit(&Decoded {
            message,
            service,
            scope,
            library: context.scope,
            raw: RawSpan::read(message),
            meaning: Meaning::of(message),
        });
    });
    visited.map_err(UnreadableSpans::because)
}

/// A span id as a number. Stored ids have eight bytes; of others only the last eight are used.
pub(crate) fn id_number(id: &[u8]) -> u64 {
    id.iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}
