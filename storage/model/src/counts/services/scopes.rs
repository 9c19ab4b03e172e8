//! Selects and groups services by namespace and environment, and notes what an answer must say about them.

use std::collections::{BTreeMap, BTreeSet};

use super::answers::Scoping;
use super::keys::RowKey;
use super::limits::{HINTED_SERVICES, QUERY_BOUNDS};
use super::parts::{is_unknown, parts_of, put_scope};
use super::rows::clean_name;

/// The facts about the rows of a service in an answer.
#[derive(Debug, Default)]
struct Seen {
    first_scope: Option<Vec<u8>>,
    /// They have several namespaces, or several environments.
    differs: [bool; 2],
    is_sampled: bool,
}

/// A [`Scoping`] while rows are read. Its arrays have the namespace, and then the environment.
#[derive(Debug)]
pub(super) struct Scopes {
    pub(super) by: [bool; 2],
    wanted: [Option<Vec<u8>>; 2],
    services: BTreeMap<Vec<u8>, Seen>,
    /// The services whose middleware may have answered requests.
    with_middleware: BTreeSet<Vec<u8>>,
}

impl Scopes {
    pub(super) fn new(scoping: &Scoping) -> Self {
        let stored = |name: &String| {
            let mut scope = Vec::new();
            put_scope(&mut scope, [name.as_bytes(), b""]);
            parts_of::<1>(clean_name(&scope).as_bytes())[0].to_vec()
        };
        Self {
            by: [scoping.by_namespace, scoping.by_environment],
            wanted: [&scoping.namespace, &scoping.environment]
                .map(|name| name.as_ref().map(stored)),
            services: BTreeMap::new(),
            with_middleware: BTreeSet::new(),
        }
    }

    /// Whether a scope meets the conditions; `None` if that is not known.
    #[inline]
    pub(super) fn selects(&self, scope: &[u8]) -> Option<bool> {
        let meets = |at: usize| {
            self.wanted[at]
                .as_ref()
                .is_none_or(|it| it == parts_of::<2>(scope)[at])
        };
        let is_selected = meets(0) && meets(1);
        (is_selected || !is_unknown(scope)).then_some(is_selected)
    }

    /// A scope without the parts that the answer does not tell apart.
    #[inline]
    pub(super) fn reduced<'a>(&self, scope: &'a [u8]) -> &'a [u8] {
        match self.by {
            [false, false] => &[],
            [true, true] => scope,
            [_, by_environment] => parts_of::<2>(scope)[usize::from(by_environment)],
        }
    }

    /// The namespace and the environment of a [reduced](Self::reduced) scope.
    pub(super) fn names(&self, reduced: &[u8]) -> [Option<String>; 2] {
        let mut parts = parts_of::<2>(reduced).into_iter();
        self.by.map(|is_apart| {
            is_apart.then(|| String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned())
        })
    }

    /// Notes the service of a row that is in the answer.
    pub(super) fn note(&mut self, key: RowKey<'_>) {
        let ([service, .., scope], has_room) = (key.names, self.services.len() < QUERY_BOUNDS.rows);
        let seen = match self.services.get_mut(service) {
            Some(seen) => seen,
            None if has_room => self.services.entry(service.to_vec()).or_default(),
            None => return,
        };
        seen.is_sampled |= key.is_sampled();
        match &seen.first_scope {
            Some(first) if first.len() == scope.len() && (scope.is_empty() || first == scope) => {}
            _ if is_unknown(scope) => {}
            Some(first) => {
                let [first, own] = [first, scope].map(parts_of::<2>);
                seen.differs = [0, 1].map(|at| seen.differs[at] || first[at] != own[at]);
            }
            None => seen.first_scope = Some(scope.to_vec()),
        }
    }

    /// Notes a service that may lack some requests, or all.
    pub(super) fn note_middleware(&mut self, service: &[u8]) {
        if self.with_middleware.len() < QUERY_BOUNDS.rows && !self.with_middleware.contains(service)
        {
            self.with_middleware.insert(service.to_vec());
        }
    }

    /// Sentences about the noted services for which `is_shown` holds.
    pub(super) fn hints(&self, is_shown: impl Fn(&str) -> bool) -> Vec<String> {
        let named = |applies: &dyn Fn(&Seen) -> bool| {
            let services = self.services.iter().filter(|(_, seen)| applies(seen));
            listed(
                services
                    .map(|(name, _)| name)
                    .filter(|name| is_shown(&String::from_utf8_lossy(name))),
            )
        };
        let joined = ["namespace", "environment"]
            .into_iter()
            .enumerate()
            .filter_map(|(at, part)| {
                let names = named(&|seen| seen.differs[at] && !self.by[at])?;
                Some(format!(
                    "the figures of {names} join several {part}s: group by {part}, or select one"
                ))
            });
        let sampled = named(&|seen| seen.is_sampled).map(|names| {
            format!("the figures of {names} lack the spans that a sampler dropped before they were sent, so the true numbers are greater")
        });
        let middleware = listed(self.with_middleware.iter()).map(|names| {
            format!("the requests of {names} lack any that the middleware of Next.js has answered itself: add `@opentelemetry/instrumentation-http` to count them")
        });
        joined.chain(sampled).chain(middleware).collect()
    }
}

/// The first names in quotes, and the number of the others.
fn listed<'a>(mut names: impl Iterator<Item = &'a Vec<u8>>) -> Option<String> {
    let first = names
        .by_ref()
        .take(HINTED_SERVICES)
        .map(|name| format!("{:?}", String::from_utf8_lossy(name)));
    let first = Vec::from_iter(first).join(", ");
    match names.count() {
        0 => Some(first).filter(|first| !first.is_empty()),
        more => Some(format!("{first} and {more} more")),
    }
}
