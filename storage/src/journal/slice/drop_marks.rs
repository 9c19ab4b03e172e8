//! Remembers which frames of a slice concern dropped traces, so that a query for these reads no others.

use std::ops::RangeInclusive;

use spandrel_model::ids::UnixNanos;

use crate::journal::frame::encoded::VerdictKey;
use crate::journal::record::FrameId;
use crate::journal::slice::State;

/// Frames that share a range of starts.
const STRETCH_FRAMES: usize = 16;

/// Two bytes for each frame. Marks are not stored: after a start, the first walk over a frame sets its mark again.
#[derive(Debug, Default)]
pub(crate) struct DropMarks {
    frames: Vec<Option<bool>>,
    /// For each stretch, the earliest and the latest start of a trace that its marked frames drop.
    starts: Vec<(UnixNanos, UnixNanos)>,
}

impl State {
    /// Whether a frame has a drop, or a verdict that may replace one; `None` if that is not known yet.
    pub(crate) fn concerns_drops(&self, id: FrameId) -> Option<bool> {
        *self.drop_marks.frames.get(self.number_of(id)?)?
    }

    /// Whether a frame is known to drop no trace with such a start.
    pub(crate) fn lacks_drops(&self, id: FrameId, starts: &RangeInclusive<UnixNanos>) -> bool {
        let number = self.concerns_drops(id).and(self.number_of(id));
        let known = number.and_then(|number| self.drop_marks.starts.get(number / STRETCH_FRAMES));
        known.is_some_and(|(first, last)| {
            first > starts.end() || last < starts.start() || first > last
        })
    }

    /// Marks a frame by all its verdicts.
    pub(crate) fn mark_drops(&mut self, id: FrameId, verdicts: &[VerdictKey]) {
        if let Some(number) = self.number_of(id) {
            let DropMarks { frames, starts } = &mut self.drop_marks;
            frames.resize(frames.len().max(number + 1), None);
            let no_start = (UnixNanos(u64::MAX), UnixNanos(0));
            starts.resize(frames.len().div_ceil(STRETCH_FRAMES), no_start);
            if let Some(mark) = frames.get_mut(number) {
                *mark = Some(verdicts.iter().any(|key| key.concerns_drop));
            }
            if let Some((first, last)) = starts.get_mut(number / STRETCH_FRAMES) {
                for start in verdicts.iter().filter_map(|key| key.dropped_start) {
                    (*first, *last) = (start.min(*first), start.max(*last));
                }
            }
        }
    }

    fn number_of(&self, id: FrameId) -> Option<usize> {
        let number = self.contains(id.0).then(|| id.0 - self.first_sequence)?;
        usize::try_from(number).ok()
    }
}
