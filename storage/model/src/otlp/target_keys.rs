//! Notes the attributes of a span that name the other end of its call, while the scanner walks them.

use super::number;
use super::parts::repeated;
use super::placeholder::CUT_KEY;
use super::value::{Value, walk_key_value};
use super::wire::Reader;
use crate::batch::{Slice, SpanKind};
use crate::services::{Target, TargetKind};

const CUT: &[u8] = CUT_KEY.as_bytes();
/// The ranks of the keys for a peer from which on the value is a host, and from which on it is a URL.
const HOST: u8 = 3;
const URL: u8 = 5;

/// The value of the best key so far, of several that mean the same.
#[derive(Clone, Copy, Default)]
struct Best<'a> {
    /// 1 for the best key; 0 without a value.
    rank: u8,
    offset: u32,
    text: &'a [u8],
}

impl<'a> Best<'a> {
    fn offer(&mut self, rank: u8, value: &Value<'a>) {
        if let Value::Text(text) = value
            && !text.is_empty()
            && (self.rank == 0 || rank < self.rank)
        {
            *self = Self {
                rank,
                offset: text.slice().offset,
                text: text.rest(),
            };
        }
    }

    fn slice(self) -> Slice {
        Reader::new(self.text, self.offset as usize).slice()
    }

    /// The part from `start` to `end`.
    fn part(self, start: usize, end: usize) -> Self {
        Self {
            offset: self.offset + u32::try_from(start).unwrap_or(0),
            text: self.text.get(start..end).unwrap_or_default(),
            ..self
        }
    }

    /// The host of a URL, without credentials and port. A relative URL has none.
    fn host(self) -> Self {
        let slash = self.text.iter().position(|byte| *byte == b'/');
        let is_absolute = |at: &usize| self.text[*at..].starts_with(b"//");
        let Some(slash) = slash.filter(is_absolute) else {
            return Self::default();
        };
        let rest = self.part(slash + 2, self.text.len());
        let end = rest.text.iter().position(|byte| b"/?#".contains(byte));
        let authority = rest.part(0, end.unwrap_or(rest.text.len()));
        let at = authority.text.iter().rposition(|byte| *byte == b'@');
        let host = authority.part(at.map_or(0, |at| at + 1), authority.text.len());
        let (start, stop) = match host.text {
            [b'[', ..] => (1, b']'),
            _ => (0, b':'),
        };
        let end = host.text.iter().position(|byte| *byte == stop);
        host.part(start, end.unwrap_or(host.text.len()))
    }

    /// The service of a host in Kubernetes, such as `pay` of `pay.shop.svc.cluster.local`; any other host as it is.
    fn service(self) -> Self {
        let (mut before, mut start) = ([None; 2], 0);
        for label in self.text.split(|byte| *byte == b'.') {
            if let (b"svc", Some((start, end))) = (label, before[0]) {
                return self.part(start, end);
            }
            before = [before[1], Some((start, start + label.len()))];
            start += label.len() + 1;
        }
        self
    }
}

/// The attributes of one span that counting needs.
#[derive(Default)]
pub(super) struct TargetKeys<'a> {
    queue: Best<'a>,
    system: Best<'a>,
    namespace: Best<'a>,
    peer: Best<'a>,
    operation: Best<'a>,
    shows_message: bool,
    is_placeholder: bool,
}

impl<'a> TargetKeys<'a> {
    /// Notes an attribute of the span.
    #[inline(always)]
    pub(super) fn note(&mut self, key: &[u8], value: &Value<'a>) {
        match key {
            b"messaging.destination.template" => self.queue.offer(1, value),
            b"messaging.destination.name" => self.queue.offer(2, value),
            b"messaging.destination" => self.queue.offer(3, value),
            b"bullmq.queue.name" => self.queue.offer(4, value),
            b"messaging.rabbitmq.destination.routing_key" => self.queue.offer(5, value),
            b"messaging.rabbitmq.routing_key" => self.queue.offer(6, value),
            b"db.system.name" => self.system.offer(1, value),
            b"db.system" => self.system.offer(2, value),
            b"db.namespace" => self.namespace.offer(1, value),
            b"db.name" => self.namespace.offer(2, value),
            b"service.peer.name" => self.peer.offer(1, value),
            b"peer.service" => self.peer.offer(2, value),
            b"server.address" => self.peer.offer(HOST, value),
            b"net.peer.name" => self.peer.offer(HOST + 1, value),
            b"url.full" => self.peer.offer(URL, value),
            b"http.url" => self.peer.offer(URL + 1, value),
            b"messaging.operation.type" => self.operation.offer(1, value),
            b"messaging.operation" => self.operation.offer(2, value),
            b"messaging.message.id"
            | b"messaging.message_id"
            | b"messaging.kafka.offset"
            | b"messaging.kafka.message.offset" => {
                self.shows_message |= !matches!(value, Value::Text(text) if text.is_empty());
            }
            b"messaging.batch.message_count" => self.shows_message |= is_positive(value),
            CUT => self.is_placeholder = true,
            _ => {}
        }
    }

    /// The facts of a span of this kind.
    #[inline(always)]
    pub(super) fn target(&self, kind: SpanKind, links: Slice) -> Target {
        let none = Best::default();
        let (kind, name, namespace) = match kind {
            SpanKind::Producer | SpanKind::Consumer => (TargetKind::Queue, self.queue, none),
            SpanKind::Client if self.system.rank > 0 => {
                (TargetKind::Database, self.system, self.namespace)
            }
            SpanKind::Client if self.queue.rank == 0 => (TargetKind::Peer, self.peer(), none),
            _ => (TargetKind::None, none, none),
        };
        let (kind, name) = match name.text {
            [] => (TargetKind::None, none),
            _ => (kind, name),
        };
        Target {
            kind,
            name: name.slice(),
            namespace: namespace.slice(),
            is_poll: self.operation.text == b"receive" && !self.shows_message && links.is_empty(),
            links,
            is_placeholder: self.is_placeholder,
        }
    }

    fn peer(&self) -> Best<'a> {
        match self.peer.rank {
            URL.. => self.peer.host().service(),
            HOST.. => self.peer.service(),
            _ => self.peer,
        }
    }
}

/// The queue that the attributes of a `Span` message name, as the scanner reads it; empty without one.
#[must_use]
pub fn named_queue(span: &[u8]) -> &[u8] {
    let mut keys = TargetKeys::default();
    for pair in repeated(span, number::SPAN_ATTRIBUTES) {
        if let Ok((key, value)) = walk_key_value(Reader::new(pair, 0), 0) {
            keys.note(key.rest(), &value);
        }
    }
    keys.queue.text
}

fn is_positive(value: &Value<'_>) -> bool {
    match value {
        Value::Int(count) => *count > 0,
        Value::Double(count) => *count > 0.0,
        Value::Text(count) => count.rest().iter().any(|byte| matches!(byte, b'1'..=b'9')),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The target of a span with these attributes, as `KIND NAME NAMESPACE`, and whether it is a poll.
    fn target(kind: SpanKind, attributes: &[(&str, &str)]) -> (String, bool) {
        let buffer: String = attributes.iter().map(|(_, value)| *value).collect();
        let (mut keys, mut offset) = (TargetKeys::default(), 0);
        for (key, value) in attributes {
            let text = Reader::new(value.as_bytes(), offset);
            keys.note(key.as_bytes(), &Value::Text(text));
            offset += value.len();
        }
        let found = keys.target(kind, Slice::default());
        let text = |slice: Slice| String::from_utf8_lossy(slice.of(buffer.as_bytes()));
        let line = format!(
            "{:?} {} {}",
            found.kind,
            text(found.name),
            text(found.namespace)
        );
        (line.trim_end().to_owned(), found.is_poll)
    }

    #[test]
    fn a_peer_is_a_host_without_secrets_and_without_its_cluster() {
        for (key, value, expected) in [
            (
                "url.full",
                "https://me:p@ss@psp.example:8443/a@b?c",
                "Peer psp.example",
            ),
            ("http.url", "http://[::1]:80", "Peer ::1"),
            ("http.url", "http://pay.shop.svc?x=/", "Peer pay"),
            ("http.url", "/orders?next=http://elsewhere", "None"),
            ("http.url", "file:///etc", "None"),
            ("server.address", "pay.shop.svc.cluster.local", "Peer pay"),
            (
                "net.peer.name",
                "pay-0.pay.shop.svc.cluster.local",
                "Peer pay",
            ),
            ("server.address", "api.svc.example", "Peer api.svc.example"),
            ("peer.service", "a.b.svc", "Peer a.b.svc"),
        ] {
            assert_eq!(
                target(SpanKind::Client, &[(key, value)]).0,
                expected,
                "{value}"
            );
        }
    }

    #[test]
    fn the_best_key_that_is_not_empty_counts_in_any_order() {
        let queues = [
            ("messaging.rabbitmq.routing_key", "key"),
            ("messaging.destination.name", ""),
            ("messaging.destination", "orders"),
            ("server.address", "broker"),
        ];
        assert_eq!(target(SpanKind::Producer, &queues).0, "Queue orders");
        assert_eq!(target(SpanKind::Client, &queues).0, "None");
        assert_eq!(target(SpanKind::Server, &queues).0, "None");
        let database = [
            ("db.name", "shop"),
            ("server.address", "db-1"),
            ("db.system", "mysql"),
        ];
        assert_eq!(target(SpanKind::Client, &database).0, "Database mysql shop");
    }

    #[test]
    fn a_receive_without_a_message_is_a_poll() {
        let is_poll = |more| {
            target(
                SpanKind::Consumer,
                &[("messaging.operation", "receive"), more],
            )
            .1
        };
        assert!(is_poll(("messaging.batch.message_count", "0")));
        assert!(is_poll(("messaging.message.id", "")));
        assert!(!is_poll(("messaging.batch.message_count", "20")));
        assert!(!is_poll(("messaging.kafka.offset", "0")));
        assert!(!is_poll(("messaging.operation.type", "process")));
    }
}
