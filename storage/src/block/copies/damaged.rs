//! Removes damaged pages whose spans the block has again.
//!
//! A damaged key in the list of pages gives a row without a page, and a page without a row. Scans, copies and archives follow
//! the list, and that row is their only sign of the page. So it goes only when the page is listed again or is not needed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use redb::ReadableTable;
use spandrel_model::ids::{Bucket, Lsn, ShardId, TraceId, UnixNanos};

use super::export::{PagePlace, whole_page};
use super::inventory::{count_page, count_traces, is_damaged};
use crate::block::digests::sums::remove_sums;
use crate::block::error::{BlockError, panic_as_damage};
use crate::block::file::View;
use crate::block::locators::{self, Changes};
use crate::block::open_files::Purpose;
use crate::block::read::stored_page::{page_error, remove_chunks};
use crate::block::schema::{BOUNDS, CHUNKS, Located, PAGES, locator_key};
use crate::block::store::BlockStore;
use crate::block::write::commit;
use crate::guard::GuardedWrites;
use crate::page::EncodedPage;

/// The locators of fragments, by tenant, shard, trace and fragment.
type Fragments = BTreeMap<(u16, ShardId, TraceId, Lsn), Located>;

impl BlockStore {
    /// Removes a damaged page from a block in one durable transaction, if other pages have all spans of its traces:
    /// as many as their newest summaries state. Pages that the list lacks go with it, and the intact ones among them are
    /// stored again. Returns false when the page was kept.
    ///
    /// # Errors
    /// When the block cannot be read. After an error of the disk or the database the process must stop.
    pub fn remove_damaged_page(
        &self,
        bucket: Bucket,
        place: PagePlace,
    ) -> Result<bool, BlockError> {
        panic_as_damage(|| {
            let file = self.file(bucket)?;
            // Locked before reading, because a seal moves fragments between pages.
            let _writer = file.lock()?;
            let database = self.open.get(bucket, &file.path, Purpose::Write)?;
            let view = file.view(&self.open)?;
            match count_page(&view, bucket, place) {
                Ok(_) => return Ok(false),
                Err(error) if !is_damaged(&error) => return Err(error),
                Err(_) => {}
            }
            let mut places = BTreeSet::from([place]);
            let named = fragments_on(&view, &mut places)?;
            let intact = intact_parts(&view, bucket, &places, &named)?;
            for (&(tenant, shard, trace, _), &Located { page, .. }) in &named {
                if !intact.contains_key(&PagePlace { tenant, page })
                    && !self.is_on_other_pages(&view, bucket, (tenant, shard, trace), page)?
                {
                    return Ok(false);
                }
            }
            let transaction = commit::begin(&database)?;
            let mut meta = commit::get_meta(&transaction)?;
            for PagePlace { tenant, page } in places {
                remove_chunks(&mut transaction.open_table(CHUNKS)?, (tenant, page))?;
                transaction.open_table(BOUNDS)?.delete((tenant, page))?;
                remove_sums(&transaction, (tenant, page))?;
                if let Some(row) = transaction.open_table(PAGES)?.delete((tenant, page))? {
                    meta.spans = meta.spans.saturating_sub(u64::from(row.value().0));
                }
            }
            let mut changes = Changes::from_iter(named.keys().map(|key| {
                let &(tenant, shard, trace, fragment) = key;
                (locator_key(tenant, shard, trace, fragment), None)
            }));
            for (PagePlace { tenant, .. }, page) in intact {
                // Under a new number, so that the indexes take it in.
                meta.last_page += 1;
                meta.spans += u64::from(page.span_count);
                let (place, latest_start) = ((tenant, meta.last_page), UnixNanos(meta.max_start));
                commit::put_page(&transaction, tenant, place.1, &page, latest_start)?;
                let sequence_of = |&(shard, trace, fragment): &commit::Key| {
                    let located = named.get(&(tenant, shard, trace, fragment));
                    located.map_or(0, |located| located.sequence)
                };
                commit::add_locators(&mut changes, place, &page.fragments, &sequence_of);
            }
            self.change_locators(view, &transaction, &changes)?;
            commit::put_meta(&transaction, &meta)?;
            transaction.commit()?;
            file.set_meta(meta);
            Ok(true)
        })
    }

    /// Whether pages other than `page` have all spans of a trace.
    fn is_on_other_pages(
        &self,
        view: &View,
        bucket: Bucket,
        key: (u16, ShardId, TraceId),
        page: u64,
    ) -> Result<bool, BlockError> {
        let fragments = view.locators()?.of_trace(key)?.into_iter();
        let with_summary = fragments.filter(|(_, located)| located.sequence > 0);
        let Some((_, newest)) = with_summary.max_by_key(|(fragment, _)| fragment.age()) else {
            return Ok(false);
        };
        match self.summary_at(bucket, newest.sequence) {
            Ok(summary) => {
                let (tenant, shard, trace) = key;
                let tallies = count_traces(view, bucket, tenant, &[(shard, trace)], Some(page))?;
                let tally = tallies.first().copied().unwrap_or_default();
                Ok(tally.spans >= u64::from(summary.span_count))
            }
            Err(error) if !error.is_damage() => Err(error),
            Err(_) => Ok(false),
        }
    }
}

/// The pages among `places` that can be read and have all fragments that `named` locates on them, with only those fragments.
fn intact_parts(
    view: &View,
    bucket: Bucket,
    places: &BTreeSet<PagePlace>,
    named: &Fragments,
) -> Result<BTreeMap<PagePlace, EncodedPage>, BlockError> {
    let mut intact = BTreeMap::new();
    for &PagePlace { tenant, page } in places {
        let whole = match whole_page(view, bucket, (tenant, page)) {
            Err(error) if is_damaged(&error) => continue,
            read => read?,
        };
        let here = named
            .iter()
            .filter(|(key, at)| (key.0, at.page) == (tenant, page));
        let here = BTreeSet::from_iter(here.map(|(key, _)| (key.1, key.2, key.3)));
        let mut used = whole.fragments.clone();
        used.retain(|fragment| here.contains(&fragment.head.key()));
        if !used.is_empty() && used.len() == here.len() {
            let part = whole.part(&used).map_err(page_error(bucket, page))?;
            intact.insert(PagePlace { tenant, page }, part);
        }
    }
    Ok(intact)
}

/// The fragments on some pages according to the locator, whether or not the pages can be read. `places` gains the pages that
/// the locator names and the list of pages lacks.
pub(crate) fn fragments_on(
    view: &View,
    places: &mut BTreeSet<PagePlace>,
) -> Result<Fragments, BlockError> {
    let (mut found, mut listed) = (Fragments::new(), BTreeSet::new());
    for row in view.table(PAGES)?.iter()? {
        listed.insert(row?.0.value());
    }
    view.locators()?
        .visit_all(|(tenant, shard, trace), fragment, located| {
            let located = locators::decode(located)?;
            let page = located.page;
            let place = PagePlace { tenant, page };
            if places.contains(&place) || !listed.contains(&(tenant, page)) {
                places.insert(place);
                found.insert((tenant, shard, trace, fragment), located);
            }
            Ok(ControlFlow::Continue(()))
        })?;
    Ok(found)
}
