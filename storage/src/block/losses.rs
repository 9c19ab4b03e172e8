//! Lost blocks: files that are missing, or too damaged to be opened. Both stay listed as unopenable, also beside a new
//! file of their bucket, until the caller removes them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use spandrel_model::ids::Bucket;

use super::error::BlockError;
use super::file::BlockFile;
use super::markers::Marker;
use super::store::{BlockStore, Blocks};

/// Suffix of a damaged file that was set aside.
const SET_ASIDE_SUFFIX: &str = ".corrupt";
const MISSING: &str = "its file is missing";

/// A file that could not be opened.
#[derive(Debug)]
pub(super) struct Unopenable {
    pub(super) reason: String,
    /// True when the file is damaged or missing, so that it can never be opened.
    pub(super) is_damaged: bool,
    /// The number of the loss among those since the store was opened; 0 for an earlier one.
    pub(super) serial: u64,
}

impl Unopenable {
    pub(super) fn for_good(reason: impl ToString) -> Self {
        Self {
            reason: reason.to_string(),
            is_damaged: true,
            serial: 0,
        }
    }
}

impl Blocks {
    fn lose(&mut self, file: &BlockFile, reason: impl ToString) {
        self.losses += 1;
        let lost = Unopenable {
            serial: self.losses,
            ..Unopenable::for_good(reason)
        };
        self.files.remove(&file.bucket);
        self.unopenable
            .insert((file.bucket, file.path.clone()), lost);
    }
}

impl BlockStore {
    /// The buckets that have lost a block, each with a number that changes when it loses another one.
    #[must_use]
    pub fn lost(&self) -> BTreeMap<Bucket, u64> {
        let mut lost = BTreeMap::new();
        for ((bucket, _), file) in &self.blocks.read().unopenable {
            if file.is_damaged {
                let serial = lost.entry(*bucket).or_default();
                *serial = file.serial.max(*serial);
            }
        }
        lost
    }

    /// Finds the files that were deleted or destroyed while the store is open. `on_loss` gets each bucket before readers see the change.
    ///
    /// # Errors
    /// When the directory cannot be listed.
    pub fn notice_missing(&self, on_loss: &dyn Fn(Bucket)) -> Result<(), BlockError> {
        // In this order, so that a file which is created meanwhile is not missed in the directory.
        let files = self.newest_first(Bucket(0));
        let present = BTreeSet::from_iter(self.disk.list(&self.dir)?);
        for file in files.iter().filter(|file| !present.contains(&file.path)) {
            // The lock fails if the store itself has removed the file meanwhile.
            let Ok(_writer) = file.lock() else { continue };
            tracing::error!(path = %file.path.display(), "a block file is missing");
            on_loss(file.bucket);
            self.blocks.write().lose(file, MISSING);
            file.note_deleted();
            self.open.retire(file.bucket);
            self.disk.create_dir_all(&self.dir)?;
        }
        for file in self.newest_first(Bucket(0)) {
            if let Some(reason) = self.open.damage(file.bucket)
                && let Ok(_writer) = file.lock()
            {
                tracing::error!(path = %file.path.display(), reason, "a block file cannot be opened");
                on_loss(file.bucket);
                self.blocks.write().lose(&file, reason);
            }
        }
        Ok(())
    }

    /// Counts a block as partly lost if it ends before a summary that it once had: somebody has put an older copy in its
    /// place. Returns whether it does.
    ///
    /// # Errors
    /// When the loss cannot be recorded.
    pub fn notice_older_copy(
        &self,
        bucket: Bucket,
        block_id: u128,
        sequence: u64,
    ) -> Result<bool, BlockError> {
        let mut blocks = self.blocks.write();
        let meta = blocks.files.get(&bucket).map(|file| file.meta());
        let is_older = meta.is_some_and(|meta| {
            u128::from(meta.block_id) == block_id && meta.last_sequence < sequence
        });
        if is_older {
            tracing::error!(path = %self.path(bucket).display(), "a block file is an older copy, which lacks traces");
            self.markers.set(bucket, Marker::Partial)?;
            let key = (bucket, self.markers.path(bucket, Marker::Partial));
            blocks
                .unopenable
                .insert(key, Unopenable::for_good("its file is an older copy"));
        }
        Ok(is_older)
    }

    /// Adds the losses that only the markers know, and marks the blocks that an older version has written.
    pub(super) fn compare_with_markers(&self, blocks: &mut Blocks) -> Result<(), BlockError> {
        let held = self.markers.list(Marker::Held)?;
        let partial = self.markers.list(Marker::Partial)?;
        let unopenable = BTreeSet::from_iter(blocks.unopenable.keys().map(|(bucket, _)| *bucket));
        let missing = held
            .iter()
            .filter(|bucket| !blocks.files.contains_key(bucket));
        for &bucket in missing
            .chain(&partial)
            .filter(|bucket| !unopenable.contains(bucket))
        {
            tracing::error!(path = %self.path(bucket).display(), "a block file is missing, or was begun anew");
            let path = if partial.contains(&bucket) {
                self.markers.path(bucket, Marker::Partial)
            } else {
                self.path(bucket)
            };
            blocks
                .unopenable
                .insert((bucket, path), Unopenable::for_good(MISSING));
        }
        for bucket in blocks
            .files
            .keys()
            .chain(&unopenable)
            .filter(|bucket| !held.contains(bucket))
        {
            // A node with a full disk must start, because that is how it gets room.
            if let Err(error) = self.markers.set(*bucket, Marker::Held) {
                tracing::warn!(bucket = bucket.0, %error, "the marker of a block was not written");
            }
        }
        Ok(())
    }

    /// Stops writing to a damaged file: the next commit to its bucket starts a new one.
    pub(crate) fn stop_writing(&self, file: &BlockFile, error: &BlockError) {
        tracing::error!(path = %file.path.display(), %error, "block file cannot be written to; the next commit starts a new one");
        let mut blocks = self.blocks.write();
        blocks.lose(file, error);
        self.open.abandon(file.bucket);
    }

    /// Frees the path of a lost block, so that its bucket can get a new one: otherwise newly kept traces would wait for
    /// ever. A file that lies there is renamed.
    pub(super) fn set_aside(
        &self,
        blocks: &mut Blocks,
        bucket: Bucket,
        path: &Path,
    ) -> Result<(), BlockError> {
        let key = (bucket, path.to_owned());
        let Some(lost) = blocks.unopenable.get(&key) else {
            return Ok(());
        };
        let name = format!(
            "bucket-{}.block.{}{SET_ASIDE_SUFFIX}",
            bucket.0, self.options.boot
        );
        let (exists, mut aside) = (
            self.disk.list(&self.dir)?.contains(&key.1),
            self.dir.join(name),
        );
        // After a restart, a second damaged file gets another name.
        let is_taken = exists && blocks.unopenable.contains_key(&(bucket, aside.clone()));
        if !lost.is_damaged || is_taken {
            let reason = lost.reason.clone();
            return Err(BlockError::Unopenable { bucket, reason });
        }
        self.markers.set(bucket, Marker::Partial)?;
        if exists {
            self.disk.rename(path, &aside)?;
            self.disk.sync_dir(&self.dir)?;
            // A reader may have opened it again meanwhile.
            self.open.abandon(bucket);
            tracing::error!(path = %aside.display(), "set a damaged block file aside");
        } else {
            aside = self.markers.path(bucket, Marker::Partial);
        }
        if let Some(lost) = blocks.unopenable.remove(&key) {
            blocks.unopenable.insert((bucket, aside), lost);
        }
        Ok(())
    }
}

/// The bucket in the name of a damaged file that was set aside: `bucket-<number>.block.<boot>.corrupt`.
pub(super) fn bucket_set_aside(path: &Path) -> Option<Bucket> {
    let name = path.file_name()?.to_str()?;
    let name = name
        .strip_prefix("bucket-")?
        .strip_suffix(SET_ASIDE_SUFFIX)?;
    let (number, _boot) = name.split_once(".block.")?;
    number.parse().ok().map(Bucket)
}
