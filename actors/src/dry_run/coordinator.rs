//! Leads the nodes through a dry run, and merges their sums.

use std::collections::BTreeMap;
use std::time::Duration;

use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::PortFuture;
use spandrel_model::ids::UnixNanos;
use spandrel_model::limits::MAX_LOST_OPERATIONS;
use spandrel_model::policy::dry_run::{DryRunAnswer, DryRunRequest, DryRuns, LostOperation};
use spandrel_model::search::Receipt;
use spandrel_runtime::wire;
use spandrel_runtime::wire::dry_run_call::Body as Call;
use spandrel_runtime::wire::dry_run_reply::Body as Reply;

use super::message::decode_sums;
use super::parts::{Part, Parts, Peers};
use crate::limits::{
    DRY_RUN_SETTLE_MS, DRY_RUN_TIMEOUT_MS, DRY_RUN_UNDECIDED_PERCENT, MAX_DRY_RUN_OPERATION_KEYS,
};

/// The port for dry runs of a node.
pub(crate) struct DryRunPort(pub(crate) Peers);

impl DryRuns for DryRunPort {
    fn run<'a>(
        &'a self,
        request: DryRunRequest,
        progress: &'a (dyn Fn(f64) + Send + Sync),
    ) -> PortFuture<'a, DryRunAnswer> {
        Box::pin(async move {
            let limit = Duration::from_millis(DRY_RUN_TIMEOUT_MS);
            let answer = tokio::time::timeout(limit, run(&self.0, request, progress)).await;
            answer.unwrap_or_else(|_| {
            let message = format!(
                "the dry run has not ended within {} s: ask for a shorter period, or try again when the cluster is less busy",
                limit.as_secs()
            );
            Err(PortError::new(ErrorClass::Timeout, "timeout", message))
        })
        })
    }
}

async fn run(
    peers: &Peers,
    request: DryRunRequest,
    progress: &(dyn Fn(f64) + Send + Sync),
) -> Result<DryRunAnswer, PortError> {
    let now = peers.shared.env.now();
    // The window ends where both policies have had the time to decide.
    let in_force = peers
        .shared
        .settings
        .load()
        .current()
        .set()
        .decision_idle_ms();
    let settling = (request.idle_ms.max(in_force) + DRY_RUN_SETTLE_MS) * UnixNanos::PER_MILLI;
    let last = u64::try_from(request.last.as_nanos()).unwrap_or(u64::MAX);
    let wanted = now.minus(settling).minus(last);

    let mut parts = Parts::new(peers);
    let from = plan(&mut parts, &request).await?.max(wanted).min(now);
    let (until, is_cut) = replay(&mut parts, &request, (from, now), progress).await?;
    let to = until.minus(settling).max(from);
    if is_cut && to == from {
        let message = "a node has too little memory to replay its traffic until the first traces are decided: raise its --memory, or shorten `decision.idle`";
        return Err(PortError::new(
            ErrorClass::Invalid,
            "too_much_traffic",
            message,
        ));
    }
    let mut answer = merge(&mut parts, from, to).await?;
    // Traces without a root wait for `max_age`.
    let max_age = peers
        .shared
        .settings
        .load()
        .current()
        .set()
        .decision_max_age_ms();
    let decided = until.minus((max_age + DRY_RUN_SETTLE_MS) * UnixNanos::PER_MILLI);
    let tolerated = answer.sums.traces.saturating_mul(DRY_RUN_UNDECIDED_PERCENT) / 100;
    if answer.sums.undecided > tolerated && from < decided && decided < to {
        answer = merge(&mut parts, from, decided).await?;
    }
    (answer.begins_late, answer.ends_early) = (from > wanted, is_cut);
    progress(1.0);
    Ok(answer)
}

/// The instant since which all journals are complete.
async fn plan(parts: &mut Parts, request: &DryRunRequest) -> Result<UnixNanos, PortError> {
    let call = |part: &Part| {
        Call::Plan(wire::DryRunPlan {
            tenant: request.tenant.to_string(),
            shards: part.shard_numbers(),
        })
    };
    let read = |reply| match reply {
        Reply::Since(since) => Some(UnixNanos(since)),
        _ => None,
    };
    let since = parts.ask(call, read).await?;
    Ok(since.into_values().max().unwrap_or_default())
}

/// Waits for the replays. Returns the instant that all have reached, and whether one has stopped at a limit.
async fn replay(
    parts: &mut Parts,
    request: &DryRunRequest,
    (from, until): (UnixNanos, UnixNanos),
    progress: &(dyn Fn(f64) + Send + Sync),
) -> Result<(UnixNanos, bool), PortError> {
    let start = |part: &Part| {
        Call::Start(wire::DryRunStart {
            tenant: request.tenant.to_string(),
            shards: part.shard_numbers(),
            may_read_all: request.may_read_all,
            yaml: request.yaml.clone(),
            from: from.0,
            until: until.0,
        })
    };
    let read = |reply| match reply {
        Reply::Progress(done) if (0.0..=1.0).contains(&done) => Some((done, None)),
        Reply::Replayed(replayed) => Some((1.0, Some(replayed))),
        _ => None,
    };
    let mut states = parts.ask(start, read).await?;
    loop {
        progress(states.values().map(|(done, _)| *done).fold(1.0, f64::min));
        let ended: Option<Vec<_>> = states.values().map(|(_, ended)| *ended).collect();
        if let Some(ended) = ended {
            let reached = ended.iter().map(|it| UnixNanos(it.until));
            let is_cut = ended.iter().any(|it| it.is_cut);
            return Ok((reached.fold(until, UnixNanos::min), is_cut));
        }
        // Nodes that have ended are asked too, so that they keep their results.
        let poll = |_: &Part| Call::Poll(wire::DryRunPoll {});
        states = parts.ask(poll, read).await?;
    }
}

async fn merge(
    parts: &mut Parts,
    from: UnixNanos,
    to: UnixNanos,
) -> Result<DryRunAnswer, PortError> {
    let report = |_: &Part| Call::Report(wire::DryRunReport { to: to.0 });
    let read = |reply| match reply {
        Reply::Sums(sums) => Some(sums),
        _ => None,
    };
    let mut sums = parts.ask(report, read).await?;
    let lost_operations = lost_operations(parts, candidates(sums.values())).await?;
    sums.retain(|node, _| parts.has(*node));
    let mut answer = DryRunAnswer {
        lost_operations,
        receipt: Receipt {
            // The index is not read.
            index_watermark: UnixNanos(0),
            ..Receipt::empty(from, to)
        },
        ..DryRunAnswer::default()
    };
    let receipt = &mut answer.receipt;
    for (node, sums) in sums {
        answer.sums.add(&decode_sums(&sums));
        receipt.inspected_spans = receipt.inspected_spans.saturating_add(sums.inspected_spans);
        receipt.inspected_bytes = receipt.inspected_bytes.saturating_add(sums.inspected_bytes);
        if sums.lacks_frames {
            parts.leave_out(
                node,
                "a part of its journal is damaged, or was deleted meanwhile",
            );
        }
    }
    receipt.missing = parts.missing(from, to);
    Ok(answer)
}

/// The operations that some node would lose, as many as a call takes. Each node lists its rarest ones first.
fn candidates<'a>(sums: impl Iterator<Item = &'a wire::DryRunSums>) -> Vec<u64> {
    let ranked = sums.flat_map(|sums| sums.lost_operations.iter().copied().enumerate());
    let mut ranked: Vec<(usize, u64)> = ranked.collect();
    ranked.sort_unstable();
    let rarest = ranked.into_iter().take(MAX_DRY_RUN_OPERATION_KEYS);
    let mut keys: Vec<u64> = rarest.map(|(_, key)| key).collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// The rarest of these operations of which no node would keep a trace.
async fn lost_operations(
    parts: &mut Parts,
    candidates: Vec<u64>,
) -> Result<Vec<LostOperation>, PortError> {
    let mut lost = lost_everywhere(parts, candidates, false).await?;
    lost.sort_unstable_by_key(|operation| (operation.current, operation.key));
    let rarest = lost.iter().take(MAX_LOST_OPERATIONS).map(|it| it.key);
    let named = lost_everywhere(parts, rarest.collect(), true).await?;
    let named = named.into_iter().map(|operation| LostOperation {
        traces: operation.current,
        service: operation.service,
        operation: operation.name,
    });
    let mut named: Vec<LostOperation> = named.collect();
    named.sort_unstable();
    Ok(named)
}

async fn lost_everywhere(
    parts: &mut Parts,
    keys: Vec<u64>,
    with_names: bool,
) -> Result<Vec<wire::DryRunOperation>, PortError> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let asked = wire::DryRunOperations { keys, with_names };
    let read = |reply| match reply {
        Reply::Operations(list) => Some(list.operations),
        _ => None,
    };
    let lists = parts.ask(|_| Call::Operations(asked.clone()), read).await?;
    let mut sums: BTreeMap<u64, wire::DryRunOperation> = BTreeMap::new();
    for operation in lists.into_values().flatten() {
        let (current, tried) = (operation.current, operation.tried);
        let add = |sum: &mut wire::DryRunOperation| {
            sum.current = sum.current.saturating_add(current);
            sum.tried = sum.tried.saturating_add(tried);
        };
        sums.entry(operation.key)
            .and_modify(add)
            .or_insert(operation);
    }
    Ok(sums.into_values().filter(|sum| sum.tried == 0).collect())
}
