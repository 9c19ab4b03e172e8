//! Decides how much of the index a census reads. Pure, so the same index gives the same sample.

#![allow(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss
)] // estimates

use crate::limits::{MAX_INDEX_THINNING, MIN_SURVEYED_MATCHES};

/// The progress of a walk over the parts of the index.
#[derive(Default)]
pub(super) struct IndexSample {
    /// The documents that it may read; `None` for all.
    allowed: Option<u64>,
    /// The documents of the parts so far.
    passed: f64,
    /// The documents of the parts that were skipped since the last read. The next part stands for them.
    skipped: f64,
    /// The estimated matches so far.
    pub(super) matches: f64,
}

/// How a part is read.
pub(super) struct Draw {
    pub(super) thinning: u32,
    /// The factor by which it stands for skipped parts too.
    pub(super) weight: f64,
}

impl IndexSample {
    pub(super) fn new(allowed: Option<u64>) -> Self {
        Self {
            allowed,
            ..Self::default()
        }
    }

    /// Decides on a part with so many documents, after which the open block has `in_block` and the older ones about
    /// `older`. `None` if it is skipped.
    pub(super) fn draw(&mut self, documents: u32, in_block: u64, older: u64) -> Option<Draw> {
        let (documents, counted) = (f64::from(documents), self.passed - self.skipped);
        self.passed += documents;
        let all = self.passed + (in_block + older) as f64;
        let needed = self
            .allowed
            .map_or(1.0, |allowed| (all / allowed as f64).ceil());
        // A sample says little about rare matches.
        let factor = needed.min(all * self.matches / counted.max(1.0) / MIN_SURVEYED_MATCHES);
        let weight = 1.0 + self.skipped / documents;
        let is_skipped = (weight + 1.0) * f64::from(MAX_INDEX_THINNING) <= factor
            && in_block as f64 >= documents;
        self.skipped = if is_skipped {
            self.skipped + documents
        } else {
            0.0
        };
        (!is_skipped).then_some(Draw {
            thinning: (factor as u32).clamp(1, MAX_INDEX_THINNING),
            weight,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The documents that are read of so many parts, and those that they stand for.
    fn walk(parts: u64, allowed: Option<u64>, matching: f64) -> (f64, f64) {
        let (mut sample, mut read) = (IndexSample::new(allowed), 0.0);
        for left in (0..parts).rev() {
            if let Some(draw) = sample.draw(50_000, left % 100 * 50_000, left / 100 * 5_000_000) {
                read += 50_000.0 / f64::from(draw.thinning);
                sample.matches += 50_000.0 * draw.weight * matching;
            }
        }
        (read, (sample.matches / matching).round())
    }

    #[test]
    fn a_sample_stands_for_all_and_does_not_grow_with_them() {
        for (parts, all) in [(100, 5e6), (1_000, 5e7), (30_000, 1.5e9)] {
            let (read, counted) = walk(parts, Some(2_000_000), 0.5);
            assert!((1e6..3e6).contains(&read), "{read}");
            assert_eq!(counted, all);
        }
    }

    #[test]
    fn few_documents_and_rare_matches_are_all_read() {
        for (allowed, matching) in [(None, 0.5), (Some(5_000_000), 0.5), (Some(1), 0.001)] {
            assert_eq!(walk(100, allowed, matching), (5e6, 5e6));
        }
    }
}
