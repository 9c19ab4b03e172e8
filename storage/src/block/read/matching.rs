//! Finds the spans of given fragments that meet a condition, opening each page once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use redb::ReadOnlyTable;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::SpanId;
use spandrel_model::predicate::Predicate;

use super::stored_page::{PageCache, StoredPage, contexts_in, page_error};
use super::{FragmentLocation, current_location, stored_page, tenant_of};
use crate::block::error::{BlockError, panic_as_damage};
use crate::block::file::View;
use crate::block::schema::RESOURCES;
use crate::block::store::BlockStore;
use crate::page::{Contexts, PageError, PageReader, PageRows};

/// The resources and scopes of a tenant in a block.
pub(crate) fn block_contexts(view: &View, tenant: u16) -> Result<Contexts, BlockError> {
    let resources: ReadOnlyTable<_, _> = view.table(RESOURCES)?;
    // The file stays open as long as the table, which may outlast the view.
    let open = (resources, Arc::clone(&view.database));
    Ok(Contexts::new(move |hash| {
        let open = &open;
        contexts_in(&open.0, tenant)(hash)
    }))
}

impl BlockStore {
    /// For each fragment its first `limit` spans that meet a condition, in the order of the page; `None` when its
    /// page or block is damaged, which is logged. Fragments on the same page are read together.
    ///
    /// # Errors
    /// When a disk or a database fails.
    pub fn matching_spans(
        &self,
        locations: &[FragmentLocation],
        condition: &Predicate,
        limit: usize,
    ) -> Result<Vec<Option<Vec<SpanId>>>, BlockError> {
        if locations.is_empty() {
            return Ok(Vec::new());
        }
        panic_as_damage(|| {
            let condition = Condition::new(condition);
            let mut order: Vec<(usize, &FragmentLocation)> = locations.iter().enumerate().collect();
            order.sort_by_key(|(_, location)| (location.bucket, &location.tenant));
            let mut found: Vec<Option<Vec<SpanId>>> = vec![None; locations.len()];
            for block in order.chunk_by(|(_, left), (_, right)| {
                left.bucket == right.bucket && left.tenant == right.tenant
            }) {
                match self.matching_in_block(block, &condition, limit, &mut found) {
                    Ok(()) => {}
                    Err(error) if is_damage(&error) => {
                        tracing::error!(%error, "search skips fragments of a damaged block");
                    }
                    Err(error) => return Err(error),
                }
            }
            Ok(found)
        })
    }

    fn matching_in_block(
        &self,
        block: &[(usize, &FragmentLocation)],
        condition: &Condition,
        limit: usize,
        found: &mut [Option<Vec<SpanId>>],
    ) -> Result<(), BlockError> {
        let Some((_, first)) = block.first() else {
            return Ok(());
        };
        let file = self.file(first.bucket)?;
        let view = file.view(&self.open)?;
        let cache = PageCache {
            columns: &self.columns,
            block_id: file.meta().block_id,
        };
        let tenant = tenant_of(&view, &first.tenant)?;
        let mut contexts = block_contexts(&view, tenant)?;
        let mut pages: BTreeMap<u64, Vec<(usize, Range<u32>)>> = BTreeMap::new();
        for (index, location) in block {
            let place = if pages.contains_key(&location.page) {
                Ok((*location).clone())
            } else {
                current_location(&view, tenant, location)
            };
            let place = match place {
                Err(error) if is_damage(&error) => {
                    tracing::error!(%error, "search skips a damaged fragment");
                    continue;
                }
                place => place?,
            };
            let rows = place.first_row..place.first_row.saturating_add(place.rows);
            pages.entry(place.page).or_default().push((*index, rows));
        }
        for (page, fragments) in pages {
            let source = StoredPage {
                cache: Some(cache),
                ..stored_page(&view, tenant, page)?
            };
            let page_error = page_error(first.bucket, page);
            let matched = PageReader::open(&source)
                .and_then(|mut reader| in_page(&mut reader, condition, &mut contexts, &fragments));
            match matched.map_err(page_error) {
                Ok(matched) => {
                    for ((index, _), mut spans) in fragments.into_iter().zip(matched) {
                        spans.truncate(limit);
                        if let Some(place) = found.get_mut(index) {
                            *place = Some(spans);
                        }
                    }
                }
                Err(error) if is_damage(&error) => {
                    tracing::error!(%error, "search skips a damaged page");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The matching spans of each fragment on a page.
fn in_page(
    reader: &mut PageReader<'_>,
    condition: &Condition,
    contexts: &mut Contexts,
    fragments: &[(usize, Range<u32>)],
) -> Result<Vec<Vec<SpanId>>, PageError> {
    let within: Vec<Range<u32>> = fragments.iter().map(|(_, rows)| rows.clone()).collect();
    let rows = PageRows::new(reader, contexts).matching_within(condition, &within)?;
    if rows.is_empty() {
        return Ok(vec![Vec::new(); fragments.len()]);
    }
    let ids = reader.span_ids(&rows)?;
    let of_fragment = |range: &Range<u32>| {
        let matched = rows.iter().zip(&ids);
        matched
            .filter(|(row, _)| range.contains(row))
            .map(|(_, id)| *id)
            .collect()
    };
    Ok(within.iter().map(of_fragment).collect())
}

/// True when the stored data is damaged or deleted; false when the machine failed.
fn is_damage(error: &BlockError) -> bool {
    match error {
        BlockError::Page { source, .. } => match source {
            PageError::Corrupt(_) => true,
            PageError::Source(source) => source.downcast_ref().is_some_and(is_damage),
        },
        BlockError::NoBlock { .. } | BlockError::Corrupt { .. } => true,
        _ => false,
    }
}
