//! Erases traces from the journal. Readers miss their spans at once, commits leave them out, and each earlier slice is written
//! again as a new file: a database keeps what it has deleted in its free pages.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;

use spandrel_model::tenancy::ErasedTraces;

use super::error::JournalError;
use super::frame::Frame;
use super::frame::encoded::EncodedFrame;
use super::journal::{Journal, slice_settings};
use super::record::{FrameId, SliceInfo};
use super::recovery::repair::BUILDING;
use super::slice::rows::FrameRow;
use super::slice::{NewFrame, Slice};
use super::store::StoreError;
use crate::limits::REWRITE_STEP_BYTES;

/// A slice that is being written again.
pub struct SliceRewrite {
    old: Arc<Slice>,
    new: Slice,
    erased: Arc<ErasedTraces>,
    /// Whether a frame could not be read. It has become a lost one.
    pub has_lost_frames: bool,
}

impl Journal {
    /// The traces that its readers do not get.
    #[must_use]
    pub fn erased(&self) -> Arc<ErasedTraces> {
        Arc::clone(&self.erased.read())
    }

    /// Hides these traces, unless it knows a later erasure.
    pub fn hide(&self, traces: ErasedTraces) {
        let mut erased = self.erased.write();
        if traces.erasure > erased.erasure {
            *erased = Arc::new(traces);
            self.cache.lock().retain(|_| false);
        }
    }

    /// Has commits look for the spans of erased traces. That costs a decompression of each frame, so
    /// [`Self::trust_commits`] should follow when no node sends any.
    pub fn check_commits(&self) {
        self.writer.lock().checks_commits = true;
    }

    /// [`Self::check_commits`], and ends the open slice. Returns the slices that may have such spans.
    pub fn begin_erasure(&self) -> Vec<SliceInfo> {
        self.abandon_inheritance();
        let mut writer = self.writer.lock();
        writer.checks_commits = true;
        let slices = self.all_slices();
        slices.iter().for_each(|slice| slice.close());
        Vec::from_iter(slices.iter().map(|slice| slice.info(self.allocated(slice))))
    }

    /// Ends [`Self::check_commits`].
    pub fn trust_commits(&self) {
        self.writer.lock().checks_commits = false;
    }

    /// The frames of a commit without the spans of erased traces.
    pub(super) fn without_erased<'a>(
        &self,
        frames: &'a [EncodedFrame],
    ) -> Result<Cow<'a, [EncodedFrame]>, JournalError> {
        let (erased, mut clean) = (self.erased(), Cow::Borrowed(frames));
        for (at, encoded) in frames.iter().enumerate() {
            let mut frame = Frame::decode(encoded.bytes())?;
            if frame.hide(&erased)
                && let Some(place) = clean.to_mut().get_mut(at)
            {
                *place = frame.encode()?;
            }
        }
        Ok(clean)
    }

    /// Begins to write a closed slice again; `None` if it was trimmed.
    ///
    /// # Errors
    /// When its new file cannot be created.
    pub fn rewrite_slice(&self, id: u64) -> Result<Option<SliceRewrite>, JournalError> {
        let Some(old) = self.all_slices().into_iter().find(|slice| slice.id == id) else {
            return Ok(None);
        };
        let (path, settings) = (
            old.path.with_extension(BUILDING),
            slice_settings(&self.options),
        );
        let new = Slice::create(&*self.disk, &path, id, settings, old.created.at);
        Ok(Some(SliceRewrite {
            new: new.map_err(|error| error.during("rewrite a slice"))?,
            old,
            erased: self.erased(),
            has_lost_frames: false,
        }))
    }

    /// The damaged files that were set aside.
    ///
    /// # Errors
    /// When the directory cannot be listed.
    pub fn set_aside(&self) -> std::io::Result<Vec<PathBuf>> {
        let mut files = self.disk.list(&self.dir)?;
        files.retain(|path| path.to_string_lossy().ends_with(super::SET_ASIDE));
        Ok(files)
    }
}

impl SliceRewrite {
    /// Copies some frames. Returns false after the last one.
    ///
    /// # Errors
    /// When the disk fails; the rewrite must be abandoned.
    pub fn step(&mut self) -> Result<bool, JournalError> {
        let failed = |error: StoreError| error.during("rewrite a slice");
        let (first, end, carried) = {
            let (old, copied) = (self.old.state.read(), self.new.state.read().frames);
            let at = |frames| old.first_sequence + u64::from(frames);
            (at(copied), at(old.frames), old.carried.clone())
        };
        let (mut frames, mut bytes, mut boot) = (Vec::new(), 0, 0);
        for id in (first..end).map(FrameId) {
            let (mut row, frame) = (self.old.frame_row(id).map_err(failed)?, self.clean(id)?);
            self.has_lost_frames |= frame.is_none() && row.kinds != 0;
            row.kinds = frame.as_ref().map_or(0, EncodedFrame::kinds);
            row.bytes = frame.as_ref().map_or(0, |frame| frame.bytes().len() as u64);
            // Recovery compares the boots of neighbours, and a start continues from that of the last frame.
            boot = boot.max(self.old.boot_of(id).ok().flatten().unwrap_or(0));
            bytes += row.bytes;
            frames.push((row, frame));
            if bytes >= REWRITE_STEP_BYTES {
                break;
            }
        }
        let new = Vec::from_iter(frames.iter().map(new_frame));
        self.new
            .commit(first, &new, &carried, boot)
            .map_err(failed)?;
        Ok(first + (new.len() as u64) < end)
    }

    /// A frame without erased spans; `None` if it is damaged, so that nobody can tell what it has.
    fn clean(&self, id: FrameId) -> Result<Option<EncodedFrame>, JournalError> {
        let bytes = match self.old.frame_bytes(id) {
            Err(StoreError::Damaged(_)) => return Ok(None),
            read => read.map_err(|error| error.during("read a frame"))?,
        };
        let bytes = bytes.unwrap_or_default();
        let Ok(mut frame) = Frame::decode(&bytes) else {
            return Ok(None);
        };
        if frame.hide(&self.erased) {
            return frame.encode().map(Some);
        }
        Ok(EncodedFrame::of(bytes.into(), &frame).ok())
    }

    /// Puts the new file in the place of the old one, after the last step. Current readers keep the old one open.
    ///
    /// # Errors
    /// When the disk fails. The journal has the old file or the new one.
    pub fn finish(self, journal: &Journal) -> Result<(), JournalError> {
        self.new.close();
        let sealed = self.new.seal();
        sealed.map_err(|error| error.during("rewrite a slice"))?;
        let _upkeep = journal.upkeep.lock();
        let is_old = |slice: &Arc<Slice>| Arc::ptr_eq(slice, &self.old);
        if !journal.all_slices().iter().any(is_old) {
            self.abandon(journal);
            return Ok(());
        }
        let mut new = self.new;
        super::rename(&*journal.disk, &new.path, &self.old.path)?;
        new.path.clone_from(&self.old.path);
        let new = Arc::new(new);
        let replace = |slices: &mut [Arc<Slice>]| {
            let old = slices.iter_mut().filter(|slice| is_old(slice));
            old.for_each(|place| *place = Arc::clone(&new));
        };
        replace(&mut journal.slices.write());
        replace(&mut journal.inherited.write().slices);
        Ok(())
    }

    /// Removes the new file. A start removes one that stays.
    pub fn abandon(self, journal: &Journal) {
        let _ = journal.disk.remove(&self.new.path);
    }
}

fn new_frame((row, frame): &(FrameRow, Option<EncodedFrame>)) -> NewFrame<'_> {
    NewFrame {
        row: row.clone(),
        bytes: frame.as_ref().map_or(&[], |frame| frame.bytes()),
        verdict_keys: frame.as_ref().map_or(&[], EncodedFrame::verdict_keys),
    }
}
