//! Finds frames by the time of their commit, without reading them.

use std::sync::atomic::Ordering;

use spandrel_model::ids::{Bucket, UnixNanos};

use super::journal::Journal;
use super::record::{FrameId, LsnRange};

/// The name of an empty file, up to the number of a bucket.
pub(super) const LOSS_NOTE: &str = "lost-before-";

/// The row of a frame in the directory of its slice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrameOutline {
    /// When the frame was committed.
    pub committed_at: UnixNanos,
    /// The records of each shard, ordered by shard.
    pub shards: Vec<LsnRange>,
}

impl Journal {
    /// The outline of a frame; `None` when it was trimmed or its row cannot be read.
    #[must_use]
    pub fn outline(&self, id: FrameId) -> Option<FrameOutline> {
        let row = self.slice_of(id)?.frame_row(id).ok()?;
        Some(FrameOutline {
            committed_at: row.committed_at,
            shards: row.ranges,
        })
    }

    /// The first frame that was committed at `since` or later, and the newest frame; `None` when there is no such frame.
    /// A frame whose row cannot be read counts as a late one.
    #[must_use]
    pub fn frames_since(&self, since: UnixNanos) -> Option<(FrameId, FrameId)> {
        let slices = self.held_slices();
        let ranges = slices.iter().filter_map(|slice| {
            let state = slice.state.read();
            let last = state.last_sequence()?;
            Some((state.first_sequence, last, state.last_commit))
        });
        let ranges: Vec<(u64, u64, UnixNanos)> = ranges.collect();
        let &(mut first, mut last, _) = ranges.iter().find(|(.., newest)| *newest >= since)?;
        while first < last {
            let middle = first.midpoint(last);
            match self.outline(FrameId(middle)) {
                Some(frame) if frame.committed_at < since => first = middle + 1,
                _ => last = middle,
            }
        }
        Some((FrameId(first), FrameId(ranges.last()?.1)))
    }

    /// The frame that was committed last, if the journal has any.
    #[must_use]
    pub fn newest_frame(&self) -> Option<FrameId> {
        let slices = self.slices.read();
        let mut newest_first = slices.iter().rev();
        newest_first.find_map(|slice| slice.state.read().last_sequence().map(FrameId))
    }

    /// When this process opened the journal.
    #[must_use]
    pub fn opened_at(&self) -> UnixNanos {
        self.opened_at
    }

    /// Remembers, also beyond a restart, that the blocks before `end` may lack spans of lost records.
    ///
    /// # Errors
    /// When the note cannot be written. It then holds for this process only.
    pub fn note_loss(&self, end: Bucket) -> std::io::Result<()> {
        if self.lost_before.fetch_max(end.0, Ordering::Relaxed) >= end.0 {
            return Ok(());
        }
        self.disk
            .write_atomically(&self.dir.join(format!("{LOSS_NOTE}{}", end.0)), &[])
    }

    /// Whether other nodes may have spans of this bucket that this one has lost.
    #[must_use]
    pub fn has_lost_records(&self, bucket: Bucket) -> bool {
        bucket.0 < self.lost_before.load(Ordering::Relaxed)
    }

    /// The time since which the journal has all dropped traces of its shards; 0 if it has never been trimmed.
    #[must_use]
    pub fn dropped_since(&self) -> UnixNanos {
        let own = self.trimmed_before().min(self.complete_since());
        own.max(self.inherited_since())
    }

    /// An instant after which no committed frame was trimmed. Unlike [`Self::covered_since`], it includes a quiet time
    /// before the oldest frame, as far as this process has seen it.
    #[must_use]
    pub fn complete_since(&self) -> UnixNanos {
        match self.trimmed_until.load(Ordering::Relaxed) {
            0 => self.opened_at.min(self.covered_since()),
            until => UnixNanos(until),
        }
    }
}
