//! The value index of a node: the runs of each block, in memory until there are enough for a file.
//!
//! A run says itself which pages of which block it covers, so there is no manifest. A merge writes its result before it
//! removes the runs that it replaces; after a crash in between, the start finds both and removes those whose pages
//! another run covers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use spandrel_model::ids::{Bucket, TenantId};

use super::block_keys::{BlockKeys, KeyChooser};
use super::detached::HeldRuns;
use super::limits::{HASH_BITS, MAX_MEMORY_BYTES, MAX_MEMORY_RUNS, MAX_OPEN_RUNS, MERGED_RUNS};
use super::lookup::Lookup;
use super::merge::{Source, merge};
use super::omissions::Omissions;
use super::run::{Coverage, Description, RunError};
use super::run_file::{RUN, Run, RunFiles};
use super::run_writer::{HashedPages, encode};
use crate::disk::Disk;

/// The pages that may contain what was looked up.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FoundPages {
    /// The pages among those up to `covered`, ascending. Some may no longer exist.
    pub pages: Vec<u64>,
    /// The last page that the index covers; every page behind it may contain the values. 0 when it covers none.
    pub covered: u64,
}

impl FoundPages {
    /// Whether a page may contain the values.
    pub(crate) fn contains(&self, page: u64) -> bool {
        page > self.covered || self.pages.binary_search(&page).is_ok()
    }

    /// True when no page up to this one can contain the values.
    #[must_use]
    pub fn excludes_all(&self, last_page: u64) -> bool {
        self.pages.is_empty() && last_page <= self.covered
    }
}

/// How far a block is indexed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ValueCoverage {
    /// The last page that the index covers; 0 when it covers none.
    pub up_to: u64,
    /// True when the block has one run, in a file.
    pub is_one_run: bool,
}

/// The value index of a node. Every call blocks; lookups run beside the single writer.
///
/// Damage is never an error: the index of the block is removed, covers no page then, and has to be built again.
///
/// Invariants: the runs of a block cover its pages from the first one without a gap; only the holder of `writer` adds
/// runs; only the files of runs in `blocks` are kept.
#[derive(Debug)]
pub struct ValueIndex {
    files: Arc<RunFiles>,
    /// Size at which the runs in memory of a block are merged into a file, in bytes.
    file_bytes: u64,
    blocks: RwLock<BTreeMap<Bucket, Arc<BlockRuns>>>,
    /// The keys of the blocks that are being indexed.
    keys: Mutex<BTreeMap<Bucket, Arc<BlockKeys>>>,
    writer: Mutex<Writer>,
}

/// State of the single writer.
#[derive(Debug)]
struct Writer {
    next_number: u64,
}

impl Writer {
    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }
}

/// The runs of a block, in the order of their pages.
#[derive(Debug, Clone)]
struct BlockRuns {
    block_id: u64,
    runs: Vec<Arc<Run>>,
}

impl BlockRuns {
    fn covered(&self) -> u64 {
        let last = self.runs.last();
        last.map_or(0, |run| run.description.coverage.up_to)
    }

    fn find(&self, wanted: &Lookup) -> Result<Vec<u64>, RunError> {
        let mut pages = Vec::new();
        for run in &self.runs {
            pages.append(&mut run.find(wanted)?);
        }
        Ok(pages)
    }
}

impl ValueIndex {
    /// Opens the index in `dir`, creating the directory if necessary. Reads only the descriptions of the runs. Removes
    /// damaged and superfluous files.
    ///
    /// # Errors
    /// When the directory or a file cannot be accessed.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> io::Result<Self> {
        Self::open_within(disk, dir, MAX_OPEN_RUNS)
    }

    /// Like [`Self::open`], for an index that keeps at most `max_open_files` open.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_within(disk: Arc<dyn Disk>, dir: &Path, max_open_files: usize) -> io::Result<Self> {
        disk.create_dir_all(dir)?;
        let files = RunFiles::new(Arc::clone(&disk), dir.to_owned(), max_open_files);
        let files = Arc::new(files);
        let (mut runs, mut next_number) = (Vec::new(), 1);
        for path in disk.list(dir)? {
            if path.extension().is_none_or(|end| end != RUN) {
                // A crash interrupted its creation.
                disk.remove(&path)?;
                continue;
            }
            match files.read(path.clone()) {
                Ok(run) => {
                    next_number = next_number.max(run.description.number.saturating_add(1));
                    runs.push(Arc::new(run));
                }
                Err(error) if error.is_damage() => {
                    tracing::warn!(path = %path.display(), %error, "removing a file of the value index");
                    disk.remove(&path)?;
                }
                Err(RunError::Io(error)) => return Err(error),
                Err(RunError::Damaged(reason)) => return Err(io::Error::other(reason)),
            }
        }
        Ok(Self {
            files,
            file_bytes: MAX_MEMORY_BYTES,
            blocks: RwLock::new(chains(runs)),
            keys: Mutex::default(),
            writer: Mutex::new(Writer { next_number }),
        })
    }

    /// The pages of a block that may have all attributes of a lookup. Call this before the list of
    /// the block's pages is read: when a block is sealed, pages are replaced by others.
    #[must_use]
    pub fn pages(&self, bucket: Bucket, block_id: u64, wanted: &Lookup) -> FoundPages {
        let Some(block) = self.block(bucket, block_id) else {
            return FoundPages::default();
        };
        match block.find(wanted) {
            Ok(pages) => FoundPages {
                pages,
                covered: block.covered(),
            },
            Err(error) => {
                self.failed(bucket, &block, &error);
                FoundPages::default()
            }
        }
    }

    /// How far a block is indexed.
    #[must_use]
    pub fn coverage(&self, bucket: Bucket, block_id: u64) -> ValueCoverage {
        let block = self.block(bucket, block_id);
        block.map_or_else(ValueCoverage::default, |block| ValueCoverage {
            up_to: block.covered(),
            is_one_run: matches!(block.runs.as_slice(), [run] if run.is_in_file()),
        })
    }

    /// The number of entries of each indexed page of a block: one for each distinct key and value.
    #[must_use]
    pub fn entries(&self, bucket: Bucket, block_id: u64) -> BTreeMap<u64, u64> {
        let block = self.block(bucket, block_id);
        let runs = block.iter().flat_map(|block| &block.runs);
        runs.flat_map(|run| run.description.pages.iter().copied())
            .collect()
    }

    /// The keys of a block that is being indexed.
    #[must_use]
    pub fn keys(&self, bucket: Bucket) -> Option<Arc<BlockKeys>> {
        self.keys.lock().get(&bucket).cloned()
    }

    /// Whether a block that is being indexed is known to have a key of a tenant.
    #[must_use]
    pub fn knows_key(&self, tenant: &TenantId, key: &str) -> bool {
        let blocks: Vec<Arc<BlockKeys>> = self.keys.lock().values().cloned().collect();
        blocks.iter().any(|keys| keys.has(tenant, key))
    }

    /// Begins the choice of keys for the next pages of a block. After a start it continues from what the runs record.
    #[must_use]
    pub fn key_chooser(&self, bucket: Bucket, block_id: u64) -> KeyChooser {
        let earlier = bucket.0.checked_sub(1).map(Bucket).and_then(|earlier| {
            let block_id = self.blocks.read().get(&earlier).map(|block| block.block_id);
            let restored = || Some(self.keep_keys(earlier, block_id?));
            self.keys(earlier).or_else(restored)
        });
        KeyChooser::new(self.keep_keys(bucket, block_id), earlier)
    }

    /// Keeps the keys of a block in memory, until [`Self::keep_only_keys_of`] ends that.
    fn keep_keys(&self, bucket: Bucket, block_id: u64) -> Arc<BlockKeys> {
        if let Some(keys) = self.keys(bucket).filter(|keys| keys.block_id == block_id) {
            return keys;
        }
        let block = self.block(bucket, block_id);
        let runs = block.iter().flat_map(|block| &block.runs);
        let stored = Omissions::merged(runs.map(|run| &run.description.omissions), &|_| false);
        let keys = Arc::new(BlockKeys::restored(block_id, &stored));
        self.keys.lock().insert(bucket, Arc::clone(&keys));
        keys
    }

    /// Frees the memory for the keys of all other buckets.
    pub fn keep_only_keys_of(&self, buckets: &RangeInclusive<Bucket>) {
        let mut keys = self.keys.lock();
        keys.retain(|bucket, _| buckets.contains(bucket));
    }

    /// Adds the pages of a block after the covered ones. Does nothing when they are covered already, or when the index
    /// of the pages before them was removed meanwhile. An index of another block of the bucket is removed.
    ///
    /// The pages stay in memory until they fill a file: after a crash they have to be added again.
    ///
    /// # Errors
    /// When a file cannot be written; the index did not change.
    pub fn add(&self, bucket: Bucket, block_id: u64, hashed: HashedPages) -> io::Result<()> {
        let (mut pages, up_to) = (hashed.pages, hashed.up_to);
        let mut writer = self.writer.lock();
        let before = self.blocks.read().get(&bucket).cloned();
        let mut block = match &before {
            Some(block) if block.block_id == block_id => BlockRuns::clone(block),
            _ => BlockRuns {
                block_id,
                runs: Vec::new(),
            },
        };
        let after = block.covered();
        if up_to <= after || hashed.after > after {
            return Ok(());
        }
        pages.retain(|page| (after + 1..=up_to).contains(&page.page));
        pages.sort_by_key(|page| page.page);
        pages.dedup_by_key(|page| page.page);
        let coverage = Coverage {
            bucket,
            block_id,
            after,
            up_to,
        };
        let (bytes, description) = encode(
            (coverage, writer.number()),
            HASH_BITS,
            &pages,
            hashed.omissions,
        )?;
        block
            .runs
            .push(Arc::new(Run::in_memory(bytes, description)));
        let merged = self.merge_due(&mut writer, &mut block.runs);
        self.publish(bucket, before.as_ref(), block, merged)
    }

    /// Leaves one run of a block, without the pages that `exists` rejects. For a block that was sealed, after all of its
    /// pages were added.
    ///
    /// # Errors
    /// When the file cannot be written; the index did not change.
    pub fn finish(
        &self,
        bucket: Bucket,
        block_id: u64,
        exists: &dyn Fn(u64) -> bool,
    ) -> io::Result<()> {
        self.merge_block(bucket, block_id, Target::Finished(exists))
    }

    fn merge_block(&self, bucket: Bucket, block_id: u64, target: Target<'_>) -> io::Result<()> {
        let mut writer = self.writer.lock();
        let Some(before) = self.block(bucket, block_id) else {
            return Ok(());
        };
        let mut block = BlockRuns::clone(&before);
        let merged = self.merge_from(&mut writer, &mut block.runs, 0, target);
        self.publish(bucket, Some(&before), block, merged)
    }

    /// The buckets with an index.
    #[must_use]
    pub fn buckets(&self) -> Vec<Bucket> {
        self.blocks.read().keys().copied().collect()
    }

    /// Removes the indexes of the buckets that `is_gone` accepts.
    pub fn remove(&self, is_gone: &dyn Fn(Bucket) -> bool) {
        let mut blocks = self.blocks.write();
        let removed: Vec<_> = blocks
            .extract_if(.., |bucket, _| is_gone(*bucket))
            .collect();
        drop(blocks);
        for (_, block) in removed {
            keep(&block.runs, false);
        }
    }

    /// The runs of a block, for its archives.
    #[must_use]
    pub fn hold(&self, bucket: Bucket, block_id: u64) -> HeldRuns {
        let block = self.block(bucket, block_id);
        HeldRuns(block.map_or_else(Vec::new, |block| block.runs.clone()))
    }

    /// Size of the files in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let blocks = self.blocks.read();
        let runs = blocks.values().flat_map(|block| &block.runs);
        runs.map(|run| run.file_bytes()).sum()
    }

    /// Merges the runs in memory when they fill a file or are too many, and then files by eights.
    fn merge_due(&self, writer: &mut Writer, runs: &mut Vec<Arc<Run>>) -> Result<(), RunError> {
        let files = runs.partition_point(|run| run.is_in_file());
        let in_memory = runs.get(files..).unwrap_or_default();
        let bytes: u64 = in_memory.iter().map(|run| run.bytes()).sum();
        if bytes >= self.file_bytes {
            self.merge_from(writer, runs, files, Target::File)?;
        } else if in_memory.len() >= MAX_MEMORY_RUNS {
            self.merge_from(writer, runs, files, Target::Memory)?;
        }
        while let Some(first) = self.similar_files(runs) {
            self.merge_from(writer, runs, first, Target::File)?;
        }
        Ok(())
    }

    /// The place of the first of the newest files when there are eight of similar size.
    fn similar_files(&self, runs: &[Arc<Run>]) -> Option<usize> {
        // Eight files of one rank make one of the next.
        let rank = |run: &Arc<Run>| {
            let files = 2 * run.file_bytes() / self.file_bytes;
            files.max(1).ilog(MERGED_RUNS)
        };
        let newest = runs.last().filter(|run| run.is_in_file()).map(rank)?;
        let similar = runs.iter().rev().take_while(|run| rank(run) <= newest);
        let similar = similar.count();
        (similar as u64 >= MERGED_RUNS).then(|| runs.len() - similar)
    }

    /// Replaces the runs from the place `first` on by one.
    fn merge_from(
        &self,
        writer: &mut Writer,
        runs: &mut Vec<Arc<Run>>,
        first: usize,
        target: Target<'_>,
    ) -> Result<(), RunError> {
        let merged = runs.get(first..).unwrap_or_default();
        let sources: io::Result<Vec<_>> = merged.iter().map(|run| Source::of(run)).collect();
        let sources = sources?;
        let number = writer.number();
        let (keep, finished): (&dyn Fn(u64) -> bool, _) = match target {
            Target::Finished(exists) => (exists, true),
            Target::File | Target::Memory => (&|_| true, false),
        };
        let run = match target {
            Target::Memory => {
                let (bytes, description) = merge(&sources, number, keep, finished, Vec::new())?;
                Run::in_memory(bytes, description)
            }
            Target::File | Target::Finished(_) => {
                let coverage = merged.first().map(|run| run.description.coverage);
                let bucket = coverage.map_or(Bucket(0), |coverage| coverage.bucket);
                self.files.write((bucket, number), |out| {
                    merge(&sources, number, keep, finished, out)
                })?
            }
        };
        drop(sources);
        runs.truncate(first);
        runs.push(Arc::new(run));
        Ok(())
    }

    /// Makes the changed runs of a block visible, unless the index was removed meanwhile.
    fn publish(
        &self,
        bucket: Bucket,
        before: Option<&Arc<BlockRuns>>,
        block: BlockRuns,
        merged: Result<(), RunError>,
    ) -> io::Result<()> {
        if let Err(error) = merged {
            if let Some(before) = before {
                self.failed(bucket, before, &error);
            }
            return Err(match error {
                RunError::Io(error) => error,
                RunError::Damaged(reason) => io::Error::new(io::ErrorKind::InvalidData, reason),
            });
        }
        let mut blocks = self.blocks.write();
        let is_unchanged = match (blocks.get(&bucket), before) {
            (Some(now), Some(before)) => Arc::ptr_eq(now, before),
            (None, None) => true,
            _ => false,
        };
        if is_unchanged {
            keep(before.map_or(&[], |block| &block.runs), false);
            keep(&block.runs, true);
            blocks.insert(bucket, Arc::new(block));
        }
        Ok(())
    }

    /// Removes the index of a block whose runs are damaged. After another error the runs may be intact.
    fn failed(&self, bucket: Bucket, block: &Arc<BlockRuns>, error: &RunError) {
        tracing::warn!(bucket = bucket.0, %error, "the value index of a block cannot be used");
        if !error.is_damage() {
            return;
        }
        let mut blocks = self.blocks.write();
        let is_unchanged = blocks
            .get(&bucket)
            .is_some_and(|now| Arc::ptr_eq(now, block));
        if is_unchanged {
            blocks.remove(&bucket);
            keep(&block.runs, false);
        }
    }

    fn block(&self, bucket: Bucket, block_id: u64) -> Option<Arc<BlockRuns>> {
        let blocks = self.blocks.read();
        let block = blocks
            .get(&bucket)
            .filter(|block| block.block_id == block_id);
        block.cloned()
    }
}

/// The place of a merged run.
#[derive(Clone, Copy)]
enum Target<'a> {
    Memory,
    File,
    /// A file with only those pages.
    Finished(&'a dyn Fn(u64) -> bool),
}

/// Keeps the files of these runs, or removes them when their last reader has ended.
fn keep(runs: &[Arc<Run>], keep: bool) {
    runs.iter().for_each(|run| run.keep(keep));
}

/// Orders the runs that were found at the start, and removes those that do not continue the runs before them.
fn chains(mut runs: Vec<Arc<Run>>) -> BTreeMap<Bucket, Arc<BlockRuns>> {
    // A merged run comes before those that it replaced.
    runs.sort_by_key(|run| {
        let Description {
            coverage, number, ..
        } = &run.description;
        (
            coverage.bucket,
            coverage.after,
            Reverse((coverage.up_to, *number)),
        )
    });
    let mut blocks: BTreeMap<Bucket, BlockRuns> = BTreeMap::new();
    for run in runs {
        let coverage = run.description.coverage;
        // A crash may leave runs of two blocks in a bucket. When those of the older one stay, the next addition removes
        // them.
        let block = blocks.entry(coverage.bucket).or_insert_with(|| BlockRuns {
            block_id: coverage.block_id,
            runs: Vec::new(),
        });
        if (block.block_id, block.covered()) == (coverage.block_id, coverage.after) {
            block.runs.push(run);
        } else {
            run.keep(false);
        }
    }
    blocks.retain(|_, block| !block.runs.is_empty());
    let blocks = blocks.into_iter();
    blocks
        .map(|(bucket, block)| (bucket, Arc::new(block)))
        .collect()
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
