//! Decides when a copy may have all kept traces written to pages.
//!
//! A late span of a trace from an earlier term needs a recall once that trace has left memory, and a recall decodes a
//! page on each holder. A flush just after shards have moved would cause one for nearly every late span.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::COPY_FLUSH_DELAY_MS;

/// The newest epoch in which a copy has asked for a flush, and when it first did.
#[derive(Default)]
pub(super) struct FlushDelay(Option<(u64, Instant)>);

impl FlushDelay {
    /// Whether the shard map has stayed the same for so long that few late spans of earlier terms are still to come.
    pub(super) fn has_passed(&mut self, epoch: u64) -> bool {
        self.0.take_if(|(known, _)| *known < epoch);
        let (_, since) = self.0.get_or_insert_with(|| (epoch, Instant::now()));
        since.elapsed() >= Duration::from_millis(COPY_FLUSH_DELAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_change_of_the_shard_map_begins_the_delay_again() {
        let (mut delay, half) = (FlushDelay::default(), COPY_FLUSH_DELAY_MS / 2);
        // The fourth request has read the state before the third.
        let asked = [(7, false), (7, false), (9, false), (7, false), (9, true)];
        for (step, (epoch, expected)) in asked.into_iter().enumerate() {
            assert_eq!(delay.has_passed(epoch), expected, "step {step}");
            tokio::time::advance(Duration::from_millis(half)).await;
        }
    }
}
