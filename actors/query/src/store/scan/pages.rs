//! Lists the pages of a scan in blocks and archives.

use spandrel_model::ids::Bucket;
use spandrel_model::shard_set::ShardSet;
use spandrel_storage::block::{BlockInfo, ListedPage, ShardTallies};

use super::Scan;
use crate::coverage::{Fault, Gap, Starts, overlap};
use crate::limits::HELD_SERIES_BLOCKS;
use crate::store::Store;
use crate::store::archives::ListedArchive;
use crate::store::archives::parts::archive_key;
use crate::store::blocks::starts_of;
use crate::store::sample::Pending;
use crate::store::task::Task;

/// The times by which a scan counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CountedTimes {
    OfSpans,
    /// These have the arrival of a span from the far future, so its page is needed although it lies beyond the range.
    OfSummaries,
}

impl CountedTimes {
    fn has_arrivals(self, store: &Store, bucket: Bucket, starts: &Starts) -> bool {
        self == Self::OfSummaries && store.is_far_ahead(bucket, starts)
    }
}

impl Task<Scan> {
    /// Takes the snapshot, one block a step. Returns the blocks that the scan relies on.
    pub(super) async fn list_pages(&self, times: CountedTimes) -> Result<Vec<BlockInfo>, Fault> {
        let blocks = self
            .step(|_, store| Ok(store.blocks(*store.starts.start())?))
            .await?;
        let (listed, mut held): (Vec<_>, Vec<_>) = blocks.into_iter().partition(|block| {
            overlap(&starts_of(block), &self.store.starts)
                || times.has_arrivals(&self.store, block.bucket, &starts_of(block))
        });
        let released = listed.len().saturating_sub(HELD_SERIES_BLOCKS);
        for (number, block) in listed.into_iter().enumerate() {
            let add = move |scan: &mut Scan, store: &Store| {
                let has_arrivals =
                    |starts: &Starts| times.has_arrivals(store, block.bucket, starts);
                let latest = if has_arrivals(&starts_of(&block)) {
                    block.max_start
                } else {
                    *store.starts.end()
                };
                let mut pages = store.list_pages(
                    &mut scan.snapshot,
                    &block,
                    (&scan.selection.any, &(*store.starts.start()..=latest)),
                );
                pages.retain(|page| {
                    overlap(&page.starts, &store.starts) || has_arrivals(&page.starts)
                });
                if number < released {
                    scan.snapshot.release(block.bucket);
                }
                let is_held =
                    !pages.is_empty() || store.shared.storage.blocks.has_file(block.bucket);
                scan.pages
                    .get_mut()
                    .extend(pages.into_iter().map(|page| Pending {
                        starts: page.starts.clone(),
                        spans: page.spans,
                        factor: 1.0,
                        page,
                    }));
                scan.memory
                    .resize(scan.pages.get_mut().capacity() * size_of::<Pending<ListedPage>>())?;
                Ok(is_held.then_some(block))
            };
            held.extend(self.step(add).await?);
        }
        Ok(held)
    }
}

impl Scan {
    /// Lists the archives, without the shards that one of these blocks has whole.
    pub(crate) fn list_archives(&mut self, blocks: &[BlockInfo]) -> Result<(), Gap> {
        let (store, archives) = (&self.store, self.store.archives()?);
        let lacking = archives.lacking()?;
        for ListedArchive { entry, shards } in archives.list(archives.buckets.clone(), |entry| {
            overlap(&entry.starts, &self.reach)
        })? {
            let held = blocks.iter().find(|block| block.bucket == entry.id.bucket);
            let held = held
                .map(|block| counted_spans(store, block))
                .transpose()?
                .flatten()
                .unwrap_or_default();
            let is_held = |shard| {
                held.get(&shard)
                    .is_some_and(|tally| entry.covers(shard, *tally))
            };
            let shards: ShardSet = shards
                .iter()
                .filter(|shard| store.share.part.stored.contains(*shard) && !is_held(*shard))
                .collect();
            match () {
                () if shards.is_empty() => {}
                () if lacking.contains(&entry.id) => {
                    store.note_in(Gap::Lagging, &entry.starts, None)
                }
                () => drop(
                    self.archives
                        .insert(archive_key(&entry.id), ListedArchive { entry, shards }),
                ),
            }
        }
        Ok(())
    }
}

/// The tenant's spans in a block when the mover counted it, if that was before the scan. A block only gains spans.
fn counted_spans(store: &Store, block: &BlockInfo) -> Result<Option<ShardTallies>, Gap> {
    let tenant = &store.tenant;
    let census = store.shared.cold.catalogue.census(block.bucket)?;
    let census = census.filter(|census| {
        census.version.block_id == block.block_id
            && census.version.last_page <= block.last_page
            && !census.damaged.contains(tenant)
    });
    Ok(census.and_then(|mut census| census.tenants.remove(tenant)))
}
