//! Finds the caller of a server span, in whatever order the spans have come.

use spandrel_model::batch::SpanKind;

/// The services of the spans with one id. Zipkin's libraries give a server span the id of its client span, instead of making
/// it the child.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Halves<Service> {
    pub(crate) client: Option<Service>,
    has_client_failed: bool,
    other: Option<Service>,
}

impl<Service: Copy> Halves<Service> {
    pub(crate) fn add(&mut self, service: Service, kind: SpanKind, is_error: bool) {
        if kind == SpanKind::Client {
            self.client.get_or_insert(service);
            self.has_client_failed |= is_error;
        } else {
            self.other.get_or_insert(service);
        }
    }

    /// The service that has called the server with this id, and whether it saw a failure. That is the client which shares
    /// the id, or else the parent. The children of a shared id belong to its server.
    pub(crate) fn caller(&self, parent: &Self) -> Option<(Service, bool)> {
        let client = |it: &Self| it.client.map(|service| (service, it.has_client_failed));
        let other = parent.other.map(|service| (service, false));
        client(self).or(other).or(client(parent))
    }
}
