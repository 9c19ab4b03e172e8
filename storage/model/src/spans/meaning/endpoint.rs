//! Finds the attributes that name the host and the port of a call, so that a query can ask for them.

use super::{FieldText, Meaning};
use crate::otlp::{RawValue, visit_attributes};

/// The host and the port that a span calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The field of the host may have a whole URL.
    pub host: FieldText,
    /// The port, or 0.
    pub port: u16,
    /// The field of the port. It is `None` if that of the host tells the port too.
    pub port_field: Option<String>,
}

impl Endpoint {
    /// Reads a `Span` message. A span that calls no host has the default.
    #[must_use]
    pub fn of(span: &[u8], meaning: &Meaning) -> Self {
        let (mut it, host) = (Self::default(), meaning.host.of(span));
        if meaning.role.consumes() || host.is_empty() {
            return it;
        }
        it.port = meaning.port;
        // If an attribute is invalid, the ones before it are used.
        let _ = visit_attributes(span, &mut |key, value| match value {
            RawValue::Text(text) if text.as_bytes().as_ptr_range().contains(&host.as_ptr()) => {
                it.host.set_if_empty(&format!("any.{key}"), host);
            }
            _ if key.ends_with(".port")
                && value.text().and_then(|text| text.parse().ok()) == Some(it.port) =>
            {
                // The greatest key is that of the dialled port, which calls without a connection have too.
                it.port_field = it.port_field.take().max(Some(format!("any.{key}")));
            }
            _ => {}
        });
        it
    }
}
