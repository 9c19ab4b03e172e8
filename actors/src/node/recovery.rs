//! The result of a node's recovery.

use std::collections::BTreeMap;

use spandrel_storage::journal::{Corruption, FrameId};

/// For the start banner and the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recovery {
    /// Whether the directory was new.
    pub created: bool,
    /// Replayed frames.
    pub frames: u64,
    /// Spans of traces that are open or wait for a page.
    pub spans: u64,
    /// Damaged frames of the journal; their records are lost.
    pub lost_frames: u64,
    /// Slices of the journal without a readable frame.
    pub lost_slices: u64,
}

/// Logs each loss of the journal once, and returns the numbers of lost frames and slices. A damaged frame may be found
/// twice: when the journal is opened, and when it is replayed.
pub(crate) fn report_damage(
    opening: Vec<Corruption>,
    mut frames: BTreeMap<FrameId, Corruption>,
) -> (u64, u64) {
    let mut lost_slices = 0;
    for corruption in opening {
        match corruption.frame {
            Some(frame) => {
                frames.insert(frame, corruption);
            }
            None => {
                tracing::error!(%corruption, lost = ?corruption.lost, "the journal lost a file");
                // The checkpoint file (slice 0) is rebuilt from the slices.
                lost_slices += u64::from(corruption.slice > 0);
            }
        }
    }
    for corruption in frames.values() {
        tracing::error!(%corruption, lost = ?corruption.lost, "the journal lost a frame");
    }
    (frames.len() as u64, lost_slices)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The same damaged frame, found twice, is one loss.
    #[test]
    fn each_loss_is_counted_once() {
        let loss = |slice, frame: Option<u64>| Corruption {
            slice,
            frame: frame.map(FrameId),
            lost: Vec::new(),
            reason: "rot".to_owned(),
        };
        let checkpoints = loss(0, None);
        let opening = vec![loss(1, Some(7)), loss(2, None), checkpoints];
        let replayed = [7, 8].map(|frame| (FrameId(frame), loss(1, Some(frame))));

        assert_eq!(report_damage(opening, BTreeMap::from(replayed)), (2, 1));
    }
}
