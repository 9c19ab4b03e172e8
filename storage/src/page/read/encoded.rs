//! Reads a page that carries its own resources and scopes, as the parts of archives do.

use std::collections::BTreeMap;

use bytes::Bytes;
use spandrel_model::evaluate::Projection;
use spandrel_model::ids::{ShardId, TraceId};
use spandrel_model::otlp::RawContext;

use crate::page::error::corrupt;
use crate::page::{
    ContextHash, Contexts, EncodedPage, PageError, PageReader, PlacedFragment, read_context,
};

impl EncodedPage {
    fn contexts_by_hash(&self) -> BTreeMap<ContextHash, Bytes> {
        let contexts = self.contexts.iter();
        contexts.map(|one| (one.hash, one.bytes.clone())).collect()
    }

    /// Reads its resources and scopes.
    pub(crate) fn context_of(&self) -> impl Fn(ContextHash) -> Result<Bytes, PageError> + use<> {
        let stored = self.contexts_by_hash();
        move |hash| Ok(stored.get(&hash).ok_or(corrupt("resource"))?.clone())
    }

    /// Its resources and scopes, for evaluating conditions on its columns.
    #[must_use]
    pub fn open_contexts(&self) -> Contexts {
        Contexts::new(self.context_of())
    }

    /// The fragments of a trace.
    #[must_use]
    pub fn fragments_of(&self, trace: (ShardId, TraceId)) -> &[PlacedFragment] {
        let of = |fragment: &PlacedFragment| (fragment.head.shard, fragment.head.trace_id);
        let first = self.fragments.partition_point(|one| of(one) < trace);
        let end = self.fragments.partition_point(|one| of(one) <= trace);
        self.fragments.get(first..end).unwrap_or_default()
    }

    /// Visits the spans of some fragments, which must be in the order of their rows, each with the index of its fragment.
    /// With a projection, the spans may lack what a query does not read, so their bytes do not identify them.
    ///
    /// # Errors
    /// When the bytes are corrupt.
    pub fn visit(
        &self,
        fragments: &[&PlacedFragment],
        projection: Option<&Projection>,
        visit: &mut dyn FnMut(usize, &RawContext<'_>, &[u8]),
    ) -> Result<(), PageError> {
        let (mut reader, stored) = (PageReader::open(&self.bytes)?, self.contexts_by_hash());
        if let Some(projection) = projection {
            reader.project(projection);
        }
        let mut is_whole = true;
        reader.visit_all(fragments, &mut |at, span| match stored
            .get(&span.context)
            .and_then(|one| read_context(one))
        {
            Some(context) => visit(at, &context, span.span),
            None => is_whole = false,
        })?;
        is_whole.then_some(()).ok_or_else(|| corrupt("resource"))
    }
}
