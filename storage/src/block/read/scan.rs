//! Searches the columns of a page.

use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{Lsn, ShardId, SpanId, TraceId};

use crate::page::{Contexts, PageError, PageReader, PageRows, PlacedFragment};

/// A fragment with matching spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundFragment {
    /// Its shard.
    pub shard: ShardId,
    /// Its trace.
    pub trace_id: TraceId,
    /// The fragment's id: the lsn of its verdict or late record.
    pub fragment: Lsn,
    /// Its matching spans in the order of the page, at least one.
    pub matched: Vec<SpanId>,
}

/// The fragments of a page with spans that meet a condition.
///
/// # Errors
/// When the bytes are corrupt or cannot be read.
pub fn find_fragments(
    reader: &mut PageReader<'_>,
    condition: &Condition,
    contexts: &mut Contexts,
) -> Result<Vec<FoundFragment>, PageError> {
    let rows = PageRows::new(reader, contexts).matching(condition)?;
    let mut found = Vec::new();
    if !rows.is_empty() {
        let ids = reader.span_ids(&rows)?;
        let mut matched = rows.into_iter().zip(ids).peekable();
        for placed in reader.fragments()? {
            let PlacedFragment {
                head,
                first_row,
                rows,
            } = placed;
            let end = first_row.saturating_add(rows);
            let mut of_fragment = Vec::new();
            while let Some((_, id)) = matched.next_if(|(row, _)| *row < end) {
                of_fragment.push(id);
            }
            if !of_fragment.is_empty() {
                found.push(FoundFragment {
                    shard: head.shard,
                    trace_id: head.trace_id,
                    fragment: head.fragment,
                    matched: of_fragment,
                });
            }
        }
    }

    Ok(found)
}
