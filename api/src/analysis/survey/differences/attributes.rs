//! Collects the distinct attributes of one trace.

use std::borrow::Cow;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use spandrel_model::limits::MAX_SURVEYED_VALUE_BYTES;
use spandrel_model::otlp::{
    RawContext, RawValue, service_of, visit_attributes, visit_resource_attributes, visit_spans,
};

use crate::limits::{MAX_SURVEYED_TEXT_BYTES, MAX_SURVEYED_TRACE_VALUES};

/// The signs between the parts of an address.
pub(super) const ADDRESS_SEPARATORS: [char; 4] = ['/', '?', '&', '#'];

/// Attributes with arbitrary numbers. A process may have the same number in most failed traces, which explains nothing.
const ARBITRARY_KEYS: [&str; 9] = [
    "client.port",
    "net.sock.peer.port",
    "network.local.port",
    "network.peer.port",
    "process.parent_pid",
    "process.pid",
    "source.port",
    "thread.id",
    "thread.name",
];

/// Linux gives the ports from this one on to outgoing connections.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// An attribute of a service's spans or of their resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attribute<'a> {
    pub(super) key: &'a str,
    /// The text that a search compares.
    pub(super) value: Cow<'a, str>,
    pub(super) service: &'a str,
    pub(super) is_of_resource: bool,
    /// The value is one part of an address. Whole addresses often have ids, so that no two are equal.
    pub(super) is_part: bool,
    /// The hash of key and value.
    pub(super) hash: u64,
    /// The hash of key, value and service.
    pub(super) service_hash: u64,
}

/// Returns each attribute of a trace once for each service that has it.
pub(super) fn distinct_attributes<'a>(
    pieces: &'a [Bytes],
    hasher: &RandomState,
) -> Vec<Attribute<'a>> {
    let mut distinct = Distinct {
        hasher,
        service: "",
        seen: HashSet::new(),
        attributes: Vec::new(),
    };
    for piece in pieces {
        let mut last: Option<&[u8]> = None;
        // Stored spans are valid. If not, the spans before the fault are used.
        let _ = visit_spans(piece, &mut |context, span| {
            if last != Some(context.resource) {
                last = Some(context.resource);
                distinct.add_resource(context);
            }
            let _ = visit_attributes(span, &mut |key, value| distinct.add_each(key, value, false));
        });
    }
    distinct.attributes
}

/// Whether a value is chance. Older conventions have one key for the port of a called server and for that of a client.
pub(crate) fn is_arbitrary(key: &str, value: &str) -> bool {
    let may_be_of_client = key.ends_with("port")
        && ["peer", "client", "remote"]
            .iter()
            .any(|word| key.contains(word));
    ARBITRARY_KEYS.contains(&key)
        || may_be_of_client
            && value
                .parse()
                .is_ok_and(|port: u16| port >= FIRST_EPHEMERAL_PORT)
}

/// Whether an attribute says that something failed, rather than why.
pub(crate) fn is_symptom(key: &str, value: &str) -> bool {
    key == "error"
        || key.starts_with("error.")
        || key.starts_with("exception.")
        || key.starts_with("otel.status_")
        || key.ends_with("status_code")
        || ["error", "failed", "failure"]
            .iter()
            .any(|word| value.eq_ignore_ascii_case(word))
}

/// The host, the path segments and the parameters of a URL or a path; nothing for other texts.
fn address_parts(text: &str) -> impl Iterator<Item = &str> {
    let url = text
        .strip_prefix("http://")
        .or_else(|| text.strip_prefix("https://"));
    let address = url.or_else(|| text.strip_prefix('/')).unwrap_or_default();
    address
        .split(ADDRESS_SEPARATORS)
        .filter(|part| !part.is_empty())
}

struct Distinct<'a, 'h> {
    hasher: &'h RandomState,
    /// The service of the current resource.
    service: &'a str,
    seen: HashSet<u64>,
    attributes: Vec<Attribute<'a>>,
}

impl<'a> Distinct<'a, '_> {
    fn add_resource(&mut self, context: &RawContext<'a>) {
        self.service = service_of(context.resource);
        let _ = visit_resource_attributes(context.resource, &mut |key, value| {
            self.add_each(key, value, true);
        });
    }

    /// Adds the value, or each value of a list.
    fn add_each(&mut self, key: &'a str, value: RawValue<'a>, is_of_resource: bool) {
        value.visit_single(&mut |single| {
            self.add(key, single, is_of_resource);
            true
        });
    }

    fn add(&mut self, key: &'a str, value: RawValue<'a>, is_of_resource: bool) {
        if key.len() > MAX_SURVEYED_TEXT_BYTES {
            return;
        }
        let address = match value {
            RawValue::Text(text) if !is_of_resource => text,
            _ => "",
        };
        let whole = value.text().map(|text| (text, false));
        let parts = address_parts(address).map(|part| (Cow::Borrowed(part), true));
        for (value, is_part) in whole.into_iter().chain(parts) {
            if value.len() > MAX_SURVEYED_VALUE_BYTES
                || is_arbitrary(key, &value)
                || self.seen.len() >= MAX_SURVEYED_TRACE_VALUES
            {
                continue;
            }
            let hash = self.hasher.hash_one((key, &*value, is_part));
            let service_hash = self.hasher.hash_one((hash, self.service));
            if self.seen.insert(service_hash) {
                self.attributes.push(Attribute {
                    key,
                    value,
                    service: self.service,
                    is_of_resource,
                    is_part,
                    hash,
                    service_hash,
                });
            }
        }
    }
}

#[cfg(test)]
pub(in crate::analysis::survey) mod test_support {
    use opentelemetry_proto::tonic::trace::v1::Span;
    use spandrel_test_spans::{encoded, of_resource, text};

    use super::Bytes;

    /// Spans of one process.
    pub(in crate::analysis::survey) fn process(
        resource: &[(&str, &str)],
        spans: Vec<Span>,
    ) -> Bytes {
        let attributes = resource.iter().map(|(key, value)| text(key, *value));
        encoded([of_resource(attributes.collect(), spans)]).into()
    }

    /// A span with attributes only.
    pub(in crate::analysis::survey) fn span(attributes: &[(&str, &str)]) -> Span {
        Span {
            trace_id: vec![1; 16],
            span_id: vec![1; 8],
            attributes: attributes
                .iter()
                .map(|(key, value)| text(key, *value))
                .collect(),
            ..Span::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::test_support::{process, span};
    use super::*;
    use spandrel_model::limits::UNKNOWN_SERVICE;

    #[test]
    fn attributes_are_returned_once_per_service() {
        let long = "x".repeat(MAX_SURVEYED_VALUE_BYTES + 1);
        let spans = || {
            vec![
                span(&[("a", "1"), ("b", &long)]),
                span(&[("a", "1"), ("net.peer.port", "51234")]),
            ]
        };
        let pieces = [
            process(&[("host", "h"), ("service.name", "shop")], spans()),
            process(&[("service.name", "shop")], spans()),
            process(&[("host", "h")], spans()),
        ];
        let hasher = RandomState::new();
        let attributes = distinct_attributes(&pieces, &hasher);
        let seen: Vec<_> = attributes
            .iter()
            .map(|one| (one.key, &*one.value, one.service, one.is_of_resource))
            .collect();
        assert_eq!(
            seen,
            [
                ("host", "h", "shop", true),
                ("service.name", "shop", "shop", true),
                ("a", "1", "shop", false),
                ("host", "h", UNKNOWN_SERVICE, true),
                ("a", "1", UNKNOWN_SERVICE, false),
            ]
        );
        assert_eq!(attributes[0].hash, attributes[3].hash);
    }
}
