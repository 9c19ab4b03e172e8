//! The digest of a page: its attribute keys, and the bounds of its durations and numbers. A block stores it beside the
//! page, so that queries need not open that. It is never sent: a node that gets a page derives it from the bytes.

mod bounds;
mod key_list;

use std::sync::Arc;

use spandrel_model::otlp::{RawValue, visit_context_scopes};
use spandrel_model::query::Scope;

pub(crate) use self::bounds::Bounds;
use self::bounds::Numbers;
pub(crate) use self::key_list::KeyList;
use super::context::distinct_parts;
use super::field::{FIRST_ATTRIBUTE, ValueKind};
use super::{EncodedPage, PageError, PageReader, stored_value};

/// It covers the attributes of spans, events, links, resources and scopes, with the entries of their maps.
#[derive(Debug, Clone)]
pub(crate) struct Digest {
    pub(crate) bounds: Bounds,
    pub(crate) keys: KeyList,
}

/// The digest that the encoder has made of its page. It follows from the bytes, so pages are equal with and without it.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownDigest(Option<Arc<Digest>>);

impl From<Digest> for KnownDigest {
    fn from(digest: Digest) -> Self {
        Self(Some(Arc::new(digest)))
    }
}

impl PartialEq for KnownDigest {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for KnownDigest {}

impl Digest {
    pub(crate) fn of(page: &EncodedPage) -> Result<Self, PageError> {
        page.digest
            .0
            .as_deref()
            .cloned()
            .map_or_else(|| Self::read(page), Ok)
    }

    /// Reads the times and the dictionaries of a page.
    pub(super) fn read(page: &EncodedPage) -> Result<Self, PageError> {
        let mut reader = PageReader::open(&page.bytes)?;
        let times = reader.times()?;
        let mut digest =
            Self::of_times(times.starts.iter().copied().zip(times.ends.iter().copied()));
        let head = Arc::clone(&reader.head);
        for (column, step) in head.attributes.iter().zip(FIRST_ATTRIBUTE..) {
            digest.add_column((&column.key, column.kind), |add| {
                reader.visit_entries(step, add)
            })?;
        }
        let mut add = |scope, key: &str, value: RawValue<'_>| digest.add(scope, key, value);
        reader.visit_messages(Scope::Unscoped, &mut add)?;
        for context in distinct_parts(&page.contexts) {
            visit_context_scopes(&context, &mut add);
        }
        Ok(digest)
    }

    /// The digest of spans with these starts and ends, and without attributes.
    pub(super) fn of_times(times: impl Iterator<Item = (u64, u64)>) -> Self {
        Self {
            bounds: Bounds::of_durations(times.map(|(start, end)| end.saturating_sub(start))),
            keys: KeyList::default(),
        }
    }

    /// Adds a column of attributes, whose values `visit` passes to its argument.
    pub(super) fn add_column<E>(
        &mut self,
        (key, kind): (&[u8], ValueKind),
        visit: impl FnOnce(&mut dyn FnMut(&[u8])) -> Result<(), E>,
    ) -> Result<(), E> {
        // No query can name a key that is not UTF-8.
        let Ok(key) = std::str::from_utf8(key) else {
            return Ok(());
        };
        let mut numbers = Numbers::NONE;
        visit(&mut |stored| match kind {
            ValueKind::Text => numbers.add_text(stored),
            ValueKind::Other => self.add(Scope::Span, key, RawValue::read(stored)),
            kind => stored_value(kind, stored)
                .into_iter()
                .for_each(|one| numbers.add(one)),
        })?;
        self.keys.add(Scope::Span, key);
        self.bounds.add(key, numbers);
        Ok(())
    }

    pub(super) fn add(&mut self, scope: Scope, key: &str, value: RawValue<'_>) {
        value.visit_leaves(key, &mut |key, leaf| {
            let mut numbers = Numbers::NONE;
            numbers.add(leaf);
            self.keys.add(scope, key);
            self.bounds.add(key, numbers);
        });
    }
}
