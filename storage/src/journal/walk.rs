//! Iterates over the journal's frames, reading each one once: forward for replay and for building pages, backward to
//! find the newest records.

use std::ops::RangeInclusive;
use std::sync::Arc;

use spandrel_model::ids::UnixNanos;

use super::error::JournalError;
use super::frame::Frame;
use super::journal::Journal;
use super::record::{FrameId, RecordKind};
use super::slice::Slice;

/// The frames of a walk. The others are skipped without reading them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    All,
    Verdicts,
    Drops,
}

/// Iterates over decoded frames without filling the cache. A corrupt frame yields an `Err` item and is skipped. A
/// forward walk ends at the last committed frame; after further commits, the same iterator continues.
#[derive(Clone)]
pub struct Walk<'a> {
    journal: &'a Journal,
    after: Option<FrameId>,
    ahead: std::vec::IntoIter<FrameId>,
    wanted: Wanted,
    dropped_starts: Option<RangeInclusive<UnixNanos>>,
    newest_first: bool,
    /// Number of frames to skip before the next one, and after each one.
    skip: usize,
    stride: usize,
}

impl Journal {
    /// Starts after the frame `after`, or at the oldest one.
    #[must_use]
    pub fn walk(&self, after: Option<FrameId>) -> Walk<'_> {
        Walk {
            journal: self,
            after,
            ahead: Vec::new().into_iter(),
            wanted: Wanted::All,
            dropped_starts: None,
            newest_first: false,
            skip: 0,
            stride: 1,
        }
    }

    /// Iterates over the frames with verdicts, starting after the frame `after` or at the oldest one.
    #[must_use]
    pub fn walk_verdicts(&self, after: Option<FrameId>) -> Walk<'_> {
        Walk {
            wanted: Wanted::Verdicts,
            ..self.walk(after)
        }
    }

    /// Iterates over the frames that may have drops or verdicts that replace one, starting after the frame `after` or at the
    /// oldest one.
    #[must_use]
    pub fn walk_drops(&self, after: Option<FrameId>) -> Walk<'_> {
        Walk {
            wanted: Wanted::Drops,
            ..self.walk(after)
        }
    }

    /// Iterates over the same frames, from the newest to the oldest.
    #[must_use]
    pub fn walk_drops_back(&self) -> Walk<'_> {
        Walk {
            newest_first: true,
            ..self.walk_drops(None)
        }
    }

    /// Whether a frame may be wanted. Also true when its directory row cannot be read; then the frame itself must be read.
    fn may_hold(&self, id: FrameId, wanted: Wanted) -> bool {
        let Some(slice) = self.slice_of(id).filter(|_| wanted != Wanted::All) else {
            return true;
        };
        let known = slice.state.read().concerns_drops(id);
        if let (Wanted::Drops, Some(known)) = (wanted, known) {
            return known;
        }
        let lacks_verdicts = slice
            .frame_row(id)
            .is_ok_and(|row| row.kinds & RecordKind::Verdicts.bit() == 0);
        if lacks_verdicts && known.is_none() {
            slice.state.write().mark_drops(id, &[]);
        }
        !lacks_verdicts
    }

    /// Marks a frame that an earlier process has committed.
    fn mark_drops(&self, id: FrameId, frame: &Frame) {
        let is_unmarked = |slice: &Arc<Slice>| slice.state.read().concerns_drops(id).is_none();
        if let Some(slice) = self.slice_of(id).filter(is_unmarked)
            && let Ok(verdicts) = frame.verdict_keys()
        {
            slice.state.write().mark_drops(id, &verdicts);
        }
    }
}

impl Walk<'_> {
    /// The last frame that was returned or skipped.
    #[must_use]
    pub fn position(&self) -> Option<FrameId> {
        self.after
    }

    /// Makes a new walk continue at the [position](Self::position) of an earlier one.
    #[must_use]
    pub fn continuing(self, after: Option<FrameId>) -> Self {
        Self { after, ..self }
    }

    /// From now on, skips the frames that are known to drop no trace with such a start.
    pub fn narrow_to(&mut self, dropped_starts: RangeInclusive<UnixNanos>) {
        self.dropped_starts = Some(dropped_starts);
    }

    fn is_outside(&self, id: FrameId) -> bool {
        self.dropped_starts.as_ref().is_some_and(|starts| {
            let slice = self.journal.slice_of(id);
            slice.is_some_and(|slice| slice.state.read().lacks_drops(id, starts))
        })
    }

    /// Restricts the walk to every `of`-th frame, starting with number `number` (from 0), so that `of` parallel walks
    /// read all frames together. Nothing may be trimmed meanwhile.
    #[must_use]
    pub fn share(self, number: usize, of: usize) -> Self {
        Self {
            skip: number,
            stride: of.max(1),
            ..self
        }
    }

    fn next_id(&mut self) -> Option<FrameId> {
        if let Some(id) = self.ahead.next() {
            return Some(id);
        }
        let ahead = if self.newest_first {
            self.journal.frames_before(self.after)
        } else {
            self.journal.frames_after(self.after)
        };
        self.ahead = ahead.into_iter();
        self.ahead.next()
    }
}

impl Iterator for Walk<'_> {
    type Item = Result<(FrameId, Arc<Frame>), JournalError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let id = self.next_id()?;
            self.after = Some(id);
            if self.is_outside(id) || !self.journal.may_hold(id, self.wanted) {
                continue;
            }
            if self.skip > 0 {
                self.skip -= 1;
                continue;
            }
            self.skip = self.stride - 1;
            let read = self.journal.read(id, Vec::new());
            if let (Wanted::Drops, Ok(frame)) = (self.wanted, &read) {
                self.journal.mark_drops(id, frame);
            }
            match read {
                // Trimmed during the walk, so it is no longer needed.
                Err(JournalError::Gone { .. }) if self.stride == 1 => {}
                read => return Some(read.map(|frame| (id, Arc::new(frame)))),
            }
        }
    }
}
