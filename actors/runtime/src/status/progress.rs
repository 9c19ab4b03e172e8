//! Estimates how far a copy of stored data is, and how long it will take.

use spandrel_model::cluster::Copying;
use tokio::time::Instant;

use crate::limits::ESTIMATE_AFTER_MS;

/// Its unit is the record of holders for a repair, the byte for a move, and the shard for a history.
#[derive(Debug)]
pub struct Progress {
    pub is_move: bool,
    began: Instant,
    pub copied_bytes: u64,
    pub done: u64,
    /// It includes the copies that are running.
    pub left: u64,
}

impl Progress {
    pub fn new(is_move: bool) -> Self {
        Self {
            is_move,
            began: Instant::now(),
            copied_bytes: 0,
            done: 0,
            left: 0,
        }
    }

    /// A share of some work, 0 to 1.
    #[allow(clippy::cast_precision_loss)] // an estimate for people
    pub fn share(done: u64, all: u64) -> f64 {
        (done as f64 / all.max(1) as f64).min(1.0)
    }

    /// `running` has the weight of each running copy, and the share of it that is done.
    #[allow(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss
    )] // an estimate for people
    pub fn shown(&self, running: impl Iterator<Item = (u64, f64)>) -> Copying {
        let begun: f64 = running.map(|(weight, share)| weight as f64 * share).sum();
        let (done, left) = (self.done as f64 + begun, self.left as f64 - begun);
        let elapsed = self.began.elapsed();
        let is_known = done > 0.0 && elapsed.as_millis() >= ESTIMATE_AFTER_MS.into();
        Copying {
            is_move: self.is_move,
            copied_bytes: self.copied_bytes,
            percent: (100.0 * done / (done + left).max(1.0)).min(99.0) as u8,
            seconds_left: is_known.then(|| (elapsed.as_secs_f64() * left / done).ceil() as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_left_follows_from_the_pace_so_far() {
        let mut progress = Progress::new(false);
        progress.left = 400;
        assert_eq!(progress.shown([(100, 0.5)].into_iter()).seconds_left, None);
        tokio::time::advance(Duration::from_secs(60)).await;
        (progress.done, progress.left) = (50, 350);
        let shown = progress.shown([(100, 0.5)].into_iter());
        assert_eq!((shown.percent, shown.seconds_left), (25, Some(180)));
    }
}
