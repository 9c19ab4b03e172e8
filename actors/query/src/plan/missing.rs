//! Lists the data that a query plan could not cover, for the receipt of the response.

use std::collections::BTreeMap;

use spandrel_model::ids::{Bucket, NodeId, UnixNanos};
use spandrel_model::search::MissingPart;
use spandrel_model::shard_set::ShardSet;

use super::{Missing, QueryScope};
use crate::limits::MAX_MISSING_PARTS;

/// The parts of a plan that no node answers: at most [`MAX_MISSING_PARTS`], or one per node if that is more.
pub(crate) fn missing_parts(
    by_node: &BTreeMap<NodeId, Missing>,
    scope: &QueryScope<'_>,
    reasons: &BTreeMap<NodeId, String>,
) -> Vec<MissingPart> {
    let reason = |node: &NodeId| match reasons.get(node) {
        _ if node.0 < scope.state.next_node && !scope.state.nodes.contains_key(node) => {
            "the node was removed from the cluster, and no running node has a copy of this data"
        }
        Some(reason) => reason.as_str(),
        None => "no holder can be reached",
    };
    let mut parts = Vec::new();
    for (node, missing) in by_node {
        for ((from, to), shards) in ranges(missing, scope) {
            parts.push(part(*node, &shards, (from, to), reason(node)));
        }
    }
    if parts.len() > MAX_MISSING_PARTS {
        let coarse = by_node.iter().map(|(node, missing)| {
            let mut shards = missing.live.clone();
            missing.stored.values().for_each(|set| shards.extend(set));
            part(*node, &shards, (scope.from, scope.to), reason(node))
        });
        return coarse.collect();
    }
    parts
}

fn part(
    node: NodeId,
    shards: &ShardSet,
    (from, to): (UnixNanos, UnixNanos),
    reason: &str,
) -> MissingPart {
    MissingPart {
        node,
        shards: shards.iter().collect(),
        from,
        to,
        reason: reason.to_owned(),
    }
}

/// The missing shards by time range. Live traces may be anywhere in the query's range. Consecutive buckets in which the
/// same shards are missing share a range.
fn ranges(missing: &Missing, scope: &QueryScope<'_>) -> BTreeMap<(UnixNanos, UnixNanos), ShardSet> {
    let mut ranges: BTreeMap<(UnixNanos, UnixNanos), ShardSet> = BTreeMap::new();
    let mut add = |range, shards: &ShardSet| ranges.entry(range).or_default().extend(shards);
    if !missing.live.is_empty() {
        add((scope.from, scope.to), &missing.live);
    }
    let mut run: Option<(Bucket, Bucket, ShardSet)> = None;
    for (bucket, shards) in &missing.stored {
        let shards = shards.without(&missing.live);
        if shards.is_empty() {
            continue;
        }
        run = Some(match run.take() {
            Some((first, last, of_run))
                if last.0.checked_add(1) == Some(bucket.0) && of_run == shards =>
            {
                (first, *bucket, of_run)
            }
            ended => {
                if let Some((first, last, of_run)) = ended {
                    add(clipped(first, last, scope), &of_run);
                }
                (*bucket, *bucket, shards)
            }
        });
    }
    if let Some((first, last, of_run)) = run {
        add(clipped(first, last, scope), &of_run);
    }
    ranges
}

/// The time range of some buckets within the query's range. If the two do not overlap it is the whole query's range,
/// since the bucket of a trace depends on when its spans arrived.
fn clipped(first: Bucket, last: Bucket, scope: &QueryScope<'_>) -> (UnixNanos, UnixNanos) {
    let from = first.start(scope.bucket_nanos).max(scope.from);
    let to = last.end(scope.bucket_nanos).min(scope.to);
    if from < to {
        (from, to)
    } else {
        (scope.from, scope.to)
    }
}
