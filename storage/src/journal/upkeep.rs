//! Maintenance outside of commits: creates the next slice in advance, seals slices and trims the journal.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use spandrel_model::ids::{Lsn, ShardId, UnixNanos};

use super::error::JournalError;
use super::journal::Journal;
use super::record::{FrameId, SliceInfo};
use super::slice::Slice;

impl Journal {
    /// Creates the next slice in advance and seals closed ones. Call this about once a second, off the commit path.
    ///
    /// # Errors
    /// [`JournalError::Disk`]. When sealing failed, later commits are refused, as after a failed commit.
    pub fn maintain(&self, now: UnixNanos) -> Result<(), JournalError> {
        let _upkeep = self.upkeep.lock();
        self.writer.lock().check()?;
        self.create_spare(now)?;
        for slice in self.held_slices() {
            let due = {
                let state = slice.state.read();
                state.closed && !state.is_sealed()
            };
            if due {
                slice.seal().map_err(|error| {
                    let error = error.during("seal a slice");
                    self.writer.lock().poisoned = Some(error.to_string());
                    error
                })?;
            }
        }
        Ok(())
    }

    /// Does not hold the writer's lock while it creates the file, so that commits can continue.
    pub(crate) fn create_spare(&self, now: UnixNanos) -> Result<(), JournalError> {
        let id = {
            let mut writer = self.writer.lock();
            if writer.spare.is_some() {
                return Ok(());
            }
            writer.next_slice += 1;
            writer.next_slice - 1
        };
        let made = self.create_slice(id, now);
        let made = made.map_err(|error| error.during("create the next slice"))?;
        let mut writer = self.writer.lock();
        // A commit that needed a slice meanwhile created a later one. Slices must ascend, so this one is not used.
        let newest = self.slices.read().last().map_or(0, |slice| slice.id);
        if newest < made.id {
            writer.spare = Some(made);
            return Ok(());
        }
        drop(writer);
        self.remove(&made)
    }

    /// Deletes whole slices, starting with the oldest, as long as none of their records is needed (the highest number
    /// of each shard is below `needed_from(shard)`) and the slice is older than `recovery_window_nanos` or the
    /// journal exceeds `max_bytes`. So the size limit shortens the recovery window, but never deletes needed records.
    /// The last slice is kept, even if it is closed, because only it has the last numbers. Returns the deleted slices.
    ///
    /// # Errors
    /// [`JournalError::Disk`] when a file cannot be removed.
    pub fn trim(
        &self,
        needed_from: &dyn Fn(ShardId) -> Lsn,
        recovery_window_nanos: u64,
        max_bytes: u64,
        now: UnixNanos,
    ) -> Result<Vec<SliceInfo>, JournalError> {
        let _upkeep = self.upkeep.lock();
        let mut bytes = self.bytes_on_disk();
        let (mut trimmed, mut own) = (Vec::new(), self.held_slices());
        own.pop();
        let is_needed = |slice: &Arc<Slice>| {
            let state = slice.state.read();
            let mut ranges = state.ranges.values();
            !state.closed || ranges.any(|range| range.last >= needed_from(range.shard))
        };
        let aged = |slice: Arc<Slice>| (self.corrected_last_commit(&slice, now), slice);
        let own = own.into_iter().take_while(|slice| !is_needed(slice));
        let mut own = own.map(aged).peekable();
        let mut inherited = self.inherited.read().slices.clone();
        inherited.retain(|slice| !is_needed(slice));
        let mut inherited = Vec::from_iter(inherited.into_iter().map(aged));
        inherited.sort_by_key(|(last_commit, _)| Reverse(*last_commit));
        loop {
            let next_own = own.peek().map(|(last_commit, _)| *last_commit);
            let older = inherited.pop_if(|(at, _)| next_own.is_none_or(|own| *at <= own));
            let Some((last_commit, slice)) = older.or_else(|| own.next()) else {
                break;
            };
            if last_commit.plus(recovery_window_nanos) > now && bytes <= max_bytes {
                break;
            }
            let info = slice.info(self.allocated(&slice));
            if FrameId(slice.id).is_inherited() {
                self.note_inherited_since(last_commit)?;
            } else {
                self.trimmed_until
                    .fetch_max(last_commit.0, Ordering::Relaxed);
            }
            self.forget(&slice);
            self.remove(&slice)?;
            bytes = bytes.saturating_sub(info.allocated_bytes);
            trimmed.push(info);
        }
        Ok(trimmed)
    }

    /// The time of a slice's last commit. One that a wrong clock has put into the future would stop all trimming, so
    /// the earliest time of the later slices takes its place.
    fn corrected_last_commit(&self, slice: &Slice, now: UnixNanos) -> UnixNanos {
        let own = slice.state.read().last_commit;
        if !own.leaps_from(now) {
            return own;
        }
        let slices = self.slices.read();
        let later = slices
            .iter()
            .filter(|other| FrameId(other.id) > FrameId(slice.id) && other.state.read().frames > 0);
        later
            .map(|other| other.state.read().first_commit)
            .fold(own, UnixNanos::min)
    }

    /// Removes the slice from the list: new readers do not find it, and current readers keep its file open.
    fn forget(&self, slice: &Arc<Slice>) {
        let is_other = |other: &Arc<Slice>| other.id != slice.id;
        self.slices.write().retain(is_other);
        self.inherited.write().slices.retain(is_other);
        if let Some(last) = slice.state.read().last_sequence() {
            self.cache.lock().retain(|id| *id > FrameId(last));
            self.filters.lock().remove_up_to(FrameId(last));
        }
    }

    fn remove(&self, slice: &Slice) -> Result<(), JournalError> {
        self.disk
            .remove(&slice.path)
            .map_err(JournalError::io("remove a slice"))?;
        self.disk
            .sync_dir(&self.dir)
            .map_err(JournalError::io("sync the journal's directory"))
    }
}
