//! Resources and scopes, which a block stores once under the hash of their content.

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::otlp::RawContext;
use xxhash_rust::xxh3::xxh3_128;

use crate::wire::{Wire, put_bytes};

/// XXH3-128 of an encoded resource and scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContextHash(pub [u8; 16]);

impl ContextHash {
    /// The hash of an encoded resource and scope.
    #[must_use]
    pub fn of(stored: &[u8]) -> Self {
        Self(xxh3_128(stored).to_be_bytes())
    }
}

/// An encoded resource and scope: four byte strings, each preceded by its length as a varint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredContext {
    /// The hash of `bytes`.
    pub hash: ContextHash,
    /// The encoding.
    pub bytes: Bytes,
}

/// Appends the encoding of a resource and scope.
pub(crate) fn put_context(out: &mut Vec<u8>, context: &RawContext<'_>) {
    put_bytes(out, context.resource);
    put_bytes(out, context.resource_schema_url);
    put_bytes(out, context.scope);
    put_bytes(out, context.scope_schema_url);
}

/// Decodes a resource and scope; `None` when it is malformed.
#[must_use]
pub fn read_context(stored: &[u8]) -> Option<RawContext<'_>> {
    let mut wire = Wire::new(stored);
    let context = RawContext {
        resource: wire.minimal_bytes()?,
        resource_schema_url: wire.minimal_bytes()?,
        scope: wire.minimal_bytes()?,
        scope_schema_url: wire.minimal_bytes()?,
    };
    wire.is_empty().then_some(context)
}

/// The contexts, with each resource only in the first one that has it: a process has one resource and many scopes.
pub fn distinct_parts(contexts: &[StoredContext]) -> impl Iterator<Item = RawContext<'_>> {
    let mut seen = HashSet::with_hasher(FixedState::default());
    contexts.iter().filter_map(move |stored| {
        let mut context = read_context(&stored.bytes)?;
        if !seen.insert(context.resource) {
            context.resource = &[];
        }
        Some(context)
    })
}
