//! The mark of imported spans, by which the counters that alerts read leave them out.
//!
//! It is a field of the resource that OTLP does not have. So it reaches the primary through any node and any version,
//! changes no span, and is ignored by every reader.

/// The field 2,047 with the number 1.
const MARK: [u8; 3] = [0xf8, 0x7f, 1];

/// Whether the content of a `Resource` has the mark.
#[inline]
#[must_use]
pub fn is_imported(resource: &[u8]) -> bool {
    resource.starts_with(&MARK)
}

/// The content of a `Resource` with the mark.
#[must_use]
pub fn marked_as_imported(resource: &[u8]) -> Vec<u8> {
    [&MARK, resource.strip_prefix(&MARK).unwrap_or(resource)].concat()
}
