//! Decides whether a call may have reached a server, by the names and addresses that both give.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::num::NonZeroU32;

use spandrel_model::meaning::{Request, Role};

use crate::analysis::spans::{Decoded, id_number};

/// The hash of a name or a path. These are only compared, and paths are often all distinct.
pub(super) type Key = NonZeroU32;

/// The last labels of names that only a private network resolves.
const PRIVATE_DOMAINS: [&str; 5] = ["svc", "local", "internal", "consul", "lan"];

/// The place that a client calls, or at which a root server span answers.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Address {
    pub(super) service: Option<Key>,
    /// The remote procedure, or else the path of the URL.
    pub(super) path: Option<Key>,
    host: Host,
    /// The path is a procedure that only one kind of server has.
    is_distinctive: bool,
}

#[derive(Debug, Clone, Copy, Default)]
enum Host {
    #[default]
    Unknown,
    /// An IP address, with its port or 0.
    Number(Key, u16),
    /// The first label of a private name.
    Private(Key),
    /// Any other name, without its last label. So `pay.shop` still fits the service `pay`.
    Public(Key),
}

impl Address {
    pub(super) fn of(span: &Decoded<'_>) -> Self {
        let meaning = &span.meaning;
        let serves = meaning.role == Role::Serve && id_number(span.raw.parent_id) == 0;
        if !serves && !meaning.role.is_outgoing() {
            return Self::default();
        }
        let request = Request::of(span.message);
        let (service, (host, port)) = if serves {
            (span.service.as_bytes(), request.served_at())
        } else {
            (
                meaning.name(span.message),
                (meaning.host.of(span.message), meaning.port),
            )
        };
        let procedure = request.procedure();
        Self {
            service: (!service.is_empty()).then(|| name_key(&String::from_utf8_lossy(service))),
            path: procedure.as_deref().or(request.path()).map(key),
            host: Host::of(&String::from_utf8_lossy(host), port),
            // Every server of gRPC has its health checks and its reflection.
            is_distinctive: procedure.is_some_and(|name| !name.starts_with("/grpc.")),
        }
    }

    /// Whether this call may have reached a server with the same service or path. `services` are all known ones.
    pub(super) fn may_reach(&self, server: &Self, services: &BTreeSet<Key>) -> bool {
        match (self.host, server.host) {
            _ if self.service == server.service => true,
            _ if self.service.is_some_and(|other| services.contains(&other)) => false,
            _ if self.is_distinctive => true,
            (Host::Private(name) | Host::Public(name), _) if Some(name) == server.service => true,
            (Host::Private(name) | Host::Public(name), Host::Private(own) | Host::Public(own)) => {
                name == own
            }
            (Host::Number(ip, port), Host::Number(own_ip, own)) => {
                ip == own_ip && (port == own || port.min(own) == 0)
            }
            (Host::Public(_), _) => false,
            _ => true,
        }
    }
}

impl Host {
    fn of(host: &str, port: u16) -> Self {
        let host = if host == "localhost" { "::1" } else { host };
        match (
            host.parse::<IpAddr>(),
            host.trim_end_matches('.').rsplit_once('.'),
        ) {
            _ if host.is_empty() => Self::Unknown,
            (Ok(ip), _) if ip.is_unspecified() => Self::Unknown,
            (Ok(ip), _) if ip.to_canonical().is_loopback() => Self::Number(Key::MIN, port),
            (Ok(ip), _) => Self::Number(key(ip.to_canonical()), port),
            (_, Some((name, last))) if !PRIVATE_DOMAINS.contains(&last) => {
                Self::Public(name_key(name))
            }
            _ => Self::Private(name_key(host.split('.').next().unwrap_or(host))),
        }
    }
}

/// The key of a service or a host. Letter case is ignored.
pub(super) fn name_key(name: &str) -> Key {
    key(name.to_ascii_lowercase())
}

fn key(value: impl Hash) -> Key {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    Key::MIN | (hasher.finish() >> 32) as u32
}
