//! Holds back the drops of spans that may continue a kept trace, until blocks and archives were searched for it.
//! Acknowledgements do not wait for that. The entries stay meanwhile, and so does their credit.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ractor::ActorRef;
use spandrel_assembler::{EarlierPart, Effects, ShardState, Step};
use spandrel_model::ids::{ShardId, UnixNanos};
use spandrel_model::verdict::VerdictRecord;
use spandrel_runtime::{AssemblerMessage, Shared, StoredTraces};

use super::AssemblerState;
use crate::limits::{HELD_DROP_TRIES, RECORD_VERDICTS, REPEATED_VERDICTS_MS, UNREADABLE_PAUSE_MS};

type Checked = Vec<(VerdictRecord, EarlierPart)>;

/// The held drops of one shard. At most one batch is being looked up.
#[derive(Default)]
pub(super) struct HeldDrops {
    waiting: VecDeque<VerdictRecord>,
    is_running: bool,
    /// The verdicts that the last batch has resulted in.
    settled: Effects,
}

impl HeldDrops {
    /// Takes the drops that need a lookup from verdicts that are about to be written, and adds those that have had it.
    pub(super) fn exchange(
        &mut self,
        verdicts: &mut Vec<VerdictRecord>,
        state: &ShardState,
        shared: &Shared,
    ) {
        if !verdicts.is_empty() {
            // A replica that has joined may know no older verdicts than those that were repeated for it.
            let repeated = REPEATED_VERDICTS_MS * UnixNanos::PER_MILLI;
            let covered = shared.storage.journal.covered_since();
            let known_since = |received: UnixNanos| received.minus(repeated).max(covered);
            let held = verdicts.extract_if(.., |record| state.may_continue(record, known_since));
            self.waiting.extend(held);
        }
        verdicts.append(&mut self.settled.verdicts);
    }

    /// Forgets the drops, because the next primary decides again.
    pub(super) fn clear(&mut self) {
        self.waiting = VecDeque::new();
    }
}

impl AssemblerState {
    /// Begins the next batch.
    pub(super) fn check_drops(&mut self, myself: &ActorRef<AssemblerMessage>) {
        let held = &mut self.held_drops;
        let is_due = !held.is_running && !held.waiting.is_empty();
        let Some(cluster) = self.connections.cluster.get().filter(|_| is_due).cloned() else {
            return;
        };
        let batch = held
            .waiting
            .drain(..held.waiting.len().min(RECORD_VERDICTS))
            .collect();
        if held.waiting.is_empty() {
            held.clear();
        }
        held.is_running = true;
        let (shared, shard, myself) = (Arc::clone(&self.shared), self.shard, myself.clone());
        self.shared.spawn_job("assembler", async move {
            let checked = check(&shared, &*cluster, shard, batch).await;
            let _ = myself.cast(AssemblerMessage::DropsChecked(checked));
        });
    }

    pub(super) fn drops_checked(&mut self, checked: Checked, step: &Step<'_>) {
        self.held_drops.is_running = false;
        for (drop, earlier) in checked {
            self.state
                .settle_drop(drop, earlier, step, &mut self.held_drops.settled);
        }
    }
}

/// Looks the traces up. Those without an answer are tried again for some seconds, unless memory is short.
async fn check(
    shared: &Shared,
    cluster: &dyn StoredTraces,
    shard: ShardId,
    mut open: Vec<VerdictRecord>,
) -> Checked {
    open.sort_by(|one, other| one.tenant.cmp(&other.tenant));
    let mut checked = Vec::with_capacity(open.len());
    for attempt in 1..=HELD_DROP_TRIES {
        let mut parts = Vec::with_capacity(open.len());
        for drops in open.chunk_by(|one, other| one.tenant == other.tenant) {
            let traces = Vec::from_iter(drops.iter().map(|drop| drop.trace_id));
            parts.extend(
                cluster
                    .earlier_parts(&drops[0].tenant, shard, &traces)
                    .await,
            );
        }
        let is_last = attempt == HELD_DROP_TRIES || shared.pressure.level() >= 2;
        for (drop, earlier) in std::mem::take(&mut open).into_iter().zip(parts) {
            if earlier == EarlierPart::Unknown && !is_last {
                open.push(drop);
            } else {
                checked.push((drop, earlier));
            }
        }
        if open.is_empty() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(UNREADABLE_PAUSE_MS)).await;
    }
    checked
}
