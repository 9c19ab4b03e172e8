//! Reads the queue of a stored span with the scanner, so that it has the same name as in the map.

use bytes::Bytes;
use spandrel_model::batch::{Context, Slice, SpanKind};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::otlp::rescan;

use crate::limits::MAX_SHOWN_QUEUE_BYTES;

/// The queue of a `Span` message of this kind. Only producers and consumers have one.
pub(super) fn queue_of(span: &[u8], kind: SpanKind) -> Option<String> {
    if !matches!(kind, SpanKind::Producer | SpanKind::Consumer) {
        return None;
    }
    let whole = Slice {
        offset: 0,
        len: u32::try_from(span.len()).ok()?,
    };
    let batch = rescan(
        Bytes::copy_from_slice(span),
        TenantId::default(),
        UnixNanos(0),
        vec![Context::default()],
        [(0, whole)].into_iter(),
        &Interests::default(),
    );
    let batch = batch.ok()?;
    let name = batch.bytes(batch.spans.first()?.target.name);
    let name = name.get(..MAX_SHOWN_QUEUE_BYTES).unwrap_or(name);
    (!name.is_empty()).then(|| String::from_utf8_lossy(name).into_owned())
}
