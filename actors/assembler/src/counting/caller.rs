//! Finds the caller of a server span, in whatever order the spans have come.

use spandrel_model::batch::SpanKind;

/// The services of some spans.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Services<Service> {
    #[default]
    None,
    One(Service),
    Several,
}

/// The services of the spans with one id. Zipkin's libraries give a server span the id of its client span, instead of making
/// it the child.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Halves<Service> {
    client: Services<Service>,
    has_client_failed: bool,
    other: Services<Service>,
}

impl<Service: Copy + PartialEq> Halves<Service> {
    pub(crate) fn add(&mut self, service: Service, kind: SpanKind, is_error: bool) {
        let half = if kind == SpanKind::Client {
            self.has_client_failed |= is_error;
            &mut self.client
        } else {
            &mut self.other
        };
        match *half {
            Services::None => *half = Services::One(service),
            Services::One(known) if known == service => {}
            _ => *half = Services::Several,
        }
    }

    /// Whether a span that is no client has the id.
    pub(crate) fn has_other(&self) -> bool {
        self.other != Services::None
    }

    /// The service that has called the server with this id, and whether it saw a failure. That is the client which shares
    /// the id, or else the parent. The children of a shared id belong to its server. Nothing tells which of several it was.
    pub(crate) fn caller(&self, parent: &Self) -> Option<(Service, bool)> {
        let (services, has_failed) = match (self.client, parent.other) {
            (Services::None, Services::None) => (parent.client, parent.has_client_failed),
            (Services::None, other) => (other, false),
            (client, _) => (client, self.has_client_failed),
        };
        match services {
            Services::One(service) => Some((service, has_failed)),
            _ => None,
        }
    }
}
