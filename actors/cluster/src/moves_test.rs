use std::sync::Arc;

use proptest::prelude::*;
use spandrel_model::ids::Term;
use spandrel_raft::state::{BucketHolders, NodeAddresses, NodeRecord};

use super::*;

const HOUR: Bucket = Bucket(9);

/// Nodes with these zones, from 1 on, and the holders of two terms of each shard.
fn cluster(zones: &[u8], held: &[BTreeSet<u64>]) -> ClusterState {
    let node = |zone: &u8| NodeRecord {
        addresses: NodeAddresses::default(),
        zone: zone.to_string(),
        incarnation: 1,
        disk_id: 1,
        boot: 1,
        state: NodeState::Up,
    };
    let records = (0u16..).zip(held).map(|(number, nodes)| {
        let key = HolderKey {
            shard: ShardId(number / 2),
            term: Term((number % 2).into()),
        };
        (key, nodes.iter().copied().map(NodeId).collect())
    });
    ClusterState {
        replication: 3,
        nodes: (1..).map(NodeId).zip(zones.iter().map(node)).collect(),
        holders: [(HOUR, Arc::new(BucketHolders::from_iter(records)))].into(),
        ..ClusterState::default()
    }
}

fn of(giver: u64, taker: u64) -> Move {
    Move {
        bucket: HOUR,
        giver: NodeId(giver),
        taker: NodeId(taker),
    }
}

/// Takes the next step of a move, and returns whether there was one.
fn step(state: &mut ClusterState, planned: Move) -> bool {
    let Some(step) = planned.next_step(state) else {
        return false;
    };
    let records = Arc::make_mut(state.holders.get_mut(&HOUR).unwrap());
    match step {
        MoveStep::Copy(keys) => {
            for key in keys {
                assert!(records[&key].contains(&planned.giver));
                records.get_mut(&key).unwrap().push(planned.taker);
            }
        }
        MoveStep::Release(changes) => {
            records.extend(changes.into_iter().map(|one| (one.key, one.holders)));
        }
    }
    true
}

#[test]
fn a_new_node_replaces_a_holder_of_its_own_zone_only() {
    let held = vec![BTreeSet::from([1, 2, 3]); 4];
    let mut state = cluster(&[0, 1, 2, 1], &held);
    assert!(!step(&mut state, of(1, 4)) && !step(&mut state, of(2, 3)));
    assert!(step(&mut state, of(2, 4)) && step(&mut state, of(2, 4)));
    let replaced = [1, 3, 4].map(NodeId);
    assert!(state.holders[&HOUR].values().all(|it| *it == replaced));
}

#[test]
fn a_block_stays_while_a_holder_is_down_or_the_taker_has_another_term_of_a_shard() {
    let mut state = cluster(&[0; 5], &[[1, 2, 3], [2, 3, 5]].map(Into::into));
    let can_move = |state: &_, taker| of(1, taker).next_step(state).is_some();
    assert!(can_move(&state, 4) && !can_move(&state, 5));
    state.nodes.get_mut(&NodeId(2)).unwrap().state = NodeState::Down;
    assert!(!can_move(&state, 4));
}

#[test]
fn a_spare_copy_of_each_term_stays_if_too_few_nodes_would_hold_them_all() {
    let held = |second: [u64; 4]| [[1, 2, 3, 4], second].map(Into::into);
    let can_release = |second| {
        of(1, 2)
            .next_step(&cluster(&[0; 5], &held(second)))
            .is_some()
    };
    assert!(can_release([1, 2, 3, 4]) && !can_release([1, 2, 3, 5]));
}

proptest! {
    #[test]
    fn no_step_leaves_fewer_copies_or_zones(
        zones in proptest::collection::vec(0..4u8, 5),
        held in proptest::collection::vec(proptest::collection::btree_set(1..=5u64, 1..=4), 1..4),
        moves in proptest::collection::vec((1..=5u64, 1..=5u64), 40),
    ) {
        let mut state = cluster(&zones, &held);
        let spread = |state: &ClusterState| Vec::from_iter(state.holders[&HOUR].values().map(|nodes| {
            let zones = BTreeSet::from_iter(nodes.iter().map(|node| state.zone(*node)));
            (nodes.len().min(3), zones.len().min(3))
        }));
        for (giver, taker) in moves {
            let before = spread(&state);
            step(&mut state, of(giver, taker));
            for (before, after) in before.into_iter().zip(spread(&state)) {
                prop_assert!(after.0 >= before.0 && after.1 >= before.1);
            }
        }
    }

    #[test]
    fn disks_even_out_and_then_nothing_moves(sizes in proptest::collection::vec(2_000..9_000u64, 4), bytes in 1..40u64) {
        let mut disks = Vec::from_iter(sizes.iter().map(|size| DiskFill { used: *size, usable: *size }));
        disks[3].used = 0;
        let pairs = || (0..4).flat_map(|giver| (0..4).map(move |taker| (giver, taker)));
        let mut moved = 0;
        while let Some((giver, taker)) = pairs().find(|(giver, taker)| disks[*giver].should_give(disks[*taker], bytes)) {
            disks[taker].used += bytes;
            prop_assert!(disks[giver].should_release_to(disks[taker]));
            disks[giver].used -= bytes;
            moved += bytes;
            prop_assert!(moved < 3 * sizes.iter().sum::<u64>());
        }
        for (one, other) in pairs() {
            prop_assert!(disks[one].per_mille() <= disks[other].per_mille() + UNEVEN_PER_MILLE);
        }
    }
}
