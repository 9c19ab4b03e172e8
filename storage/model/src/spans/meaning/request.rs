//! Reads what a call asks for, at either of its ends. The name of its span is often only `GET` or `SELECT`.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::address::{Text, port};
use crate::otlp::{RawValue, visit_attributes};

/// The methods of HTTP.
pub const HTTP_METHODS: [&str; 9] = [
    "GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH",
];

/// The key of the name that a client has given to its request to GraphQL.
pub const GRAPHQL_OPERATION: &str = "graphql.operation.name";

/// The request that a span makes or answers.
#[derive(Debug, Clone, Copy, Default)]
pub struct Request<'a> {
    /// The key and the text of a database's statement.
    pub statement: Option<(&'a str, &'a str)>,
    /// The key and the text of an absolute URL, or else of a relative one.
    pub url: Option<(&'a str, &'a str)>,
    /// A hash of the statement's bound values, if the span records them.
    pub parameters: Option<u64>,
    /// The client says that it has sent this request before.
    pub is_resent: bool,
    method: Option<&'a str>,
    rpc_service: Option<&'a str>,
    rpc_method: Option<&'a str>,
    host: Option<&'a str>,
    port: u16,
}

impl<'a> Request<'a> {
    /// Reads a `Span` message.
    #[must_use]
    pub fn of(span: &'a [u8]) -> Self {
        let mut it = Self::default();
        // If an attribute is invalid, the ones before it are used.
        let _ = visit_attributes(span, &mut |key, value| match (key, value) {
            ("server.port", _) => it.port = port(value.text().unwrap_or_default().as_bytes()),
            ("http.request.resend_count" | "http.resend_count" | "http.retry_count", _) => {
                it.is_resent = value.number() > Some(0.0)
            }
            _ if is_parameter(key) => {
                it.parameters = Some(xxh3_64_with_seed(
                    format!("{value:?}").as_bytes(),
                    it.parameters.unwrap_or(0),
                ))
            }
            (_, RawValue::Text(text)) if !text.is_empty() => it.note(key, text),
            _ => {}
        });
        it
    }

    fn note(&mut self, key: &'a str, text: &'a str) {
        let pair = Some((key, text));
        match key {
            "db.query.text" => self.statement = pair,
            "db.statement" | "sql.query" => self.statement = self.statement.or(pair),
            "url.full" | "http.url" => self.url = pair,
            "url.path" | "http.target" | "http.path" => self.url = self.url.or(pair),
            "http.request.method" | "http.method" => self.method = Some(text),
            "rpc.service" => self.rpc_service = Some(text),
            "rpc.method" if text != "_OTHER" => self.rpc_method = Some(text),
            "server.address" | "http.host" => self.host = Some(text),
            "net.host.name" => self.host = self.host.or(Some(text)),
            _ => {}
        }
    }

    /// Whether it may carry a body or bound values that the span does not show.
    #[must_use]
    pub fn has_hidden_content(&self) -> bool {
        match self.statement {
            Some((_, text)) => {
                self.parameters.is_none() && text.contains(['?', '$', '%', ':', '@'])
            }
            None => self.url.is_none() || matches!(self.method, Some("POST" | "PUT" | "PATCH")),
        }
    }

    /// The path of its URL. `/` is none, because every host has it.
    #[must_use]
    pub fn path(&self) -> Option<&'a str> {
        path_of(self.url?.1)
    }

    /// Its remote procedure in the form of gRPC's paths, such as `/shop.Stock/Reserve`.
    #[must_use]
    pub fn procedure(&self) -> Option<String> {
        match self.rpc_method?.trim_start_matches('/') {
            whole if whole.contains('/') => Some(format!("/{whole}")),
            method => Some(format!("/{}/{method}", self.rpc_service?)),
        }
    }

    /// The host and the port under which a server was asked. They are empty and 0 if it does not say.
    #[must_use]
    pub fn served_at(&self) -> (&'a [u8], u16) {
        let text = |text: &'a str| Text {
            offset: 0,
            bytes: text.as_bytes(),
        };
        let (host, port) = match (self.host, self.url) {
            (Some(host), _) if host.parse::<core::net::Ipv6Addr>().is_ok() => (text(host), 0),
            (Some(host), _) => text(host).of_authority(),
            (None, url) => text(url.unwrap_or_default().1).of_url(),
        };
        (host.bytes, if port == 0 { self.port } else { port })
    }
}

/// The values of a consumer's `Span` message that are the same each time that its group gets this message. It is `None` if the
/// message has neither an id nor an offset.
#[must_use]
pub fn delivery_of(span: &[u8]) -> Option<[String; 3]> {
    let mut values = <[String; 3]>::default();
    // If an attribute is invalid, the ones before it are used.
    let _ = visit_attributes(span, &mut |key, value| {
        let at = match key.strip_prefix("messaging.") {
            Some("message.id" | "message_id" | "kafka.offset" | "kafka.message.offset") => 0,
            Some(
                "destination.partition.id" | "kafka.destination.partition" | "kafka.partition",
            ) => 1,
            Some(
                "consumer.group.name" | "destination.subscription.name" | "kafka.consumer.group",
            ) => 2,
            _ => return,
        };
        values[at] += &value.text().unwrap_or_default();
    });
    (!values[0].is_empty()).then_some(values)
}

/// A host for people, with its port unless that is a usual one of HTTP.
#[must_use]
pub fn authority(host: &str, port: u16) -> String {
    match (host, port) {
        ("", _) | (_, 0 | 80 | 443) => host.to_owned(),
        _ if host.contains(':') => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    }
}

fn is_parameter(key: &str) -> bool {
    let keys = [
        "db.query.parameter.",
        "db.operation.parameter.",
        "db.statement.parameters",
        "db.postgresql.values",
        "db.mysql.values",
    ];
    keys.iter().any(|start| key.starts_with(start))
}

fn path_of(url: &str) -> Option<&str> {
    let url = url.split(['?', '#']).next()?;
    let path = if url.starts_with('/') {
        url
    } else {
        let (_, rest) = url.split_once("://")?;
        &rest[rest.find('/')?..]
    };
    (path != "/").then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_no_host_and_no_query() {
        for (url, path) in [
            ("https://pay:8443/charges/7?to=/x#y", Some("/charges/7")),
            ("/charges?next=http://a/b", Some("/charges")),
            ("/proxy/http://a/b", Some("/proxy/http://a/b")),
            ("http://pay/", None),
            ("http://pay?x=/y", None),
            ("*", None),
            ("", None),
        ] {
            assert_eq!(path_of(url), path, "{url}");
        }
    }
}
