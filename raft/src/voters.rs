//! Choice of the voters. Pure: the leader calls it after each change of the nodes and makes the first change that is
//! missing.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::NodeId;

use crate::limits::{FEW_VOTERS, MOST_VOTERS};
use crate::state::{ClusterState, NodeState};

/// The voters that a cluster should have, `voters` being those that it has.
///
/// Votes go to nodes that are up, spread evenly over the zones, and then to full ones, whose reserve has room for the log.
/// Within that rule voters stay, above all the `leader`. A voter that is down stays if no node can take its place, because
/// a smaller group survives fewer failures. A node that leaves has no vote.
///
/// The number never grows to an even one: a second or fourth voter would raise the majority, but not the number of
/// voters that may fail.
#[must_use]
pub fn choose_voters(
    state: &ClusterState,
    voters: &BTreeSet<NodeId>,
    leader: NodeId,
) -> BTreeSet<NodeId> {
    let is = |id: &NodeId, wanted| state.nodes.get(id).is_some_and(|node| node.state == wanted);
    let is_up = |id: &NodeId| is(id, NodeState::Up);
    let runs = |id: &NodeId| is_up(id) || is(id, NodeState::Full);
    let mut chosen: Vec<NodeId> = Vec::new();
    for _ in 0..wanted_voters(state) {
        let rank = |id: &NodeId| {
            let zones = chosen.iter().map(|other| state.zone(*other));
            let crowding = zones.filter(|zone| *zone == state.zone(*id)).count();
            (
                !runs(id),
                !is_up(id),
                crowding,
                !voters.contains(id),
                *id != leader,
            )
        };
        let nodes = state.nodes.keys().copied();
        let free = nodes.filter(|id| state.is_staying(*id) && !chosen.contains(id));
        let candidates = free.filter(|id| runs(id) || voters.contains(id));
        let next = candidates.min_by_key(rank);
        chosen.extend(next);
    }
    let are_healthy_voters = chosen.iter().all(|id| runs(id) && voters.contains(id));
    if chosen.len().is_multiple_of(2) && !are_healthy_voters {
        chosen.pop();
    }
    chosen.into_iter().collect()
}

/// One voter up to two nodes (two would both be needed, which is worse than one), three up to four nodes, then five.
/// Three zones keep three voters as long as one of the zones would have the majority of five.
fn wanted_voters(state: &ClusterState) -> usize {
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    for node in state.nodes.keys().filter(|id| state.is_staying(**id)) {
        *zones.entry(state.zone(*node)).or_default() += 1;
    }
    let survive_a_zone = |voters: usize| {
        let minorities = zones.values().map(|nodes| (voters / 2).min(*nodes));
        minorities.sum::<usize>() >= voters
    };
    match zones.values().sum::<usize>() {
        ..FEW_VOTERS => 1,
        FEW_VOTERS..MOST_VOTERS => FEW_VOTERS,
        _ if survive_a_zone(FEW_VOTERS) && !survive_a_zone(MOST_VOTERS) => FEW_VOTERS,
        _ => MOST_VOTERS,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::state::NodeRecord;

    /// The choice of node 1 as the leader.
    fn choose_voters(
        nodes: &BTreeMap<NodeId, NodeRecord>,
        voters: &BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        let state = ClusterState {
            nodes: nodes.clone(),
            ..ClusterState::default()
        };
        super::choose_voters(&state, voters, NodeId(1))
    }

    fn nodes(list: &[(u64, &str, NodeState)]) -> BTreeMap<NodeId, NodeRecord> {
        let record = |zone: &str, state| NodeRecord {
            addresses: Default::default(),
            zone: zone.to_owned(),
            incarnation: 1,
            disk_id: 1,
            boot: 1,
            state,
        };
        list.iter()
            .map(|(id, zone, state)| (NodeId(*id), record(zone, *state)))
            .collect()
    }

    fn ids<const N: usize>(ids: [u64; N]) -> BTreeSet<NodeId> {
        ids.into_iter().map(NodeId).collect()
    }

    use NodeState::{Down, Draining, Full, Up};

    #[test]
    fn a_group_has_one_three_or_five_voters() {
        let counts = (1..=7_u64).map(|count| {
            let list: Vec<_> = (1..=count).map(|id| (id, "", Up)).collect();
            choose_voters(&nodes(&list), &ids([1])).len()
        });
        assert_eq!(counts.collect::<Vec<_>>(), [1, 1, 3, 3, 5, 5, 5]);
    }

    #[test]
    fn a_healthy_voter_stays_and_the_others_come_from_other_zones() {
        let list = [(1, "a", Up), (2, "a", Up), (3, "b", Up), (4, "c", Up)];
        assert_eq!(choose_voters(&nodes(&list), &ids([2])), ids([2, 3, 4]));
    }

    #[test]
    fn an_absent_voter_is_replaced_only_by_a_node_that_is_up() {
        // given three voters, one of which is down, and no other node: it stays, and the group keeps its size
        let three = [(1, "", Up), (2, "", Down), (3, "", Up)];
        assert_eq!(
            choose_voters(&nodes(&three), &ids([1, 2, 3])),
            ids([1, 2, 3])
        );
        // when there is a fourth node, then it replaces the one that is down or draining
        for state in [Down, Draining] {
            let four = [(1, "", Up), (2, "", state), (3, "", Up), (4, "", Up)];
            assert_eq!(
                choose_voters(&nodes(&four), &ids([1, 2, 3])),
                ids([1, 3, 4])
            );
        }
        // and a removed node does not vote
        assert_eq!(choose_voters(&nodes(&three[..1]), &ids([1, 9])), ids([1]));
    }

    #[test]
    fn a_node_that_has_not_started_yet_does_not_make_two_voters_of_one() {
        let three = [(1, "", Up), (2, "", Up), (3, "", Down)];
        assert_eq!(choose_voters(&nodes(&three), &ids([1])), ids([1]));
        let five = [
            (1, "", Up),
            (2, "", Up),
            (3, "", Up),
            (4, "", Up),
            (5, "", Down),
        ];
        assert_eq!(
            choose_voters(&nodes(&five), &ids([1, 2, 3])),
            ids([1, 2, 3])
        );
    }

    /// The cluster was left with one voter when a node beside full ones was replaced.
    #[test]
    fn a_full_node_takes_the_vote_of_one_that_was_removed() {
        let three = nodes(&[(2, "", Full), (3, "", Full), (4, "", Up)]);
        for voters in [ids([1, 2, 4]), ids([4])] {
            assert_eq!(choose_voters(&three, &voters), ids([2, 3, 4]));
        }
    }

    fn any_nodes() -> impl Strategy<Value = Vec<(u64, &'static str, NodeState)>> {
        let zone = prop::sample::select(vec!["a", "b", "c"]);
        let state = prop::sample::select(vec![Up, Up, Up, Down, Draining, Full]);
        prop::collection::vec((1..20_u64, zone, state), 1..12)
    }

    proptest! {
        #[test]
        fn choosing_twice_changes_nothing(list in any_nodes(), voted in prop::collection::btree_set(1..20_u64, 0..6)) {
            let nodes = nodes(&list);
            let voters = voted.into_iter().map(NodeId).collect();
            let chosen = choose_voters(&nodes, &voters);
            prop_assert_eq!(&choose_voters(&nodes, &chosen), &chosen);
            prop_assert!(chosen.iter().all(|id| nodes.contains_key(id)));
            // no node that is down votes in the place of one that is up
            let up = |id: &&NodeId| nodes[id].state == Up;
            let idle = nodes.keys().filter(up).any(|id| !chosen.contains(id));
            prop_assert!(!idle || chosen.iter().filter(|id| !up(id)).count() == 0);
        }
    }
}
