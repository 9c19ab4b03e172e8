//! The keys that OpenTelemetry's conventions have renamed. Libraries send either form, or both.

/// Each current key, and the older keys that say the same.
pub(super) const RENAMED: &[(&str, &[&str])] = &[
    ("client.address", &["http.client_ip"]),
    ("code.file.path", &["code.filepath"]),
    ("code.function.name", &["code.function"]),
    ("code.line.number", &["code.lineno"]),
    (
        "db.collection.name",
        &[
            "db.sql.table",
            "db.mongodb.collection",
            "db.cassandra.table",
        ],
    ),
    ("db.namespace", &["db.name", "db.instance"]),
    ("db.operation.name", &["db.operation"]),
    ("db.query.text", &["db.statement"]),
    ("db.system.name", &["db.system", "db.type"]),
    ("deployment.environment.name", &["deployment.environment"]),
    ("http.request.method", &["http.method"]),
    ("http.request.resend_count", &["http.resend_count"]),
    ("http.response.status_code", &["http.status_code"]),
    (
        "messaging.consumer.group.name",
        &[
            "messaging.kafka.consumer.group",
            "messaging.kafka.consumer_group",
        ],
    ),
    (
        "messaging.destination.name",
        &[
            "messaging.destination",
            "messaging.source.name",
            "message_bus.destination",
        ],
    ),
    (
        "messaging.destination.temporary",
        &["messaging.temp_destination"],
    ),
    (
        "messaging.kafka.offset",
        &["messaging.kafka.message.offset"],
    ),
    ("messaging.message.id", &["messaging.message_id"]),
    ("messaging.operation.type", &["messaging.operation"]),
    (
        "messaging.rabbitmq.destination.routing_key",
        &["messaging.rabbitmq.routing_key"],
    ),
    (
        "network.peer.address",
        &["net.sock.peer.addr", "net.peer.ip"],
    ),
    ("network.peer.port", &["net.sock.peer.port"]),
    (
        "network.protocol.version",
        &["net.protocol.version", "http.flavor"],
    ),
    ("rpc.system.name", &["rpc.system"]),
    ("server.address", &["net.peer.name", "net.host.name"]),
    ("server.port", &["net.peer.port", "net.host.port"]),
    ("service.peer.name", &["peer.service"]),
    ("url.full", &["http.url"]),
    ("url.path", &["http.target"]),
    ("url.scheme", &["http.scheme"]),
    ("user_agent.original", &["http.user_agent"]),
];

/// The other keys that say the same as a key, the current one first.
pub fn other_keys(key: &str) -> impl Iterator<Item = &'static str> {
    let forms = RENAMED
        .iter()
        .find(|(current, older)| *current == key || older.contains(&key));
    let forms = forms
        .into_iter()
        .flat_map(|(current, older)| std::iter::once(current).chain(*older));
    forms.copied().filter(move |form| *form != key)
}
