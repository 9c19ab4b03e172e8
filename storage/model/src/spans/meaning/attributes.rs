//! Notes the attributes that give a span or a service its meaning, while the scanner walks them.

use super::address::{Text, port};
use super::{Meaning, Role, UNTIMED_KEY};
use crate::batch::{ServiceDetails, Slice, SpanKind};
use crate::otlp::{CUT_KEY, Value};

pub(super) const NAMESPACE: &[u8] = b"service.namespace";
pub(super) const ENVIRONMENT: &[u8] = b"deployment.environment.name";
pub(super) const OLD_ENVIRONMENT: &[u8] = b"deployment.environment";
const CUT: &[u8] = CUT_KEY.as_bytes();
const UNTIMED: &[u8] = UNTIMED_KEY.as_bytes();
/// The ranks of the keys for a host from which on the value is a URL, a host with its port, and a bare host again.
const URL: u8 = 3;
const AUTHORITY: u8 = 6;
const BARE: u8 = 7;
/// The ranks of the keys for a queue whose value is a template, and from which on it is a URL or an ARN.
const TEMPLATE: u8 = 1;
const LOCATOR: u8 = 12;
/// The beginnings of the names that RabbitMQ, Spring and NATS generate.
const GENERATED: [&[u8]; 4] = [
    b"amq.gen-",
    b"amq.rabbitmq.reply-to",
    b"spring.gen-",
    b"_INBOX.",
];

/// The value of the best key so far, of several that mean the same.
#[derive(Clone, Copy, Default)]
struct Best<'a> {
    /// It is 1 for the best key, and 0 without a value.
    rank: u8,
    text: Text<'a>,
}

impl<'a> Best<'a> {
    #[inline]
    fn offer(&mut self, rank: u8, value: &Value<'a>) {
        if let Value::Text(text) = value
            && !text.is_empty()
            && (self.rank == 0 || rank < self.rank)
        {
            let text = Text {
                offset: text.slice().offset,
                bytes: text.rest(),
            };
            *self = Self { rank, text };
        }
    }
}

/// The attributes of a resource that tell services of one name apart.
#[derive(Default)]
pub(crate) struct ServiceAttributes<'a> {
    version: Best<'a>,
    namespace: Best<'a>,
    environment: Best<'a>,
}

impl<'a> ServiceAttributes<'a> {
    #[inline]
    pub(crate) fn note(&mut self, key: &[u8], value: &Value<'a>) {
        match key {
            b"service.version" => self.version.offer(1, value),
            NAMESPACE => self.namespace.offer(1, value),
            ENVIRONMENT => self.environment.offer(1, value),
            OLD_ENVIRONMENT => self.environment.offer(2, value),
            _ => {}
        }
    }

    pub(crate) fn details(&self) -> ServiceDetails {
        ServiceDetails {
            version: self.version.text.slice(),
            namespace: self.namespace.text.slice(),
            environment: self.environment.text.slice(),
        }
    }
}

/// The attributes of one span that its [`Meaning`] follows from.
#[derive(Default)]
pub(crate) struct Attributes<'a> {
    queue: Best<'a>,
    /// The URL or the ARN of a queue, which has its region and account.
    locator: Best<'a>,
    broker: Best<'a>,
    operation: Best<'a>,
    database: Best<'a>,
    namespace: Best<'a>,
    peer: Best<'a>,
    host: Best<'a>,
    /// The port that was dialled, and that of the connection, which may lead to a proxy.
    ports: [u16; 2],
    is_messaging: bool,
    shows_message: bool,
    is_temporary: bool,
    is_timer: bool,
    prepares: bool,
    has_transport: bool,
    is_placeholder: bool,
    is_untimed: bool,
    has_sampler: bool,
    samples_all: bool,
}

impl<'a> Attributes<'a> {
    /// Notes an attribute of the span.
    #[inline(always)]
    pub(crate) fn note(&mut self, key: &[u8], value: &Value<'a>) {
        match key {
            b"db.system.name" => self.database.offer(1, value),
            b"db.system" => self.database.offer(2, value),
            b"db.type" => self.database.offer(3, value),
            b"db.namespace" => self.namespace.offer(1, value),
            b"db.name" => self.namespace.offer(2, value),
            b"db.instance" => self.namespace.offer(3, value),
            b"service.peer.name" => self.peer.offer(1, value),
            b"peer.service" => self.peer.offer(2, value),
            b"server.address" => self.host.offer(1, value),
            b"net.peer.name" => self.host.offer(2, value),
            b"url.full" => self.offer_url(URL, value),
            b"http.url" => self.offer_url(URL + 1, value),
            b"http.host" => self.host.offer(AUTHORITY, value),
            b"peer.hostname" => self.host.offer(BARE, value),
            b"network.peer.address" | b"net.sock.peer.addr" | b"net.peer.ip" | b"peer.ipv4" => {
                self.host.offer(BARE + 1, value)
            }
            b"server.port" | b"net.peer.port" | b"peer.port" => self.ports[0] = port_of(value),
            b"network.peer.port" | b"net.sock.peer.port" => self.ports[1] = port_of(value),
            b"bullmq.queue.name" => self.queue.offer(4, value),
            b"message_bus.destination" | b"kafka.topic" | b"jms.queue" | b"jms.topic" => {
                self.queue.offer(8, value)
            }
            b"rabbit.queue" => self.queue.offer(9, value),
            b"rabbit.exchange" => self.queue.offer(10, value),
            b"rabbit.routing_key" => self.queue.offer(11, value),
            b"aws.sqs.queue.url" | b"aws.queue_url" | b"aws.queue.url" | b"aws.sns.topic.arn" => {
                self.queue.offer(LOCATOR, value);
                self.locator.offer(1, value);
            }
            b"rpc.method" => self.operation.offer(4, value),
            b"next.bubble" => {
                self.prepares |= matches!(value, Value::Bool(true)) || is_text(value, b"true")
            }
            b"next.span_type" => self.prepares |= is_text(value, b"Middleware.execute"),
            b"nestjs.type" => self.prepares |= is_text(value, b"app_creation"),
            b"net.transport" | b"network.transport" => self.has_transport = true,
            b"faas.trigger" => self.is_timer = is_text(value, b"timer"),
            b"sampler.type" => self.has_sampler = !is_text(value, b"const"),
            b"sampler.param" => self.samples_all = value.raw().number() == Some(1.0),
            CUT => self.is_placeholder = true,
            UNTIMED => self.is_untimed = true,
            _ => {
                if let [
                    b'm',
                    b'e',
                    b's',
                    b's',
                    b'a',
                    b'g',
                    b'i',
                    b'n',
                    b'g',
                    b'.',
                    rest @ ..,
                ] = key
                {
                    self.note_messaging(rest, value);
                }
            }
        }
    }

    /// A relative URL names no host.
    fn offer_url(&mut self, rank: u8, value: &Value<'a>) {
        if !matches!(value, Value::Text(url) if url.rest().first() == Some(&b'/')) {
            self.host.offer(rank, value);
        }
    }

    fn note_messaging(&mut self, key: &[u8], value: &Value<'a>) {
        self.is_messaging = true;
        match key {
            b"destination.template" => self.queue.offer(TEMPLATE, value),
            b"destination.name" => self.queue.offer(2, value),
            b"destination" => self.queue.offer(3, value),
            b"rabbitmq.destination.routing_key" => self.queue.offer(5, value),
            b"rabbitmq.routing_key" => self.queue.offer(6, value),
            b"source.name" => self.queue.offer(7, value),
            b"system" => self.broker.offer(1, value),
            b"url" => self.offer_url(URL + 2, value),
            b"operation.type" => self.operation.offer(1, value),
            b"operation" => self.operation.offer(2, value),
            b"operation.name" => self.operation.offer(3, value),
            b"message.id" | b"message_id" | b"kafka.offset" | b"kafka.message.offset" => {
                self.shows_message |= !is_text(value, b"")
            }
            b"batch.message_count" | b"message.body.size" => {
                self.shows_message |= value.raw().number() > Some(0.0)
            }
            b"destination.temporary"
            | b"destination.anonymous"
            | b"source.temporary"
            | b"source.anonymous"
            | b"temp_destination" => {
                self.is_temporary |= matches!(value, Value::Bool(true)) || is_text(value, b"true");
            }
            _ => {}
        }
    }

    /// The meaning of a span with these attributes.
    #[inline(always)]
    pub(crate) fn meaning(&self, kind: SpanKind, has_parent: bool, links: Slice) -> Meaning {
        let mut meaning = Meaning {
            role: self.role(kind, has_parent || !links.is_empty()),
            links,
            is_placeholder: self.is_placeholder,
            is_untimed: self.is_untimed,
            names_sampler: self.has_sampler && !self.samples_all,
            ..Meaning::default()
        };
        meaning.is_poll =
            self.operation() == Some(Role::Receive) && !self.shows_message && links.is_empty();
        if meaning.role.is_outgoing() || meaning.role.consumes() || self.connects(kind) {
            self.name_other_end(&mut meaning);
        }
        meaning
    }

    #[inline(always)]
    fn role(&self, kind: SpanKind, has_origin: bool) -> Role {
        match (kind, self.operation()) {
            _ if self.prepares => Role::Prepare,
            (SpanKind::Server, _) => Role::Serve,
            (SpanKind::Producer, _) => Role::Send,
            (SpanKind::Client, _) if self.database.rank > 0 => Role::Query,
            (SpanKind::Client, Some(role @ (Role::Send | Role::Receive)))
            | (SpanKind::Consumer, Some(role @ (Role::Receive | Role::Work))) => role,
            (SpanKind::Client, _) => Role::Call,
            (SpanKind::Consumer, None) if self.is_timer || !has_origin => Role::Job,
            (SpanKind::Consumer, _) => Role::Process,
            // A connection outside a request is the upkeep of a pool.
            _ if !has_origin && self.connects(kind) => Role::Prepare,
            (SpanKind::Internal | SpanKind::Unspecified, _) => Role::Work,
        }
    }

    /// Whether it opens a connection, as Node's `tcp.connect` does.
    #[inline(always)]
    fn connects(&self, kind: SpanKind) -> bool {
        self.has_transport
            && kind == SpanKind::Internal
            && (1..URL).contains(&self.host.rank)
            && self.operation().is_none()
    }

    /// The role that its operation on a queue names; `None` if no attribute is about messages.
    #[inline(always)]
    fn operation(&self) -> Option<Role> {
        (self.is_messaging || self.queue.rank > 0).then_some(())?;
        Some(match self.operation.text.bytes {
            b"send" | b"publish" | b"SendMessage" | b"SendMessageBatch" | b"Publish"
            | b"PublishBatch" => Role::Send,
            b"receive" | b"poll" | b"ReceiveMessage" => Role::Receive,
            b"settle" | b"ack" | b"nack" => Role::Work,
            _ => Role::Process,
        })
    }

    fn name_other_end(&self, meaning: &mut Meaning) {
        let (mut host, port) = match self.host.rank {
            URL..AUTHORITY => self.host.text.of_url(),
            AUTHORITY => self.host.text.of_authority(),
            _ => (self.host.text, 0),
        };
        let (target, namespace) = match meaning.role {
            Role::Query => (self.database.text, self.namespace.text),
            // It acknowledges a message or manages a queue, and the broker is no peer.
            Role::Call if self.queue.rank > 0 => Default::default(),
            Role::Call if self.peer.rank > 0 => (self.peer.text, Text::default()),
            Role::Call => host.in_kubernetes(),
            _ if self.queue.rank == LOCATOR => (
                self.queue
                    .text
                    .after_last(|byte| matches!(byte, b'/' | b':')),
                self.broker.text,
            ),
            _ => (self.queue.text, self.broker.text),
        };
        if meaning.role.has_queue() && self.queue.rank != TEMPLATE {
            // RabbitMQ's destinations are `exchange:key:queue`.
            let last = target.after_last(|byte| byte == b':').bytes;
            meaning.is_temporary =
                self.is_temporary || GENERATED.iter().any(|start| last.starts_with(start));
        }
        if meaning.role.has_queue() && self.locator.rank > 0 {
            host = self.locator.text.of_locator();
        } else if host.bytes.is_empty() && meaning.role != Role::Call {
            host = self.peer.text;
        }
        (meaning.target, meaning.namespace, meaning.host) =
            (target.slice(), namespace.slice(), host.slice());
        meaning.port = match (self.ports, port) {
            ([0, of_connection], 0) => of_connection,
            ([0, _], port) | ([port, _], _) => port,
        };
    }
}

fn is_text(value: &Value<'_>, wanted: &[u8]) -> bool {
    matches!(value, Value::Text(text) if text.rest().eq_ignore_ascii_case(wanted))
}

#[inline]
fn port_of(value: &Value<'_>) -> u16 {
    match value {
        Value::Int(number) => u16::try_from(*number).unwrap_or(0),
        Value::Text(digits) => port(digits.rest()),
        _ => 0,
    }
}
