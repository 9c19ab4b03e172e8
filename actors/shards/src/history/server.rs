//! Gives the history of shards to other nodes. It keeps no state: each request names the frame at which it goes on.

use std::sync::Arc;

use spandrel_model::ids::{Lsn, ShardId};
use spandrel_runtime::{Shared, Stage, wire};
use spandrel_storage::journal::{FrameId, JournalError, LsnRange};

use crate::limits::{HISTORY_STEP_FRAMES, REPLICATE_MESSAGE_BYTES};

fn known_shard(shared: &Shared, number: u32) -> Option<ShardId> {
    let shard = u16::try_from(number).ok()?;
    (shard < shared.storage.router.shards()).then_some(ShardId(shard))
}

/// Selects the shards whose history this node has.
pub(crate) fn without_gap(shared: &Shared, mut asked: wire::ShardList) -> wire::ShardList {
    let has_history = |shard| shared.storage.checkpoints.gap(shard).is_none();
    asked
        .shards
        .retain(|shard| known_shard(shared, *shard).is_some_and(has_history));
    asked
}

/// Reads the next frames with the wanted records.
pub(crate) async fn export(
    shared: &Arc<Shared>,
    request: wire::History,
) -> Result<wire::HistoryAnswer, JournalError> {
    let checkpoints = &shared.storage.checkpoints;
    let served = request.gaps.iter().filter_map(|gap| {
        let shard = known_shard(shared, gap.shard)?;
        let last = Lsn(gap.last).min(checkpoints.committed(shard));
        let has_all = last.0 == gap.last && checkpoints.gap(shard).is_none();
        let first = Lsn(gap.first);
        (has_all || request.accepts_part).then_some(LsnRange { shard, first, last })
    });
    let served = Vec::from_iter(served);
    let node = Arc::clone(shared);
    let read = move || read(&node, &served, FrameId(request.after));
    shared.in_background(Stage::Copy, read).await
}

fn read(
    shared: &Shared,
    served: &[LsnRange],
    after: FrameId,
) -> Result<wire::HistoryAnswer, JournalError> {
    let journal = &shared.storage.journal;
    let (mut ids, frames_in_all) = journal.frames_to_export(served, after);
    let mut answer = wire::HistoryAnswer {
        shards: served.iter().map(|range| range.shard.0.into()).collect(),
        position: after.0,
        frames_in_all,
        ..wire::HistoryAnswer::default()
    };
    let mut bytes = 0;
    while answer.frames_read < HISTORY_STEP_FRAMES {
        let Some(id) = ids.next() else {
            answer.is_last = true;
            break;
        };
        if let Some(frame) = journal.export(id, served)? {
            bytes += frame.bytes.len();
            if bytes > REPLICATE_MESSAGE_BYTES && !answer.frames.is_empty() {
                break;
            }
            answer.frames.push(wire::HistoryFrame {
                committed_at: frame.committed_at.0,
                bytes: frame.bytes,
            });
        }
        answer.position = id.0;
        answer.frames_read += 1;
    }
    // Read last, because a trim may have taken frames that the copy had yet to reach.
    answer.complete_since = journal.dropped_since().0;
    Ok(answer)
}
