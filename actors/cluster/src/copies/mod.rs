//! Which older data this node copies from which holder. Pure.

mod other_hour;
pub(crate) mod recent;

use std::collections::BTreeSet;

use smallvec::SmallVec;
use spandrel_model::ids::{Bucket, NodeId};
use spandrel_raft::ClusterState;
use spandrel_raft::limits::{MAX_COPIES, MAX_HOLDER_CHANGES};
use spandrel_raft::state::{HolderKey, NodeState};
use xxhash_rust::xxh3::xxh3_64;

pub use other_hour::{OtherHour, paired_with};

/// Data of one bucket to copy from another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyJob {
    pub bucket: Bucket,
    pub from: NodeId,
    /// At most [`MAX_HOLDER_CHANGES`], so that one command can add this node as their holder.
    pub keys: BTreeSet<HolderKey>,
}

/// The holders of one term of a shard in a bucket.
pub(crate) type Piece<'a> = (Bucket, HolderKey, &'a [NodeId]);

/// The inputs of the plan.
#[derive(Clone, Copy)]
pub struct CopyPlanner<'a> {
    pub state: &'a ClusterState,
    /// Nodes that have been down for so long that their data is considered lost.
    pub lost: &'a BTreeSet<NodeId>,
    /// Earlier buckets are about to expire.
    pub oldest: Bucket,
}

/// Whether the data on a node will stay: the node is a member, not leaving and not lost. It may be down.
fn is_staying(state: &ClusterState, lost: &BTreeSet<NodeId>, node: NodeId) -> bool {
    state.is_staying(node) && !lost.contains(&node)
}

/// The number of holders that data should have: the replication factor, or fewer if fewer nodes stay.
fn wanted_holders(state: &ClusterState, lost: &BTreeSet<NodeId>) -> usize {
    let nodes = state.nodes.keys();
    let staying = nodes.filter(|node| is_staying(state, lost, **node)).count();
    usize::from(state.replication).min(staying)
}

/// Whether all these holders were removed from the cluster.
fn is_lost(state: &ClusterState, holders: &[NodeId]) -> bool {
    !holders.iter().any(|node| state.nodes.contains_key(node))
}

/// The copies of one piece that will stay, and their distinct zones.
#[derive(Default)]
struct Spread<'a> {
    copies: usize,
    zones: SmallVec<[&'a str; 4]>,
}

impl<'a> Spread<'a> {
    fn add(&mut self, zone: &'a str) {
        self.copies += 1;
        if !self.zones.contains(&zone) {
            self.zones.push(zone);
        }
    }

    /// Whether a copy in this zone brings the piece nearer to `wanted` copies in as many zones.
    fn needs_copy_in(&self, zone: &str, wanted: usize) -> bool {
        self.copies < wanted || (self.zones.len() < wanted && !self.zones.contains(&zone))
    }
}

impl CopyPlanner<'_> {
    /// Data with too few holders, or with holders in too few zones; newest bucket first. Lost data is left out, because
    /// nobody can copy it.
    fn under_replicated(&self) -> impl Iterator<Item = Piece<'_>> {
        let lacks_copy = self.lacks_copy();
        let buckets = self.state.holders.range(self.oldest..).rev();
        let records = buckets.flat_map(|(bucket, records)| {
            let records = records.iter();
            records.map(move |(key, holders)| (*bucket, *key, holders.as_slice()))
        });
        records.filter(move |(_, _, holders)| lacks_copy(holders))
    }

    /// The test of [`Self::under_replicated`] for the holders of one piece.
    fn lacks_copy(&self) -> impl Fn(&[NodeId]) -> bool {
        let wanted = wanted_holders(self.state, self.lost);
        let zones: BTreeSet<&str> = self.takers().map(|node| self.state.zone(node)).collect();
        move |holders| {
            let spread = self.spread(holders);
            let lacks = spread.copies < wanted
                || zones.iter().any(|zone| spread.needs_copy_in(zone, wanted));
            lacks && !is_lost(self.state, holders)
        }
    }

    /// The nodes that can take a copy now.
    fn takers(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.state.nodes.iter();
        let up = nodes.filter(|(id, node)| node.state == NodeState::Up && !self.lost.contains(id));
        up.map(|(id, _)| *id)
    }

    fn spread(&self, holders: &[NodeId]) -> Spread<'_> {
        let mut spread = Spread::default();
        for node in holders {
            if is_staying(self.state, self.lost, *node) {
                spread.add(self.state.zone(*node));
            }
        }
        spread
    }

    /// Whether `me` is one of the nodes that should copy the data. Zones without a copy come first, then nodes in sync
    /// with the shard, since they get the queries anyway; the order of the others differs per (bucket, shard, term).
    fn should_copy(&self, me: NodeId, bucket: Bucket, key: HolderKey, holders: &[NodeId]) -> bool {
        let state = self.state;
        let in_sync = |node: NodeId| {
            let shard = state.shard(key.shard);
            shard.is_some_and(|shard| shard.isr.contains(&node))
        };
        let (wanted, mut spread) = (wanted_holders(state, self.lost), self.spread(holders));
        let mut takers: Vec<NodeId> = self
            .takers()
            .filter(|node| !holders.contains(node))
            .collect();
        while spread.needs_copy_in(state.zone(me), wanted) {
            let rank = |node: &NodeId| {
                let has_copy = spread.zones.contains(&state.zone(*node));
                (has_copy, !in_sync(*node), spread_hash(bucket, key, *node))
            };
            let Some(next) = takers.iter().copied().min_by_key(rank) else {
                break;
            };
            if next == me {
                return true;
            }
            takers.retain(|node| *node != next);
            spread.add(state.zone(next));
        }
        false
    }

    /// The next data for node `me` to copy; `avoided` are holders that refused recently. Only ended terms are copied:
    /// the current one may still get data.
    pub fn next_job(
        &self,
        me: NodeId,
        avoided: &dyn Fn(Bucket, NodeId) -> bool,
    ) -> Option<CopyJob> {
        self.first_job(self.lacking_on(me), avoided)
    }

    fn lacking_on(&self, me: NodeId) -> impl Iterator<Item = Piece<'_>> {
        let too_few = self.under_replicated();
        let too_few = too_few
            .filter(move |&(bucket, key, holders)| self.should_copy(me, bucket, key, holders));
        let pieces = self.recent_lacking_on(me).into_iter().chain(too_few);
        pieces.filter(|(_, key, _)| self.has_ended(*key))
    }

    /// The recent hours that a node lacks in the shards with which it is in sync; newest bucket first.
    fn recent_lacking_on(&self, node: NodeId) -> Vec<Piece<'_>> {
        let can_take = self.takers().any(|taker| taker == node);
        let shards = self.state.shard_records();
        let shards = shards.filter(|(_, record)| can_take && record.isr.contains(&node));
        let pieces = shards.flat_map(|(shard, _)| recent::lacking(self.state, shard, node));
        let mut pieces = Vec::from_iter(pieces);
        pieces.sort_by_key(|(bucket, ..)| std::cmp::Reverse(*bucket));
        pieces
    }

    /// How many (bucket, shard, term) node `me` has yet to copy, for either reason.
    pub fn count_left(&self, me: NodeId) -> usize {
        let pieces = self.wanted_by(me);
        BTreeSet::from_iter(pieces.map(|(bucket, key, _)| (bucket, key))).len()
    }

    fn wanted_by<'s>(&'s self, me: NodeId) -> impl Iterator<Item = Piece<'s>> {
        self.lacking_on(me).chain(self.rest_of_cells(me))
    }

    /// The next data that node `me` needs to hold a whole cell, because one node must count all terms of a cell.
    pub fn next_cell_job(
        &self,
        me: NodeId,
        avoided: &dyn Fn(Bucket, NodeId) -> bool,
    ) -> Option<CopyJob> {
        self.first_job(self.rest_of_cells(me), avoided)
    }

    fn rest_of_cells<'s>(&'s self, me: NodeId) -> impl Iterator<Item = Piece<'s>> {
        let cells = self.split_cells();
        let mine = cells.filter(move |cell| self.cell_takers(cell).contains(&me));
        mine.flatten()
            .filter(move |(.., holders)| !holders.contains(&me))
    }

    /// The cells whose terms have different holders, without lost terms; newest bucket first.
    fn split_cells(&self) -> impl Iterator<Item = Vec<Piece<'_>>> {
        let buckets = self.state.holders.range(self.oldest..).rev();
        buckets.flat_map(|(bucket, records)| {
            let pieces = records
                .iter()
                .map(|(key, holders)| (*bucket, *key, holders.as_slice()));
            let pieces: Vec<_> = pieces
                .filter(|(.., holders)| !is_lost(self.state, holders))
                .collect();
            let cells = pieces.chunk_by(|(_, one, _), (_, next, _)| one.shard == next.shard);
            let split = cells.filter(|cell| {
                cell.windows(2)
                    .any(|pair| matches!(pair, [(.., one), (.., next)] if one != next))
            });
            split.map(<[_]>::to_vec).collect::<Vec<_>>()
        })
    }

    /// The nodes that should copy the rest of a cell: those that lack the fewest terms. A running term cannot be
    /// copied, so only its holders qualify.
    fn cell_takers(&self, cell: &[Piece<'_>]) -> Vec<NodeId> {
        let lacked = |node: NodeId| {
            cell.iter()
                .filter(move |(.., holders)| !holders.contains(&node))
        };
        let whole = self.state.nodes.keys().filter(|node| {
            is_staying(self.state, self.lost, **node) && lacked(**node).next().is_none()
        });
        let needed = wanted_holders(self.state, self.lost).saturating_sub(whole.count());
        let can_copy =
            |(_, key, holders): &Piece<'_>| self.has_ended(*key) && holders.len() < MAX_COPIES;
        let ranks = self.takers().filter_map(|node| {
            let (bucket, key, _) = lacked(node).next()?;
            (needed > 0 && lacked(node).all(can_copy))
                .then(|| (lacked(node).count(), spread_hash(*bucket, *key, node), node))
        });
        let ranks: BTreeSet<_> = ranks.collect();
        ranks
            .into_iter()
            .take(needed)
            .map(|(.., node)| node)
            .collect()
    }

    fn has_ended(&self, key: HolderKey) -> bool {
        self.state
            .shard(key.shard)
            .is_some_and(|shard| key.term < shard.term)
    }

    /// The first of these pieces that a holder can give, with the others that it has of the same bucket.
    fn first_job<'p>(
        &self,
        pieces: impl Iterator<Item = Piece<'p>>,
        avoided: &dyn Fn(Bucket, NodeId) -> bool,
    ) -> Option<CopyJob> {
        let mut job: Option<CopyJob> = None;
        for (bucket, key, holders) in pieces {
            if job
                .as_ref()
                .is_some_and(|job| job.bucket != bucket || job.keys.len() >= MAX_HOLDER_CHANGES)
            {
                break;
            }
            match &mut job {
                Some(job) if holders.contains(&job.from) => {
                    job.keys.insert(key);
                }
                Some(_) => {}
                None => {
                    let gives = |node: &NodeId| {
                        let record = self.state.nodes.get(node);
                        let answers = record.is_some_and(|it| it.state != NodeState::Down);
                        answers && !avoided(bucket, *node)
                    };
                    job = holders.iter().copied().find(gives).map(|from| CopyJob {
                        bucket,
                        from,
                        keys: BTreeSet::from([key]),
                    });
                }
            }
        }
        job
    }
}

/// A hash that spreads the copies of a node's data over the other nodes.
fn spread_hash(bucket: Bucket, key: HolderKey, node: NodeId) -> u64 {
    let mut bytes = [0; 22];
    bytes[..4].copy_from_slice(&bucket.0.to_le_bytes());
    bytes[4..6].copy_from_slice(&key.shard.0.to_le_bytes());
    bytes[6..14].copy_from_slice(&key.term.0.to_le_bytes());
    bytes[14..].copy_from_slice(&node.0.to_le_bytes());
    xxh3_64(&bytes)
}

pub fn down(state: &ClusterState) -> BTreeSet<NodeId> {
    let nodes = state.nodes.iter();
    let down = nodes.filter(|(_, node)| node.state == NodeState::Down);
    down.map(|(id, _)| *id).collect()
}

/// How many (bucket, shard, term) have too few holders, or holders in too few zones.
pub fn lacking(state: &ClusterState, lost: &BTreeSet<NodeId>) -> usize {
    let planner = CopyPlanner {
        state,
        lost,
        oldest: Bucket::default(),
    };
    planner.under_replicated().count()
}

/// How many cells some node has yet to complete, by [`CopyPlanner::next_cell_job`] or because they are recent.
pub fn lacking_cells(state: &ClusterState) -> usize {
    let planner = CopyPlanner {
        state,
        lost: &BTreeSet::new(),
        oldest: Bucket::default(),
    };
    let cells = planner.split_cells();
    let split = cells.filter(|cell| !planner.cell_takers(cell).is_empty());
    let recent = state
        .nodes
        .keys()
        .flat_map(|node| planner.recent_lacking_on(*node));
    let pieces = split.flatten().chain(recent);
    BTreeSet::from_iter(pieces.map(|(bucket, key, _)| (bucket, key.shard))).len()
}

/// How many buckets from `oldest` on lack copies, or would if the nodes that are down never came back.
pub fn lacking_buckets(state: &ClusterState, oldest: Bucket) -> usize {
    let mut buckets = BTreeSet::new();
    for lost in &BTreeSet::from([BTreeSet::new(), down(state)]) {
        let planner = CopyPlanner {
            state,
            lost,
            oldest,
        };
        buckets.extend(planner.under_replicated().map(|(bucket, ..)| bucket));
    }
    buckets.len()
}

/// How many (bucket, shard, term) were given up with their last holder.
pub fn count_lost(state: &ClusterState) -> usize {
    let records = state.holders.values().flat_map(|records| records.values());
    records.filter(|holders| is_lost(state, holders)).count()
}

/// How many (bucket, shard, term) on `node` would have too few holders without it. Nodes that are down do not count as
/// holders, since they may never come back.
pub fn count_needed_from(state: &ClusterState, node: NodeId) -> usize {
    let mut without = down(state);
    without.insert(node);
    let planner = CopyPlanner {
        state,
        lost: &without,
        oldest: Bucket::default(),
    };
    let lacks = planner.under_replicated();
    lacks
        .filter(|(_, _, holders)| holders.contains(&node))
        .count()
}

/// How many (bucket, shard, term) no other member that is up holds: removing `node` may lose them.
pub fn count_held_only_by(state: &ClusterState, node: NodeId) -> usize {
    let down = down(state);
    let is_there = |node: &NodeId| state.nodes.contains_key(node) && !down.contains(node);
    let records = state.holders.values().flat_map(|records| records.values());
    let alone = records.filter(|holders| {
        let mut others = holders.iter().filter(|other| **other != node);
        holders.contains(&node) && !others.any(is_there)
    });
    alone.count()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use spandrel_model::ids::{ShardId, Term};
    use spandrel_raft::state::{BucketHolders, NodeAddresses, NodeRecord, ShardRecord};

    use super::*;

    const NOW: Bucket = Bucket(9);

    fn ids(nodes: &[u64]) -> Vec<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    fn key(shard: u16, term: u64) -> HolderKey {
        HolderKey {
            shard: ShardId(shard),
            term: Term(term),
        }
    }

    /// Nodes 1 to 4, and shards in term 5 on nodes 1 and 2. `held` has the holders of term 4, by shard, in an
    /// hour that is no longer recent.
    fn state(states: &[NodeState], held: &[&[u64]]) -> ClusterState {
        let node = |state| NodeRecord {
            addresses: NodeAddresses::default(),
            zone: String::new(),
            incarnation: 1,
            disk_id: 1,
            boot: 1,
            state,
        };
        let shard = ShardRecord {
            term: Term(5),
            primary: NodeId(1),
            isr: ids(&[1, 2]),
            joining: Vec::new(),
            moving_to: None,
        };
        let holders: BucketHolders = (0..)
            .zip(held)
            .map(|(shard, held)| (key(shard, 4), ids(held)))
            .collect();
        ClusterState {
            cluster_id: 1,
            shards: 4,
            replication: 2,
            nodes: (1..)
                .map(NodeId)
                .zip(states.iter().map(|it| node(*it)))
                .collect(),
            shard_map: vec![shard; 4],
            holders: [(NOW, Arc::new(holders)), (Bucket(11), Arc::default())].into(),
            ..ClusterState::default()
        }
    }

    const UP: [NodeState; 4] = [NodeState::Up; 4];

    fn job(state: &ClusterState, me: u64) -> Option<CopyJob> {
        let lost = BTreeSet::new();
        let planner = CopyPlanner {
            state,
            lost: &lost,
            oldest: Bucket(0),
        };
        planner.next_job(NodeId(me), &|_, _| false)
    }

    #[test]
    fn data_with_enough_holders_is_not_copied() {
        assert!((1..=4).all(|me| job(&state(&UP, &[&[1, 3]]), me).is_none()));
    }

    #[test]
    fn data_with_one_holder_is_copied_by_an_in_sync_replica() {
        let state = state(&UP, &[&[1], &[1], &[4]]);
        let copied = job(&state, 2).unwrap();
        assert_eq!((copied.from, copied.bucket), (NodeId(1), NOW));
        assert!(copied.keys.contains(&key(0, 4)) && copied.keys.contains(&key(1, 4)));
        assert!(job(&state, 3).is_none(), "one copy is enough");
        assert_eq!(
            (
                lacking(&state, &BTreeSet::new()),
                count_needed_from(&state, NodeId(1))
            ),
            (3, 2)
        );
        assert_eq!(count_held_only_by(&state, NodeId(1)), 2);
    }

    #[test]
    fn data_of_draining_lost_and_removed_nodes_is_copied() {
        let mut states = UP;
        states[2] = NodeState::Draining;
        let leaves = state(&states, &[&[1, 3]]);
        assert_eq!(job(&leaves, 2).map(|job| job.from), Some(NodeId(1)));
        states[2] = NodeState::Down;
        let down = state(&states, &[&[1, 3]]);
        assert!(job(&down, 2).is_none(), "it comes back");
        let lost = BTreeSet::from([NodeId(3)]);
        let planner = CopyPlanner {
            state: &down,
            lost: &lost,
            oldest: Bucket(0),
        };
        assert!(planner.next_job(NodeId(2), &|_, _| false).is_some());
        let mut gone = state(&UP, &[&[1, 3]]);
        gone.nodes.remove(&NodeId(3));
        assert!(job(&gone, 2).is_some());
        // a draining node gives data that no other node has
        states[2] = NodeState::Draining;
        assert_eq!(
            job(&state(&states, &[&[3]]), 1).map(|job| job.from),
            Some(NodeId(3))
        );
    }

    #[test]
    fn neither_the_current_term_nor_expiring_data_is_copied() {
        let mut open = state(&UP, &[&[1]]);
        open.shard_map[0].term = Term(4);
        assert!((1..=4).all(|me| job(&open, me).is_none()));
        let old = state(&UP, &[&[1]]);
        let lost = BTreeSet::new();
        let planner = CopyPlanner {
            state: &old,
            lost: &lost,
            oldest: Bucket(10),
        };
        assert!(planner.next_job(NodeId(2), &|_, _| false).is_none());
    }

    #[test]
    fn an_hour_lacks_copies_while_a_holder_is_down_but_not_once_it_is_lost() {
        let mut states = UP;
        assert_eq!(lacking_buckets(&state(&states, &[&[1, 3]]), NOW), 0);
        states[2] = NodeState::Down;
        assert_eq!(
            lacking_buckets(&state(&states, &[&[1, 3], &[2, 3]]), NOW),
            1
        );
        let lost = state(&UP, &[&[9]]);
        assert_eq!((lacking_buckets(&lost, NOW), count_lost(&lost)), (0, 1));
    }

    fn any_holders() -> impl Strategy<Value = Vec<u64>> {
        proptest::collection::btree_set(1..=4u64, 1..=3).prop_map(|it| it.into_iter().collect())
    }

    proptest! {
        /// Each term had enough copies, but no node had the whole hour of a join, so its series stayed too low.
        #[test]
        fn cells_get_whole_holders(
            ended in proptest::collection::vec(any_holders(), 1..=4), is_running: bool,
        ) {
            let mut state = state(&UP, &[]);
            let ended = (1..).zip(&ended).map(|(term, held)| (key(0, term), ids(held)));
            let running = is_running.then(|| (key(0, 5), ids(&[1, 2])));
            state.holders.insert(NOW, Arc::new(ended.chain(running).collect()));
            let lost = BTreeSet::new();
            for me in (1..=4).cycle().take(64) {
                if lacking(&state, &lost) + lacking_cells(&state) == 0 { break; }
                let planner = CopyPlanner { state: &state, lost: &lost, oldest: NOW };
                let of_cell = planner.next_cell_job(NodeId(me), &|_, _| false);
                for key in job(&state, me).or(of_cell).into_iter().flat_map(|job| job.keys) {
                    prop_assert!(key.term < Term(5));
                    Arc::make_mut(state.holders.get_mut(&NOW).unwrap()).get_mut(&key).unwrap().push(NodeId(me));
                }
            }
            prop_assert_eq!(lacking(&state, &lost) + lacking_cells(&state), 0);
            let whole = (1..=4).filter(|node| state.holders[&NOW].values().all(|it| it.contains(&NodeId(*node))));
            prop_assert!(whole.count() >= 2);
        }

        #[test]
        fn copying_ends_with_enough_copies_and_no_more(
            held in proptest::collection::vec(any_holders(), 1..=4), draining in 0..=4usize, copies in 1..=4u8,
        ) {
            let mut states = UP;
            if let Some(state) = draining.checked_sub(1) { states[state] = NodeState::Draining; }
            let held: Vec<&[u64]> = held.iter().map(Vec::as_slice).collect();
            let mut state = state(&states, &held);
            state.replication = copies;
            let before = state.holders.clone();
            for _ in 0..64 {
                for me in 1..=4 {
                    let Some(job) = job(&state, me) else { continue };
                    prop_assert!(states[usize::try_from(me - 1).unwrap()] == NodeState::Up);
                    let records = Arc::make_mut(state.holders.get_mut(&job.bucket).unwrap());
                    for key in job.keys {
                        let holders = records.get_mut(&key).unwrap();
                        prop_assert!(holders.contains(&job.from) && !holders.contains(&NodeId(me)));
                        holders.push(NodeId(me));
                    }
                }
            }
            let lost = BTreeSet::new();
            prop_assert_eq!(lacking(&state, &lost), 0);
            for (key, holders) in state.holders[&NOW].iter() {
                let staying = |it: &[NodeId]| it.iter().filter(|node| is_staying(&state, &lost, **node)).count();
                let most = wanted_holders(&state, &lost).max(staying(&before[&NOW][key]));
                prop_assert!(staying(holders) <= most);
            }
        }
    }
}
