//! Recent verdicts for replicas that have just joined, so that late spans follow the verdict of their trace on every
//! node.
//!
//! They are those in the newest 256 MiB of the journal and at least of the last two minutes; an hour at full load would
//! be 45 million. An older trace is looked up in blocks, archives and other journals before its late spans are dropped. Shards
//! that resync at the same time share one walk through the journal, because its frames hold records of all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_assembler::limits::REPEATED_VERDICTS_MS;
use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::VerdictRecord;
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::journal::{Frame, FrameId, Journal, SliceInfo};
use tokio::sync::oneshot;

use crate::limits::REPEATED_JOURNAL_BYTES;

/// A trace id with its tenant.
pub(super) type TraceKey = (TenantId, TraceId);

type Answer = Result<Vec<VerdictRecord>, String>;

/// The shards that wait for a walk through the journal.
#[derive(Default)]
pub(crate) struct RecentVerdicts {
    asked: Mutex<Vec<WaitingShard>>,
    /// Locked during a walk, which serves all shards that wait when it starts.
    walking: tokio::sync::Mutex<()>,
}

struct WaitingShard {
    shard: ShardId,
    held: BTreeSet<TraceKey>,
    reply: oneshot::Sender<Answer>,
}

impl RecentVerdicts {
    /// Walks for all waiting shards, or waits for another call that does.
    async fn ask<Walk>(
        &self,
        shard: ShardId,
        held: BTreeSet<TraceKey>,
        walk: impl FnOnce(Vec<WaitingShard>) -> Walk,
    ) -> Answer
    where
        Walk: Future<Output = ()>,
    {
        let (reply, mut answer) = oneshot::channel();
        self.asked.lock().push(WaitingShard { shard, held, reply });
        {
            let _alone = self.walking.lock().await;
            // The previous walk may have served this shard too.
            if let Ok(answer) = answer.try_recv() {
                return answer;
            }
            let asked = std::mem::take(&mut *self.asked.lock());
            walk(asked).await;
        }
        answer
            .await
            .map_err(|_| "the node is stopping".to_owned())?
    }
}

/// The newest verdict about each recently decided trace of a shard, except those in `held`. Late spans are mostly of
/// these traces, and a replica without their verdicts would decide them again when it becomes primary.
pub(super) async fn recent_verdicts(
    lately: &RecentVerdicts,
    shared: &Arc<Shared>,
    shard: ShardId,
    held: BTreeSet<TraceKey>,
) -> Answer {
    let walk = |asked| async {
        let walker = Arc::clone(shared);
        let walk = move || walk(&walker, asked);
        shared.block(Stage::Frame, walk).await;
    };
    lately.ask(shard, held, walk).await
}

/// The verdicts of a shard, or why they could not be read.
type Found = Result<Search, String>;

/// The search for the verdicts of one shard.
struct Search {
    /// The first record to read.
    first: Lsn,
    newest: BTreeMap<TraceKey, VerdictRecord>,
}

/// Walks once for all waiting shards and answers each.
fn walk(shared: &Shared, asked: Vec<WaitingShard>) {
    let shards = asked.iter().map(|asked| asked.shard).collect();
    let found = search(shared, shards);
    for WaitingShard { shard, held, reply } in asked {
        // Every waiting shard was searched.
        let answer = found[&shard].as_ref().map_err(Clone::clone).map(|search| {
            let newest = search.newest.iter();
            let unknown = newest.filter(|(owned, _)| !held.contains(owned));
            unknown.map(|(_, verdict)| verdict.clone()).collect()
        });
        let _ = reply.send(answer);
    }
}

fn search(shared: &Shared, shards: BTreeSet<ShardId>) -> BTreeMap<ShardId, Found> {
    let journal = &shared.storage.journal;
    let slices = journal.slices();
    let mut start: Option<FrameId> = None;
    let mut begin = |shard| -> Found {
        let first = first_repeated(shared, &slices, shard);
        let located = journal.locate_from(shard, first);
        if let Some((_, id)) = located.map_err(|error| error.to_string())? {
            start = Some(start.map_or(id, |start| start.min(id)));
        }
        Ok(Search {
            first,
            newest: BTreeMap::new(),
        })
    };
    let begun = shards.into_iter().map(|shard| (shard, begin(shard)));
    let mut found: BTreeMap<ShardId, Found> = begun.collect();
    if let Some(start) = start {
        let before = FrameId(start.0.saturating_sub(1));
        // Frames that cannot be read are reported elsewhere.
        let frames = journal.walk_verdicts(Some(before)).filter_map(Result::ok);
        frames.for_each(|(_, frame)| add_verdicts(journal, &frame, &mut found));
    }
    found
}

/// Adds verdicts of a frame that are newer than the known ones.
fn add_verdicts(journal: &Journal, frame: &Frame, found: &mut BTreeMap<ShardId, Found>) {
    for (number, head) in frame.records().iter().enumerate() {
        if !head.kind.is_verdicts() {
            continue;
        }
        let Some(of_shard) = found.get_mut(&head.shard) else {
            continue;
        };
        let Ok(search) = of_shard else { continue };
        if head.lsn < search.first || journal.is_discarded(head.shard, head.lsn) {
            continue;
        }
        match frame.verdicts(number) {
            Ok(verdicts) => search.take(verdicts),
            Err(error) => *of_shard = Err(error.to_string()),
        }
    }
}

impl Search {
    fn take(&mut self, verdicts: Vec<VerdictRecord>) {
        for verdict in verdicts {
            let owned = (verdict.tenant.clone(), verdict.trace_id);
            let known = self.newest.get(&owned);
            if known.is_none_or(|known| known.input_lsn <= verdict.input_lsn) {
                self.newest.insert(owned, verdict);
            }
        }
    }
}

/// The first record of a shard whose verdicts are repeated: those in the newest [`REPEATED_JOURNAL_BYTES`] of the
/// journal, or less on a node with less memory, and at least those of the last [`REPEATED_VERDICTS_MS`].
pub(super) fn first_repeated(shared: &Shared, slices: &[SliceInfo], shard: ShardId) -> Lsn {
    let most = REPEATED_JOURNAL_BYTES.min(shared.pool.capacity());
    let since = shared
        .env
        .now()
        .minus(REPEATED_VERDICTS_MS * UnixNanos::PER_MILLI);
    let mut bytes = 0;
    let recent = slices.iter().rev().take_while(|slice| {
        bytes += slice.allocated_bytes;
        bytes <= most || slice.last_commit >= Some(since)
    });
    let ranges = recent.flat_map(|slice| slice.shards.iter().filter(|range| range.shard == shard));
    ranges.map(|range| range.first).min().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// The first call walks for itself; the four that come meanwhile share one more walk.
    #[tokio::test]
    async fn calls_during_a_walk_share_the_next_one() {
        let (decided, walks) = (RecentVerdicts::default(), AtomicUsize::new(0));
        let walk = |asked: Vec<WaitingShard>| async {
            walks.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            for asked in asked {
                asked.reply.send(Ok(Vec::new())).unwrap();
            }
        };
        let ask = |shard| decided.ask(ShardId(shard), BTreeSet::new(), walk);
        let answers = tokio::join!(ask(0), ask(1), ask(2), ask(1), ask(3));
        let empty = Ok(Vec::new());
        assert_eq!(
            answers,
            (
                empty.clone(),
                empty.clone(),
                empty.clone(),
                empty.clone(),
                empty
            )
        );
        assert_eq!(walks.load(Ordering::Relaxed), 2);
        assert!(decided.asked.lock().is_empty());
    }
}
