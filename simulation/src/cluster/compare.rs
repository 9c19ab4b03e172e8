//! Queries single nodes for their own data, to compare replicas and to explain a violation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use spandrel_model::ids::{NodeId, TenantId, TraceId};
use spandrel_model::ports::Query;
use spandrel_model::verdict::Verdict;

use super::fleet::Fleet;
use crate::check::{
    ReplicaDecision, Violation, describe, journal_has_spans, observe, replicas_agree, violation,
};
use crate::model::{Fingerprint, TraceRecord};

/// Compares the decisions that the in-sync nodes of each shard hold.
pub(super) async fn compare_replicas(fleet: &Fleet) -> Result<(), Violation> {
    let world = &fleet.world;
    let (alone, Some(state)) = (fleet.alone(), fleet.newest()) else {
        return Ok(());
    };
    let traces = world.traces().clone();
    let sent = traces
        .iter()
        .filter(|trace| trace.spans.values().any(|span| span.sent));
    for trace in sent {
        let shard = world.exemptions().shard(&trace.tenant, trace.trace_id);
        let members = state.shard(shard).map(|record| record.isr.as_slice());
        let members = members.unwrap_or_default();
        let mut said = Vec::new();
        for (node, query) in alone.iter().filter(|(node, _)| members.contains(node)) {
            said.push(ask(fleet, *node, query, &trace.tenant, trace.trace_id).await);
        }
        replicas_agree(trace.trace_id, &said)?;
    }
    world.note("replicas say the same");
    Ok(())
}

/// The number of nodes that have each span, up to the replication factor.
pub(super) type Copies = BTreeMap<(TenantId, TraceId, Fingerprint), u8>;

/// Checks that no kept span is on fewer nodes than at the last call.
pub(super) async fn copies_stay(fleet: &Fleet) -> Result<(), Violation> {
    let (traces, mut copies) = (fleet.world.traces().clone(), Copies::new());
    let state = fleet.newest();
    for trace in &traces {
        let shard = fleet
            .world
            .exemptions()
            .shard(&trace.tenant, trace.trace_id);
        let has_left = |node| {
            let record = state.as_ref().and_then(|state| state.shard(shard));
            record.is_some_and(|record| !record.isr.contains(&node))
        };
        for (node, query) in fleet.alone() {
            let seen = observe(&fleet.world, &query, &trace.tenant, trace.trace_id).await;
            // The last records of a former replica are never confirmed to it. They count as no copy.
            let is_refused = seen
                .as_ref()
                .is_err_and(|error| error.code == "holders_unreachable");
            if is_refused && has_left(node) && is_in_journal(fleet, node, trace)? {
                continue;
            }
            let seen = seen.map_err(|error| violation("answer", error.to_string()))?;
            if seen.decision.is_none_or(|it| it.verdict != Verdict::Keep) {
                continue;
            }
            for id in BTreeSet::from_iter(seen.spans.iter().map(|span| span.fingerprint)) {
                let key = (trace.tenant.clone(), trace.trace_id, id);
                let nodes = copies.entry(key).or_default();
                *nodes = (*nodes + 1).min(fleet.plan.replication);
            }
        }
    }
    let before = std::mem::replace(&mut *fleet.copies.lock(), copies.clone());
    for (span, had) in before {
        let has = copies.get(&span).copied().unwrap_or(0);
        if has < had {
            let problem = format!("a span of {} was on {had} nodes, and is on {has}", span.1);
            return Err(violation("copies", problem));
        }
    }
    Ok(())
}

fn is_in_journal(fleet: &Fleet, node: NodeId, trace: &TraceRecord) -> Result<bool, Violation> {
    let place = fleet
        .places()
        .iter()
        .position(|here| here.node == Some(node));
    place.map_or(Ok(false), |place| {
        journal_has_spans(
            &fleet.world,
            &fleet.disks[place],
            (&trace.tenant, trace.trace_id),
        )
    })
}

async fn ask(
    fleet: &Fleet,
    node: NodeId,
    query: &Arc<dyn Query>,
    tenant: &TenantId,
    trace_id: TraceId,
) -> ReplicaDecision {
    let observed = observe(&fleet.world, query, tenant, trace_id).await;
    ReplicaDecision {
        node,
        decision: observed.ok().and_then(|observed| observed.decision),
    }
}

/// Notes what each single node answers about the traces that a violation names, and the holders of their shards.
pub(super) async fn explain(fleet: &Fleet, found: &Violation) {
    let named = fleet.world.traces().clone().into_iter();
    let named = named.filter(|trace| found.detail.contains(&trace.trace_id.to_string()));
    for trace in named {
        for (node, query) in fleet.alone() {
            let seen = observe(&fleet.world, &query, &trace.tenant, trace.trace_id).await;
            let said = seen.map_or_else(|error| error.to_string(), |seen| describe(&seen));
            fleet.world.note(format!(
                "node with id {} alone, of {}: {said}",
                node.0, trace.trace_id
            ));
        }
        let Some(state) = fleet.newest() else {
            continue;
        };
        let Some(router) = state.router() else {
            continue;
        };
        let seed = router.tenant_seed(&trace.tenant);
        let shard = router.shard(router.hash(seed, trace.trace_id));
        let holders = state.holders.iter().flat_map(|(bucket, records)| {
            let records = records.iter().filter(|(key, _)| key.shard == shard);
            records.map(|(key, held)| (bucket.0, key.term.0, held.clone()))
        });
        let holders: Vec<_> = holders.collect();
        fleet.world.note(format!(
            "shard {}: {:?}; holders by bucket and term: {holders:?}",
            shard.0,
            state.shard(shard)
        ));
    }
}
