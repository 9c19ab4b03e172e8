//! The services, operations and attribute keys of an archive, so that lists need not read its pages.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::batch::SpanKind;
use spandrel_model::otlp::visit_context_scopes;
use spandrel_model::query::Scope;
use spandrel_model::search::NamesKind;
use spandrel_model::varint::put_varint;

use super::codec;
use super::codec::Format;
use super::error::ArchiveError;
use super::limits::{MAX_VOCABULARY_BYTES, MAX_VOCABULARY_NAMES};
use crate::page::{EncodedPage, PageReader, PageRows, distinct_parts, visit_operations};
use crate::wire::{Wire, put_bytes};

const FORMAT: Format = Format {
    magic: *b"SPDRLVOC",
    version: 1,
    what: "vocabulary of an archive",
};

/// Scopes by their stored numbers.
const SCOPES: [Scope; 5] = [
    Scope::Span,
    Scope::Resource,
    Scope::Event,
    Scope::Link,
    Scope::Instrumentation,
];

/// Names, each with the number of a span kind or a scope. A set with more than [`MAX_VOCABULARY_NAMES`] lacks others.
type Names = BTreeSet<(String, u8)>;

/// The names in the first parts of an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Vocabulary {
    /// The number of these parts.
    pub parts: usize,
    operations: BTreeMap<String, Names>,
    keys: Names,
}

fn insert(names: &mut Names, name: &str, number: u8) {
    if names.len() <= MAX_VOCABULARY_NAMES {
        names.insert((name.to_owned(), number));
    }
}

impl Vocabulary {
    /// Adds the part with this index if it is the next one, can be read, and finds room.
    pub fn add(&mut self, part: usize, page: &EncodedPage) {
        let names = self.operations.values().flatten().map(|(name, _)| name);
        let bytes: usize = names.chain(self.operations.keys()).map(String::len).sum();
        if part == self.parts && bytes < MAX_VOCABULARY_BYTES && self.read(page).is_some() {
            self.parts += 1;
        }
    }

    fn read(&mut self, page: &EncodedPage) -> Option<()> {
        let (mut reader, mut contexts) =
            (PageReader::open(&page.bytes).ok()?, page.open_contexts());
        let mut add = |scope, key: &str| {
            let number = (0..).zip(SCOPES).find(|(_, known)| *known == scope);
            insert(&mut self.keys, key, number.map_or(0, |(number, _)| number));
        };
        reader.attribute_keys(&mut add).ok()?;
        for context in distinct_parts(&page.contexts) {
            visit_context_scopes(&context, &mut |scope, key, value| {
                value.visit_leaves(key, &mut |key, _| add(scope, key))
            });
        }
        let mut add = |service: &str, name: &str, kind: SpanKind| {
            insert(
                self.operations.entry(service.to_owned()).or_default(),
                name,
                kind as u8,
            );
        };
        visit_operations(&mut PageRows::new(&mut reader, &mut contexts), &mut add).ok()
    }

    /// Each operation with its service and its kind. Every service has at least one.
    pub fn operations(&self) -> impl Iterator<Item = (&str, &str, SpanKind)> {
        self.operations.iter().flat_map(|(service, names)| {
            names
                .iter()
                .map(|(name, kind)| (&**service, &**name, SpanKind::from_wire((*kind).into())))
        })
    }

    /// Each attribute key with each of its scopes.
    pub fn keys(&self) -> impl Iterator<Item = (Scope, &str)> {
        self.keys
            .iter()
            .filter_map(|(key, scope)| Some((*SCOPES.get(usize::from(*scope))?, &**key)))
    }

    /// Whether its parts may have names of a kind that it does not list.
    #[must_use]
    pub fn lacks(&self, kind: &NamesKind) -> bool {
        let is_cut = |names: &Names| names.len() > MAX_VOCABULARY_NAMES;
        match (kind, kind.attribute()) {
            (NamesKind::Operations { service }, _) => {
                self.operations.get(service).is_some_and(is_cut)
            }
            (_, None) => false,
            (_, Some((wanted, values))) => {
                is_cut(&self.keys)
                    || self
                        .keys()
                        .any(|(scope, key)| wanted.includes(scope) && values == Some(key))
            }
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let put = |out: &mut Vec<u8>, names: &Names| {
            put_varint(out, names.len() as u64);
            for (name, number) in names {
                put_bytes(out, name.as_bytes());
                out.push(*number);
            }
        };
        FORMAT.encode(|out| {
            put_varint(out, self.parts as u64);
            put_varint(out, self.operations.len() as u64);
            for (service, names) in &self.operations {
                put_bytes(out, service.as_bytes());
                put(out, names);
            }
            put(out, &self.keys);
        })
    }

    /// Decodes the piece of [`Head::vocabulary_request`](super::Head::vocabulary_request).
    ///
    /// # Errors
    /// When the bytes are damaged or of a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self, ArchiveError> {
        let text = |wire: &mut Wire<'_>| String::from_utf8(wire.minimal_bytes()?.to_vec()).ok();
        let names = |wire: &mut Wire<'_>| -> Option<Names> {
            codec::list(wire, |wire| Some((text(wire)?, wire.byte()?)))
        };
        FORMAT.decode(bytes, |wire| {
            Some(Self {
                parts: codec::number(wire)?,
                operations: codec::list(wire, |wire| Some((text(wire)?, names(wire)?)))?,
                keys: names(wire)?,
            })
        })
    }
}
