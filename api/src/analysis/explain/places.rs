//! Numbers the places in programs that write spans. Names and hosts that differ only in ids are one place.

use std::collections::BTreeMap;

use spandrel_model::meaning::{Endpoint, Meaning, Request, Role, authority};
use spandrel_model::template::{Template, shortened};

use crate::analysis::outline::Step;
use crate::analysis::spans::{Name, Names, beginning};
use crate::analysis::survey::differences::narrowing::{of_endpoint, of_operation};
use crate::limits::{MAX_EXPLAINED_KEYS, MAX_EXPLAINED_STATEMENTS, MAX_SURVEYED_TEXT_BYTES};

pub(super) type PlaceId = usize;

/// Statements that begin with these words are told apart. The commands of a cache have keys in place of literals.
const SQL_VERBS: [&str; 7] = [
    "select", "insert", "update", "delete", "with", "call", "merge",
];
/// A longer statement loses its list of columns in a sentence, and at twice the length its end.
const SHORT_STATEMENT_BYTES: usize = 90;

/// The service, role, name, host and port of a place.
type Namesakes = (Name, Role, Template, Template, u16);

/// The spans of a service with one name, role, peer and SQL statement.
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
    /// The key and the text of their statement.
    statement: Option<(String, Template)>,
}

#[derive(Default)]
pub(super) struct Places {
    pub(super) services: Names,
    numbers: BTreeMap<Namesakes, BTreeMap<Option<Template>, PlaceId>>,
    statements: usize,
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
        let (namesakes, (most_of_name, most)) = (self.numbers.get(&key), MAX_EXPLAINED_STATEMENTS);
        let known = |text: Option<Template>| namesakes?.get(&text).copied();
        let has_room = namesakes.map_or(0, BTreeMap::len) < most_of_name && self.statements < most;
        let statement = (role == Role::Query).then(|| sql_of(message)).flatten();
        let statement =
            statement.filter(|(_, text)| has_room || known(Some(text.clone())).is_some());
        let text = statement.as_ref().map(|(_, text)| text.clone());
        if let Some(number) = known(text.clone()) {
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
        self.bytes += 3
            * (size_of::<Place>()
                + name.len()
                + peer.len()
                + text.as_ref().map_or(0, |it| it.as_str().len()));
        self.statements += usize::from(text.is_some());
        self.all.push(Place {
            service,
            role,
            template: key.2.clone(),
            name,
            peer,
            endpoint: endpoint.flatten(),
            statement,
        });
        self.numbers
            .entry(key)
            .or_default()
            .insert(text, self.all.len() - 1);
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
            statement: None,
        });
        self.all.len() - 1
    }

    pub(super) fn service(&self, place: PlaceId) -> &str {
        self.services.text(self[place].service)
    }

    pub(super) fn peer(&self, place: PlaceId) -> Option<String> {
        Some(self[place].peer.clone()).filter(|peer| !peer.is_empty())
    }

    /// Its statement on one short line.
    pub(super) fn statement(&self, place: PlaceId) -> Option<String> {
        let (_, template) = self[place].statement.as_ref()?;
        let mut text = Vec::from_iter(template.as_str().split_whitespace()).join(" ");
        let lower = text.to_ascii_lowercase();
        if text.len() > SHORT_STATEMENT_BYTES
            && lower.starts_with("select ")
            && let Some(from) = lower.find(" from ")
        {
            text.replace_range("select".len()..from, " …");
        }
        let start = beginning(&text, 2 * SHORT_STATEMENT_BYTES);
        Some(if start.len() < text.len() {
            format!("{start}…")
        } else {
            text
        })
    }

    /// Its statement or name for a sentence, with its peer.
    pub(super) fn label(&self, place: PlaceId) -> String {
        let (name, peer) = (
            self.statement(place)
                .unwrap_or_else(|| self[place].name.clone()),
            &self[place].peer,
        );
        if name.contains(peer) {
            name
        } else {
            format!("{name} ({peer})")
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
        let mut own = of_operation(self.service(place), template);
        if let Some((key, text)) = &self[place].statement {
            own = format!("{own} && {}", text.condition(&format!("span.{key}")));
        }
        let mut namesakes = self
            .all
            .iter()
            .filter(|other| (other.service, &other.template) == (*service, template));
        match endpoint {
            Some(endpoint)
                if namesakes.any(|other| {
                    other.peer != self[place].peer || other.role != self[place].role
                }) =>
            {
                format!("{own} && {endpoint}")
            }
            _ => own,
        }
    }
}

fn sql_of(message: &[u8]) -> Option<(String, Template)> {
    let (key, text) = Request::of(message).statement?;
    let (verb, _) = text.trim_start().split_once(char::is_whitespace)?;
    let is_sql = verb.starts_with("/*")
        || verb == "--"
        || SQL_VERBS.iter().any(|it| it.eq_ignore_ascii_case(verb));
    is_sql.then(|| (key.to_owned(), Template::of_statement(text)))
}
