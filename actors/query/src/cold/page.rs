//! Reads the page of a part as a block reads its own.

use std::collections::BTreeMap;

use bytes::Bytes;
use spandrel_model::evaluate::{Condition, Projection};
use spandrel_model::ids::{ShardId, TraceId};
use spandrel_model::otlp::RawContext;
use spandrel_storage::block::FoundFragment;
use spandrel_storage::page::{
    ContextHash, Contexts, EncodedPage, PageError, PageReader, PageRows, PlacedFragment,
    read_context,
};

use super::reads::ColdFailure;

const NO_CONTEXT: &str = "a page lacks a resource";

impl From<PageError> for ColdFailure {
    fn from(error: PageError) -> Self {
        Self::unreadable(error)
    }
}

fn stored_contexts(page: &EncodedPage) -> BTreeMap<ContextHash, Bytes> {
    let contexts = page.contexts.iter();
    contexts.map(|one| (one.hash, one.bytes.clone())).collect()
}

/// The resources and scopes of a page, for evaluating conditions on its columns.
pub(crate) fn contexts_of(page: &EncodedPage) -> Contexts {
    let stored = stored_contexts(page);
    Contexts::new(move |hash| {
        let context = stored.get(&hash).cloned();
        context.ok_or_else(|| PageError::Source(NO_CONTEXT.into()))
    })
}

/// Visits the spans of some fragments, which must be in the order of their rows, each with the index of its fragment.
/// With a projection, the spans may lack what a query does not read, so their bytes do not identify them.
pub(crate) fn visit_fragments(
    page: &EncodedPage,
    fragments: &[&PlacedFragment],
    projection: Option<&Projection>,
    visit: &mut dyn FnMut(usize, &RawContext<'_>, &[u8]),
) -> Result<(), ColdFailure> {
    let (mut reader, stored) = (PageReader::open(&page.bytes)?, stored_contexts(page));
    if let Some(projection) = projection {
        reader.project(projection);
    }
    let mut is_whole = true;
    reader.visit_all(fragments, &mut |at, span| {
        let context = stored.get(&span.context);
        match context.and_then(|context| read_context(context)) {
            Some(context) => visit(at, &context, span.span),
            None => is_whole = false,
        }
    })?;
    is_whole
        .then_some(())
        .ok_or_else(|| ColdFailure::unreadable(NO_CONTEXT))
}

/// The fragments of a trace in a page.
pub(crate) fn fragments_of(page: &EncodedPage, trace: (ShardId, TraceId)) -> &[PlacedFragment] {
    let of = |fragment: &PlacedFragment| (fragment.head.shard, fragment.head.trace_id);
    let first = page.fragments.partition_point(|one| of(one) < trace);
    let end = page.fragments.partition_point(|one| of(one) <= trace);
    page.fragments.get(first..end).unwrap_or_default()
}

/// The fragments with spans that meet a condition.
pub(crate) fn matching_spans(
    page: &EncodedPage,
    condition: &Condition,
) -> Result<Vec<FoundFragment>, ColdFailure> {
    let (mut reader, mut contexts) = (PageReader::open(&page.bytes)?, contexts_of(page));
    let rows = PageRows::new(&mut reader, &mut contexts).matching(condition)?;
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let mut matched = reader.span_ids(&rows)?.into_iter().zip(rows).peekable();
    let found = page.fragments.iter().map(|placed| {
        let end = placed.first_row.saturating_add(placed.rows);
        let own = std::iter::from_fn(|| matched.next_if(|(_, row)| *row < end));
        FoundFragment {
            shard: placed.head.shard,
            trace_id: placed.head.trace_id,
            fragment: placed.head.fragment,
            matched: own.map(|(id, _)| id).collect(),
        }
    });
    Ok(found.filter(|one| !one.matched.is_empty()).collect())
}
