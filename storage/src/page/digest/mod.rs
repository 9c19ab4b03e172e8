//! The digest of a page: its attribute keys, and the bounds of its durations and numbers. A block stores it beside the
//! page, so that queries need not open that. Each node derives it from the page's bytes, so it is never sent.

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
#[derive(Debug)]
pub(crate) struct Digest {
    pub(crate) bounds: Bounds,
    pub(crate) keys: KeyList,
}

impl Digest {
    /// Reads the times and the dictionaries of a page.
    pub(crate) fn of(page: &EncodedPage) -> Result<Self, PageError> {
        let mut reader = PageReader::open(&page.bytes)?;
        let times = reader.times()?;
        let times = times.starts.iter().zip(&times.ends);
        let mut digest = Self {
            bounds: Bounds::of_durations(times.map(|(start, end)| end.saturating_sub(*start))),
            keys: KeyList::default(),
        };
        digest.add_columns(&mut reader)?;
        let mut add = |scope, key: &str, value: RawValue<'_>| digest.add(scope, key, value);
        reader.visit_messages(Scope::Unscoped, true, &mut add)?;
        for context in distinct_parts(&page.contexts) {
            visit_context_scopes(&context, &mut add);
        }
        Ok(digest)
    }

    fn add_columns(&mut self, reader: &mut PageReader<'_>) -> Result<(), PageError> {
        let head = Arc::clone(&reader.head);
        for (column, step) in head.attributes.iter().zip(FIRST_ATTRIBUTE..) {
            // No query can name a key that is not UTF-8.
            let Ok(key) = std::str::from_utf8(&column.key) else {
                continue;
            };
            let mut numbers = Numbers::NONE;
            reader.visit_entries(step, &mut |stored| match column.kind {
                ValueKind::Text => numbers.add_text(stored),
                ValueKind::Other => self.add(Scope::Span, key, RawValue::read(stored)),
                kind => stored_value(kind, stored)
                    .into_iter()
                    .for_each(|one| numbers.add(one)),
            })?;
            self.keys.add(Scope::Span, key);
            self.bounds.add(key, numbers);
        }
        Ok(())
    }

    fn add(&mut self, scope: Scope, key: &str, value: RawValue<'_>) {
        value.visit_leaves(key, &mut |key, leaf| {
            let mut numbers = Numbers::NONE;
            numbers.add(leaf);
            self.keys.add(scope, key);
            self.bounds.add(key, numbers);
        });
    }
}
