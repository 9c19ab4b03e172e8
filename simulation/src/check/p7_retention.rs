//! P7: a kept trace is not deleted before its retention has passed since the node received its first record (P1 checks
//! that), and it is gone one bucket and some seconds after the retention of its last record has passed. Tenants with
//! different retentions share blocks, which are written again without the expired ones.
//!
//! A leap of the clock pauses expiry, and every trace is there after its correction.
//!
//! Not verified: dropped traces, which last as long as their journal slice, clocks that are wrong by less than a leap, and
//! a node that was down when the time came.

use std::sync::Arc;

use spandrel_actors::Node;
use spandrel_model::ids::UnixNanos;
use spandrel_model::ports::Query;
use spandrel_model::search::TraceState;

use super::{Phase, Violation, check_all, observe, search_is_exact, violation};
use crate::limits::EXPIRY_SLACK_SECONDS;
use crate::model::TraceRecord;
use crate::plan::Plan;
use crate::world::World;

/// Until then a kept trace must be returned.
pub(crate) fn retained_until(plan: &Plan, trace: &TraceRecord) -> UnixNanos {
    let first = trace.first_sent_at.unwrap_or(UnixNanos(u64::MAX / 2));
    first.plus(plan.retention_of(&trace.tenant) * UnixNanos::PER_SECOND)
}

/// From then on no span of the trace may be served; `None` when no span was ever acknowledged.
pub(crate) fn gone_from(plan: &Plan, trace: &TraceRecord) -> Option<UnixNanos> {
    let acked = trace
        .spans
        .values()
        .filter_map(|span| span.acked_at)
        .max()?;
    let hour_end = acked.plus(plan.bucket_seconds * UnixNanos::PER_SECOND);
    // A link may keep a trace hours after its last span. It is then stored in the last hour that has ended.
    let linked = trace.seen.as_ref().filter(|seen| seen.is_linked());
    let hour_end = linked.map_or(hour_end, |keep| hour_end.max(keep.decided_at));
    let seconds = plan.retention_of(&trace.tenant) + EXPIRY_SLACK_SECONDS;
    Some(hour_end.plus(seconds * UnixNanos::PER_SECOND))
}

/// Checks that no expired trace is served. The node must have run for long enough to remove them.
pub(crate) async fn expired_traces_are_gone(
    world: &World,
    query: &Arc<dyn Query>,
) -> Result<(), Violation> {
    let plan = &world.plan;
    let mut gone = 0;
    let traces = world.traces().clone();
    let due = |trace: &TraceRecord| gone_from(plan, trace).is_some_and(|at| at <= world.now());
    for trace in traces.into_iter().filter(due) {
        let id = trace.trace_id;
        let observed = observe(world, query, &trace.tenant, id).await;
        let observed =
            observed.map_err(|error| violation("answer", format!("trace {id}: {error}")))?;
        if observed.state == Some(TraceState::Kept) {
            let problem = format!(
                "{} spans of trace {id} are served though its retention of {} s has passed",
                observed.spans.len(),
                plan.retention_of(&trace.tenant),
            );
            return Err(violation("P7", problem));
        }
        gone += 1;
    }
    world.note(format!("{gone} traces have expired"));
    Ok(())
}

/// Checks that a node whose clock has leapt says so.
pub(crate) async fn expiry_is_paused(node: &Node) -> Result<(), Violation> {
    let pause = node.admin().status().await.expiry_paused_because;
    pause
        .map(drop)
        .ok_or_else(|| violation("P7", "a leap of the clock has not paused expiry"))
}

/// Checks that the pause has ended with the correction of the clock, and that all traces are served.
pub(crate) async fn nothing_expired_by_the_leap(
    world: &Arc<World>,
    node: &Node,
) -> Result<(), Violation> {
    if let Some(reason) = node.admin().status().await.expiry_paused_because {
        return Err(violation(
            "P7",
            format!("the clock is right, and expiry is paused: {reason}"),
        ));
    }
    let after_leap = |found| violation("P7", format!("after a leap of the clock: {found}"));
    check_all(world, &node.query(), Phase::Settled)
        .await
        .map_err(after_leap)?;
    search_is_exact(world, &node.query())
        .await
        .map_err(after_leap)
}
