//! Searches blocks and archives for traces that new spans may continue. Their decisions wait for that, but
//! acknowledgements do not. The entries stay meanwhile, and so does their credit.

use std::cell::LazyCell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ractor::ActorRef;
use spandrel_assembler::{EarlierPart, KeptTrace, Step};
use spandrel_model::ids::{ShardId, TenantId, TraceId, UnixNanos};
use spandrel_runtime::{AssemblerMessage, Shared, StoredTraces};
use tokio::sync::oneshot;

use super::AssemblerState;
use crate::limits::{CHECK_TRIES, RECORD_VERDICTS, UNREADABLE_PAUSE_MS};

type Trace = (TenantId, TraceId);
type Checked = Vec<(TenantId, TraceId, EarlierPart)>;

/// The searches of one shard. At most one batch is running.
#[derive(Default)]
pub(super) struct Checks {
    waiting: VecDeque<Trace>,
    is_running: bool,
    /// The queries that wait, each with the number of searches that have yet to end before it.
    queries: Vec<(usize, oneshot::Sender<()>)>,
    /// The searches that have not ended.
    open: usize,
}

impl Checks {
    fn add(&mut self, traces: Vec<Trace>) {
        self.open += traces.len();
        self.waiting.extend(traces);
    }
}

impl AssemblerState {
    /// Begins the next batch.
    pub(super) fn check_traces(&mut self, myself: &ActorRef<AssemblerMessage>) {
        let checks = &mut self.checks;
        checks.add(self.state.take_unchecked());
        let is_due = !checks.is_running && !checks.waiting.is_empty();
        let Some(cluster) = self.connections.cluster.get().filter(|_| is_due).cloned() else {
            return;
        };
        let batch = checks
            .waiting
            .drain(..checks.waiting.len().min(RECORD_VERDICTS))
            .collect();
        if checks.waiting.is_empty() {
            checks.waiting = VecDeque::new();
        }
        checks.is_running = true;
        let (shared, shard, myself) = (Arc::clone(&self.shared), self.shard, myself.clone());
        self.shared.spawn_job("assembler", async move {
            let checked = check(&shared, &*cluster, shard, batch).await;
            let _ = myself.cast(AssemblerMessage::Checked(checked));
        });
    }

    /// Marks a trace that seems late as continued when its page must be written before a lookup has answered, and other nodes
    /// may have hours that this node lacks. The pager decides that for a trace without a summary, which stays unchecked.
    pub(super) fn assume_earlier_parts<'a>(&self, taken: impl Iterator<Item = &'a mut KeptTrace>) {
        let cluster = self.connections.cluster.get();
        let lacks_hours = LazyCell::new(|| {
            cluster.is_none_or(|cluster| cluster.last_lacking_hour(self.shard).is_some())
        });
        let may_continue = self.shared.storage.may_continue();
        for kept in taken.filter(|kept| kept.is_unchecked) {
            kept.is_unchecked = kept.summary.as_ref().is_none_or(&may_continue) && *lacks_hours;
            kept.has_earlier |= kept.is_unchecked && kept.summary.is_some();
        }
    }

    /// Responds when the searches have ended that a query over a range depends on, and drops the reply if one fails.
    pub(super) fn check_now(
        &mut self,
        tenant: &TenantId,
        range: (UnixNanos, UnixNanos),
        reply: oneshot::Sender<()>,
        step: &Step<'_>,
    ) {
        let is_waiting = self.state.check_now(tenant, range, step);
        self.checks.add(self.state.take_unchecked());
        if is_waiting && self.checks.open > 0 {
            self.checks.queries.push((self.checks.open, reply));
        } else {
            let _ = reply.send(());
        }
    }

    pub(super) fn checked(&mut self, checked: Checked, step: &Step<'_>) {
        let checks = &mut self.checks;
        (checks.is_running, checks.open) = (false, checks.open.saturating_sub(checked.len()));
        if checked
            .iter()
            .any(|(.., earlier)| *earlier == EarlierPart::Unknown)
        {
            checks.queries.clear();
        }
        let has_ended = |(before, _): &mut (usize, _)| {
            *before = before.saturating_sub(checked.len());
            *before == 0
        };
        for (_, reply) in checks.queries.extract_if(.., has_ended) {
            let _ = reply.send(());
        }
        for (tenant, trace_id, earlier) in checked {
            self.state
                .checked(&tenant, trace_id, earlier, step, &mut self.effects);
        }
    }
}

/// Looks the traces up. Those without an answer are tried again for some seconds, unless memory is short.
async fn check(
    shared: &Shared,
    cluster: &dyn StoredTraces,
    shard: ShardId,
    mut open: Vec<Trace>,
) -> Checked {
    open.sort_by(|one, other| one.0.cmp(&other.0));
    let mut checked = Vec::with_capacity(open.len());
    for attempt in 1..=CHECK_TRIES {
        let parts = earlier_parts(cluster, shard, &open).await;
        let is_last = attempt == CHECK_TRIES || shared.pressure.level() >= 2;
        for ((tenant, trace_id), earlier) in std::mem::take(&mut open).into_iter().zip(parts) {
            if earlier == EarlierPart::Unknown && !is_last {
                open.push((tenant, trace_id));
            } else {
                checked.push((tenant, trace_id, earlier));
            }
        }
        if open.is_empty() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(UNREADABLE_PAUSE_MS)).await;
    }
    checked
}

/// The result for each trace. They are sorted by their tenants.
pub(super) async fn earlier_parts(
    cluster: &dyn StoredTraces,
    shard: ShardId,
    traces: &[Trace],
) -> Vec<EarlierPart> {
    let mut parts = Vec::with_capacity(traces.len());
    for of_tenant in traces.chunk_by(|one, other| one.0 == other.0) {
        let ids = Vec::from_iter(of_tenant.iter().map(|(_, id)| *id));
        parts.extend(cluster.earlier_parts(&of_tenant[0].0, shard, &ids).await);
    }
    parts
}
