//! Lists names (services, operations, keys and values of a tenant) from the terms of the index.

use std::collections::BTreeSet;

use spandrel_model::batch::SpanKind;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::search::{Name, NamesKind};
use tantivy::InvertedIndexReader;

use super::error::{Fault, IndexError};
use super::limits::MAX_INDEX_NAMES;
use super::store::IndexStore;
use super::terms::{TenantTerms, after_text, push_escaped, split_text};

impl IndexStore {
    /// The first `limit` names with the given prefix, sorted and distinct. An operation is listed once for each of
    /// its span kinds. Terms have no scope and no type, so these are neither set nor selected. Also returns whether
    /// names may be missing, because a summary had no room for them.
    ///
    /// # Errors
    /// As [`IndexStore::search`]; the limit is at most [`MAX_INDEX_NAMES`].
    pub fn names(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        kind: &NamesKind,
        prefix: &str,
        limit: usize,
    ) -> Result<(Vec<Name>, bool), IndexError> {
        if limit > MAX_INDEX_NAMES {
            return Err(IndexError::LimitTooLarge {
                limit,
                max: MAX_INDEX_NAMES,
            });
        }
        let listing = Listing::new(tenant, kind, prefix);
        let names = self.read(bucket, |manifest| {
            let (mut names, mut is_truncated) = (BTreeSet::new(), false);
            for entry in &manifest.segments {
                let segment = self.segment(bucket, entry)?;
                listing.collect(segment.terms(), limit, &mut names)?;
                is_truncated |= segment
                    .terms()
                    .terms()
                    .get(TenantTerms::of(tenant).truncated())?
                    .is_some();
            }
            Ok((Vec::from_iter(names), is_truncated))
        })?;
        Ok(names.unwrap_or_default())
    }
}

/// Iterates over the terms for one kind of names, which sort like the names themselves.
struct Listing<'a> {
    kind: &'a NamesKind,
    /// The common prefix of all terms of this kind.
    base: Vec<u8>,
    /// The prefix of the terms with the requested names.
    first: Vec<u8>,
}

impl<'a> Listing<'a> {
    fn new(tenant: &TenantId, kind: &'a NamesKind, prefix: &str) -> Self {
        let terms = TenantTerms::of(tenant);
        let base = match kind {
            NamesKind::Services => terms.services(),
            NamesKind::Operations { service } => terms.classes(service),
            NamesKind::Tags | NamesKind::ScopedTags { .. } => terms.attributes(),
            NamesKind::TagValues { key } | NamesKind::ScopedValues { key, .. } => {
                terms.attribute_values(key)
            }
        };
        let mut first = base.clone();
        match kind {
            // Values are not escaped in terms.
            NamesKind::TagValues { .. } | NamesKind::ScopedValues { .. } => {
                first.extend_from_slice(prefix.as_bytes())
            }
            _ => push_escaped(&mut first, prefix),
        }
        Self { kind, base, first }
    }

    /// Adds the first `limit` names of a segment. Skips all further terms with the same name, of which a key has
    /// many.
    fn collect(
        &self,
        terms: &InvertedIndexReader,
        limit: usize,
        names: &mut BTreeSet<Name>,
    ) -> Result<(), Fault> {
        let mut from = self.first.clone();
        for _ in 0..limit {
            let mut stream = terms.terms().range().ge(&from).into_stream()?;
            let Some((term, _)) = stream.next() else {
                break;
            };
            if !term.starts_with(&self.first) {
                break;
            }
            let rest = term.get(self.base.len()..).unwrap_or_default();
            let malformed = || Fault::Damaged("a term is not of this version".to_owned());
            let (name, next) = self.name(rest).ok_or_else(malformed)?;
            names.insert(name);
            from.clone_from(&self.base);
            from.extend_from_slice(&next);
        }
        while names.len() > limit {
            names.pop_last();
        }
        Ok(())
    }

    /// Decodes the name from the remainder of a term. Also returns the smallest remainder after all that contain the
    /// same name.
    fn name(&self, rest: &[u8]) -> Option<(Name, Vec<u8>)> {
        let named = |name: String| Name {
            name,
            kind: None,
            scope: None,
            indexed: None,
        };
        if let NamesKind::TagValues { .. } | NamesKind::ScopedValues { .. } = self.kind {
            let mut next = rest.to_vec();
            next.push(0);
            let value = std::str::from_utf8(rest).ok()?;
            return Some((named(value.to_owned()), next));
        }
        let (text, tail) = split_text(rest)?;
        let ended = rest.get(..rest.len() - tail.len())?.to_vec();
        match self.kind {
            NamesKind::Operations { .. } => {
                let &[kind, _status] = tail else {
                    return None;
                };
                let mut next = ended;
                next.push(kind.checked_add(1)?);
                let mut name = named(text);
                name.kind = Some(SpanKind::from_wire(i32::from(kind)));
                Some((name, next))
            }
            NamesKind::Tags | NamesKind::ScopedTags { .. } => {
                let mut name = named(text);
                name.indexed = Some(true);
                Some((name, after_text(ended)))
            }
            _ => Some((named(text), after_text(ended))),
        }
    }
}
