//! Looks up earlier verdicts about traces in the journal, in batches.
//!
//! A follower that catches up asks about every trace, because its journal is ahead of its assemblers. So the lookups
//! wait here and not in the pool of blocking threads, where the node's commits would wait behind them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ractor::ActorRef;
use spandrel_assembler::Step;
use spandrel_model::ids::{ShardId, TenantId, TraceId};
use spandrel_runtime::{AssemblerMessage, LookedUp, ShardRole, Shared};
use tokio::sync::Semaphore;

use super::AssemblerState;
use crate::limits::{LOOKUP_THREADS, LOOKUP_TRACES, UNREADABLE_PAUSE_MS};

type Trace = (TenantId, TraceId);

/// The turns of all shards of a node.
pub(super) struct LookupThreads(Semaphore);

impl Default for LookupThreads {
    fn default() -> Self {
        Self(Semaphore::new(LOOKUP_THREADS))
    }
}

/// The lookups of one shard. At most one batch is running.
#[derive(Default)]
pub(super) struct Lookups {
    /// Traces that wait for one more message.
    deferred: Vec<Trace>,
    waiting: VecDeque<Trace>,
    is_running: bool,
    /// A tick has come, and not all traces were looked up since.
    pub(super) is_due: bool,
    /// The last batch could not read a verdict, and has logged that.
    is_failing: bool,
    /// The journal has inherited verdicts that the running batch may not see.
    is_outdated: bool,
}

impl Lookups {
    /// The traces that the next batch cannot take.
    pub(super) fn backlog(&self) -> usize {
        self.waiting.len().saturating_sub(LOOKUP_TRACES)
    }

    /// Has the running batch repeated, if there is one.
    pub(super) fn outdate(&mut self) {
        self.is_outdated = self.is_running;
    }

    /// Adds the traces of a message. With `defers`, they wait for the next one.
    fn add(&mut self, traces: &mut Vec<Trace>, defers: bool) {
        self.waiting.extend(self.deferred.drain(..));
        if defers {
            std::mem::swap(&mut self.deferred, traces);
        } else {
            self.waiting.extend(traces.drain(..));
        }
    }

    /// Begins a batch of the traces that still need an answer, unless one is running.
    fn begin(&mut self, is_needed: impl FnMut(&Trace) -> bool) -> Option<Vec<Trace>> {
        if self.is_running || self.waiting.is_empty() {
            return None;
        }
        let waiting = std::iter::from_fn(|| self.waiting.pop_front());
        let batch: Vec<Trace> = waiting.filter(is_needed).take(LOOKUP_TRACES).collect();
        if self.waiting.is_empty() {
            self.waiting.shrink_to(LOOKUP_TRACES);
        }
        self.is_running = !batch.is_empty();
        self.is_running.then_some(batch)
    }

    /// Ends the running batch. Unreadable traces are tried again after the others.
    fn end(&mut self, unreadable: Vec<Trace>) {
        self.is_running = false;
        self.is_failing = !unreadable.is_empty();
        self.waiting.extend(unreadable);
    }
}

impl AssemblerState {
    /// Begins the next batch. The assembler of a follower gets nearly all verdicts that its journal has a moment later.
    /// So a follower waits for one more message, and then asks only about traces that are still open.
    pub(super) fn look_up(&mut self, myself: &ActorRef<AssemblerMessage>) {
        let defers = self.role == ShardRole::Follower;
        self.lookups.add(&mut self.effects.confirm, defers);
        // Under pressure nearly every record has late spans. Traces that are looked up together share the decoding of their
        // verdicts, and the record of their next ones.
        let is_due = self.lookups.is_due || self.shared.pressure.level() < 2;
        self.lookups.is_due &= self.lookups.is_running || self.lookups.backlog() > 0;
        if !is_due {
            return;
        }
        let is_needed = |(tenant, trace_id): &Trace| self.state.is_unconfirmed(tenant, *trace_id);
        let Some(batch) = self.lookups.begin(is_needed) else {
            return;
        };
        let (shared, connections) = (Arc::clone(&self.shared), Arc::clone(&self.connections));
        let (shard, logs, myself) = (self.shard, !self.lookups.is_failing, myself.clone());
        self.shared.spawn_job("assembler", async move {
            let turn = connections.lookup_threads.0.acquire().await;
            let stores = Arc::clone(&shared);
            let read = move || read(&stores, shard, batch, logs);
            let results = shared.env.block(read).await;
            drop(turn);
            if !results.unreadable.is_empty() {
                tokio::time::sleep(Duration::from_millis(UNREADABLE_PAUSE_MS)).await;
            }
            let _ = myself.cast(AssemblerMessage::LookedUp(Box::new(results)));
        });
    }

    pub(super) fn looked_up(&mut self, results: LookedUp, step: &Step<'_>) {
        self.lookups.end(results.unreadable);
        let is_outdated = std::mem::take(&mut self.lookups.is_outdated);
        for (tenant, trace_id, found) in results.answers {
            if is_outdated {
                self.lookups.waiting.push_back((tenant, trace_id));
                continue;
            }
            let node = self.shared.node.0;
            tracing::trace!(node, trace = %trace_id, ?found, "looked up an earlier verdict");
            self.state
                .confirm(&tenant, trace_id, found, step, &mut self.effects);
        }
    }
}

/// Reads the earlier verdicts. While the disk cannot be read, a trace waits: a new decision could drop it although it
/// was kept. A damaged verdict is lost.
fn read(shared: &Shared, shard: ShardId, mut batch: Vec<Trace>, logs: bool) -> LookedUp {
    let (storage, mut results) = (&shared.storage, LookedUp::default());
    batch.sort_by(|one, other| one.0.cmp(&other.0));
    let of_tenants = batch.chunk_by(|one, next| one.0 == next.0);
    let found = Vec::from_iter(of_tenants.flat_map(|traces| {
        let ids = traces.iter().map(|(_, id)| *id);
        storage.earlier_decisions((shard, &traces[0].0), ids, shared.env.now())
    }));
    for ((tenant, trace_id), found) in batch.into_iter().zip(found) {
        match found {
            Ok(found) => results.answers.push((tenant, trace_id, found)),
            Err(error) if error.is_damage => {
                tracing::error!(%error, trace = %trace_id, "verdict damaged, deciding the trace again");
                results.answers.push((tenant, trace_id, None));
            }
            Err(error) => {
                if logs && results.unreadable.is_empty() {
                    tracing::error!(%error, trace = %trace_id, "cannot read a verdict, its trace waits");
                }
                results.unreadable.push((tenant, trace_id));
            }
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traces(numbers: std::ops::Range<u128>) -> Vec<Trace> {
        let trace = |number: u128| (TenantId::default(), TraceId(number.to_be_bytes()));
        numbers.map(trace).collect()
    }

    #[test]
    fn a_flood_of_lookups_runs_one_batch_at_a_time() {
        let (mut lookups, size) = (Lookups::default(), LOOKUP_TRACES as u128);
        lookups.add(&mut traces(0..100 * size), false);
        assert_eq!(lookups.begin(|_| true), Some(traces(0..size)));
        assert_eq!(lookups.begin(|_| true), None);
        lookups.end(Vec::new());
        assert_eq!(lookups.begin(|_| true), Some(traces(size..2 * size)));
    }

    #[test]
    fn traces_that_were_decided_while_they_waited_are_not_looked_up() {
        let mut lookups = Lookups::default();
        lookups.add(&mut traces(0..1_000), true);
        assert_eq!(lookups.begin(|_| true), None);
        lookups.add(&mut Vec::new(), true);
        let open = traces(998..1_000);
        assert_eq!(lookups.begin(|it| open.contains(it)), Some(open.clone()));
    }

    #[test]
    fn an_unreadable_verdict_is_tried_again_after_the_others() {
        let mut lookups = Lookups::default();
        lookups.add(&mut traces(1..2), false);
        let failed = lookups.begin(|_| true).unwrap();
        lookups.add(&mut traces(0..1), false);
        lookups.end(failed);
        assert_eq!(lookups.begin(|_| true), Some(traces(0..2)));
    }
}
