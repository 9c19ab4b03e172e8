//! Remembers which frames of a slice concern dropped traces, so that a query for these reads no others.

use crate::journal::frame::encoded::VerdictKey;
use crate::journal::record::FrameId;
use crate::journal::slice::State;

/// A byte for each frame. Marks are not stored: after a start, the first walk over a frame sets its mark again.
#[derive(Debug, Default)]
pub(crate) struct DropMarks(Vec<Option<bool>>);

impl State {
    /// Whether a frame has a drop, or a verdict that may replace one; `None` if that is not known yet.
    pub(crate) fn concerns_drops(&self, id: FrameId) -> Option<bool> {
        *self.drop_marks.0.get(self.number_of(id)?)?
    }

    /// Marks a frame by all its verdicts.
    pub(crate) fn mark_drops(&mut self, id: FrameId, verdicts: &[VerdictKey]) {
        if let Some(number) = self.number_of(id) {
            let marks = &mut self.drop_marks.0;
            marks.resize(marks.len().max(number + 1), None);
            if let Some(mark) = marks.get_mut(number) {
                *mark = Some(verdicts.iter().any(|key| key.concerns_drop));
            }
        }
    }

    fn number_of(&self, id: FrameId) -> Option<usize> {
        let number = self.contains(id.0).then(|| id.0 - self.first_sequence)?;
        usize::try_from(number).ok()
    }
}
