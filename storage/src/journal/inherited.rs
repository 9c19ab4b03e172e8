//! Inherited slices: the records that a shard had before this node became its replica, copied from another node.
//!
//! These records are older than the node's own, and recovery relies on ascending numbers. So they lie in separate, sealed
//! slices. Readers of traces and verdicts see them, and they are trimmed and erased like the other slices. Replay and the
//! catch-up of followers never read them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use spandrel_model::ids::UnixNanos;

use super::error::{Corruption, JournalError};
use super::frame::encoded::EncodedFrame;
use super::journal::{Journal, slice_settings};
use super::options::JournalOptions;
use super::record::{FrameId, LsnRange, RecordHead};
use super::recovery::repair::BUILDING;
use super::slice::rows::FrameRow;
use super::slice::{NewFrame, Slice, SliceSettings};
use super::store::{StoreError, open_blob, seal_blob};
use crate::disk::Disk;
use crate::limits::MIN_REDB_CACHE_BYTES;

const PREFIX: &str = "inherited-";
/// The file that holds [`Inherited::complete_since`].
const SINCE_FILE: &str = "inherited-since";
/// This bit is set in the ids of inherited slices and of their frames.
const INHERITED: u64 = 1 << 63;

/// The inherited slices of a journal.
///
/// Invariants: the slices are sealed and ascend by id; the records of a shard ascend within a slice, but not from slice to
/// slice; no record is in two slices of the journal.
#[derive(Default)]
pub(crate) struct Inherited {
    pub(crate) slices: Vec<Arc<Slice>>,
    /// Records that were committed before this time may have been trimmed, here or by the node that gave them.
    pub(crate) complete_since: UnixNanos,
}

/// Slices that are being inherited. Readers do not see them yet, and a restart removes them.
pub(crate) struct Inheritance {
    slices: Vec<Slice>,
}

/// Some records of a frame, for a node that lacks them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportedFrame {
    /// When the frame was committed, which decides when it is trimmed.
    pub committed_at: UnixNanos,
    /// The encoded frame.
    pub bytes: Bytes,
}

impl FrameId {
    /// It comes before all frames, also the inherited ones.
    pub const OLDEST: Self = Self(INHERITED);
    /// It comes after the inherited frames, and before those that this node has committed.
    pub const BEFORE_OWN: Self = Self(0);

    pub(crate) fn is_inherited(self) -> bool {
        self.0 & INHERITED != 0
    }
}

fn path(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{:012}.redb", id & !INHERITED))
}

/// A node may inherit a hundred slices, which are seldom read.
fn settings(options: &JournalOptions) -> SliceSettings {
    SliceSettings {
        cache_bytes: MIN_REDB_CACHE_BYTES,
        ..slice_settings(options)
    }
}

fn failed(error: StoreError) -> JournalError {
    error.during("inherit records")
}

impl Inherited {
    /// Opens the inherited slices of a directory. A damaged slice is set aside and reported.
    pub(crate) fn open(
        disk: &dyn Disk,
        dir: &Path,
        options: &JournalOptions,
        corrupt: &mut Vec<Corruption>,
    ) -> Result<Self, JournalError> {
        let files = disk.list(dir);
        let files = files.map_err(JournalError::io("list the journal"))?;
        let mut inherited = Self::default();
        for path in &files {
            let name = path.file_name().and_then(|name| name.to_str());
            if name == Some(SINCE_FILE) {
                let bytes = disk.read(path);
                let bytes = bytes.map_err(JournalError::io("read a note of the journal"))?;
                let time = open_blob(&bytes).ok().and_then(|time| time.try_into().ok());
                inherited.complete_since = UnixNanos(time.map_or(0, u64::from_be_bytes));
            }
            let number = name.and_then(|name| name.strip_prefix(PREFIX)?.strip_suffix(".redb"));
            let Some(number) = number.and_then(|number| number.parse::<u64>().ok()) else {
                continue;
            };
            let reason = match Slice::open(disk, path, INHERITED | number, settings(options)) {
                Ok(slice) if slice.state.read().is_sealed() => {
                    inherited.slices.push(Arc::new(slice));
                    continue;
                }
                Ok(_) => "an inherited slice is not sealed".to_owned(),
                Err(StoreError::Damaged(reason)) => reason,
                Err(error) => return Err(error.during("open an inherited slice")),
            };
            super::set_aside(disk, path)?;
            corrupt.push(Corruption {
                slice: number,
                frame: None,
                lost: Vec::new(),
                reason,
            });
        }
        inherited.slices.sort_by_key(|slice| slice.id);
        Ok(inherited)
    }

    /// The number of the next slice.
    pub(crate) fn next_number(&self) -> u64 {
        let last = self.slices.last();
        last.map_or(0, |slice| slice.id & !INHERITED) + 1
    }
}

impl Journal {
    /// The frames after `after` in the slices that have some of these records, inherited frames first. The second value is
    /// the number of all frames in these slices, up to `after` too.
    pub fn frames_to_export(
        &self,
        wanted: &[LsnRange],
        after: FrameId,
    ) -> (impl Iterator<Item = FrameId> + use<>, u64) {
        let mut frames = Vec::new();
        for slice in self.all_slices() {
            let state = slice.state.read();
            if overlap(state.ranges.values(), wanted) {
                frames.push(state.first_sequence..state.first_sequence + u64::from(state.frames));
            }
        }
        let count = frames.iter().map(|ids| ids.end - ids.start).sum();
        frames.retain(|ids| FrameId(ids.end) > after);
        let ids = frames.into_iter().flatten().map(FrameId);
        (ids.skip_while(move |id| *id <= after), count)
    }

    /// The wanted records of a frame, without discarded ones. `None` if the frame has none, or is trimmed or damaged.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn export(
        &self,
        id: FrameId,
        wanted: &[LsnRange],
    ) -> Result<Option<ExportedFrame>, JournalError> {
        let outline = self.outline(id);
        let Some(outline) = outline.filter(|outline| overlap(outline.shards.iter(), wanted)) else {
            return Ok(None);
        };
        let mut frame = match self.read(id, Vec::new()) {
            Err(JournalError::Gone { .. } | JournalError::Corrupt(_)) => return Ok(None),
            read => read?,
        };
        frame.retain(|head| {
            wanted.iter().any(|range| range.contains(head))
                && !self.is_discarded(head.shard, head.lsn)
        });
        if frame.records().is_empty() {
            return Ok(None);
        }
        Ok(Some(ExportedFrame {
            committed_at: outline.committed_at,
            bytes: frame.encode_unfiltered()?.bytes().clone(),
        }))
    }

    /// Begins to inherit records, and abandons an inheritance that was not finished.
    pub fn begin_inheritance(&self) {
        self.abandon_inheritance();
        *self.inheritance.lock() = Some(Inheritance { slices: Vec::new() });
    }

    /// Removes the files of an inheritance that was not finished. A start removes those that stay.
    pub fn abandon_inheritance(&self) {
        let mut inheritance = self.inheritance.lock();
        for slice in inheritance.take().into_iter().flat_map(|it| it.slices) {
            let _ = self.disk.remove(&slice.path);
        }
    }

    /// Adds committed records to the inheritance, except those that the journal has, and the spans of erased traces.
    ///
    /// # Errors
    /// When a frame is invalid, the disk fails, or an erasure has abandoned the inheritance. It must begin again.
    pub fn inherit(&self, frames: &[ExportedFrame]) -> Result<(), JournalError> {
        let mut inheritance = self.inheritance.lock();
        let slices = &mut inheritance.as_mut().ok_or_else(abandoned)?.slices;
        let mut batch: Vec<(UnixNanos, EncodedFrame)> = Vec::new();
        for exported in frames {
            let Some(frame) = self.lacking_part(exported)? else {
                continue;
            };
            let at = exported.committed_at;
            let fits = |slice: &Slice| self.fits(slice, &batch, (at, &frame));
            if !slices.last().is_some_and(fits) {
                if let Some(full) = slices.last() {
                    commit(full, &std::mem::take(&mut batch))?;
                    seal(full)?;
                }
                slices.push(self.create_inherited(at)?);
            }
            batch.push((at, frame));
        }
        slices.last().map_or(Ok(()), |slice| commit(slice, &batch))
    }

    /// Shows the inherited records to readers. They are durable when this returns. The node that gave them had all records
    /// from `complete_since` on.
    ///
    /// # Errors
    /// As [`Self::inherit`].
    pub fn finish_inheritance(&self, complete_since: UnixNanos) -> Result<(), JournalError> {
        let mut inheritance = self.inheritance.lock();
        let slices = &mut inheritance.as_mut().ok_or_else(abandoned)?.slices;
        slices.last().map_or(Ok(()), seal)?;
        let _upkeep = self.upkeep.lock();
        self.note_inherited_since(complete_since)?;
        while let Some(slice) = slices.first() {
            let path = path(&self.dir, slice.id);
            super::rename(&*self.disk, &slice.path, &path)?;
            let mut slice = slices.remove(0);
            slice.path = path;
            self.inherited.write().slices.push(Arc::new(slice));
        }
        *inheritance = None;
        self.filters.lock().fill_inherited();
        Ok(())
    }

    /// Whether an inherited slice has a record of one of these ranges.
    #[must_use]
    pub fn has_inherited(&self, records: &[LsnRange]) -> bool {
        let inherited = self.inherited.read();
        let mut slices = inherited.slices.iter();
        slices.any(|slice| overlap(slice.state.read().ranges.values(), records))
    }

    /// The time before which inherited records may have been trimmed; 0 if none were.
    #[must_use]
    pub fn inherited_since(&self) -> UnixNanos {
        self.inherited.read().complete_since
    }

    /// Raises that time durably. The caller holds `upkeep`.
    pub(super) fn note_inherited_since(&self, since: UnixNanos) -> Result<(), JournalError> {
        if since > self.inherited_since() {
            let note = seal_blob(&since.0.to_be_bytes());
            let written = self
                .disk
                .write_atomically(&self.dir.join(SINCE_FILE), &note);
            written.map_err(JournalError::io("write a note of the journal"))?;
            self.inherited.write().complete_since = since;
        }
        Ok(())
    }

    /// The records of a frame that the journal lacks; `None` if it has all.
    fn lacking_part(&self, exported: &ExportedFrame) -> Result<Option<EncodedFrame>, JournalError> {
        let (encoded, mut frame) = EncodedFrame::parse_both(exported.bytes.clone())?;
        // A resync discards the records whose commit the node has not heard of. These ones were committed after all.
        self.restore_discarded(std::slice::from_ref(&encoded))?;
        let all = frame.records().len();
        let is_held = |head: &RecordHead| matches!(self.locate(head.shard, head.lsn), Ok(Some(_)));
        frame.retain(|head| !is_held(head));
        let had_erased = frame.hide(&self.erased());
        Ok(match frame.records().len() {
            0 => None,
            left if left == all && !had_erased => Some(encoded),
            _ => Some(frame.encode_unfiltered()?),
        })
    }

    /// Whether a frame may follow those of a slice and of the batch that waits for it.
    fn fits(
        &self,
        slice: &Slice,
        batch: &[(UnixNanos, EncodedFrame)],
        (at, frame): (UnixNanos, &EncodedFrame),
    ) -> bool {
        let state = slice.state.read();
        let waiting = batch.iter().flat_map(|(_, frame)| frame.ranges());
        let ascends = state.ranges.values().chain(waiting).all(|held| {
            let mut new = frame.ranges().iter();
            new.all(|range| range.shard != held.shard || range.first > held.last)
        });
        let is_near =
            at >= slice.created.at && at.since(slice.created.at) < self.options.slice_nanos;
        ascends && is_near && state.bytes < self.options.slice_bytes
    }

    fn create_inherited(&self, first_commit: UnixNanos) -> Result<Slice, JournalError> {
        let number = self
            .next_inherited
            .fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let id = INHERITED | number;
        let path = path(&self.dir, id).with_extension(BUILDING);
        let settings = settings(&self.options);
        Slice::create(&*self.disk, &path, id, settings, first_commit).map_err(failed)
    }
}

fn abandoned() -> JournalError {
    JournalError::Disk {
        what: "inherit records",
        reason: "an erasure has begun meanwhile".to_owned(),
    }
}

fn overlap<'a>(mut held: impl Iterator<Item = &'a LsnRange>, wanted: &[LsnRange]) -> bool {
    held.any(|held| {
        let mut wanted = wanted.iter();
        wanted.any(|it| it.shard == held.shard && it.first <= held.last && held.first <= it.last)
    })
}

/// Appends frames to a slice. Its id gives it a range of frame ids of its own.
fn commit(slice: &Slice, frames: &[(UnixNanos, EncodedFrame)]) -> Result<(), JournalError> {
    if frames.is_empty() {
        return Ok(());
    }
    let new = Vec::from_iter(frames.iter().map(|(at, frame)| NewFrame {
        row: FrameRow::of(frame, *at),
        bytes: frame.bytes(),
        verdict_keys: frame.verdict_keys(),
    }));
    let first = INHERITED | (slice.id << u32::BITS) | u64::from(slice.state.read().frames);
    let committed = slice.commit(first, &new, &BTreeMap::new(), 0);
    committed.map_err(failed)
}

fn seal(slice: &Slice) -> Result<(), JournalError> {
    slice.close();
    slice.seal().map_err(failed)
}
