//! Numbers the places in programs that write spans. Names and hosts that differ only in ids are one place.

use std::collections::BTreeMap;

use spandrel_model::meaning::{Endpoint, Meaning, Role, authority};

use crate::analysis::outline::Step;
use crate::analysis::spans::{Name, Names, beginning};
use crate::analysis::survey::differences::narrowing::{of_endpoint, of_operation};
use crate::analysis::survey::differences::template::{Template, shortened};
use crate::limits::{MAX_EXPLAINED_KEYS, MAX_SURVEYED_TEXT_BYTES};

pub(super) type PlaceId = usize;

/// The spans of a service with one name, role and peer.
pub(super) struct Place {
    pub(super) service: Name,
    pub(super) role: Role,
    pub(super) template: Template,
    /// The name of its spans if all have the same, and otherwise their template.
    pub(super) name: String,
    /// The host, database or queue that they call, likewise; may be empty.
    pub(super) peer: String,
    /// The TraceQL for that peer, while all have the same.
    endpoint: Option<String>,
}

#[derive(Default)]
pub(super) struct Places {
    pub(super) services: Names,
    numbers: BTreeMap<(Name, Role, Template, Template, u16), PlaceId>,
    all: Vec<Place>,
    pub(super) bytes: usize,
}

impl std::ops::Index<PlaceId> for Places {
    type Output = Place;

    fn index(&self, place: PlaceId) -> &Place {
        &self.all[place]
    }
}

impl Places {
    /// The place of a span; `None` if there are too many.
    pub(super) fn number(&mut self, step: &Step<'_>, message: &[u8]) -> Option<PlaceId> {
        let service = self.services.number_within(
            MAX_EXPLAINED_KEYS,
            beginning(step.service, MAX_SURVEYED_TEXT_BYTES),
        )?;
        let role = step.span.role;
        let meaning = if role.is_outgoing() {
            Meaning::of(message)
        } else {
            Meaning::default()
        };
        let has_host = role != Role::Send && !meaning.host.is_empty();
        let (host, port) = if has_host {
            (meaning.host.of(message), meaning.port)
        } else {
            (meaning.name(message), 0)
        };
        let host = String::from_utf8_lossy(host);
        let shown = |host: &str| {
            if has_host {
                authority(host, port)
            } else {
                host.to_owned()
            }
        };
        let peer = shown(beginning(&host, MAX_SURVEYED_TEXT_BYTES));
        let key = (
            service,
            role,
            Template::of(step.name),
            Template::of(&host),
            port,
        );
        if let Some(&number) = self.numbers.get(&key) {
            let place = &mut self.all[number];
            if place.name != step.name {
                key.2.as_str().clone_into(&mut place.name);
            }
            if place.peer != peer {
                (place.peer, place.endpoint) = (shown(key.3.as_str()), None);
            }
            return Some(number);
        }
        if self.all.len() >= MAX_EXPLAINED_KEYS {
            return None;
        }
        let endpoint = (has_host && host.len() <= MAX_SURVEYED_TEXT_BYTES)
            .then(|| of_endpoint(&Endpoint::of(message, &meaning)));
        let name = shortened(step.name);
        self.bytes += 3 * (size_of::<Place>() + name.len() + peer.len());
        self.all.push(Place {
            service,
            role,
            template: key.2.clone(),
            name,
            peer,
            endpoint: endpoint.flatten(),
        });
        self.numbers.insert(key, self.all.len() - 1);
        Some(self.all.len() - 1)
    }

    /// A new place that stands for several of a service.
    pub(super) fn of_any_name(&mut self, service: Name, role: Role) -> PlaceId {
        let (template, name) = (Template::of("…"), "(new or rare operations)".to_owned());
        self.all.push(Place {
            service,
            role,
            template,
            name,
            peer: String::new(),
            endpoint: None,
        });
        self.all.len() - 1
    }

    pub(super) fn service(&self, place: PlaceId) -> &str {
        self.services.text(self[place].service)
    }

    pub(super) fn peer(&self, place: PlaceId) -> Option<String> {
        Some(self[place].peer.clone()).filter(|peer| !peer.is_empty())
    }

    /// Its name for a sentence, with its peer.
    pub(super) fn label(&self, place: PlaceId) -> String {
        match &self[place] {
            Place { name, peer, .. } if name.contains(peer) => name.clone(),
            Place { name, peer, .. } => format!("{name} ({peer})"),
        }
    }

    /// The same with its service.
    pub(super) fn named(&self, place: PlaceId) -> String {
        format!("{} of {}", self.label(place), self.service(place))
    }

    /// The TraceQL conditions for its spans.
    pub(super) fn conditions(&self, place: PlaceId) -> String {
        let Place {
            service,
            template,
            endpoint,
            ..
        } = &self[place];
        let own = of_operation(self.service(place), template);
        let namesakes = self
            .all
            .iter()
            .filter(|other| (other.service, &other.template) == (*service, template));
        match endpoint {
            Some(endpoint) if namesakes.count() > 1 => format!("{own} && {endpoint}"),
            _ => own,
        }
    }
}
