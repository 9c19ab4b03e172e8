//! The block store: the block files of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::summary::TraceSummary;
use xxhash_rust::xxh3::xxh3_64;

use super::copies::frozen::BlockVersion;
use super::error::{BlockError, panic_as_damage};
use super::file::{BlockFile, Residency, View};
use super::filter::{tenant_seed, trace_hash};
use super::limits::{COLUMN_CACHE_BYTES, SUMMARY_CACHE_BYTES};
use super::locators::Changes;
use super::losses::{Unopenable, bucket_set_aside};
use super::markers::{Marker, Markers};
use super::open_files::{OpenFiles, Purpose, TEMPORARY_SUFFIX};
use super::read::batches::BatchCache;
use super::read::stored_page::ColumnCache;
use super::schema::Meta;
use super::write::commit::{self, BlockWrite, Present};
use super::write::marks::Marks;
use crate::disk::Disk;

/// Settings of a block store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BlockOptions {
    /// Cache that all open files share, in bytes. Default 128 MiB.
    pub cache_bytes: usize,
    /// Most files that stay open, at least 4. Default 256, more than a week of hours.
    pub max_open_files: usize,
    /// Memory for filters of sealed blocks, newest first, in bytes; the filters of unsealed blocks are always in
    /// memory. Default 64 MiB.
    pub filter_bytes: usize,
    /// Cache for decompressed batches of summaries, in bytes. Default 8 MiB.
    pub summary_cache_bytes: usize,
    /// Cache for decompressed page columns, with which searches find matching spans, in bytes. Default 8 MiB.
    pub column_cache_bytes: usize,
    /// Spans in a full page; sealing merges smaller ones. Default 5,000.
    pub full_page_spans: u32,
    /// A number that no earlier run of this node had (its boot counter), used to derive unique block ids. Not a
    /// setting.
    #[serde(skip)]
    pub boot: u64,
}

impl Default for BlockOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 128 << 20,
            max_open_files: 256,
            filter_bytes: 64 << 20,
            summary_cache_bytes: SUMMARY_CACHE_BYTES,
            column_cache_bytes: COLUMN_CACHE_BYTES,
            full_page_spans: 5_000,
            boot: 0,
        }
    }
}

/// Facts about a block, for the indexer, expiry and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockInfo {
    /// Its bucket.
    pub bucket: Bucket,
    /// Unique among all block files that ever existed; 0 for a file that cannot be opened.
    pub block_id: u64,
    /// The sequence number of its newest summary; 0 when it has none.
    pub last_sequence: u64,
    /// The number of its newest page; 0 when it has none.
    pub last_page: u64,
    /// Bytes that are allocated for the file.
    pub bytes: u64,
    /// Number of spans in its pages.
    pub spans: u64,
    /// Earliest start of its spans; later than `max_start` when it has none.
    pub min_start: UnixNanos,
    /// Latest start of its spans.
    pub max_start: UnixNanos,
    /// True when it was sealed and not written to since.
    pub sealed: bool,
    /// Why it cannot be opened, if it cannot.
    pub unopenable: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Blocks {
    pub(super) files: BTreeMap<Bucket, Arc<BlockFile>>,
    /// By bucket and path: a bucket can have a file that was set aside and an intact one.
    pub(super) unopenable: BTreeMap<(Bucket, PathBuf), Unopenable>,
    created: u64,
    /// The number of files that were lost since the store was opened.
    pub(super) losses: u64,
}

/// The block files of a directory. All calls block. Reads run concurrently with writes; writes to one bucket are
/// serialised. The caller must not commit to two buckets at once: a commit compares its spans with those of other blocks.
///
/// Invariants: a bucket has one file that is written to; a block has each fragment at most once; a commit is durable
/// when it returns.
#[derive(Debug)]
pub struct BlockStore {
    pub(crate) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) markers: Markers,
    pub(crate) options: BlockOptions,
    pub(crate) open: OpenFiles,
    pub(crate) batches: BatchCache,
    pub(crate) columns: ColumnCache,
    pub(super) blocks: RwLock<Blocks>,
    /// See [`Self::use_runs_from`].
    runs_from: AtomicU64,
}

impl BlockStore {
    /// Opens the block files in `dir`, creating the directory if necessary, and removes files whose creation a crash
    /// interrupted. Files that are missing or cannot be opened are listed by [`Self::buckets`] and can be expired.
    ///
    /// # Errors
    /// When the directory cannot be listed.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: BlockOptions,
    ) -> Result<Self, BlockError> {
        disk.create_dir_all(dir)?;
        let store = Self {
            open: OpenFiles::new(
                Arc::clone(&disk),
                options.max_open_files,
                options.cache_bytes,
            ),
            batches: BatchCache::new(options.summary_cache_bytes),
            columns: ColumnCache::new(options.column_cache_bytes),
            markers: Markers::beside(Arc::clone(&disk), dir),
            disk,
            dir: dir.to_owned(),
            options,
            blocks: RwLock::default(),
            runs_from: AtomicU64::new(super::limits::TABLE_LOCATORS),
        };
        let mut blocks = Blocks::default();
        for path in store.disk.list(dir)? {
            if path
                .as_os_str()
                .to_string_lossy()
                .ends_with(TEMPORARY_SUFFIX)
            {
                store.disk.remove(&path)?;
                continue;
            }
            if let Some(bucket) = bucket_set_aside(&path) {
                let damaged = Unopenable::for_good("it is damaged, and was set aside");
                blocks.unopenable.insert((bucket, path), damaged);
                continue;
            }
            let Some(bucket) = bucket_of(&path) else {
                continue;
            };
            match BlockFile::open(&store.open, bucket, path.clone()) {
                Ok(file) => drop(blocks.files.insert(bucket, Arc::new(file))),
                Err(error) => {
                    tracing::error!(path = %path.display(), %error, "cannot open a block file");
                    let unopenable = Unopenable {
                        reason: error.to_string(),
                        is_damaged: error.is_damage(),
                        serial: 0,
                    };
                    blocks.unopenable.insert((bucket, path), unopenable);
                }
            }
        }
        store.compare_with_markers(&mut blocks)?;
        *store.blocks.write() = blocks;
        Ok(store)
    }

    /// Lowers the number of locators at which a block changes to runs, for tests and the simulation.
    pub fn use_runs_from(&self, locators: u64) {
        self.runs_from.fetch_min(locators, Ordering::Relaxed);
    }

    /// Stores changes of the locators of a view, in the next transaction after it.
    pub(super) fn change_locators(
        &self,
        view: View,
        transaction: &redb::WriteTransaction,
        changes: &Changes,
    ) -> Result<(), BlockError> {
        let locators = view.locators()?;
        let runs_from = self.runs_from.load(Ordering::Relaxed);
        let changed = locators.change(transaction, changes, runs_from);
        // A view that outlived the commit would keep the pages that it frees from being used again.
        drop(view);
        changed
    }

    /// The readable blocks from bucket `oldest` on, newest first.
    pub(crate) fn newest_first(&self, oldest: Bucket) -> Vec<Arc<BlockFile>> {
        let blocks = self.blocks.read();
        let files = blocks.files.range(oldest..).rev();
        files.map(|(_, file)| Arc::clone(file)).collect()
    }

    /// The block of a bucket.
    pub(crate) fn file(&self, bucket: Bucket) -> Result<Arc<BlockFile>, BlockError> {
        let blocks = self.blocks.read();
        if let Some(file) = blocks.files.get(&bucket) {
            return Ok(Arc::clone(file));
        }
        let mut unopenable = blocks.unopenable.iter();
        match unopenable.find(|((file_bucket, _), _)| *file_bucket == bucket) {
            Some((_, Unopenable { reason, .. })) => Err(BlockError::Unopenable {
                bucket,
                reason: reason.clone(),
            }),
            None => Err(BlockError::NoBlock { bucket }),
        }
    }

    /// Buckets with a file that cannot be opened, whose content is therefore unknown.
    #[must_use]
    pub fn unopenable(&self) -> Vec<Bucket> {
        let blocks = self.blocks.read();
        blocks
            .unopenable
            .keys()
            .map(|(bucket, _)| *bucket)
            .collect()
    }

    /// The oldest bucket with a file, even one that cannot be opened.
    #[must_use]
    pub fn first_bucket(&self) -> Option<Bucket> {
        let blocks = self.blocks.read();
        let unopenable = blocks.unopenable.keys().map(|(bucket, _)| bucket);
        blocks.files.keys().chain(unopenable).min().copied()
    }

    /// Whether a bucket has a file, even one that cannot be opened.
    #[must_use]
    pub fn has_file(&self, bucket: Bucket) -> bool {
        !matches!(self.file(bucket), Err(BlockError::NoBlock { .. }))
    }

    pub(super) fn path(&self, bucket: Bucket) -> PathBuf {
        self.dir.join(format!("bucket-{}.block", bucket.0))
    }

    /// A view of the block of a bucket.
    pub(crate) fn view(&self, bucket: Bucket) -> Result<View, BlockError> {
        self.file(bucket)?.view(&self.open)
    }

    /// The file of a bucket, open for writing; a file that turns out to be damaged is replaced.
    pub(super) fn writable(&self, bucket: Bucket) -> Result<Arc<BlockFile>, BlockError> {
        let file = self.file_or_create(bucket)?;
        match self.open.get(bucket, &file.path, Purpose::Write) {
            Err(error) if error.is_damage() => {
                self.stop_writing(&file, &error);
                self.file_or_create(bucket)
            }
            opened => opened.map(|_| file),
        }
    }

    fn file_or_create(&self, bucket: Bucket) -> Result<Arc<BlockFile>, BlockError> {
        match self.file(bucket) {
            Err(BlockError::NoBlock { .. } | BlockError::Unopenable { .. }) => {}
            other => return other,
        }
        let mut blocks = self.blocks.write();
        if let Some(file) = blocks.files.get(&bucket) {
            return Ok(Arc::clone(file));
        }
        let path = self.path(bucket);
        self.set_aside(&mut blocks, bucket, &path)?;
        blocks.created += 1;
        let meta = Meta::new(block_id(self.options.boot, bucket, blocks.created));
        self.open
            .create(&path, |database| commit::initialise(database, &meta))?;
        self.markers.set(bucket, Marker::Held)?;
        let file = Arc::new(BlockFile::open(&self.open, bucket, path)?);
        blocks.files.insert(bucket, Arc::clone(&file));
        Ok(file)
    }

    /// Adds pages and summaries of one tenant to a block in one durable transaction. Skips fragments that the block
    /// already has, with their summaries, so a repeated commit changes nothing. Returns the sequence numbers of the
    /// new summaries.
    ///
    /// # Errors
    /// When nothing was written, because the file of the bucket could not be opened or there are too many tenants.
    /// After an error of the disk or the database the process must stop.
    pub fn commit(&self, write: &BlockWrite) -> Result<Range<u64>, BlockError> {
        self.commit_over(write, &BTreeSet::new())
    }

    /// [`Self::commit`], except that fragments on these unreadable pages count as missing, so that those in the write
    /// replace them.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn commit_over(
        &self,
        write: &BlockWrite,
        unreadable: &BTreeSet<u64>,
    ) -> Result<Range<u64>, BlockError> {
        let file = self.writable(write.bucket)?;
        // Before the lock, because it lists the blocks, and expiry waits for the lock while it changes that list.
        let commit = |file: &BlockFile| {
            self.commit_to(file, write, unreadable, Some(&self.marks_for(write)))
        };
        match panic_as_damage(|| commit(&file)) {
            // Otherwise the node would stop at every start. The content of the damaged file exists on other nodes or
            // could not be read anyway.
            Err(error) if error.is_damage() => {
                self.stop_writing(&file, &error);
                let file = self.file_or_create(write.bucket)?;
                commit(&file)
            }
            committed => committed,
        }
    }

    /// [`Self::commit`] for pages that a block of this node has had, or an archive. They keep their marks.
    ///
    /// # Errors
    /// As [`Self::commit`], and when the block is damaged.
    pub fn commit_marked(&self, write: &BlockWrite) -> Result<(), BlockError> {
        let file = self.file(write.bucket)?;
        panic_as_damage(|| self.commit_to(&file, write, &BTreeSet::new(), None)).map(drop)
    }

    /// Takes the form of locators and the id of its next block from another store.
    pub(super) fn inherit(&self, other: &Self) {
        self.use_runs_from(other.runs_from.load(Ordering::Relaxed));
        let mut blocks = other.blocks.write();
        self.blocks.write().created = blocks.created;
        blocks.created += 1;
    }

    /// Moves a closed file of another store to the place of a block, whose `writer` the caller holds. Current readers can
    /// continue.
    pub(super) fn replace(&self, old: &BlockFile, new: &BlockFile) -> Result<(), BlockError> {
        let (bucket, mut blocks) = (old.bucket, self.blocks.write());
        self.open.replace(bucket, &new.path, &old.path)?;
        old.note_deleted();
        let file = BlockFile::new(bucket, old.path.clone(), new.meta());
        blocks.files.insert(bucket, Arc::new(file));
        drop(blocks);
        self.batches.remove_block(old.meta().block_id);
        self.columns.remove_block(old.meta().block_id);
        for dir in [Some(&*self.dir), new.path.parent()].into_iter().flatten() {
            self.disk.sync_dir(dir)?;
        }
        Ok(())
    }

    /// The files that cannot be opened, except for those that are missing.
    ///
    /// # Errors
    /// When the directory cannot be listed.
    pub fn unopenable_files(&self) -> Result<Vec<PathBuf>, BlockError> {
        let (mut files, blocks) = (self.disk.list(&self.dir)?, self.blocks.read());
        files.retain(|path| blocks.unopenable.keys().any(|(_, other)| other == path));
        Ok(files)
    }

    fn commit_to(
        &self,
        file: &BlockFile,
        write: &BlockWrite,
        unreadable: &BTreeSet<u64>,
        marks: Option<&Marks>,
    ) -> Result<Range<u64>, BlockError> {
        let _writer = file.lock()?;
        // The filter rules out most traces before their fragments are looked up: an eighth of the time of a commit.
        let mut traces = BTreeSet::new();
        let fragments = write.pages.iter().flat_map(|page| &page.fragments);
        let written = fragments.map(|fragment| fragment.head.trace_id);
        for trace in written.chain(write.summaries.iter().map(|summary| summary.trace_id)) {
            if file.may_hold(&self.open, &write.tenant, trace, Residency::Keep)? {
                traces.insert(trace);
            }
        }
        let database = self.open.get(write.bucket, &file.path, Purpose::Write)?;
        let transaction = commit::begin(&database)?;
        let view = file.view(&self.open)?;
        let mut present = Present {
            locators: view.locators()?,
            added: Changes::new(),
            traces: &traces,
            unreadable,
        };
        let Some((meta, traces)) = commit::apply(&transaction, write, &mut present, marks)? else {
            transaction.abort().map_err(redb_error)?;
            return Ok(0..0);
        };
        let added = present.added;
        self.change_locators(view, &transaction, &added)?;
        transaction.commit()?;
        let sequences = file.meta().last_sequence + 1..meta.last_sequence + 1;
        let unsealed = file.meta().sealed && !meta.sealed;
        file.set_meta(meta);
        let seed = tenant_seed(&write.tenant);
        file.add_to_filter(traces.iter().map(|&trace| trace_hash(seed, trace)));
        if unsealed {
            // A filter that was read from the stored rows may lack traces that were committed while it was being
            // read.
            file.set_filter(None);
        }
        Ok(sequences)
    }

    /// Stores new summaries for existing fragments of one tenant in one durable transaction; they come after all
    /// others. Returns their sequence numbers.
    ///
    /// # Errors
    /// When a fragment does not exist; nothing was written. After an error of the disk or the database the process
    /// must stop.
    pub fn replace_summaries(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        restated: &[TraceSummary],
    ) -> Result<Range<u64>, BlockError> {
        panic_as_damage(|| {
            let file = self.file(bucket)?;
            let _writer = file.lock()?;
            let database = self.open.get(bucket, &file.path, Purpose::Write)?;
            let transaction = commit::begin(&database)?;
            let view = file.view(&self.open)?;
            let (meta, changes) =
                commit::replace_summaries(&transaction, view.locators()?, tenant, restated)?;
            self.change_locators(view, &transaction, &changes)?;
            transaction.commit()?;
            let sequences = file.meta().last_sequence + 1..meta.last_sequence + 1;
            file.set_meta(meta);
            Ok(sequences)
        })
    }

    /// All blocks, oldest bucket first, including those that cannot be opened.
    ///
    /// # Errors
    /// When the size of a file cannot be determined.
    pub fn buckets(&self) -> Result<Vec<BlockInfo>, BlockError> {
        let blocks = self.blocks.read();
        let mut infos = Vec::with_capacity(blocks.files.len() + blocks.unopenable.len());
        for file in blocks.files.values() {
            infos.push(self.info(file)?);
        }
        for ((bucket, path), Unopenable { reason, .. }) in &blocks.unopenable {
            infos.push(self.unopenable_info(*bucket, path, reason)?);
        }
        infos.sort_by_key(|info| info.bucket);
        Ok(infos)
    }

    /// The block of a bucket; `None` when there is none that can be opened.
    ///
    /// # Errors
    /// When the size of its file cannot be determined.
    pub fn block(&self, bucket: Bucket) -> Result<Option<BlockInfo>, BlockError> {
        let file = self.blocks.read().files.get(&bucket).cloned();
        file.map(|file| self.info(&file)).transpose()
    }

    fn info(&self, file: &BlockFile) -> Result<BlockInfo, BlockError> {
        let meta = file.meta();
        Ok(BlockInfo {
            bucket: file.bucket,
            block_id: meta.block_id,
            last_sequence: meta.last_sequence,
            last_page: meta.last_page,
            bytes: self.disk.allocated(&file.path)?,
            spans: meta.spans,
            min_start: UnixNanos(meta.min_start),
            max_start: UnixNanos(meta.max_start),
            sealed: meta.sealed,
            unopenable: None,
        })
    }

    fn unopenable_info(
        &self,
        bucket: Bucket,
        path: &Path,
        reason: &str,
    ) -> Result<BlockInfo, BlockError> {
        Ok(BlockInfo {
            bucket,
            block_id: 0,
            last_sequence: 0,
            last_page: 0,
            bytes: self.disk.allocated(path)?,
            spans: 0,
            min_start: UnixNanos(u64::MAX),
            max_start: UnixNanos(0),
            sealed: false,
            unopenable: Some(reason.to_owned()),
        })
    }

    /// Removes the files that `is_gone` accepts. It gets the version of a block, or none for a file that cannot be opened.
    /// A block that is being written stays, and current readers can continue.
    ///
    /// # Errors
    /// When a file cannot be removed; earlier ones are gone, and another call continues.
    pub fn remove(
        &self,
        is_gone: &dyn Fn(Bucket, Option<BlockVersion>) -> bool,
    ) -> Result<Vec<BlockInfo>, BlockError> {
        let (mut blocks, mut removed) = (self.blocks.write(), Vec::new());
        for file in Vec::from_iter(blocks.files.values().cloned()) {
            let writer = file.writer.try_lock();
            if writer.is_none() || !is_gone(file.bucket, Some(BlockVersion::of(&file.meta()))) {
                continue;
            }
            let info = self.info(&file)?;
            self.markers.clear(file.bucket, Marker::Held)?;
            file.remove(self.disk.as_ref())?;
            self.open.retire(file.bucket);
            self.batches.remove_block(info.block_id);
            self.columns.remove_block(info.block_id);
            blocks.files.remove(&file.bucket);
            removed.push(info);
        }
        for (bucket, path) in Vec::from_iter(blocks.unopenable.keys().cloned()) {
            if is_gone(bucket, None) {
                let info = self.unopenable_info(bucket, &path, "it is removed")?;
                if !blocks.files.contains_key(&bucket) {
                    self.markers.clear(bucket, Marker::Held)?;
                }
                self.markers.clear(bucket, Marker::Partial)?;
                self.disk.remove(&path)?;
                blocks.unopenable.remove(&(bucket, path));
                removed.push(info);
            }
        }
        drop(blocks);
        if !removed.is_empty() {
            self.disk.sync_dir(&self.dir)?;
        }
        Ok(removed)
    }
}

fn redb_error(error: redb::StorageError) -> BlockError {
    error.into()
}

/// The bucket in a block file's name: `bucket-<number>.block`.
fn bucket_of(path: &Path) -> Option<Bucket> {
    let name = path.file_name()?.to_str()?;
    let number = name.strip_prefix("bucket-")?.strip_suffix(".block")?;
    number.parse().ok().map(Bucket)
}

/// Never returns 0, which means that there is no block.
fn block_id(boot: u64, bucket: Bucket, created: u64) -> u64 {
    let mut bytes = [0; 20];
    let (numbers, bucket_bytes) = bytes.split_at_mut(16);
    numbers[..8].copy_from_slice(&boot.to_le_bytes());
    numbers[8..].copy_from_slice(&created.to_le_bytes());
    bucket_bytes.copy_from_slice(&bucket.0.to_le_bytes());
    xxh3_64(&bytes).max(1)
}
