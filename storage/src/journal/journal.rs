//! The journal itself: commits and reads.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64};

use parking_lot::{Mutex, RwLock};
use spandrel_model::ids::{Lsn, ShardId, UnixNanos};
use spandrel_model::tenancy::ErasedTraces;

use super::checkpoint::{self, CheckpointFile};
use super::discarded::DiscardedRecords;
use super::error::{Corruption, JournalError};
use super::frame::Frame;
use super::frame::encoded::EncodedFrame;
use super::frame::filters::FrameFilters;
use super::inherited::{Inheritance, Inherited};
use super::options::JournalOptions;
use super::record::{FrameId, LsnRange, SliceInfo};
use super::recovery::open::FIRST_SEQUENCE;
use super::slice::rows::FrameRow;
use super::slice::{NewFrame, Slice, SliceSettings};
use super::store::{Commit, StoreError};
use crate::byte_cache::ByteCache;
use crate::disk::Disk;
use crate::limits::{CACHE_SHARES, MAX_FRAME_IDS, MIN_REDB_CACHE_BYTES};

/// The journal of a node. Every method blocks; reads and commits do not wait for each other.
///
/// Invariants: slices are in ascending order of their ids and of the frames in them; only the last one can be open;
/// the spare slice has no frame. Locks are taken in the order `inheritance`, `upkeep`, `writer`, `slices` or `inherited`,
/// then a slice's own lock; only the first three are held during I/O.
pub struct Journal {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) options: JournalOptions,
    pub(crate) slices: RwLock<Vec<Arc<Slice>>>,
    pub(crate) inherited: RwLock<Inherited>,
    pub(crate) inheritance: Mutex<Option<Inheritance>>,
    /// The number of the next inherited slice.
    pub(crate) next_inherited: AtomicU64,
    pub(crate) writer: Mutex<Writer>,
    /// Serialises sealing and trimming.
    pub(crate) upkeep: Mutex<()>,
    pub(crate) last_lsns: RwLock<BTreeMap<ShardId, Lsn>>,
    pub(crate) cache: Mutex<ByteCache<FrameId, Arc<Frame>>>,
    pub(crate) filters: Mutex<FrameFilters>,
    pub(crate) checkpoints: CheckpointFile,
    /// Discarded records, by shard.
    pub(crate) discarded: RwLock<DiscardedRecords>,
    /// The traces that readers do not get. It is locked before `cache`.
    pub(crate) erased: RwLock<Arc<ErasedTraces>>,
    pub(crate) opened_at: UnixNanos,
    /// The first bucket that no loss of records has touched.
    pub(crate) lost_before: AtomicU32,
    /// When the newest frame that this process has trimmed was committed; 0 before the first.
    pub(crate) trimmed_until: AtomicU64,
}

/// State that only the committing thread changes.
#[derive(Default)]
pub(crate) struct Writer {
    /// The error after which commits are refused.
    pub(crate) poisoned: Option<String>,
    pub(crate) next_sequence: u64,
    pub(crate) next_slice: u64,
    /// An empty slice that was created in advance.
    pub(crate) spare: Option<Arc<Slice>>,
    /// Frames may have the spans of erased traces.
    pub(crate) checks_commits: bool,
}

impl Journal {
    /// Commits frames in one transaction. When this returns they are durable, and their records can be located.
    ///
    /// # Errors
    /// Every error is final: the state on disk is unknown, all later commits return [`JournalError::Poisoned`], and
    /// the process must stop.
    pub fn commit(
        &self,
        frames: &[EncodedFrame],
        now: UnixNanos,
    ) -> Result<Vec<FrameId>, JournalError> {
        let mut writer = self.writer.lock();
        writer.check()?;
        if frames.is_empty() {
            return Ok(Vec::new());
        }
        let checked = writer.checks_commits.then(|| self.without_erased(frames));
        let checked = checked.transpose()?;
        let frames = checked.as_deref().unwrap_or(frames);
        let committed = self.commit_with(&mut writer, frames, now);
        let committed = committed.map_err(|error| error.during("commit frames"));
        // Discarded records that are received again become valid again: another primary may have them. This must
        // happen after the commit, because the discarded records with these numbers may have had other content.
        let result = committed.and_then(|ids| self.restore_discarded(frames).map(|()| ids));
        let ids = result.inspect_err(|error| writer.poisoned = Some(error.to_string()))?;
        self.add_filters(&ids, frames);
        Ok(ids)
    }

    /// Removes the records of these frames from the discarded ones.
    pub(super) fn restore_discarded(&self, frames: &[EncodedFrame]) -> Result<(), JournalError> {
        let overlaps = |range: &LsnRange| self.discarded.read().overlaps(range);
        for frame in frames {
            if !frame.ranges().iter().any(overlaps) {
                continue;
            }
            // The numbers between two terms of a frame stay discarded.
            let ranges = Frame::decode(frame.bytes())?.ranges_by_term();
            for range in ranges.iter().filter(|range| overlaps(range)) {
                let (removed, remaining) = self.discarded.write().remove(range);
                self.checkpoints
                    .replace_discarded(range.shard, &removed, &remaining)?;
            }
        }
        Ok(())
    }

    fn commit_with(
        &self,
        writer: &mut Writer,
        frames: &[EncodedFrame],
        now: UnixNanos,
    ) -> Result<Vec<FrameId>, StoreError> {
        let slice = self.writable_slice(writer, frames.len(), now)?;
        let first = writer.next_sequence;
        let carried = self.last_lsns.read().clone();
        let new: Vec<NewFrame<'_>> = frames
            .iter()
            .map(|frame| NewFrame {
                row: FrameRow::of(frame, now),
                bytes: frame.bytes(),
                verdict_keys: frame.verdict_keys(),
            })
            .collect();
        slice.commit(first, &new, &carried, self.options.boot)?;
        writer.next_sequence += frames.len() as u64;

        let mut last_lsns = self.last_lsns.write();
        for range in frames.iter().flat_map(EncodedFrame::ranges) {
            let last = last_lsns.entry(range.shard).or_default();
            *last = range.last.max(*last);
        }
        Ok((first..writer.next_sequence).map(FrameId).collect())
    }

    /// The open slice, or a new one when it is full or too old.
    fn writable_slice(
        &self,
        writer: &mut Writer,
        frames: usize,
        now: UnixNanos,
    ) -> Result<Arc<Slice>, StoreError> {
        let last = self.slices.read().last().map(Arc::clone);
        if let Some(slice) = last {
            let state = slice.state.read();
            let age = now.since(state.first_commit);
            let room = u32::MAX as usize - state.frames as usize;
            let full = state.bytes >= self.options.slice_bytes
                || age >= self.options.slice_nanos
                || state.first_commit.leaps_from(now)
                || frames > room;
            let writable = !state.closed && !full;
            drop(state);
            if writable {
                return Ok(slice);
            }
            slice.close();
        }
        let next = match writer.spare.take() {
            Some(spare) => spare,
            None => {
                writer.next_slice += 1;
                self.create_slice(writer.next_slice - 1, now)?
            }
        };
        let mut slices = self.slices.write();
        slices.push(Arc::clone(&next));
        Ok(next)
    }

    pub(crate) fn create_slice(&self, id: u64, now: UnixNanos) -> Result<Arc<Slice>, StoreError> {
        let path = super::recovery::open::slice_path(&self.dir, id);
        let settings = slice_settings(&self.options);
        let slice = Slice::create(self.disk.as_ref(), &path, id, settings, now)?;
        Ok(Arc::new(slice))
    }

    /// The highest record number of a shard that was ever committed here; 0 when there was none. Trimming does not
    /// change it.
    #[must_use]
    pub fn last_lsn(&self, shard: ShardId) -> Lsn {
        self.last_lsns
            .read()
            .get(&shard)
            .copied()
            .unwrap_or_default()
    }

    /// The frame that contains a record; `None` when none does.
    ///
    /// # Errors
    /// [`JournalError::Disk`] when the store cannot be read.
    pub fn locate(&self, shard: ShardId, lsn: Lsn) -> Result<Option<FrameId>, JournalError> {
        if self.is_discarded(shard, lsn) {
            return Ok(None);
        }
        // The range of an inherited frame may enclose records that the journal had before it.
        let inherited = std::iter::once_with(|| self.inherited.read().slices.clone());
        let own = self.held_slices().into_iter().rev();
        for slice in own.chain(inherited.flatten()) {
            let found = slice.locate(shard, lsn);
            if let Some(id) = found.map_err(|error| error.during("locate a record"))? {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// The first record of a shard from `lsn` on that this node has committed, and its frame; `None` when there is none.
    ///
    /// # Errors
    /// [`JournalError::Disk`] when the store cannot be read.
    pub fn locate_from(
        &self,
        shard: ShardId,
        lsn: Lsn,
    ) -> Result<Option<(Lsn, FrameId)>, JournalError> {
        let mut first: Option<(Lsn, FrameId)> = None;
        for slice in self.held_slices() {
            let found = slice.locate_from(shard, lsn);
            let found = found.map_err(|error| error.during("locate a record"))?;
            first = match (first, found) {
                (Some(first), Some(found)) => Some(first.min(found)),
                (first, found) => first.or(found),
            };
        }
        Ok(first)
    }

    /// The last record of a shard up to `lsn` that this node has committed; `None` when there is none.
    ///
    /// # Errors
    /// [`JournalError::Disk`] when the store cannot be read.
    pub fn floor(&self, shard: ShardId, lsn: Lsn) -> Result<Option<Lsn>, JournalError> {
        let mut lsn = lsn;
        loop {
            let mut last = None;
            for slice in self.held_slices() {
                let found = slice.floor(shard, lsn);
                let found = found.map_err(|error| error.during("look for a record"))?;
                last = last.max(found);
            }
            match last.map(|last| (last, self.discarded_start(shard, last))) {
                Some((_, Some(start))) => lsn = Lsn(start.0.saturating_sub(1)),
                Some((last, None)) => match self.record_before_gap(shard, last)? {
                    Some(before) => lsn = before,
                    None => return Ok(Some(last)),
                },
                None => return Ok(None),
            }
        }
    }

    /// If a number lies between the terms of one frame, the record before it. A follower that catches up gets such frames, and
    /// the index has only their first and last numbers.
    fn record_before_gap(&self, shard: ShardId, lsn: Lsn) -> Result<Option<Lsn>, JournalError> {
        let later = self.locate_from(shard, Lsn::before_term(lsn.term().next()).next())?;
        let id = self.locate(shard, lsn)?;
        let frame = match later.filter(|(_, later)| Some(*later) == id) {
            None => return Ok(None),
            Some((_, id)) => match self.frame(id) {
                Err(JournalError::Corrupt(_) | JournalError::Gone { .. }) => return Ok(None),
                frame => frame?,
            },
        };
        let own = frame.records().iter().filter(|head| head.shard == shard);
        let floor = own.map(|head| head.lsn).filter(|it| *it <= lsn).max();
        Ok(floor.filter(|floor| *floor < lsn))
    }

    /// The highest record number of a shard that was ever committed here and not discarded; 0 when there was none.
    #[must_use]
    pub fn last_valid(&self, shard: ShardId) -> Lsn {
        let mut last = self.last_lsn(shard);
        while let Some(start) = self.discarded_start(shard, last) {
            let before = Lsn(start.0.saturating_sub(1));
            // When the records before it were trimmed, their numbers are unknown, but they are lower.
            last = match self.floor(shard, before) {
                Ok(Some(floor)) => floor,
                _ => before,
            };
        }
        last
    }

    /// The start of the range of discarded records that contains this one; `None` when it is not discarded.
    fn discarded_start(&self, shard: ShardId, lsn: Lsn) -> Option<Lsn> {
        let discarded = self.discarded.read();
        discarded.start(shard, lsn)
    }

    /// Discards the records of a shard after `after`, up to `last`: a primary of an earlier term wrote them, and they
    /// were never committed or acknowledged. Durable when this returns. A record that is received again becomes valid
    /// again.
    ///
    /// # Errors
    /// As [`Self::write_checkpoints`].
    pub fn discard_after(&self, shard: ShardId, after: Lsn, last: Lsn) -> Result<(), JournalError> {
        if last <= after {
            return Ok(());
        }
        let range = LsnRange {
            shard,
            first: after.next(),
            last,
        };
        self.checkpoints.write_discarded(&range)?;
        let mut discarded = self.discarded.write();
        discarded.add(range);
        Ok(())
    }

    /// Whether a record was discarded.
    #[must_use]
    pub fn is_discarded(&self, shard: ShardId, lsn: Lsn) -> bool {
        let discarded = self.discarded.read();
        discarded.contains(shard, lsn)
    }

    /// A decoded frame; recently used ones come from a cache.
    ///
    /// # Errors
    /// [`JournalError::Corrupt`] when its checksum or format is wrong, [`JournalError::Gone`] when it was trimmed or
    /// never existed, [`JournalError::Disk`] when the store cannot be read.
    pub fn frame(&self, id: FrameId) -> Result<Arc<Frame>, JournalError> {
        if let Some(frame) = self.cache.lock().get(id) {
            return Ok(frame);
        }
        let before = self.erased.read().erasure;
        let frame = Arc::new(self.read(id, Vec::new())?);
        let erased = self.erased.read();
        if erased.erasure == before {
            let mut cache = self.cache.lock();
            cache.insert(id, Arc::clone(&frame), frame.memory_bytes());
        }
        Ok(frame)
    }

    /// Reads a frame from disk, bypassing the cache, and decodes it into `buffer`. For callers that read many frames
    /// once each.
    ///
    /// # Errors
    /// As [`Self::frame`].
    pub fn read(&self, id: FrameId, buffer: Vec<u8>) -> Result<Frame, JournalError> {
        let slice = self.slice_of(id).ok_or(JournalError::Gone { frame: id })?;
        let bytes = match slice.frame_bytes(id) {
            Ok(bytes) => bytes.ok_or(JournalError::Gone { frame: id })?,
            Err(StoreError::Damaged(reason)) => return Err(corrupt(&slice, id, reason).into()),
            Err(error) => return Err(error.during("read a frame")),
        };
        let frame = Frame::decode_into(&bytes, buffer);
        let mut frame = frame.map_err(|error| corrupt(&slice, id, error.to_string()))?;
        frame.hide(&self.erased());
        Ok(frame)
    }

    /// The frames after `after` (all, when `None`) in order, at most 65,536: those that this node has committed
    /// and not trimmed, readable or not.
    #[must_use]
    pub fn frames_after(&self, after: Option<FrameId>) -> Vec<FrameId> {
        let after = after.filter(|id| !id.is_inherited());
        let start = after.map_or(0, |id| id.0.saturating_add(1));
        let slices = self.slices.read();
        let ids = slices.iter().flat_map(|slice| {
            let state = slice.state.read();
            let first = state.first_sequence.max(start);
            first..state.last_sequence().map_or(first, |last| last + 1)
        });
        ids.take(MAX_FRAME_IDS).map(FrameId).collect()
    }

    /// The frames before `before` (all, when `None`), newest first, at most 65,536.
    pub(crate) fn frames_before(&self, before: Option<FrameId>) -> Vec<FrameId> {
        let slices = self.all_slices();
        let ids = slices.iter().rev().flat_map(|slice| {
            let state = slice.state.read();
            let first = FrameId(state.first_sequence);
            let end = FrameId(first.0 + u64::from(state.frames));
            (first.0..before.map_or(end, |before| before.clamp(first, end)).0).rev()
        });
        ids.take(MAX_FRAME_IDS).map(FrameId).collect()
    }

    /// The slice that contains a frame.
    pub(crate) fn slice_of(&self, id: FrameId) -> Option<Arc<Slice>> {
        // A newly opened slice has no frame yet and therefore no place in the order of sequences.
        let find = |slices: &[Arc<Slice>]| {
            let mut newest_first = slices.iter().rev();
            let holder = newest_first.find(|slice| slice.state.read().contains(id.0));
            holder.map(Arc::clone)
        };
        if id.is_inherited() {
            find(&self.inherited.read().slices)
        } else {
            find(&self.slices.read())
        }
    }

    /// The slices with the frames that this node has committed, oldest first.
    #[must_use]
    pub fn slices(&self) -> Vec<SliceInfo> {
        let slices = self.held_slices();
        let info = slices.iter().map(|slice| slice.info(self.allocated(slice)));
        info.collect()
    }

    /// When the oldest frame in the journal was committed; while it has none, when the journal was opened.
    #[must_use]
    pub fn covered_since(&self) -> UnixNanos {
        let slices = self.slices.read();
        let oldest = slices.iter().find(|slice| slice.state.read().frames > 0);
        oldest.map_or(self.opened_at, |slice| slice.state.read().first_commit)
    }

    /// When the oldest frame in the journal was committed, if older frames were trimmed; else 0.
    #[must_use]
    pub fn trimmed_before(&self) -> UnixNanos {
        let slices = self.slices.read();
        let oldest = slices.iter().find(|slice| slice.state.read().frames > 0);
        let trimmed = oldest.filter(|slice| slice.state.read().first_sequence > FIRST_SEQUENCE);
        trimmed.map_or(UnixNanos(0), |slice| slice.state.read().first_commit)
    }

    /// Size of the journal on disk in bytes: slices, the spare slice and the checkpoints.
    #[must_use]
    pub fn bytes_on_disk(&self) -> u64 {
        let spare = self.writer.lock().spare.as_ref().map(Arc::clone);
        let slices = self.all_slices();
        let slices = slices.iter().chain(&spare);
        let checkpoints = self.disk.allocated(&checkpoint::path(&self.dir));
        let slices: u64 = slices.map(|slice| self.allocated(slice)).sum();
        slices + checkpoints.unwrap_or_default()
    }

    /// Approximate memory use of the indexes over frames, verdicts and values, in bytes.
    #[must_use]
    pub fn index_memory_bytes(&self) -> usize {
        let slices = self.all_slices();
        let slices = slices.iter().map(|slice| slice.index_memory_bytes());
        slices.sum::<usize>() + self.filters.lock().bytes()
    }

    /// Replaces a shard's checkpoint: state up to `lsn` that the shard cannot restore from the journal. Durable when
    /// this returns.
    ///
    /// # Errors
    /// As [`Self::write_checkpoints`].
    pub fn write_checkpoint(
        &self,
        shard: ShardId,
        lsn: Lsn,
        bytes: &[u8],
    ) -> Result<(), JournalError> {
        self.write_checkpoints(&[(shard, lsn, bytes)])
    }

    /// Replaces the checkpoints of several shards in one transaction. Durable when this returns.
    ///
    /// # Errors
    /// [`JournalError::TooLarge`] over 256 MiB for a shard. Any other error is final, as with [`Self::commit`].
    pub fn write_checkpoints(
        &self,
        checkpoints: &[(ShardId, Lsn, &[u8])],
    ) -> Result<(), JournalError> {
        self.checkpoints.write(checkpoints)
    }

    /// A shard's checkpoint; `None` when it has none or its checksum fails. Replay then starts at the beginning.
    ///
    /// # Errors
    /// [`JournalError::Disk`] when the store cannot be read.
    pub fn checkpoint(&self, shard: ShardId) -> Result<Option<(Lsn, Vec<u8>)>, JournalError> {
        self.checkpoints.read(shard)
    }

    pub(crate) fn allocated(&self, slice: &Slice) -> u64 {
        // Only for metrics and trimming, so a file that was removed meanwhile counts as 0.
        self.disk.allocated(&slice.path).unwrap_or_default()
    }

    /// A snapshot of the slices; a trim does not invalidate it.
    pub(crate) fn held_slices(&self) -> Vec<Arc<Slice>> {
        self.slices.read().clone()
    }

    /// The same with the inherited slices, which come first.
    pub(crate) fn all_slices(&self) -> Vec<Arc<Slice>> {
        let mut slices = self.inherited.read().slices.clone();
        slices.extend(self.held_slices());
        slices
    }
}

impl Writer {
    pub(crate) fn check(&self) -> Result<(), JournalError> {
        match &self.poisoned {
            Some(cause) => Err(JournalError::Poisoned {
                cause: cause.clone(),
            }),
            None => Ok(()),
        }
    }
}

/// Describes a frame that cannot be read, with the lost records according to the directory.
pub(crate) fn corrupt(slice: &Slice, id: FrameId, reason: String) -> Corruption {
    let row = slice.frame_row(id);
    Corruption {
        slice: slice.id,
        frame: Some(id),
        lost: row.map(|row| row.ranges).unwrap_or_default(),
        reason,
    }
}

pub(crate) fn slice_settings(options: &JournalOptions) -> SliceSettings {
    SliceSettings {
        cache_bytes: (options.redb_cache_bytes / CACHE_SHARES).max(MIN_REDB_CACHE_BYTES),
        hash_seed: options.hash_seed,
        commit: if options.two_phase {
            Commit::TwoPhase
        } else {
            Commit::OnePhase
        },
    }
}
