//! Tests the plan of cells on chosen cluster states and on random ones.

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use spandrel_model::ids::{Bucket, NodeId, ShardId};
use spandrel_raft::state::NodeState;
use spandrel_raft::state::NodeState::{Down, Up};

use super::Cells;
use super::plan::{CellPlan, lacks};
use crate::plan::NodeStatus;
use crate::plan::plan_test::{cluster, scope};

const NODES: [(u64, NodeState); 4] = [(1, Up), (2, Up), (3, Up), (4, Down)];

/// The node of each of the buckets 0 to 3 of shard 0, and the node of its live traces.
fn owners(plan: &CellPlan) -> ([u64; 4], u64) {
    let only = |has: &dyn Fn(&Cells) -> bool| {
        let nodes = plan.asks.iter().filter(|(_, cells)| has(cells));
        let nodes: Vec<u64> = nodes.map(|(node, _)| node.0).collect();
        assert!(nodes.len() <= 1, "{nodes:?}");
        nodes.first().copied().unwrap_or(0)
    };
    let of_bucket = |bucket| only(&|cells| cells.contains(Bucket(bucket), ShardId(0)));
    let live = only(&|cells| cells.live.contains(ShardId(0)));
    ([0, 1, 2, 3].map(of_bucket), live)
}

fn plan(isr: &[u64], holders: &[(u32, u16, u64, &[u64])]) -> CellPlan {
    let state = cluster(&NODES, &[isr], holders);
    CellPlan::new(&scope(&state, 1), &NodeStatus::default(), &Cells::all(1))
}

#[test]
fn a_whole_shard_goes_to_one_replica_that_holds_all_terms() {
    let all: &[u64] = &[1, 2, 3];
    assert_eq!(owners(&plan(&[2, 1, 3], &[(1, 0, 1, all)])), ([2; 4], 2));
    let failed_over = [(1, 0, 1, all), (1, 0, 2, &[1, 3]), (2, 0, 3, all)];
    assert_eq!(owners(&plan(&[2, 1, 3], &failed_over)), ([1; 4], 1));
    assert_eq!(owners(&plan(&[4, 3], &[(1, 0, 1, &[3, 4])])), ([3; 4], 3));
}

#[test]
fn a_shard_that_has_moved_is_split_by_bucket() {
    let moved: [(u32, u16, u64, &[u64]); 4] = [
        (0, 0, 1, &[3, 4]),
        (1, 0, 1, &[1, 3]),
        (1, 0, 2, &[2, 3]),
        (2, 0, 2, &[2, 3]),
    ];
    assert_eq!(owners(&plan(&[2], &moved)), ([3, 3, 2, 2], 2));
}

#[test]
fn the_node_of_an_hour_also_counts_the_earlier_hours_that_it_holds() {
    let returned: [(u32, u16, u64, &[u64]); 2] = [(0, 0, 1, &[1, 3]), (1, 0, 1, &[3])];
    assert_eq!(owners(&plan(&[1], &returned)), ([3, 3, 1, 1], 1));
}

#[test]
fn a_whole_primary_counts_although_a_follower_holds_more_hours() {
    let joined: [(u32, u16, u64, &[u64]); 3] = [
        (1, 0, 1, &[1, 3]),
        (2, 0, 1, &[1, 2, 3]),
        (3, 0, 2, &[1, 2]),
    ];
    assert_eq!(owners(&plan(&[2, 1], &joined)), ([2, 1, 2, 2], 2));
}

#[test]
fn the_terms_that_the_best_holder_lacks_are_named() {
    let holders: [(u32, u16, u64, &[u64]); 3] =
        [(1, 0, 1, &[1]), (1, 0, 2, &[1, 2]), (1, 0, 3, &[2])];
    let state = cluster(&NODES, &[&[2]], &holders);
    let scope = scope(&state, 1);
    let plan = CellPlan::new(&scope, &NodeStatus::default(), &Cells::all(1));
    assert_eq!(owners(&plan), ([2; 4], 2));
    let [part] = &lacks(&scope, NodeId(2), &plan.asks[&NodeId(2)])[..] else {
        panic!("one part");
    };
    let hour = (
        Bucket(1).start(scope.bucket_nanos),
        Bucket(1).end(scope.bucket_nanos),
    );
    assert_eq!(
        (&part.shards[..], (part.from, part.to)),
        (&[ShardId(0)][..], hour)
    );
    assert!(
        part.node == NodeId(2) && part.reason.contains("counted its own"),
        "{}",
        part.reason
    );
}

fn nodes() -> impl Strategy<Value = Vec<u64>> {
    btree_set(1..=4_u64, 1..4).prop_map(Vec::from_iter)
}

proptest! {
    /// Nodes fail as they are asked, and their cells are planned again, as the coordinator does it.
    #[test]
    fn each_cell_is_counted_once_or_is_missing(
        shards in vec(nodes(), 2),
        holders in vec((0..4_u32, 0..2_u16, 1..4_u64, nodes()), 0..12),
        failing in btree_set(1..=4_u64, 0..4),
        is_compact: bool,
    ) {
        let shards: Vec<&[u64]> = shards.iter().map(|isr| &isr[..]).collect();
        let holders: Vec<_> = holders.iter().map(|(b, s, t, nodes)| (*b, *s, *t, &nodes[..])).collect();
        let state = cluster(&NODES, &shards, &holders);
        let scope = scope(&state, 1);
        let (mut status, mut wanted) = (NodeStatus::default(), vec![Cells::all(2)]);
        let (mut counted, mut missing) = (Vec::new(), Vec::new());
        while let Some(cells) = wanted.pop() {
            let plan = if is_compact { CellPlan::compact } else { CellPlan::new };
            let plan = plan(&scope, &status, &cells);
            missing.extend(plan.missing.into_values());
            for (node, cells) in plan.asks {
                if failing.contains(&node.0) {
                    status.failed.insert(node, String::new());
                    wanted.push(cells);
                } else {
                    counted.push((node, cells));
                }
            }
        }
        for (shard, isr) in (0..).map(ShardId).zip(&shards) {
            let live = counted.iter().filter(|(_, cells)| cells.live.contains(shard));
            let live: Vec<u64> = live.map(|(node, _)| node.0).collect();
            let lacks_live = missing.iter().any(|missing| missing.live.contains(shard));
            prop_assert_eq!(lacks_live, isr.iter().all(|node| failing.contains(node)));
            prop_assert_eq!(live.len(), usize::from(!lacks_live));
            prop_assert!(live.iter().all(|node| isr.contains(node)));
            for bucket in (0..5).map(Bucket) {
                let owners: Vec<_> = counted.iter().filter(|(_, cells)| cells.contains(bucket, shard)).collect();
                let terms = state.holders.get(&bucket).into_iter().flat_map(|records| records.iter());
                let terms: Vec<&Vec<NodeId>> = terms.filter(|(key, _)| key.shard == shard).map(|(_, nodes)| nodes).collect();
                let holds_all = |node: u64| terms.iter().all(|nodes| nodes.contains(&NodeId(node)));
                let could = !terms.is_empty() && (1..=4).any(|node| holds_all(node) && !failing.contains(&node));
                match owners[..] {
                    [(node, cells)] => {
                        prop_assert!(holds_all(node.0) || (!could && !lacks(&scope, *node, cells).is_empty()));
                    }
                    [] => {
                        let is_named = missing.iter().any(|it| it.stored.get(&bucket).is_some_and(|it| it.contains(shard)));
                        prop_assert!(!could && (is_named || lacks_live));
                    }
                    _ => prop_assert!(false, "{owners:?}"),
                }
            }
        }
    }
}
