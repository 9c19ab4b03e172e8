//! Tests of the changes that a primary proposes.

use proptest::prelude::*;
use spandrel_model::ids::{Bucket, Term};
use spandrel_raft::Command;
use spandrel_raft::state::{HolderKey, NodeAddresses, NodeRecord, ShardChange};
use std::sync::Arc;

use super::*;

fn ids(nodes: &[u64]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

/// Nodes 1 to 4 and one shard in term 5 with node 1 as primary.
fn state(isr: &[u64], joining: &[u64], down: &[u64]) -> ClusterState {
    let node = |id| NodeRecord {
        addresses: NodeAddresses::default(),
        zone: String::new(),
        incarnation: 1,
        disk_id: id,
        boot: 1,
        state: if down.contains(&id) {
            NodeState::Down
        } else {
            NodeState::Up
        },
    };
    ClusterState {
        cluster_id: 1,
        shards: 1,
        replication: 2,
        nodes: (1..=4).map(|id| (NodeId(id), node(id))).collect(),
        shard_map: vec![ShardRecord {
            term: Term(5),
            primary: NodeId(1),
            isr: ids(isr),
            joining: ids(joining),
            moving_to: None,
        }],
        ..ClusterState::default()
    }
}

fn known(complete: &[u64], diverged: &[u64], caught_up: &[u64]) -> Option<ShardProgress> {
    Some(ShardProgress {
        shard: ShardId(0),
        term: Term(5),
        complete: ids(complete),
        diverged: ids(diverged),
        caught_up: ids(caught_up),
        with_history: ids(complete),
    })
}

/// The change that node 1 proposes, as `(term, primary, isr, joining, holds)`.
#[allow(clippy::type_complexity)]
fn wanted(
    state: &ClusterState,
    known: Option<ShardProgress>,
    plan: &[u64],
) -> Option<(u64, u64, Vec<u64>, Vec<u64>, bool)> {
    let progress = known.into_iter().map(|one| (one.shard, one)).collect();
    let change = proposed_changes(state, NodeId(1), &progress, &[ids(plan)]).pop()?;
    let raw = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    let record = &change.record;
    let (isr, joining) = (raw(&record.isr), raw(&record.joining));
    Some((
        record.term.0,
        record.primary.0,
        isr,
        joining,
        change.pauses_writes,
    ))
}

#[test]
fn a_settled_shard_proposes_nothing() {
    let settled = state(&[1, 2], &[], &[]);
    assert_eq!(wanted(&settled, known(&[], &[], &[2]), &[1, 2]), None);
}

#[test]
fn a_replica_is_admitted_with_its_history_and_leads_when_it_is_whole() {
    let joining = state(&[1], &[2], &[]);
    let copying = known(&[2], &[], &[2]).map(|known| ShardProgress {
        with_history: Vec::new(),
        ..known
    });
    assert_eq!(wanted(&joining, copying, &[2, 1]), None);

    // The new replica 2 lacks a term of the hour before the running one, and an older hour.
    let mut admitted = state(&[1, 2, 3], &[], &[]);
    let hold = |state: &mut ClusterState, bucket, term, holders: &[u64]| {
        let key = HolderKey {
            shard: ShardId(0),
            term: Term(term),
        };
        Arc::make_mut(state.holders.entry(Bucket(bucket)).or_default()).insert(key, ids(holders));
    };
    hold(&mut admitted, 7, 4, &[1, 3]);
    hold(&mut admitted, 8, 4, &[1, 3]);
    hold(&mut admitted, 9, 5, &[1, 2, 3]);
    let caught_up = || known(&[], &[], &[2, 3]);
    assert_eq!(wanted(&admitted, caught_up(), &[2, 1]), None);
    admitted.nodes.get_mut(&NodeId(1)).unwrap().state = NodeState::Down;
    let Some(Command::SetShards { changes }) = crate::failovers(&admitted).next() else {
        panic!("no failover");
    };
    assert_eq!(changes[0].record.primary, NodeId(3));

    admitted.nodes.get_mut(&NodeId(1)).unwrap().state = NodeState::Up;
    hold(&mut admitted, 8, 4, &[1, 2, 3]);
    let handover = Some((6, 2, vec![1, 2, 3], vec![], true));
    assert_eq!(wanted(&admitted, caught_up(), &[2, 1]), handover);
    let removal = Some((5, 1, vec![1, 2], vec![], false));
    assert_eq!(wanted(&admitted, caught_up(), &[1, 2]), removal);
}

#[test]
fn a_restarted_primary_starts_a_new_term_unless_it_is_the_only_node() {
    // A replica that has left may hold record numbers that this process would assign again, and may come back.
    let mut alone = state(&[1], &[], &[]);
    let begins = Some((6, 1, vec![1], vec![], false));
    assert_eq!(wanted(&alone, None, &[1, 2]), begins);
    alone.nodes.retain(|node, _| *node == NodeId(1));
    assert_eq!(wanted(&alone, None, &[1]), None);
    let stale = known(&[], &[], &[2]).map(|known| ShardProgress {
        term: Term(4),
        ..known
    });
    let others = state(&[1, 2], &[], &[]);
    let begins = Some((6, 1, vec![1, 2], vec![], false));
    assert_eq!(wanted(&others, stale, &[1, 2]), begins);
}

#[test]
fn nodes_that_are_down_are_removed_first() {
    let down = state(&[1, 2], &[3], &[2, 3]);
    let shrunk = Some((5, 1, vec![1], vec![], false));
    assert_eq!(wanted(&down, known(&[3], &[2], &[2]), &[1, 4]), shrunk);
}

#[test]
fn a_replica_on_a_full_disk_is_removed_once_there_are_enough_others() {
    let full = |isr: &[u64], joining: &[u64], node: u64| {
        let mut state = state(isr, joining, &[]);
        state.nodes.get_mut(&NodeId(node)).unwrap().state = NodeState::Full;
        state
    };
    let all = known(&[], &[], &[2, 3]);
    // With three replicas, the one on the full disk leaves.
    let left = Some((5, 1, vec![1, 3], vec![], false));
    assert_eq!(
        wanted(&full(&[1, 2, 3], &[], 2), all.clone(), &[1, 3]),
        left
    );
    // With two, it stays until its replacement is in sync.
    let replaced = Some((5, 1, vec![1, 2], vec![3], false));
    assert_eq!(
        wanted(&full(&[1, 2], &[], 2), all.clone(), &[1, 3]),
        replaced
    );
    let waits = full(&[1, 2], &[3], 2);
    assert_eq!(wanted(&waits, known(&[], &[], &[2]), &[1, 3]), None);
    // A primary with a full disk hands over.
    let led = Some((6, 3, vec![1, 3], vec![], true));
    assert_eq!(wanted(&full(&[1, 3], &[], 1), all.clone(), &[3, 1]), led);
    // If there is no other node, the plan names the full one, and it gets a replica.
    let added = Some((5, 1, vec![1], vec![2], false));
    assert_eq!(wanted(&full(&[1], &[], 2), all.clone(), &[1, 2]), added);
    // A full node whose replica was removed gets no new one while there are enough others.
    assert_eq!(wanted(&full(&[1, 3], &[], 2), all, &[1, 2]), None);
}

proptest! {
    /// No change undoes another one.
    #[test]
    fn proposed_changes_come_to_an_end(
        states in proptest::collection::vec(0..4usize, 4), isr in any_nodes(), copies in 1..=3u8,
    ) {
        let all = [NodeState::Up, NodeState::Draining, NodeState::Down, NodeState::Full];
        let mut isr = isr;
        isr.insert(1);
        let isr: Vec<u64> = isr.into_iter().collect();
        let mut state = state(&isr, &[], &[]);
        state.replication = copies;
        for (node, index) in state.nodes.values_mut().zip(states) {
            node.state = all[index];
        }
        let mut steps = 0;
        let has_live_primary = |state: &ClusterState| {
            let me = state.shard_map[0].primary;
            state.nodes[&me].state != NodeState::Down
        };
        while has_live_primary(&state) {
            let record = state.shard_map[0].clone();
            let me = record.primary;
            // All followers have caught up, and the joining ones are complete.
            let progress = ShardProgress {
                shard: ShardId(0),
                term: record.term,
                complete: record.joining.clone(),
                diverged: Vec::new(),
                caught_up: record.nodes().filter(|node| *node != me).collect(),
with_history: record.joining.clone(),
            };
            let plan = crate::placement::planned(&state);
            if plan.is_empty() {
                break;
            }
            let progress = [(ShardId(0), progress)].into();
            let Some(change) = proposed_changes(&state, me, &progress, &plan).pop() else {
                break;
            };
            let command = ShardChange {
                shard: change.shard,
                expected: change.expected,
                record: change.record,
            };
            state.apply(&Command::SetShards { changes: vec![command] }).unwrap();
            steps += 1;
            prop_assert!(steps < 20, "{:?}", state);
        }
        // Draining nodes have no replicas if enough other nodes are there.
        let plan = crate::placement::planned(&state);
        let stays = plan.first().is_some_and(|nodes| nodes.len() >= least_replicas(&state));
        let leaves = |node: &NodeId| state.nodes[node].state == NodeState::Draining;
        if has_live_primary(&state) && stays {
            prop_assert!(!state.shard_map[0].nodes().any(|node| leaves(&node)), "{:?}", state);
        }
    }
}

#[test]
fn a_replica_with_discarded_records_gets_a_resync() {
    let diverged = state(&[1, 2, 3], &[], &[]);
    let filled = Some((5, 1, vec![1, 3], vec![2], false));
    assert_eq!(wanted(&diverged, known(&[], &[2], &[3]), &[1, 2]), filled);
}

#[test]
fn a_complete_live_replica_is_admitted_in_a_new_term() {
    let joins = state(&[1], &[2], &[]);
    let joined = Some((6, 1, vec![1, 2], vec![], true));
    assert_eq!(wanted(&joins, known(&[2], &[], &[2]), &[1, 2]), joined);
    assert_eq!(wanted(&joins, known(&[2], &[], &[]), &[1, 2]), None);
    assert_eq!(wanted(&joins, known(&[], &[], &[2]), &[1, 2]), None);
}

#[test]
fn a_planned_node_that_is_up_gets_a_replica() {
    let lacks = state(&[1], &[], &[2]);
    assert_eq!(wanted(&lacks, known(&[], &[], &[]), &[1, 2]), None);
    let added = Some((5, 1, vec![1], vec![3], false));
    assert_eq!(wanted(&lacks, known(&[], &[], &[]), &[1, 3]), added);
}

#[test]
fn the_planned_primary_takes_over_once_it_has_caught_up_and_no_replica_joins() {
    let ready = state(&[1, 2], &[], &[]);
    let led = Some((6, 2, vec![1, 2], vec![], true));
    assert_eq!(wanted(&ready, known(&[], &[], &[2]), &[2, 1]), led);
    assert_eq!(wanted(&ready, known(&[], &[], &[]), &[2, 1]), None);
    let joins = state(&[1, 2], &[3], &[]);
    assert_eq!(wanted(&joins, known(&[], &[], &[2]), &[2, 1]), None);
    // The copy of a history that the plan does not need would delay the handover.
    let copies = known(&[3], &[], &[2, 3]).map(|known| ShardProgress {
        with_history: Vec::new(),
        ..known
    });
    let without = Some((5, 1, vec![1, 2], vec![], false));
    assert_eq!(wanted(&joins, copies, &[2, 1]), without);
}

#[test]
fn a_surplus_replica_is_removed_when_all_others_have_caught_up() {
    let extra = state(&[1, 2, 3], &[], &[]);
    let left = Some((5, 1, vec![1, 2], vec![], false));
    assert_eq!(wanted(&extra, known(&[], &[], &[2]), &[1, 2]), left);
    assert_eq!(wanted(&extra, known(&[], &[], &[3]), &[1, 2]), None);
}

#[test]
fn resyncs_and_handovers_are_limited() {
    let mut many = state(&[1], &[], &[]);
    many.shards = 64;
    many.shard_map = vec![many.shard_map[0].clone(); 64];
    let progress = (0..64).map(|shard| {
        let known = known(&[], &[], &[2]).unwrap();
        let shard = ShardId(shard);
        (shard, ShardProgress { shard, ..known })
    });
    let progress: BTreeMap<ShardId, ShardProgress> = progress.collect();
    let plan = vec![ids(&[2, 1]); 64];
    let filled = proposed_changes(&many, NodeId(1), &progress, &plan);
    assert_eq!(filled.len(), MAX_RESYNCS);
    for record in &mut many.shard_map {
        record.isr = ids(&[1, 2]);
    }
    let handed = proposed_changes(&many, NodeId(1), &progress, &plan);
    assert_eq!(handed.len(), MAX_HANDOVERS);
}

fn any_nodes() -> impl Strategy<Value = BTreeSet<u64>> {
    proptest::collection::btree_set(1..=4u64, 0..=4)
}

proptest! {
    #[test]
    fn the_state_accepts_every_change_that_was_proposed_for_it(
        isr in any_nodes(), joining in any_nodes(), down in any_nodes(), complete in any_nodes(), diverged in any_nodes(),
        caught_up in any_nodes(), plan in Just(vec![1u64, 2, 3, 4]).prop_shuffle(), copies in 1..=4usize,
        knows in any::<bool>(),
    ) {
        let mut isr = isr;
        isr.insert(1);
        let list = |nodes: BTreeSet<u64>| nodes.into_iter().collect::<Vec<u64>>();
        let joining = list(&joining - &isr);
        let mut state = state(&list(isr), &joining, &list(down));
        // A primary is never its own follower.
        let (me, diverged) = (BTreeSet::from([1]), diverged);
        let progress = known(&list(complete), &list(&diverged - &me), &list(caught_up)).filter(|_| knows);
        let progress = progress.into_iter().map(|one| (one.shard, one)).collect();
        // Each change is accepted by the state that it was made for.
        for change in proposed_changes(&state, NodeId(1), &progress, &[ids(&plan[..copies])]) {
            prop_assert_ne!(&change.expected, &change.record);
            let before = change.expected.clone();
            let joins = change.record.isr.iter().any(|node| !before.isr.contains(node));
            prop_assert!(!joins || change.record.term > before.term, "joins within a term");
            let command = ShardChange {
                shard: change.shard,
                expected: change.expected,
                record: change.record.clone(),
            };
            let applied = state.apply(&Command::SetShards { changes: vec![command] });
            prop_assert!(applied.is_ok(), "{:?}", applied);
            prop_assert_eq!(&state.shard_map[0], &change.record);
        }
    }
}
