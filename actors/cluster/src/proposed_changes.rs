//! The changes of the shard map that a primary proposes. Pure: the keeper submits them one at a time.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{NodeId, ShardId, Term};
use spandrel_raft::ClusterState;
use spandrel_raft::limits::MAX_REPLICATION;
use spandrel_raft::state::{NodeState, ShardRecord};

use crate::limits::{MAX_HANDOVERS, MAX_RESYNCS};
use crate::placement::{Replicas, least_replicas};

/// The replicas of a shard that this node leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardProgress {
    pub shard: ShardId,
    pub term: Term,
    /// Joining replicas that have all records.
    pub complete: Vec<NodeId>,
    /// Followers that hold discarded records and need a resync.
    pub diverged: Vec<NodeId>,
    /// Followers that get new records directly.
    pub caught_up: Vec<NodeId>,
    /// Recalls that are running: requests for the earlier spans of kept traces.
    pub recalls: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposedChange {
    pub shard: ShardId,
    /// The current record.
    pub expected: ShardRecord,
    /// The proposed record.
    pub record: ShardRecord,
    /// Writes must be paused and all records committed before the change.
    pub pauses_writes: bool,
}

impl ProposedChange {
    /// The joining replicas that this change admits to the in-sync set.
    pub fn joining(&self) -> Vec<NodeId> {
        let before = &self.expected.joining;
        let joining = self.record.isr.iter().copied();
        joining.filter(|node| before.contains(node)).collect()
    }
}

/// The changes that node `me` proposes, at most one per shard. `progress` has the shards that this process has led
/// since the start of their term; `plan` is the placement plan, by shard.
pub fn proposed_changes(
    state: &ClusterState,
    me: NodeId,
    progress: &BTreeMap<ShardId, ShardProgress>,
    plan: &[Replicas],
) -> Vec<ProposedChange> {
    let shards = (0u16..).map(ShardId).zip(&state.shard_map);
    let mine = shards.filter(|(_, record)| record.primary == me);
    let resyncs = mine.clone().map(|(_, record)| record.joining.len()).sum();
    let mut budget = Budget {
        resyncs: MAX_RESYNCS.saturating_sub(resyncs),
        handovers: MAX_HANDOVERS,
    };
    let proposed_changes = mine.filter_map(|(shard, record)| {
        let wanted = wanted_replicas(state, record, plan.get(usize::from(shard.0))?);
        let known = progress
            .get(&shard)
            .filter(|known| known.term == record.term);
        let led = LedShard {
            state,
            me,
            record,
            wanted: &wanted,
        };
        match known {
            None => led.start_new_term(shard),
            Some(known) => led.most_urgent_change(known, &mut budget),
        }
    });
    proposed_changes.collect()
}

/// The planned replicas of a shard, except that a node with a nearly full disk gets no new replica while an existing
/// one can stay where it is.
fn wanted_replicas(state: &ClusterState, record: &ShardRecord, plan: &[NodeId]) -> Replicas {
    let is = |node: &NodeId, wanted| {
        let known = state.nodes.get(node);
        known.is_some_and(|known| known.state == wanted)
    };
    let has = |node: &NodeId| record.isr.contains(node) || record.joining.contains(node);
    let fits = |node: &&NodeId| is(node, NodeState::Up) || has(node);
    let mut suited: Replicas = plan.iter().filter(fits).copied().collect();
    let copies = record.isr.iter().chain(&record.joining);
    let up = copies.clone().filter(|node| is(node, NodeState::Up));
    let full = copies.filter(|node| is(node, NodeState::Full));
    for node in up.chain(full).chain(plan) {
        if suited.len() < plan.len() && !suited.contains(node) {
            suited.push(*node);
        }
    }
    suited
}

/// How many more resyncs and handovers may start.
struct Budget {
    resyncs: usize,
    handovers: usize,
}

struct LedShard<'a> {
    state: &'a ClusterState,
    me: NodeId,
    record: &'a ShardRecord,
    /// The wanted replicas, the primary first.
    wanted: &'a [NodeId],
}

impl LedShard<'_> {
    fn is(&self, node: NodeId, states: &[NodeState]) -> bool {
        let known = self.state.nodes.get(&node);
        known.is_some_and(|node| states.contains(&node.state))
    }

    fn propose(&self, shard: ShardId, record: ShardRecord, pauses_writes: bool) -> ProposedChange {
        ProposedChange {
            shard,
            expected: self.record.clone(),
            record,
            pauses_writes,
        }
    }

    /// Starts a new term for a shard that this node led before the process started. The old process may have given
    /// record numbers to followers, even ones that have left since, and this one does not know them. A single node has
    /// no followers.
    fn start_new_term(&self, shard: ShardId) -> Option<ProposedChange> {
        let alone = self.state.nodes.len() < 2;
        (!alone).then(|| {
            let record = ShardRecord {
                term: self.record.term.next(),
                ..self.record.clone()
            };
            self.propose(shard, record, false)
        })
    }

    fn most_urgent_change(
        &self,
        known: &ShardProgress,
        budget: &mut Budget,
    ) -> Option<ProposedChange> {
        let shard = known.shard;
        self.shrink(shard)
            .or_else(|| self.resync_diverged(shard, known))
            .or_else(|| self.make_room(shard, known))
            .or_else(|| self.admit(shard, known))
            .or_else(|| self.add(shard, budget))
            .or_else(|| self.hand_over(shard, known, budget))
            .or_else(|| self.remove_surplus(shard, known))
    }

    /// Removes nodes that are down. Also removes nodes with nearly full disks that the plan does not need, once enough
    /// replicas are on healthy nodes.
    fn shrink(&self, shard: ShardId) -> Option<ProposedChange> {
        let up = self.record.isr.iter();
        let up = up.filter(|node| self.is(**node, &[NodeState::Up])).count();
        let has_enough = up >= least_replicas(self.state);
        let stays = |node: &NodeId| {
            *node == self.me
                || self.is(*node, &[NodeState::Up, NodeState::Draining])
                || self.is(*node, &[NodeState::Full]) && (!has_enough || self.wanted.contains(node))
        };
        let mut record = self.record.clone();
        // An interrupted `node remove` of this node may have named a successor.
        record.moving_to = None;
        record.isr.retain(stays);
        record.joining.retain(stays);
        (record != *self.record).then(|| self.propose(shard, record, false))
    }

    /// Moves in-sync replicas with discarded records to the joining ones, so that they get a resync.
    fn resync_diverged(&self, shard: ShardId, known: &ShardProgress) -> Option<ProposedChange> {
        let diverged = |node: &NodeId| known.diverged.contains(node);
        let mut record = self.record.clone();
        let (out, stay): (Vec<NodeId>, Vec<NodeId>) =
            record.isr.iter().partition(|node| diverged(node));
        if out.is_empty() {
            return None;
        }
        record.isr = stay;
        record.joining.extend(out);
        record.joining.sort_unstable();
        record.joining.dedup();
        Some(self.propose(shard, record, false))
    }

    /// Removes a surplus replica early if the in-sync set cannot take the complete ones. Surplus replicas add up when
    /// many nodes join in a row, because each of them changes the plan.
    fn make_room(&self, shard: ShardId, known: &ShardProgress) -> Option<ProposedChange> {
        if self.record.isr.len() + known.complete.len() <= usize::from(MAX_REPLICATION) {
            return None;
        }
        let mut replicas = self.record.joining.iter().chain(&self.record.isr);
        let surplus = replicas.find(|node| !self.wanted.contains(node) && **node != self.me)?;
        let mut record = self.record.clone();
        record.isr.retain(|node| node != surplus);
        record.joining.retain(|node| node != surplus);
        Some(self.propose(shard, record, false))
    }

    /// Admits complete replicas to the in-sync set. This takes a new term, so that the members of a term hold
    /// everything that was written in it.
    fn admit(&self, shard: ShardId, known: &ShardProgress) -> Option<ProposedChange> {
        let full = |node: &NodeId| known.complete.contains(node) && known.caught_up.contains(node);
        let mut record = self.record.clone();
        let (full, rest): (Vec<NodeId>, Vec<NodeId>) =
            record.joining.iter().partition(|node| full(node));
        if full.is_empty() {
            return None;
        }
        record.joining = rest;
        record.isr.extend(full);
        record.isr.sort_unstable();
        record.term = record.term.next();
        Some(self.propose(shard, record, true))
    }

    /// Adds a replica that is wanted and missing.
    fn add(&self, shard: ShardId, budget: &mut Budget) -> Option<ProposedChange> {
        let has_replica =
            |node: &NodeId| self.record.isr.contains(node) || self.record.joining.contains(node);
        let mut missing = self.wanted.iter().copied();
        let takes = |node: NodeId| self.is(node, &[NodeState::Up, NodeState::Full]);
        let new = missing.find(|node| !has_replica(node) && takes(*node))?;
        budget.resyncs = budget.resyncs.checked_sub(1)?;
        let mut record = self.record.clone();
        record.joining.push(new);
        record.joining.sort_unstable();
        Some(self.propose(shard, record, false))
    }

    /// Hands the shard over to the planned primary, if that is in sync and has caught up.
    fn hand_over(
        &self,
        shard: ShardId,
        known: &ShardProgress,
        budget: &mut Budget,
    ) -> Option<ProposedChange> {
        let to = *self.wanted.first()?;
        // A new primary would begin the running recalls again. Each ends after a limited number of attempts.
        let ready = known.recalls == 0
            && to != self.me
            && self.record.isr.contains(&to)
            && self.record.joining.is_empty()
            && known.caught_up.contains(&to)
            && self.is(to, &[NodeState::Up, NodeState::Full]);
        if !ready {
            return None;
        }
        budget.handovers = budget.handovers.checked_sub(1)?;
        let record = ShardRecord {
            term: self.record.term.next(),
            primary: to,
            ..self.record.clone()
        };
        Some(self.propose(shard, record, true))
    }

    /// Removes one surplus replica, once all wanted ones are in sync.
    fn remove_surplus(&self, shard: ShardId, known: &ShardProgress) -> Option<ProposedChange> {
        let wanted: BTreeSet<NodeId> = self.wanted.iter().copied().collect();
        let in_sync = |node: &NodeId| {
            self.record.isr.contains(node) && (*node == self.me || known.caught_up.contains(node))
        };
        if !wanted.iter().all(in_sync) {
            return None;
        }
        let extra = |node: &&NodeId| !wanted.contains(node) && **node != self.me;
        let extra = *self.record.isr.iter().find(extra)?;
        let mut record = self.record.clone();
        record.isr.retain(|node| *node != extra);
        Some(self.propose(shard, record, false))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use spandrel_model::ids::Term;
    use spandrel_raft::Command;
    use spandrel_raft::state::{NodeAddresses, NodeRecord, ShardChange};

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
            recalls: 0,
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
                    recalls: 0,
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
}
