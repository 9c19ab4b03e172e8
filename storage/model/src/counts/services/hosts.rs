//! Finds the service behind the name of a host, so that calls which a dead service did not answer point at it.

use std::collections::{BTreeMap, BTreeSet};

use super::keys::{EdgeKind, OTHER, RowKey, UNKNOWN};
use super::limits::MAX_SERVICES_OF_HOST;
use super::parts::{is_unknown, parts_of};

/// The name and the scope of a service.
type Service = (Vec<u8>, Vec<u8>);

/// The services that each called name may stand for. The called names are in lower case.
#[derive(Debug, Default)]
pub(super) struct Hosts(BTreeMap<Vec<u8>, BTreeSet<Service>>);

impl Hosts {
    /// Prepares for a row of calls that no span has answered.
    pub(super) fn want(&mut self, call: RowKey<'_>) {
        for name in called_names(call) {
            self.0.entry(name.to_ascii_lowercase()).or_default();
        }
    }

    /// Notes the services of any row of edges.
    pub(super) fn note(&mut self, key: RowKey<'_>) {
        let [service, other, of_other, scope] = key.names;
        match key.edge_kind() {
            None | Some(EdgeKind::Forwarded) => return,
            Some(EdgeKind::Alias) => self.add(other, service, scope),
            Some(EdgeKind::FromService) if is_unknown(scope) => self.add_service(other, scope),
            Some(EdgeKind::FromService) => self.add_service(other, of_other),
            Some(_) => {}
        }
        self.add_service(service, scope);
    }

    fn add_service(&mut self, service: &[u8], scope: &[u8]) {
        self.add(service, service, scope);
        if let [namespace @ [_, ..]] = parts_of(scope) {
            self.add(&[service, b".", namespace].concat(), service, scope);
        }
        if let Some((short, _)) = in_namespace(service) {
            self.add(&[short, b".*"].concat(), service, scope);
        }
    }

    fn add(&mut self, host: &[u8], service: &[u8], scope: &[u8]) {
        if host.iter().any(u8::is_ascii_uppercase) {
            return self.add(&host.to_ascii_lowercase(), service, scope);
        }
        // Folded peers are not the folded services.
        if let Some(services) = self.0.get_mut(host)
            && services.len() < MAX_SERVICES_OF_HOST
            && ![host, service].contains(&OTHER.as_bytes())
        {
            services.insert((service.to_vec(), scope.to_vec()));
        }
    }

    /// The name and the scope of the called service. Of several scopes it takes the one that is closest to the caller's.
    pub(super) fn service(&self, call: RowKey<'_>) -> Option<(&[u8], &[u8])> {
        let mut candidates = called_names(call)
            .into_iter()
            .filter_map(|name| self.0.get(&name.to_ascii_lowercase()));
        let services = candidates.find(|services| !services.is_empty())?;
        let [namespace, environment] = parts_of(call.names[3]);
        let closeness = |(name, scope): &Service| {
            let own = parts_of::<2>(scope);
            (
                name == call.names[1],
                !is_unknown(scope),
                own[1] == environment,
                own[0] == namespace,
            )
        };
        let best = services.iter().map(closeness).max()?;
        let mut closest = services.iter().filter(|it| closeness(it) == best);
        let (name, scope) = closest.next()?;
        match closest.next_back() {
            None => Some((name, scope)),
            Some((last, _)) => (last == name).then_some((name, UNKNOWN.as_bytes())),
        }
    }
}

/// The names under which a called service may be known, the most certain first.
fn called_names(call: RowKey<'_>) -> Vec<Vec<u8>> {
    let [caller, peer, address, _] = call.names;
    let host = bare(peer);
    let within = |namespace: &[u8]| [host, b".", namespace].concat();
    match (parts_of(address), in_namespace(caller)) {
        ([namespace @ [_, ..]], _) => vec![within(namespace), host.to_vec()],
        (_, Some((_, of_caller))) => vec![peer.to_vec(), host.to_vec(), within(of_caller)],
        _ => vec![peer.to_vec(), host.to_vec(), within(b"*")],
    }
}

/// A host without the scheme, the port and the last dot that gRPC's targets may have, as in `dns:///pay:50051`.
fn bare(peer: &[u8]) -> &[u8] {
    let host = peer
        .strip_prefix(b"dns:///")
        .or_else(|| peer.strip_prefix(b"xds:///"))
        .unwrap_or(peer);
    let digits = host
        .iter()
        .rev()
        .take_while(|byte| byte.is_ascii_digit())
        .count();
    let host = host[..host.len() - digits]
        .strip_suffix(b":")
        .unwrap_or(host);
    host.strip_suffix(b".").unwrap_or(host)
}

/// The parts of `service.namespace`, as Istio names services.
fn in_namespace(service: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut labels = service.split(|byte| *byte == b'.');
    labels
        .next()
        .zip(labels.next())
        .filter(|_| labels.next().is_none())
}
