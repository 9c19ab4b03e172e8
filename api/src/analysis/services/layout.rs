//! Places the nodes of the map in columns and rows, in time O(e log e) for e edges.
//!
//! A depth-first search leaves out the edges that close a cycle. The longest path to a node gives its column, and a few
//! sweeps move each node towards the mean height of its neighbours. Rows start in the order of names, so the drawing
//! stays the same while only the counts change, unless these decide where a cycle is opened.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use spandrel_model::services::{MapEdge, MapNode, NodeType};

use crate::limits::MAP_SWEEPS;

/// The position of a node. Rows have no gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) column: u32,
    pub(super) row: u32,
}

/// For each node, the numbers of some others.
type Neighbours = Vec<Vec<usize>>;

/// The ends of the edges with their places, sorted by column and row. The busiest edges come first in `edges`.
pub(super) fn places(edges: &[MapEdge]) -> Vec<(&MapNode, Place)> {
    let ends = edges.iter().flat_map(|edge| [&edge.from, &edge.to]);
    let nodes = Vec::from_iter(BTreeSet::from_iter(ends));
    let number = |node: &MapNode| nodes.partition_point(|other| *other < node);
    let mut callees: Neighbours = vec![Vec::new(); nodes.len()];
    let mut traffic = vec![Traffic::default(); nodes.len()];
    for edge in edges.iter().filter(|edge| edge.from != edge.to) {
        let (from, to) = (number(&edge.from), number(&edge.to));
        callees[from].push(to);
        traffic[from].sent += i128::from(edge.tally.calls());
        traffic[to].received += i128::from(edge.tally.calls());
    }
    let order = without_cycles(&mut callees, starts(&nodes, &traffic));
    let mut callers: Neighbours = vec![Vec::new(); nodes.len()];
    for (from, of_one) in callees.iter().enumerate() {
        of_one.iter().for_each(|to| callers[*to].push(from));
    }
    let is_user = |node: usize| nodes[node].node_type == NodeType::User;
    let mut columns = columns(&order, &callees, |node| {
        callers[node].is_empty() && !is_user(node)
    });
    untangle(&mut columns, &callers, &callees);
    let placed = (0..).zip(columns).flat_map(|(column, members)| {
        let rows = (0..).zip(members);
        rows.map(move |(row, node)| (node, Place { column, row }))
    });
    placed.map(|(node, place)| (nodes[node], place)).collect()
}

/// The calls of a node, without those to itself.
#[derive(Debug, Clone, Copy, Default)]
struct Traffic {
    sent: i128,
    received: i128,
}

/// All nodes in the order in which the search tries them. It enters a cycle where requests do: from the user, else
/// from a node that nobody calls, else at the node that sends most beyond what it receives. Calls from `unknown` can
/// arrive anywhere, so they decide nothing.
fn starts(nodes: &[&MapNode], traffic: &[Traffic]) -> Vec<usize> {
    let mut starts: Vec<usize> = (0..nodes.len()).collect();
    starts.sort_by_key(|node| {
        let Traffic { sent, received } = traffic[*node];
        let rank = match nodes[*node].node_type {
            NodeType::User => 0,
            NodeType::Unknown => 3,
            _ if received == 0 => 1,
            _ => 2,
        };
        (rank, Reverse(sent - received))
    });
    starts
}

/// Removes the edges that close a cycle, and returns the nodes with each caller before its callees. The search keeps
/// its own stack, because a chain may be as long as the map has edges.
fn without_cycles(callees: &mut Neighbours, starts: Vec<usize>) -> Vec<usize> {
    let (mut is_seen, mut is_open) = (vec![false; callees.len()], vec![false; callees.len()]);
    let mut finished = Vec::with_capacity(callees.len());
    for start in starts {
        let mut path = Vec::new();
        let mut next = Some(start);
        loop {
            if let Some(node) = next.filter(|node| !is_seen[*node]) {
                (is_seen[node], is_open[node]) = (true, true);
                callees[node].retain(|callee| !is_open[*callee]);
                path.push((node, 0));
            }
            let Some((node, tried)) = path.last_mut() else {
                break;
            };
            next = callees[*node].get(*tried).copied();
            *tried += 1;
            if next.is_none() {
                is_open[*node] = false;
                finished.push(*node);
                path.pop();
            }
        }
    }
    finished.reverse();
    finished
}

/// The nodes of each column, in the order of their numbers. A node that `is_free` has no caller, and moves up to its
/// nearest callee, which shortens its edges.
fn columns(
    order: &[usize],
    callees: &Neighbours,
    is_free: impl Fn(usize) -> bool,
) -> Vec<Vec<usize>> {
    let mut column_of = vec![0_usize; order.len()];
    for node in order {
        for callee in &callees[*node] {
            column_of[*callee] = column_of[*callee].max(column_of[*node] + 1);
        }
    }
    let mut columns = vec![Vec::new(); column_of.iter().max().map_or(0, |last| last + 1)];
    for (node, column) in column_of.iter().enumerate() {
        let nearest = callees[node].iter().map(|it| column_of[*it] - 1).min();
        columns[nearest.filter(|_| is_free(node)).unwrap_or(*column)].push(node);
    }
    columns
}

/// Sorts the columns so that few edges cross: by the callers from left to right, and by the callees on the way back.
fn untangle(columns: &mut [Vec<usize>], callers: &Neighbours, callees: &Neighbours) {
    let mut heights = vec![0.0; callers.len()];
    for column in columns.iter() {
        spread(column, &mut heights);
    }
    for sweep in 0..MAP_SWEEPS {
        if sweep % 2 == 0 {
            for column in columns.iter_mut() {
                follow(column, callers, &mut heights);
            }
        } else {
            for column in columns.iter_mut().rev() {
                follow(column, callees, &mut heights);
            }
        }
    }
}

/// Sorts a column by the mean height of each node's neighbours. A node without any keeps its row.
#[allow(clippy::cast_precision_loss)] // a map has some thousand nodes
fn follow(column: &mut [usize], neighbours: &Neighbours, heights: &mut [f64]) {
    let moves = |node: &usize| !neighbours[*node].is_empty();
    let mut moving: Vec<usize> = column.iter().copied().filter(moves).collect();
    for node in &moving {
        let sum: f64 = neighbours[*node].iter().map(|other| heights[*other]).sum();
        heights[*node] = sum / neighbours[*node].len() as f64;
    }
    moving.sort_by(|one, other| heights[*one].total_cmp(&heights[*other]));
    for (place, node) in column.iter_mut().filter(|node| moves(node)).zip(moving) {
        *place = node;
    }
    spread(column, heights);
}

/// Gives the nodes of a column even heights between 0 and 1, so that long and short columns can be compared.
#[allow(clippy::cast_precision_loss)] // as above
fn spread(column: &[usize], heights: &mut [f64]) {
    for (row, node) in column.iter().enumerate() {
        heights[*node] = (row as f64 + 0.5) / column.len() as f64;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::btree_set;
    use proptest::prelude::*;
    use spandrel_model::services::CallCounts;

    use super::*;

    fn edge(from: &str, to: &str, calls: usize) -> MapEdge {
        let node = |name: &str| {
            MapNode::new(
                match name {
                    "user" => NodeType::User,
                    "unknown" => NodeType::Unknown,
                    _ => NodeType::Service,
                },
                name,
            )
        };
        let (from, to, mut tally) = (node(from), node(to), CallCounts::default());
        (0..calls).for_each(|_| tally.record(1, false));
        MapEdge {
            from,
            to,
            tally,
            of_caller: Default::default(),
        }
    }

    /// The drawing of edges such as `a>b`, the busiest first. Bars divide the columns.
    fn drawn(edges: &str) -> String {
        let pairs = edges.split(' ').filter_map(|pair| pair.split_once('>'));
        let edges = pairs.enumerate().map(|(at, (a, b))| edge(a, b, 50 - at));
        let edges: Vec<MapEdge> = edges.collect();
        let words = places(&edges).into_iter().map(|(node, place)| {
            let bar = if place.row == 0 { "| " } else { "" };
            format!("{bar}{}", node.name)
        });
        Vec::from_iter(words).join(" ")
    }

    #[test]
    fn callers_stand_left_and_near_their_callees() {
        assert_eq!(drawn(""), "");
        assert_eq!(
            drawn("user>shop shop>db shop>pay pay>db unknown>db"),
            "| user | shop | unknown pay | db"
        );
    }

    #[test]
    fn a_cycle_opens_where_requests_enter_it() {
        assert_eq!(drawn("a>a"), "| a");
        assert_eq!(drawn("a>b b>c c>a user>c c>c"), "| user | c | a | b");
        assert_eq!(drawn("b>a a>b"), "| b | a");
    }

    #[test]
    fn edges_that_need_not_cross_do_not() {
        assert_eq!(drawn("a>z b>y c>x x>m y>n z>o"), "| a b c | z y x | o n m");
        assert_eq!(drawn("a>x c>x b>y"), "| a c b | x y");
    }

    #[test]
    fn the_longest_cycle_needs_no_deep_stack() {
        let link = |at: usize| edge(&at.to_string(), &((at + 1) % 2_000).to_string(), 1);
        let edges: Vec<MapEdge> = (0..2_000).map(link).collect();
        let (_, last) = places(&edges).pop().unwrap();
        assert_eq!((last.column, last.row), (1_999, 0));
    }

    proptest! {
        #[test]
        fn only_edges_of_cycles_point_left(pairs in btree_set((0..12_usize, 0..12_usize), 0..30)) {
            let edges = Vec::from_iter(pairs.iter().map(|(a, b)| edge(&a.to_string(), &b.to_string(), 1 + a % 3)));
            let placed = places(&edges);
            let mut expected = [Place { column: 0, row: 0 }; 2];
            for (_, place) in &placed {
                prop_assert!(expected.contains(place), "{placed:?}");
                expected = [Place { row: place.row + 1, ..*place }, Place { column: place.column + 1, row: 0 }];
            }
            let column_of = BTreeMap::from_iter(placed.iter().map(|(node, place)| (*node, place.column)));
            prop_assert_eq!(column_of.len(), placed.len());
            for ((from, to), edge) in pairs.iter().zip(&edges).filter(|((from, to), _)| from != to) {
                let mut reached = BTreeSet::from([*to]);
                for _ in 0..12 {
                    let further = pairs.iter().filter(|(a, _)| reached.contains(a)).map(|(_, b)| *b);
                    reached.extend(Vec::from_iter(further));
                }
                let (left, right) = (column_of[&edge.from], column_of[&edge.to]);
                prop_assert!(left < right || (left > right && reached.contains(from)), "{placed:?}");
            }
        }
    }
}
