//! Measures for how long stored traces have waited for an index. It compares the blocks with the index from outside, so the
//! lag grows whatever holds the indexer up.
//!
//! The wait begins when this node first sees the data in a block, not at the time of its spans: copies of last week's
//! traces are not a week late.

use std::collections::{BTreeMap, VecDeque};

use spandrel_model::ids::UnixNanos;

use crate::limits::MAX_LAG_MARKS;

/// The progress of an index in one block, in summaries or pages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Progress {
    pub(crate) block_id: u64,
    pub(crate) stored: u64,
    pub(crate) indexed: u64,
}

/// A block was first seen with data up to `stored` at this time.
#[derive(Debug, Clone, Copy)]
struct Mark {
    stored: u64,
    seen_at: UnixNanos,
}

/// The lag of one index.
///
/// Invariant: only blocks with data that the index lacks have marks, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct IndexLag {
    marks: BTreeMap<u64, VecDeque<Mark>>,
}

impl IndexLag {
    /// Takes the progress in all blocks, and returns the longest wait in nanoseconds.
    pub(crate) fn update(&mut self, blocks: impl Iterator<Item = Progress>, now: UnixNanos) -> u64 {
        let mut before = std::mem::take(&mut self.marks);
        for block in blocks.filter(|block| block.indexed < block.stored) {
            let mut marks = before.remove(&block.block_id).unwrap_or_default();
            marks.retain(|mark| mark.stored > block.indexed);
            let is_full = marks.len() >= MAX_LAG_MARKS;
            match marks.back_mut() {
                // Without room, new data counts as being as old as the last mark.
                Some(last) if is_full || last.stored >= block.stored => last.stored = block.stored,
                _ => marks.push_back(Mark {
                    stored: block.stored,
                    seen_at: now,
                }),
            }
            self.marks.insert(block.block_id, marks);
        }
        let oldest = self.marks.values().filter_map(VecDeque::front);
        let waits = oldest.map(|mark| now.since(mark.seen_at));
        waits.max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(lag: &mut IndexLag, (indexed, stored): (u64, u64), now: u64) -> u64 {
        let progress = Progress {
            block_id: 1,
            stored,
            indexed,
        };
        lag.update([progress].into_iter(), UnixNanos(now))
    }

    #[test]
    fn an_index_that_keeps_up_has_a_short_lag_though_it_is_never_complete() {
        let mut lag = IndexLag::default();
        assert_eq!(update(&mut lag, (0, 1), 0), 0);
        for now in 1..100 {
            assert_eq!(update(&mut lag, (now - 1, now + 1), now), 1);
        }
        assert_eq!(update(&mut lag, (100, 100), 200), 0);
    }

    #[test]
    fn the_lag_of_a_stuck_index_grows_until_its_block_expires() {
        let mut lag = IndexLag::default();
        for now in 0..2 * MAX_LAG_MARKS as u64 {
            assert_eq!(update(&mut lag, (5, 6 + now), now), now);
        }
        assert_eq!(lag.marks[&1].len(), MAX_LAG_MARKS);
        assert_eq!(lag.update(std::iter::empty(), UnixNanos(u64::MAX)), 0);
        assert!(lag.marks.is_empty());
    }
}
