//! Runs the decisions of the leader, the primaries and the copiers together, for any order of joins and restarts.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use spandrel_model::ids::{Bucket, NodeId, Term};
use spandrel_raft::state::{
    HolderChange, NodeAddresses, NodeRegistration, NodeState, ShardChange, ShardRecord,
};
use spandrel_raft::{ClusterSeed, ClusterState, Command, choose_voters};

use crate::copies::{CopyPlanner, lacking};
use crate::placement::planned;
use crate::{ShardProgress, critical_zones, failovers, holder_changes, proposed_changes};

const SHARDS: u16 = 4;
const FOUNDER: NodeId = NodeId(1);

/// A cluster in which each resync and each copy takes one round.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct World {
    pub(crate) state: ClusterState,
    voters: BTreeSet<NodeId>,
}

impl World {
    /// A cluster at rest, with a node in each of these zones.
    pub(crate) fn settled(replication: u8, zones: &[&str]) -> Self {
        let mut world = Self {
            state: ClusterState::default(),
            voters: [FOUNDER].into(),
        };
        world.apply(&Command::SeedCluster(ClusterSeed {
            cluster_id: 5,
            routing_key: 7,
            shards: SHARDS,
            replication,
            retention_seconds: 604_800,
            policy_yaml: "policies: []".to_owned(),
        }));
        for (node, zone) in (1..).zip(zones) {
            world.start(NodeId(node), zone);
        }
        let record = ShardRecord {
            term: Term(1),
            primary: FOUNDER,
            isr: vec![FOUNDER],
            joining: Vec::new(),
            moving_to: None,
        };
        let records = vec![record; SHARDS.into()];
        world.apply(&Command::StartShards { records });
        world.settle();
        world
    }

    pub(crate) fn apply(&mut self, command: &Command) {
        self.state.apply(command).unwrap();
    }

    pub(crate) fn stop(&mut self, node: NodeId) {
        self.state.nodes.get_mut(&node).unwrap().state = NodeState::Down;
    }

    fn start(&mut self, node: NodeId, zone: &str) {
        self.apply(&Command::RegisterNode(NodeRegistration {
            node,
            addresses: NodeAddresses::default(),
            zone: zone.to_owned(),
            disk_id: node.0,
            boot: 1,
        }));
    }

    fn settle(&mut self) {
        for _ in 0..100 {
            let before = self.clone();
            self.round();
            if *self == before {
                return;
            }
        }
        panic!("the changes do not end: {self:?}");
    }

    fn round(&mut self) {
        self.voters = choose_voters(&self.state, &self.voters, FOUNDER);
        failovers(&self.state).for_each(|command| self.apply(&command));
        let plan = planned(&self.state);
        for node in (1..self.state.next_node).map(NodeId) {
            if !self.state.is_down(node) {
                self.lead(node, &plan);
                self.copy(node);
            }
        }
    }

    fn lead(&mut self, me: NodeId, plan: &[Vec<NodeId>]) {
        let changes = holder_changes(&self.state, me, Bucket(1));
        self.apply(&Command::SetHolders { changes });
        let progress = self
            .state
            .shard_records()
            .map(|(shard, record)| ShardProgress {
                shard,
                term: record.term,
                complete: record.joining.clone(),
                diverged: Vec::new(),
                caught_up: record.nodes().collect(),
                with_history: record.joining.clone(),
            });
        let progress: BTreeMap<_, _> = progress.map(|one| (one.shard, one)).collect();
        for change in proposed_changes(&self.state, me, &progress, plan) {
            let changes = vec![ShardChange {
                shard: change.shard,
                expected: change.expected,
                record: change.record,
            }];
            self.apply(&Command::SetShards { changes });
        }
    }

    fn copy(&mut self, me: NodeId) {
        let planner = CopyPlanner {
            state: &self.state,
            lost: &BTreeSet::new(),
            oldest: Bucket(0),
        };
        let Some(job) = planner.next_job(me, &|_, _| false) else {
            return;
        };
        let changes = job.keys.into_iter().map(|key| {
            let expected = self.state.holders[&job.bucket][&key].clone();
            let mut holders = [&expected[..], &[me]].concat();
            holders.sort_unstable();
            HolderChange {
                bucket: job.bucket,
                key,
                expected,
                holders,
            }
        });
        let changes = changes.collect();
        self.apply(&Command::SetHolders { changes });
    }
}

#[test]
fn a_zone_is_critical_until_the_others_have_votes_and_copies() {
    let mut world = World::settled(3, &["a"; 3]);
    assert_eq!(critical_zones(&world.state, &world.voters), []);
    world.start(NodeId(4), "b");
    world.start(NodeId(5), "c");
    let [risk] = critical_zones(&world.state, &world.voters)
        .try_into()
        .unwrap();
    assert_eq!((&*risk.zone, risk.needed_for_majority), ("a", true));
    assert_eq!(
        (risk.shards, risk.pieces as usize),
        (SHARDS.into(), world.state.holder_count())
    );
    world.settle();
    assert_eq!(critical_zones(&world.state, &world.voters), []);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Nodes that joined zone by zone left the majority of the voters, and all copies of older hours, in the first zone.
    #[test]
    fn voters_replicas_and_copies_spread_over_the_zones(
        replication in 2..=5u8,
        starts in prop::collection::vec((1..12u64, prop::sample::select(vec!["a", "a", "b", "c", "d"]), 0..4), 1..16),
    ) {
        let mut world = World::settled(replication, &["a"]);
        let mut zone_of = BTreeMap::from([(FOUNDER, "a")]);
        for (number, zone, rounds) in starts {
            // A member restarts, perhaps in another zone, or a new node joins.
            let node = NodeId(number.min(world.state.next_node));
            if zone_of.insert(node, zone).is_some() {
                world.stop(node);
                (0..rounds).for_each(|_| world.round());
            }
            world.start(node, zone);
            (0..rounds).for_each(|_| world.round());
        }
        world.settle();

        let (state, voters) = (&world.state, &world.voters);
        let zones: BTreeSet<&str> = zone_of.values().copied().collect();
        let pieces = state.holders.values().flat_map(|records| records.values());
        for nodes in state.shard_map.iter().map(|record| &record.isr).chain(pieces) {
            let covered: BTreeSet<&str> = nodes.iter().map(|node| zone_of[node]).collect();
            prop_assert!(covered.len() >= zones.len().min(replication.into()), "{:?}", nodes);
        }
        prop_assert_eq!(lacking(state, &BTreeSet::new()), 0);
        for zone in &zones {
            let votes = voters.iter().filter(|voter| zone_of[voter] == *zone).count();
            prop_assert!(zones.len() < 3 || 2 * votes < voters.len(), "{:?}", voters);
        }
        prop_assert_eq!(critical_zones(state, voters).is_empty(), zones.len() != 2);
    }
}
