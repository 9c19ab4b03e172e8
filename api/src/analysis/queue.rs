//! Reads the queue of a stored span by the keys of the scanner, so that it has the same name as in the map.

use spandrel_model::batch::SpanKind;
use spandrel_model::otlp::named_queue;

use crate::limits::MAX_SHOWN_QUEUE_BYTES;

/// The queue of a `Span` message of this kind. Only producers and consumers have one.
pub(super) fn queue_of(span: &[u8], kind: SpanKind) -> Option<String> {
    if !matches!(kind, SpanKind::Producer | SpanKind::Consumer) {
        return None;
    }
    let name = named_queue(span);
    let name = name.get(..MAX_SHOWN_QUEUE_BYTES).unwrap_or(name);
    (!name.is_empty()).then(|| String::from_utf8_lossy(name).into_owned())
}
