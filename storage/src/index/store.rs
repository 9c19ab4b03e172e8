//! The search index of a node: opening, adding, removing.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use spandrel_model::ids::Bucket;
use spandrel_model::summary::TraceSummary;
use xxhash_rust::xxh3::xxh3_64;

use super::blob::owned;
use super::cache::OpenSegments;
use super::error::{Fault, IndexError};
use super::limits::{DEFAULT_OPEN_SEGMENTS, MAX_SEGMENT_DOCUMENTS, MAX_SNAPSHOT_RETRIES};
use super::manifest::{Manifest, SegmentEntry};
use super::schema::DocumentSchema;
use super::segment::OpenSegment;
use super::write::Addition;
use crate::disk::{Disk, is_unreadable};

const MANIFEST: &str = "manifest";
const SEGMENT: &str = "segment";

/// Settings of an [`IndexStore`].
#[derive(Debug, Clone, Copy)]
pub struct IndexOptions {
    /// Most open segments; the least recently used one is closed. At least 1.
    pub max_open_segments: usize,
    /// Most documents of a new segment. At least 1.
    pub max_segment_documents: usize,
}

impl Default for IndexOptions {
    fn default() -> Self {
        Self {
            max_open_segments: DEFAULT_OPEN_SEGMENTS,
            max_segment_documents: MAX_SEGMENT_DOCUMENTS,
        }
    }
}

/// The search index of a node: for each bucket, some segments over the summaries of the bucket's block.
///
/// Every call blocks. Reads run concurrently with the single writer.
///
/// Invariants: a manifest lists only durable segments; a segment's number is never reused while the process lives;
/// only the holder of `writer` changes `manifests` or removes files.
pub struct IndexStore {
    pub(super) disk: Arc<dyn Disk>,
    dir: PathBuf,
    pub(super) options: IndexOptions,
    pub(super) schema: DocumentSchema,
    pub(super) manifests: Mutex<BTreeMap<Bucket, Arc<Manifest>>>,
    open: Mutex<OpenSegments>,
    dropped: AtomicU64,
    writer: Mutex<Writer>,
}

/// State of the single writer.
pub(super) struct Writer {
    pub(super) next_number: u64,
}

impl IndexStore {
    /// Opens the index in `dir`, creating the directory if necessary. Reads only the manifests. Removes files that no
    /// manifest lists, and the index of a bucket whose manifest is damaged (see [`Self::dropped`]).
    ///
    /// # Errors
    /// [`IndexError::Io`].
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: IndexOptions,
    ) -> Result<Self, IndexError> {
        let create = IndexError::io("create", dir);
        disk.create_dir_all(dir).map_err(create)?;
        let store = Self {
            disk,
            dir: dir.to_owned(),
            options,
            schema: DocumentSchema::new(),
            manifests: Mutex::default(),
            open: Mutex::new(OpenSegments::new(options.max_open_segments)),
            dropped: AtomicU64::new(0),
            writer: Mutex::new(Writer { next_number: 1 }),
        };
        store.load()?;
        Ok(store)
    }

    /// The summary sequence number up to which the block of the bucket is indexed. 0 when there is no index or it
    /// belongs to another block; then the index must be built from the first summary.
    #[must_use]
    pub fn checkpoint(&self, bucket: Bucket, block_id: u128) -> u64 {
        match self.manifest(bucket) {
            Some(manifest) if manifest.block_id == block_id => manifest.checkpoint,
            _ => 0,
        }
    }

    /// Whether each segment of a block's index has terms for these attribute keys. If one has not, a search for them is
    /// still right, but nearly all of its traces are hits that must be verified.
    #[must_use]
    pub fn has_keys(&self, bucket: Bucket, block_id: u128, keys: &[String]) -> bool {
        let manifest = self.manifest(bucket).filter(|one| one.block_id == block_id);
        let mut segments = manifest.iter().flat_map(|manifest| &manifest.segments);
        segments.all(|entry| keys.iter().all(|key| entry.keys.contains(key)))
    }

    /// Adds the summaries after the checkpoint up to and including `up_to_sequence`. Durable when it returns. Does
    /// nothing when they are already indexed; starts a new index when the block is another one.
    ///
    /// New segments get terms for those of the `indexed_keys` that nearly all summaries list, whatever the keys were
    /// when these were made. Only the newest version of a trace is found. Earlier ones must start between its
    /// start and its end.
    ///
    /// Memory: at most about 200 MiB while a segment is built or merged, whatever the size of the summaries.
    ///
    /// # Errors
    /// [`IndexError::Io`] and [`IndexError::Build`]: the index did not change. [`IndexError::Corrupt`]: the bucket's
    /// index was removed.
    pub fn add(
        &self,
        bucket: Bucket,
        block_id: u128,
        up_to_sequence: u64,
        summaries: &[impl Borrow<TraceSummary>],
        indexed_keys: &[String],
    ) -> Result<(), IndexError> {
        let mut writer = self.writer.lock();
        let current = self.manifest(bucket);
        let manifest = match current {
            Some(manifest) if manifest.block_id == block_id => Manifest::clone(&manifest),
            Some(_) => {
                self.drop_bucket(&writer, bucket)?;
                Manifest::new(bucket, block_id)
            }
            None => Manifest::new(bucket, block_id),
        };
        if up_to_sequence <= manifest.checkpoint {
            return Ok(());
        }
        let mut written = Vec::new();
        let summaries: Vec<&TraceSummary> = summaries.iter().map(Borrow::borrow).collect();
        let addition = Addition {
            summaries: &summaries,
            indexed_keys,
            up_to_sequence,
        };
        let changed = self.write(&mut writer, manifest, &addition, &mut written);
        changed.map_err(|fault| {
            // Files that cannot be removed here are removed at the next start, because no manifest lists them.
            for number in written {
                let _ = self.disk.remove(&self.segment_path(bucket, number));
            }
            self.resolve(&writer, bucket, fault)
        })
    }

    /// Removes the indexes of the buckets that `is_gone` accepts, and returns these buckets.
    ///
    /// # Errors
    /// [`IndexError::Io`].
    pub fn remove(&self, is_gone: &dyn Fn(Bucket) -> bool) -> Result<Vec<Bucket>, IndexError> {
        let writer = self.writer.lock();
        let mut expired: Vec<Bucket> = self.manifests.lock().keys().copied().collect();
        expired.retain(|bucket| is_gone(*bucket));
        for &bucket in &expired {
            self.drop_bucket(&writer, bucket)?;
        }
        Ok(expired)
    }

    /// Total size of the segments in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let manifests = self.manifests.lock();
        manifests.values().map(|manifest| manifest.bytes()).sum()
    }

    /// The buckets with an index, each with the id of its block and its checkpoint.
    #[must_use]
    pub fn buckets(&self) -> Vec<(Bucket, u128, u64)> {
        let manifests = self.manifests.lock();
        let described = manifests
            .iter()
            .map(|(bucket, manifest)| (*bucket, manifest.block_id, manifest.checkpoint));
        described.collect()
    }

    /// The number of damaged indexes that were removed since the store was opened.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Reads the segments of a bucket; `None` when it has no index. Starts again when a merge removed a segment that
    /// `read` was using, and removes the index when it is damaged.
    pub(super) fn read<T>(
        &self,
        bucket: Bucket,
        read: impl Fn(&Manifest) -> Result<T, Fault>,
    ) -> Result<Option<T>, IndexError> {
        for _ in 0..MAX_SNAPSHOT_RETRIES {
            let Some(manifest) = self.manifest(bucket) else {
                return Ok(None);
            };
            let fault = match read(&manifest) {
                Ok(found) => return Ok(Some(found)),
                Err(fault) => fault,
            };
            let writer = self.writer.lock();
            let unchanged = self
                .manifest(bucket)
                .is_some_and(|now| Arc::ptr_eq(&now, &manifest));
            if unchanged {
                return Err(self.resolve(&writer, bucket, fault));
            }
        }
        Err(IndexError::Busy { bucket })
    }

    /// Opens a segment. The checksum of the blob is verified when the process first opens it: verifying all blobs at
    /// start would read the whole index (gigabytes).
    pub(super) fn segment(
        &self,
        bucket: Bucket,
        entry: &SegmentEntry,
    ) -> Result<Arc<OpenSegment>, Fault> {
        let verified = {
            let mut open = self.open.lock();
            if let Some(segment) = open.get(entry.number) {
                return Ok(segment);
            }
            open.is_verified(entry.number)
        };
        let path = self.segment_path(bucket, entry.number);
        let checked = if verified {
            Ok(())
        } else {
            self.disk.check(&path)
        };
        let mapped = checked.and_then(|()| self.disk.map(&path));
        let mapped = mapped.map_err(|error| {
            if error.kind() == ErrorKind::NotFound {
                Fault::Damaged(format!("segment {} is missing", entry.number))
            } else if is_unreadable(&error) {
                Fault::Damaged(format!("segment {} cannot be read: {error}", entry.number))
            } else {
                Fault::Other(IndexError::io("map", &path)(error))
            }
        })?;
        let blob = owned(&mapped);
        if blob.len() as u64 != entry.bytes || (!verified && xxh3_64(&blob) != entry.hash) {
            let reason = format!("checksum of segment {} does not fit", entry.number);
            return Err(Fault::Damaged(reason));
        }
        let segment = Arc::new(OpenSegment::open(&blob)?);
        let names = |manifest: Arc<Manifest>| {
            let mut numbers = manifest.segments.iter().map(|segment| segment.number);
            numbers.any(|number| number == entry.number)
        };
        let mut open = self.open.lock();
        // A segment that was removed meanwhile must not stay mapped, because its file would keep using disk space.
        if self.manifest(bucket).is_some_and(names) {
            open.insert(entry.number, Arc::clone(&segment));
        }
        Ok(segment)
    }

    fn manifest(&self, bucket: Bucket) -> Option<Arc<Manifest>> {
        self.manifests.lock().get(&bucket).cloned()
    }

    pub(super) fn segment_path(&self, bucket: Bucket, number: u64) -> PathBuf {
        self.dir
            .join(format!("{:010}-{number:016}.{SEGMENT}", bucket.0))
    }

    pub(super) fn manifest_path(&self, bucket: Bucket) -> PathBuf {
        self.dir.join(format!("{:010}.{MANIFEST}", bucket.0))
    }

    /// Reads the manifests and removes files that they do not list.
    fn load(&self) -> Result<(), IndexError> {
        let files = self.disk.list(&self.dir);
        let files = files.map_err(IndexError::io("list", &self.dir))?;
        let mut manifests = BTreeMap::new();
        let mut named = BTreeSet::new();
        let is_manifest = |path: &&PathBuf| path.extension().is_some_and(|end| end == MANIFEST);
        for path in files.iter().filter(is_manifest) {
            let bytes = self.disk.read(path).map_err(IndexError::io("read", path))?;
            let bucket = path
                .file_stem()
                .and_then(|stem| stem.to_str()?.parse().ok());
            let bucket = bucket.map(Bucket);
            match Manifest::decode(&bytes) {
                Ok(manifest) if Some(manifest.bucket) == bucket => {
                    named.insert(self.manifest_path(manifest.bucket));
                    let segments = manifest.segments.iter();
                    named.extend(segments.map(|s| self.segment_path(manifest.bucket, s.number)));
                    manifests.insert(manifest.bucket, Arc::new(manifest));
                }
                Ok(_) => self.report(bucket, "the manifest is of another bucket".to_owned()),
                Err(super::manifest::OUTDATED) => {
                    tracing::info!(?path, "the index of an earlier release is built again")
                }
                Err(reason) => self.report(bucket, format!("manifest: {reason}")),
            }
        }
        // Manifests first: a crash in between must not leave one that lists removed files.
        let mut unnamed: Vec<_> = files.iter().filter(|path| !named.contains(*path)).collect();
        unnamed.sort_by_key(|path| !is_manifest(path));
        for path in &unnamed {
            let removed = self.disk.remove(path);
            removed.map_err(IndexError::io("remove", path))?;
        }
        if !unnamed.is_empty() {
            let synced = self.disk.sync_dir(&self.dir);
            synced.map_err(IndexError::io("sync", &self.dir))?;
        }
        let segments = manifests.values().flat_map(|manifest| &manifest.segments);
        let highest = segments.map(|segment| segment.number).max();
        self.writer.lock().next_number = highest.unwrap_or_default().saturating_add(1);
        *self.manifests.lock() = manifests;
        Ok(())
    }

    fn report(&self, bucket: Option<Bucket>, reason: String) {
        tracing::warn!(
            bucket = bucket.map(|bucket| bucket.0),
            reason,
            "index dropped"
        );
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Converts a fault to an error; removes the index of the bucket if it is damaged.
    fn resolve(&self, writer: &Writer, bucket: Bucket, fault: Fault) -> IndexError {
        let reason = match fault {
            Fault::Other(error) => return error,
            Fault::Damaged(reason) => reason,
        };
        self.report(Some(bucket), reason.clone());
        match self.drop_bucket(writer, bucket) {
            Ok(()) => IndexError::Corrupt { bucket, reason },
            Err(error) => error,
        }
    }

    /// Removes a bucket's index: first the manifest, durably, so that it never lists removed files.
    fn drop_bucket(&self, _: &Writer, bucket: Bucket) -> Result<(), IndexError> {
        let Some(manifest) = self.manifests.lock().remove(&bucket) else {
            return Ok(());
        };
        let path = self.manifest_path(bucket);
        let removed = self.disk.remove(&path);
        removed.map_err(IndexError::io("remove", &path))?;
        let synced = self.disk.sync_dir(&self.dir);
        synced.map_err(IndexError::io("sync", &self.dir))?;
        let numbers = manifest.segments.iter().map(|segment| segment.number);
        self.remove_segments(bucket, numbers)
    }

    /// Removes the files of segments that no manifest lists any more.
    pub(super) fn remove_segments(
        &self,
        bucket: Bucket,
        numbers: impl Iterator<Item = u64>,
    ) -> Result<(), IndexError> {
        for number in numbers {
            self.open.lock().remove(number);
            let path = self.segment_path(bucket, number);
            let removed = self.disk.remove(&path);
            removed.map_err(IndexError::io("remove", &path))?;
        }
        Ok(())
    }
}
